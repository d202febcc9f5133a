/** Implements the storage interfaces (foundation/ports/) for `--storage memory`, without a data directory. */
import { posix } from 'node:path';
import { assert, copyBytes } from '../../foundation/base/index.js';
import type {
  AuditFiles,
  ColdDisk,
  Done,
  Files,
  Logger,
  LogSizes,
  OpenColdDisk,
  OpenFile,
  OpenOrderedStore,
  OrderedStore,
  StoreBatch,
  StoreRange,
  StoreRecord,
} from '../../foundation/ports/index.js';

export function createMemoryStorage(): {
  readonly files: Files;
  readonly openStore: OpenOrderedStore;
  readonly logSizes: LogSizes;
  readonly openColdDisk: OpenColdDisk;
} {
  const stores = new Map<string, MemoryStore>();
  return {
    files: new MemoryFiles((directory) => stores.delete(directory)),
    openStore: memoryStores(stores),
    logSizes: { journalBytes: 1024 * 1024, sectorBytes: 64, generationBytes: 4 * 1024 * 1024 },
    openColdDisk: createMemoryColdDisk,
  };
}

/** Writes audit records to the node's log, for when there is no audit directory. */
export function createLoggedAuditFiles(logger: Logger): AuditFiles {
  return {
    append(trail, lines, done) {
      for (const { fields } of lines) logger.info('audit', { trail, line: fields });
      setImmediate(done, null);
    },
  };
}

/** Records are kept in sorted arrays, called runs. A run with more records than this is split in two. */
const RUN_RECORDS_MAX = 256;

/**
 * An in-memory ordered store for `--storage memory`. Records are kept in sorted runs of limited length, so that an
 * insert anywhere moves only a few of them.
 *
 * A store keeps its records even while it is closed, until it is deleted from `stores`.
 */
export function memoryStores(stores = new Map<string, MemoryStore>()): OpenOrderedStore {
  return (path, done) => {
    const before = stores.get(path);
    if (before?.isOpen === true) {
      setImmediate(done, Object.assign(new Error(`${path} is already open`), { code: 'LOCKED' }), null);
      return;
    }
    const store = new MemoryStore(before?.records ?? new SortedRecords());
    stores.set(path, store);
    setImmediate(done, null, store);
  };
}

class MemoryBatch implements StoreBatch {
  /** A value of null deletes the key. */
  readonly operations: { readonly key: string; readonly value: Uint8Array | null }[] = [];

  get length(): number {
    return this.operations.length;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.operations.push({ key: textOf(key), value: new Uint8Array(value) });
  }

  del(key: Uint8Array): void {
    this.operations.push({ key: textOf(key), value: null });
  }
}

class MemoryStore implements OrderedStore {
  isOpen = true;
  private isWriting = false;

  constructor(readonly records: SortedRecords) {}

  batch(): StoreBatch {
    return new MemoryBatch();
  }

  write(batch: StoreBatch, _sync: boolean, done: Done): void {
    assert(!this.isWriting, 'a write is already in flight');
    assert(batch instanceof MemoryBatch, 'the batch belongs to another store');
    if (!this.isOpen) return void setImmediate(done, closedError());
    for (const { key, value } of batch.operations) {
      if (value === null) this.records.delete(key);
      else this.records.put(key, value);
    }
    this.isWriting = true;
    setImmediate(() => {
      this.isWriting = false;
      done(null);
    });
  }

  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void {
    if (!this.isOpen) return void setImmediate(done, closedError(), []);
    const { countMax = Infinity, bytesMax = Infinity } = range;
    const found: StoreRecord[] = [];
    let bytes = 0;
    for (const { key, value } of this.records.between(textOf(range.gte), textOf(range.lt))) {
      found.push({ key: new Uint8Array(Buffer.from(key, 'latin1')), value: value.slice() });
      bytes += value.length;
      if (found.length >= countMax || bytes >= bytesMax) break;
    }
    setImmediate(done, null, found);
  }

  compact(done: Done): void {
    setImmediate(done, null);
  }

  close(done: Done): void {
    this.isOpen = false;
    setImmediate(done, null);
  }
}

interface KeptRecord {
  readonly key: string;
  readonly value: Uint8Array;
}

/**
 * Records in key order, divided into runs. Invariant: there is at least one run, and a run can be empty only if it is
 * the only run.
 */
class SortedRecords {
  private readonly runs: KeptRecord[][] = [[]];

  put(key: string, value: Uint8Array): void {
    const runAt = this.runOf(key);
    const run = this.runs[runAt] as KeptRecord[];
    const at = placeOf(run, key);
    run.splice(at, run[at]?.key === key ? 1 : 0, { key, value });
    if (run.length > RUN_RECORDS_MAX) this.runs.splice(runAt + 1, 0, run.splice(RUN_RECORDS_MAX / 2));
  }

  delete(key: string): void {
    const runAt = this.runOf(key);
    const run = this.runs[runAt] as KeptRecord[];
    const at = placeOf(run, key);
    if (run[at]?.key === key) run.splice(at, 1);
    if (run.length === 0 && this.runs.length > 1) this.runs.splice(runAt, 1);
  }

  /** Yields the records with keys from `first` (inclusive) to `end` (exclusive). */
  *between(first: string, end: string): Generator<KeptRecord> {
    for (const run of this.runs.slice(this.runOf(first), this.runOf(end) + 1))
      yield* run.slice(placeOf(run, first), placeOf(run, end));
  }

  /** Returns the index of the last run that starts at or before the key, or 0 if there is no such run. */
  private runOf(key: string): number {
    let [low, high] = [0, this.runs.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if ((this.runs[middle]?.[0]?.key ?? '') <= key) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

/** The index of the first record whose key is greater than or equal to `key`. */
function placeOf(run: readonly KeptRecord[], key: string): number {
  let [low, high] = [0, run.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((run[middle] as KeptRecord).key < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Uses one character per byte, so that strings sort in the same order as the bytes. */
function textOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}

function closedError(): Error {
  return new Error('the store is closed');
}

const PAGE_BYTES = 16 * 1024;
/**
 * The disk size that is reported, which is practically unlimited. The memory limit for keys already bounds what is
 * written here.
 */
const SPACE_BYTES = 2 ** 50;

/** In-memory files for `--storage memory`. A file is a list of pages, so that it can grow without being copied. */
export class MemoryFiles implements Files {
  private readonly files = new Map<string, MemoryFile>();
  /** The names in each directory. */
  private readonly directories = new Map<string, Set<string>>();

  constructor(private readonly onDirectoryRemoved: (directory: string) => void = () => undefined) {}

  open(...[path, mode, done]: Parameters<Files['open']>): void {
    const known = mode === 'create' || mode === 'private' ? undefined : this.files.get(posix.normalize(path));
    const file = known ?? new MemoryFile();
    if (known !== undefined || (mode !== 'read' && this.link(path, file))) setImmediate(done, null, file);
    else setImmediate(done, missing(path), null);
  }

  readAll(path: string, done: (error: Error | null, bytes: Uint8Array | null) => void): void {
    const file = this.files.get(posix.normalize(path));
    if (file === undefined) setImmediate(done, null, null);
    else file.read(0, new Uint8Array(file.length), done);
  }

  readBootId(done: (bootId: string) => void): void {
    setImmediate(done, '');
  }

  list(directory: string, done: (error: Error | null, names: string[]) => void): void {
    setImmediate(done, null, [...(this.directories.get(posix.join(directory, '.')) ?? [])].sort());
  }

  makeDirectory(directory: string, done: Done): void {
    this.namesIn(posix.join(directory, '.'));
    setImmediate(done, null);
  }

  rename(from: string, to: string, done: Done): void {
    const file = this.files.get(posix.normalize(from));
    if (file === undefined || !this.link(to, file)) return void setImmediate(done, missing(from));
    this.remove(from, done);
  }

  remove(path: string, done: Done): void {
    const normal = posix.normalize(path);
    if (this.files.delete(normal))
      this.directories.get(posix.dirname(normal))?.delete(posix.basename(normal));
    setImmediate(done, null);
  }

  removeDirectory(directory: string, done: Done): void {
    const normal = posix.join(directory, '.');
    for (const paths of [this.files, this.directories])
      for (const path of paths.keys()) if (`${path}/`.startsWith(`${normal}/`)) paths.delete(path);
    this.directories.get(posix.dirname(normal))?.delete(posix.basename(normal));
    this.onDirectoryRemoved(directory);
    setImmediate(done, null);
  }

  syncDirectory(_directory: string, done: Done): void {
    setImmediate(done, null);
  }

  space(_path: string, done: (error: Error | null, freeBytes: number, totalBytes: number) => void): void {
    setImmediate(done, null, SPACE_BYTES, SPACE_BYTES);
  }

  /** Returns the set of names in a directory. Creates the directory and its parents if they don't exist. */
  private namesIn(directory: string): Set<string> {
    let names = this.directories.get(directory);
    if (names === undefined) {
      this.directories.set(directory, (names = new Set()));
      const parent = posix.dirname(directory);
      if (parent !== directory) this.namesIn(parent).add(posix.basename(directory));
    }
    return names;
  }

  /** Stores the file under this path. Returns false if the directory doesn't exist. */
  private link(path: string, file: MemoryFile): boolean {
    const normal = posix.normalize(path);
    const names = this.directories.get(posix.dirname(normal))?.add(posix.basename(normal));
    if (names !== undefined) this.files.set(normal, file);
    return names !== undefined;
  }
}

class MemoryFile implements OpenFile {
  length = 0;
  private readonly pages: Uint8Array[] = [];

  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void {
    const bytes = into.subarray(0, Math.max(0, this.length - offset));
    this.forEachPart(offset, bytes.length, (part, at) => bytes.set(part, at));
    setImmediate(done, null, bytes);
  }

  write(offset: number, bytes: Uint8Array, done: Done): void {
    this.length = Math.max(this.length, offset + bytes.length);
    while (this.pages.length * PAGE_BYTES < this.length) this.pages.push(new Uint8Array(PAGE_BYTES));
    this.forEachPart(offset, bytes.length, (part, at) => part.set(bytes.subarray(at, at + part.length)));
    setImmediate(done, null);
  }

  sync(done: Done): void {
    setImmediate(done, null);
  }

  size(done: (error: Error | null, bytes: number) => void): void {
    setImmediate(done, null, this.length);
  }

  close(done: Done): void {
    setImmediate(done, null);
  }

  /** Visits the page fragments that make up a range. `at` is the fragment's offset within the range. */
  private forEachPart(offset: number, length: number, visit: (part: Uint8Array, at: number) => void): void {
    for (let at = 0; at < length;) {
      const page = this.pages[Math.floor((offset + at) / PAGE_BYTES)] as Uint8Array;
      const start = (offset + at) % PAGE_BYTES;
      const part = page.subarray(start, start + length - at);
      visit(part, at);
      at += part.length;
    }
  }
}

function missing(path: string): Error {
  return Object.assign(new Error(`ENOENT: no such file or directory: ${path}`), { code: 'ENOENT' });
}

/**
 * The cold tier's disk for `--storage memory`. An in-memory node rejects requests to set a prefix rule with `max-disk`,
 * but the check covers only the requests that this node handles. If the cluster has such a rule anyway, the node needs
 * a cold tier, so that it can apply the same log as the other replicas.
 */
function createMemoryColdDisk(): ColdDisk {
  /** Keyed by hex strings, which sort in the same order as the bytes. */
  const records = new Map<string, Uint8Array>();
  return {
    get: (key) => records.get(key.toHex()) ?? null,
    write(writes, done) {
      for (const { key, value } of writes) {
        if (value === null) records.delete(key.toHex());
        else records.set(key.toHex(), copyBytes(value));
      }
      setImmediate(done, null);
    },
    clear(gte, lt, done) {
      const [first, end] = [gte.toHex(), lt.toHex()];
      for (const key of records.keys()) if (key >= first && key < end) records.delete(key);
      setImmediate(done, null);
    },
    rewrite: (done) => void setImmediate(done, null),
    close: (done) => void setImmediate(done, null),
  };
}
