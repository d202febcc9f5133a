/**
 * An ordered store in the memory of the process, for `--storage memory`. The records stand in sorted runs of limited length, so
 * that a write moves few of them wherever its key belongs.
 */
import { assert } from '../../base/index.js';
import type {
  Done,
  OpenOrderedStore,
  OrderedStore,
  StoreBatch,
  StoreRange,
  StoreRecord,
} from '../../ports/index.js';

/** A run that grows longer is split in two. */
const RUN_RECORDS_MAX = 256;

/** Stores keep their records, also while they are closed, for as long as the returned function is kept. */
export function memoryStores(): OpenOrderedStore {
  const stores = new Map<string, MemoryStore>();
  return (path, done) => {
    const before = stores.get(path);
    if (before?.isOpen === true) {
      setImmediate(done, Object.assign(new Error(`${path} is open already`), { code: 'LOCKED' }), null);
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
    assert(!this.isWriting, 'a write is in flight already');
    assert(batch instanceof MemoryBatch, 'the batch is of another store');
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
    for (const { key, value } of this.records.between(textOf(range.gte), textOf(range.lt), range.reverse)) {
      found.push({ key: new Uint8Array(Buffer.from(key, 'latin1')), value: value.slice() });
      bytes += value.length;
      if (found.length >= countMax || bytes >= bytesMax) break;
    }
    setImmediate(done, null, found);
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

/** Invariant: there is at least one run, and none is empty unless it is the only one. */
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

  /** From `first` up to `end`, which is excluded. */
  *between(first: string, end: string, isReverse = false): Generator<KeptRecord> {
    const runs = this.runs.slice(this.runOf(first), this.runOf(end) + 1);
    for (const run of isReverse ? runs.reverse() : runs) {
      const part = run.slice(placeOf(run, first), placeOf(run, end));
      yield* isReverse ? part.reverse() : part;
    }
  }

  /** The last run that begins at or before the key, or else the first one. */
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

/** The place of the first record whose key is not below this one. */
function placeOf(run: readonly KeptRecord[], key: string): number {
  let [low, high] = [0, run.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((run[middle] as KeptRecord).key < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** One character for each byte, so that texts compare as the bytes do. */
function textOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}

function closedError(): Error {
  return new Error('the store is closed');
}
