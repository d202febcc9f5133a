/**
 * Implements the `OpenOrderedStore` port with classic-level (LevelDB), turning its promises into event loop callbacks.
 *
 * Compression is off. It would cost more than it saves, because checkpoints compress the same data again. `sync` is
 * always passed explicitly, because classic-level doesn't fsync by default.
 *
 * After a failed write, every later call fails. LevelDB itself would continue, and has been seen to acknowledge synced
 * writes that were gone after the store was reopened.
 */
import { ClassicLevel } from 'classic-level';
import { mkdir } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { assert } from '../../foundation/base/index.js';
import {
  type Done,
  type LogSizes,
  type OpenOrderedStore,
  type OrderedStore,
  type RepairOrderedStore,
  type StoreBatch,
  type StoreRange,
  type StoreRecord,
} from '../../foundation/ports/index.js';
import { flushDriveCache } from '../platform/index.js';
import { checkFiles, CrashLoopGuard, repairLevelStore } from './level-damage.js';
import { describeLevelError } from './level-errors.js';

type Level = ClassicLevel<Uint8Array, Uint8Array>;

const OPTIONS = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  compression: false,
  // Large blocks are cheaper to write, because LevelDB makes two system calls per block. They don't slow down reads,
  // because the log is only read in long ranges.
  blockSize: 64 * 1024,
} as const;
/** The maximum number of open files, if the process's open file limit is high enough. */
const OPEN_FILES_MAX = 1000;
/** A killed process keeps its locks until the kernel has freed its memory, so opening waits this long for a lock. */
const LOCK_WAIT_MS = 3_000;
const LOCK_POLL_MS = 50;
/** Records per call into LevelDB while scanning. */
const SCAN_STEP_RECORDS = 1000;
const SCAN_STEP_BYTES = 1024 * 1024;
/** For smaller values, a second file's fsync would cost more than it saves. */
const VALUE_FILE_BYTES_MIN = 16 * 1024;
/** A batch retains the memory of its largest write, so batches larger than this aren't reused. */
const REUSED_BATCH_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Given the size of the journal file, returns the log's other sizes and a function that opens its LevelDB stores
 * (docs/design/storage.md#the-log).
 *
 * A drain moves data from the journal into LevelDB. LevelDB's write buffer is small, because each thread of the pool
 * has its own heap, which keeps the size of the largest buffers that it has held. Under load, a single drain fills the
 * buffer, so the buffer never holds the data of two drains. A generation (one LevelDB database of entries) stays below
 * 100 MiB, the size at which LevelDB starts moving tables to the next level.
 */
export function levelLog(
  journalBytes: number,
  openFilesMax = OPEN_FILES_MAX,
): { openStore: OpenOrderedStore; repairStore: RepairOrderedStore; logSizes: LogSizes } {
  return {
    openStore: levelStores(journalBytes / 16, openFilesMax),
    repairStore,
    logSizes: {
      journalBytes,
      sectorBytes: 4096,
      generationBytes: 6 * journalBytes,
      valueFileBytesMin: VALUE_FILE_BYTES_MIN,
    },
  };
}

const repairStore: RepairOrderedStore = (path, done) => {
  repairLevelStore(path).then(
    () => onNextTurn(() => done(null)),
    (error: unknown) => onNextTurn(() => done(describeLevelError(error, 'repair failed'))),
  );
};

/** Returns a function that opens stores with a write buffer of this many bytes. */
export function levelStores(writeBufferSize: number, maxOpenFiles = OPEN_FILES_MAX): OpenOrderedStore {
  const options = { ...OPTIONS, writeBufferSize, maxOpenFiles };
  return (path, done) => {
    const guard = new CrashLoopGuard(path);
    const open = async (): Promise<Level> => {
      await guard.begin();
      // Create the store's directory here, because the library would make it world-readable. The enclosing data
      // directory may be world-readable too, if the node didn't create it.
      await mkdir(path, { recursive: true, mode: 0o700 });
      // Without CURRENT, LevelDB would create a new store here and delete the existing files.
      const createIfMissing = !(await checkFiles(path));
      return openWhenUnlocked(new ClassicLevel(path, { ...options, createIfMissing }));
    };
    open().then(
      (level) => onNextTurn(() => done(null, new LevelStore(level, guard))),
      async (error: unknown) => {
        const described = describeLevelError(error, `can't open ${path}`);
        if (described.code !== 'LOG_UNUSABLE') await guard.end();
        onNextTurn(() => done(described, null));
      },
    );
  };
}

async function openWhenUnlocked(level: Level): Promise<Level> {
  for (let waitedMs = 0; ; waitedMs += LOCK_POLL_MS) {
    try {
      await level.open();
      return level;
    } catch (error) {
      const { code, message } = describeLevelError(error, '');
      const isHeldElsewhere = code === 'LOCKED' && !message.includes('already held by process');
      if (!isHeldElsewhere || waitedMs >= LOCK_WAIT_MS) throw error;
    }
    await sleep(LOCK_POLL_MS);
  }
}

/**
 * The private methods of a classic-level batch. Unlike the public methods, which come from abstract-level, they still
 * work after the batch has been written.
 */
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
   * Written batches, kept for reuse. The library frees a batch only in a full garbage collection, and V8 doesn't
   * schedule one because it doesn't know the batch's size. Without reuse, every byte written to the log would stay in
   * memory until the next full collection.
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
    assert(batch instanceof LevelBatch, 'the batch belongs to another store');
    assert(!this.writing, 'two writes in flight on one store');
    if (this.failure) return onNextTurn(() => done(this.failure));
    this.writing = true;
    batch.native._write({ sync }).then(
      () =>
        onNextTurn(() => {
          if (sync) flushDriveCache(this.level.location, (error) => this.onWritten(batch, error, done));
          else this.onWritten(batch, null, done);
        }),
      (error: unknown) =>
        onNextTurn(() => this.onWritten(batch, describeLevelError(error, 'write failed'), done)),
    );
  }

  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void {
    if (this.failure) return onNextTurn(() => done(this.failure, []));
    this.collect(range).then(
      (records) => onNextTurn(() => done(null, records)),
      (error: unknown) => onNextTurn(() => done(describeLevelError(error, 'scan failed'), [])),
    );
  }

  compact(done: Done): void {
    this.level.compactRange(new Uint8Array(1), new Uint8Array(64).fill(255)).then(
      () => onNextTurn(() => done(null)),
      (error: unknown) => onNextTurn(() => done(describeLevelError(error, 'compaction failed'))),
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
 * Runs a callback outside the promise chain, so that an error in it is an uncaught exception rather than a rejection
 * that may be ignored.
 */
function onNextTurn(run: () => void): void {
  setImmediate(run);
}
