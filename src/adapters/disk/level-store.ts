/**
 * The `OpenOrderedStore` port over classic-level (LevelDB). Its promises become callbacks from the event loop.
 *
 * Compression would cost more than it saves, since checkpoints compress the same data again. `sync` is always passed:
 * classic-level's default is no fsync.
 *
 * After a failed write every further call fails. LevelDB itself would continue: it was seen to acknowledge
 * synced writes that were gone when the store was opened again.
 */
import { ClassicLevel } from 'classic-level';
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { assert } from '../../base/index.js';
import {
  type Done,
  type LogSizes,
  type OpenOrderedStore,
  type OrderedStore,
  type StoreBatch,
  type StoreRange,
  type StoreRecord,
} from '../../ports/index.js';

type Level = ClassicLevel<Uint8Array, Uint8Array>;

const OPTIONS = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  compression: false,
  // LevelDB writes a table with two system calls for each block, and the log is read in long ranges only.
  blockSize: 64 * 1024,
} as const;
/** If the system's limit for the process is high enough. */
const OPEN_FILES_MAX = 1000;
const MISSING_FILE = /IO error: .*: No such file or directory$/;
/** Records per call into LevelDB while scanning. */
const SCAN_STEP_RECORDS = 1000;
const SCAN_STEP_BYTES = 1024 * 1024;
/** A batch keeps the memory of its largest write, so one that was larger than this isn't used again. */
const REUSED_BATCH_BYTES_MAX = 8 * 1024 * 1024;

/**
 * The log's ports for a journal of this size. One drain under load fills LevelDB's write buffer, so it never holds two. A generation
 * stays below the 100 MiB at which LevelDB begins to move its tables to another level.
 */
export function levelLog(
  journalBytes: number,
  openFilesMax = OPEN_FILES_MAX,
): { openStore: OpenOrderedStore; logSizes: LogSizes } {
  return {
    openStore: levelStores(journalBytes / 16, openFilesMax),
    logSizes: { journalBytes, sectorBytes: 4096, generationBytes: 6 * journalBytes },
  };
}

/** Opens stores with a write buffer of this many bytes. */
export function levelStores(writeBufferSize: number, maxOpenFiles = OPEN_FILES_MAX): OpenOrderedStore {
  const options = { ...OPTIONS, writeBufferSize, maxOpenFiles };
  return (path, done) => {
    const guard = new CrashLoopGuard(path);
    const open = async (): Promise<Level> => {
      await guard.begin();
      // The library would let all users read it, and the data directory may have been made by somebody else.
      await mkdir(path, { recursive: true, mode: 0o700 });
      const level: Level = new ClassicLevel<Uint8Array, Uint8Array>(path, options);
      await level.open();
      return level;
    };
    open().then(
      (level) => onNextTurn(() => done(null, new LevelStore(level, guard))),
      async (error: unknown) => {
        if ((error as Coded).code !== 'LOG_UNUSABLE') await guard.end();
        const described = describeLevelError(error, `${path} can't be opened`);
        // LevelDB reports a missing table as corruption, but a missing manifest as an I/O error.
        if (MISSING_FILE.test(described.message)) described.code = 'CORRUPT';
        onNextTurn(() => done(described, null));
      },
    );
  };
}

/** The methods that classic-level implements for abstract-level. Unlike the public ones they work after a write, too. */
interface NativeBatch {
  _put(key: Uint8Array, value: Uint8Array): void;
  _del(key: Uint8Array): void;
  _clear(): void;
  _write(options: { sync: boolean }): Promise<void>;
  close(): Promise<void>;
}

class LevelBatch implements StoreBatch {
  length = 0;
  valueBytes = 0;

  constructor(readonly native: NativeBatch) {}

  put(key: Uint8Array, value: Uint8Array): void {
    this.native._put(key, value);
    this.length++;
    this.valueBytes += value.length;
  }

  del(key: Uint8Array): void {
    this.native._del(key);
    this.length++;
  }
}

class LevelStore implements OrderedStore {
  private writing = false;
  private failure: Error | null = null;
  /**
   * Batches that were written, to be used again. The library frees a batch only in a full garbage collection, and V8,
   * which doesn't know its size, sees no reason for one: new batches would keep every byte of the log for that long.
   */
  private readonly spareBatches: NativeBatch[] = [];

  constructor(
    private readonly level: Level,
    private readonly guard: CrashLoopGuard,
  ) {}

  batch(): StoreBatch {
    return new LevelBatch(this.spareBatches.pop() ?? (this.level.batch() as unknown as NativeBatch));
  }

  write(batch: StoreBatch, sync: boolean, done: Done): void {
    assert(batch instanceof LevelBatch, 'batch of another store');
    assert(!this.writing, 'two writes in flight on one store');
    if (this.failure) return onNextTurn(() => done(this.failure));
    this.writing = true;
    batch.native._write({ sync }).then(
      () => onNextTurn(() => this.onWritten(batch, null, done)),
      (error: unknown) =>
        onNextTurn(() => this.onWritten(batch, describeLevelError(error, 'write failed'), done)),
    );
  }

  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void {
    if (this.failure) return onNextTurn(() => done(this.failure, []));
    this.collect(range).then(
      (records) => onNextTurn(() => done(null, records)),
      (error: unknown) =>
        onNextTurn(() => done((this.failure = describeLevelError(error, 'scan failed')), [])),
    );
  }

  close(done: Done): void {
    this.failure ??= new Error('the store is closed');
    this.level.close().then(
      async () => {
        await this.guard.end();
        onNextTurn(() => done(null));
      },
      (error: unknown) => onNextTurn(() => done(describeLevelError(error, 'close failed'))),
    );
  }

  private onWritten({ native, valueBytes }: LevelBatch, error: Error | null, done: Done): void {
    this.writing = false;
    native._clear();
    if (valueBytes <= REUSED_BATCH_BYTES_MAX) this.spareBatches.push(native);
    else native.close().catch(() => undefined);
    if (error) this.failure = error;
    done(error);
  }

  private async collect(range: StoreRange): Promise<StoreRecord[]> {
    const countMax = range.countMax ?? Infinity;
    const bytesMax = range.bytesMax ?? Infinity;
    const iterator = this.level.iterator({
      gte: range.gte,
      lt: range.lt,
      limit: countMax === Infinity ? -1 : countMax,
      fillCache: false,
      highWaterMarkBytes: Math.min(bytesMax, SCAN_STEP_BYTES),
    });
    const records: StoreRecord[] = [];
    let bytes = 0;
    try {
      for (;;) {
        const step = await iterator.nextv(SCAN_STEP_RECORDS);
        if (step.length === 0) return records;
        for (const [key, value] of step) {
          records.push({ key, value });
          bytes += value.length;
          if (records.length >= countMax || bytes >= bytesMax) return records;
        }
      }
    } finally {
      await iterator.close();
    }
  }
}

/**
 * Leaves the promise, so that an error in a callback is an uncaught exception, and not a rejection that may be
 * ignored.
 */
function onNextTurn(run: () => void): void {
  setImmediate(run);
}

interface Coded {
  readonly code?: unknown;
  readonly cause?: unknown;
}

/** Adds the error codes that callers check. LevelDB has them only as text. */
export function describeLevelError(thrown: unknown, what: string): Error & { code?: string } {
  const cause = (thrown as Coded).cause ?? thrown;
  const text = cause instanceof Error ? cause.message : String(cause);
  const error: Error & { code?: string } = new Error(`${what}: ${text}`, { cause: thrown });
  const code = codeOf(cause, text);
  if (code !== null) error.code = code;
  return error;
}

function codeOf(cause: unknown, text: string): string | null {
  const code = (cause as Coded).code;
  if (code === 'LEVEL_LOCKED') return 'LOCKED';
  if (code === 'LEVEL_CORRUPTION') return 'CORRUPT';
  if (text.includes('No space left on device')) return 'ENOSPC';
  if (text.includes('Input/output error')) return 'EIO';
  if (text.includes('Permission denied')) return 'EACCES';
  if (text.includes('Too many open files')) return 'EMFILE';
  return typeof code === 'string' ? code : null;
}

// Keeps a damaged store from crashing the node at every start. LevelDB doesn't verify checksums when it merges
// tables. A damaged table can make it abort the process, which can't be caught here, and again at each start,
// since the merge is then continued.
//
// So a file in the folder of the store counts attempts to open it, until one has lasted for a while. After two crashes
// the next attempt is first made in a process of its own. If that crashes, too, the store is refused.

/** Pending merges start when the store is opened. An attempt that lasts this long has succeeded. */
const SUCCESS_MS = 5_000;
const TRIAL_MS = 2_000;
const CRASHES_SUSPICIOUS = 2;

const TRIAL = `const { ClassicLevel } = require(process.argv[1]);
const level = new ClassicLevel(process.argv[2], { createIfMissing: false });
level.open().then(() => setTimeout(() => level.close(), ${TRIAL_MS}), () => undefined);`;

export class CrashLoopGuard {
  private readonly file: string;

  constructor(private readonly store: string) {
    this.file = `${store}/OPENINGS`;
  }

  /** To be called before the store is opened. Rejects with `LOG_UNUSABLE` if that would crash the process. */
  async begin(): Promise<void> {
    if (!existsSync(this.store)) return;
    const crashes = existsSync(this.file) ? Number(await readFile(this.file, 'latin1')) || 0 : 0;
    if (crashes >= CRASHES_SUSPICIOUS && (await crashesProcess(this.store))) {
      const what = `a damaged file of ${this.store} crashes the process: replace the node (docs/operations/troubleshooting.md#disk-failure)`;
      throw Object.assign(new Error(what), { code: 'LOG_UNUSABLE' });
    }
    await writeFile(this.file, String(crashes + 1));
    setTimeout(() => void this.end(), SUCCESS_MS).unref();
  }

  /** The attempt did not crash the process, whether it failed or not. A count that can't be removed costs a trial at most. */
  async end(): Promise<void> {
    await rm(this.file, { force: true }).catch(() => undefined);
  }
}

function crashesProcess(store: string): Promise<boolean> {
  const library = createRequire(import.meta.url).resolve('classic-level');
  const child = spawn(process.execPath, ['-e', TRIAL, library, store], { stdio: 'ignore' });
  return new Promise((resolve, reject) => {
    child.once('error', reject);
    child.once('exit', (_, signal) =>
      resolve(signal === 'SIGABRT' || signal === 'SIGSEGV' || signal === 'SIGBUS'),
    );
  });
}
