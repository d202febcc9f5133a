/**
 * The `OpenOrderedStore` port over classic-level (LevelDB). Its promises become callbacks from the event loop.
 *
 * The options were measured. With a write buffer of 64 MiB and files of 64 MiB, compactions are rare. A node
 * with little memory has smaller ones, since two buffers are in memory, and so are the files that a compaction
 * reads. Compression would cost more than it saves, since checkpoints compress the same data again. `sync` is
 * always passed: classic-level's default is no fsync.
 *
 * After a failed write every further call fails. LevelDB itself would continue: it was seen to acknowledge
 * synced writes that were gone when the store was opened again.
 */
import { mkdir } from 'node:fs/promises';
import { ClassicLevel } from 'classic-level';
import { assert } from '../../base/index.js';
import { CrashLoopGuard } from './crash-loop-guard.js';
import { IDLE_CHECK_MS, IdleFlush, mayFlush } from './idle-flush.js';
import {
  STORE_BUFFER_BYTES,
  type Done,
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
/** Records per call into LevelDB while scanning. */
const SCAN_STEP_RECORDS = 1000;
const SCAN_STEP_BYTES = 1024 * 1024;
/** Behind every key of the store. */
const NO_KEY = new Uint8Array(16).fill(0xff);

/** Opens stores with a write buffer, and files, of this many bytes. */
export function levelStores(writeBufferSize: number, maxOpenFiles = OPEN_FILES_MAX): OpenOrderedStore {
  assert(writeBufferSize <= STORE_BUFFER_BYTES, `a write buffer of ${writeBufferSize} bytes`);
  const options = { ...OPTIONS, writeBufferSize, maxFileSize: writeBufferSize, maxOpenFiles };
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
      (level) => onNextTurn(() => done(null, new LevelStore(level, guard, writeBufferSize))),
      (error: unknown) => {
        if ((error as Coded).code !== 'LOG_UNUSABLE') guard.end();
        onNextTurn(() => done(describeLevelError(error, `${path} can't be opened`), null));
      },
    );
  };
}

export const openLevelStore: OpenOrderedStore = levelStores(STORE_BUFFER_BYTES);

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
  private readonly idleFlush = new IdleFlush();
  private readonly idleTimer = setInterval(() => this.flushIfIdle(), IDLE_CHECK_MS).unref();

  constructor(
    private readonly level: Level,
    private readonly guard: CrashLoopGuard,
    private readonly bufferBytes: number,
  ) {}

  batch(): StoreBatch {
    return new LevelBatch(this.spareBatches.pop() ?? (this.level.batch() as unknown as NativeBatch));
  }

  write(batch: StoreBatch, sync: boolean, done: Done): void {
    assert(batch instanceof LevelBatch, 'batch of another store');
    assert(!this.writing, 'two writes in flight on one store');
    if (this.failure) return onNextTurn(() => done(this.failure));
    this.writing = true;
    this.idleFlush.onWrite(batch.valueBytes);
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
    clearInterval(this.idleTimer);
    this.level.close().then(
      () => {
        this.guard.end();
        onNextTurn(() => done(null));
      },
      (error: unknown) => onNextTurn(() => done(describeLevelError(error, 'close failed'))),
    );
  }

  private flushIfIdle(): void {
    // If a flush fails, so does the next write.
    if (!this.writing && this.idleFlush.isDue()) this.flush().catch(() => undefined);
  }

  /**
   * To compact a range without keys does nothing but flush the write buffer. It is done twice because of the C library,
   * which returns memory only from the top of a heap. That is where the first flush puts the next, empty buffer.
   */
  private async flush(): Promise<void> {
    // They are as large as the largest write.
    for (const batch of this.spareBatches.splice(0)) await batch.close();
    if (!mayFlush(this.level.location, this.bufferBytes)) return;
    for (let i = 0; i < 2 && this.failure === null; i++) await this.level.compactRange(NO_KEY, NO_KEY);
  }

  private onWritten({ native }: LevelBatch, error: Error | null, done: Done): void {
    this.writing = false;
    native._clear();
    this.spareBatches.push(native);
    if (error) this.failure = error;
    done(error);
  }

  private async collect(range: StoreRange): Promise<StoreRecord[]> {
    const countMax = range.countMax ?? Infinity;
    const bytesMax = range.bytesMax ?? Infinity;
    const iterator = this.level.iterator({
      gte: range.gte,
      lt: range.lt,
      reverse: range.reverse ?? false,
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
  if (text.includes('No space left on device')) return 'ENOSPC';
  if (text.includes('Input/output error')) return 'EIO';
  if (text.includes('Permission denied')) return 'EACCES';
  if (text.includes('Too many open files')) return 'EMFILE';
  return typeof code === 'string' ? code : null;
}
