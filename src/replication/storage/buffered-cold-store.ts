/**
 * Stores a node's cold tier: the items that were moved from memory to disk. It provides a synchronous record API on top
 * of a disk with asynchronous writes, by keeping each record in memory until it is on disk. One batch is written at a
 * time, and it covers all shards. A space is a separate set of records, such as one shard's.
 *
 *   key:    u64 space | u64 id
 *   value:  the record | u32 CRC-32 of the record, seeded from the key
 *
 * Each record has its own CRC because LevelDB doesn't verify its checksums on reads. Any failure is fatal to the node,
 * because a shard that can't read an item can't apply its log. The next startup rebuilds the store from checkpoints and
 * logs.
 */
import { readU32, type Counter, type Fatal, type MetricsRegistry } from '../../foundation/base/index.js';
import type {
  CancelTimer,
  ColdDisk,
  ColdSpace,
  ColdStore,
  ColdWrite,
  Crc32,
  Done,
  Timers,
  TraceLog,
} from '../../foundation/ports/index.js';
import { runSteps, waitUntil, type Step } from './atomic-file.js';
import { StorageError, toError } from './errors.js';

/** Writers pause while more than this many bytes are waiting to be written. */
const BACKLOG_BYTES_MAX = 4 * 1024 * 1024;
/**
 * The overhead counted for each buffered record, so that the byte limit also limits the number of records per batch.
 */
const RECORD_OVERHEAD_BYTES = 256;
/** Records are batched for this long, unless writers are paused. */
const COLLECT_MS = 10;
const KEY_BYTES = 16;
const CRC_BYTES = 4;
/**
 * Keys and short records are carved from buffers of this size. Allocating a separate buffer for each record would cost
 * more than writing the record.
 */
const SLAB_BYTES = 64 * 1024;

export interface ColdStoreDeps {
  readonly disk: ColdDisk;
  readonly crc32: Crc32;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
  readonly fatal: Fatal;
  readonly trace?: TraceLog | undefined;
}

/** Records by id, including their CRCs. Null marks a deletion. */
type Records = Map<number, Uint8Array | null>;

interface Space {
  readonly number: number;
  /** The records for the next batch, and the records in the batch that is being written. */
  waiting: Records | null;
  writing: Records | null;
  isOnDisk: boolean;
}

export class BufferedColdStore implements ColdStore {
  private spaceCount = 0;
  /** The spaces (see `ColdSpace`) that have buffered records. */
  private changed: Space[] = [];
  /** Dropped spaces that still have records on the disk. */
  private readonly dropped: Space[] = [];
  private waitingBytes = 0;
  private writingBytes = 0;
  private isWriting = false;
  /** Whether the disk is clearing a space or rewriting its files. */
  private isClearing = false;
  private batchCount = 0;
  /** Whether the disk's files may hold deleted records. At first, those are an earlier process's. */
  private hasGarbage = true;
  private readonly pins = new Set<object>();
  private isStopped = false;
  private cancelTimer: CancelTimer | null = null;
  private readonly paused = new Set<() => void>();
  private readonly key = new Uint8Array(KEY_BYTES);
  private readonly keyView = new DataView(this.key.buffer);
  private slab = new Uint8Array(0);
  private slabUsed = 0;
  private readonly reads: Counter;
  private readonly writtenBytes: Counter;
  private readonly pauses: Counter;

  constructor(private readonly deps: ColdStoreDeps) {
    const { metrics } = deps;
    this.reads = metrics.counter(
      'cold_disk_reads_total',
      'Records read from disk by the cold tier for commands, checkpoints and evictions',
    );
    this.writtenBytes = metrics.counter(
      'cold_disk_written_bytes_total',
      'Bytes of records written to disk by the cold tier',
    );
    this.pauses = metrics.counter(
      'cold_disk_pauses_total',
      "Times that a shard paused because the cold tier's disk writes fell behind",
    );
  }

  createSpace(): ColdSpace {
    const space: Space = { number: ++this.spaceCount, waiting: null, writing: null, isOnDisk: false };
    return {
      get: (id) => this.get(space, id),
      put: (id, bytes) => this.change(space, id, this.withCrc(space, id, bytes)),
      delete: (id) => this.change(space, id, null),
      drop: () => this.drop(space),
      reportCorruption: (what) => this.failRead(damaged(what)),
    };
  }

  mustWait(resume: () => void): boolean {
    if (!this.isBehind) return false;
    if (!this.paused.has(resume)) this.pauses.inc();
    this.paused.add(resume);
    this.flush();
    return true;
  }

  pin(): () => void {
    const pin = {};
    this.pins.add(pin);
    return () => void this.pins.delete(pin);
  }

  /**
   * Removes the items that were deleted or overwritten so far from the disk's files. That needs space for a copy of all
   * records. Only one call may be in flight.
   */
  purge(hasRoom: () => boolean, done: Done): void {
    const { timers, disk } = this.deps;
    const until = (isDone: () => boolean, next: Done): void =>
      waitUntil(
        timers,
        () => (this.isStopped ? new StorageError('CLOSED', 'the cold tier is closed') : isDone()),
        next,
      );
    const pins = [...this.pins];
    const flush: Step = (next) => {
      const batchCount = this.batchCount + Number(this.isWriting) + Number(this.changed.length > 0);
      const last = this.dropped.at(-1);
      const isCleared = (): boolean => !this.isClearing && !this.dropped.some((space) => space === last);
      until(() => this.batchCount >= batchCount && isCleared(), next);
    };
    const rewrite: Step = (next) => {
      if (!this.hasGarbage) return next(null);
      if (this.batchCount > 0 && !hasRoom()) return next(new Error('not enough disk space'));
      this.hasGarbage = false;
      this.isClearing = true;
      disk.rewrite((error) => {
        this.hasGarbage ||= error !== null;
        this.isClearing = false;
        if (this.dropped.length > 0) this.flushSoon();
        next(error);
      });
    };
    runSteps([(next) => until(() => !pins.some((pin) => this.pins.has(pin)), next), flush, rewrite], done);
  }

  /** Closes the store. Buffered records are discarded. */
  close(done: Done): void {
    this.isStopped = true;
    this.cancelTimer?.();
    this.deps.disk.close(done);
  }

  private get isBehind(): boolean {
    return this.waitingBytes + this.writingBytes > BACKLOG_BYTES_MAX;
  }

  private get(space: Space, id: number): Uint8Array {
    let stored = space.waiting?.get(id);
    if (stored === undefined) stored = space.writing?.get(id);
    if (stored === undefined) stored = this.read(space, id);
    if (stored === null) return this.failRead(damaged('a record is missing'));
    return stored.subarray(0, stored.length - CRC_BYTES);
  }

  private read(space: Space, id: number): Uint8Array | null {
    const { disk, crc32 } = this.deps;
    let stored: Uint8Array | null;
    try {
      stored = disk.get(this.keyOf(space.number, id));
    } catch (error) {
      return this.failRead(toError(error));
    }
    this.reads.inc();
    if (stored === null) return null;
    const length = stored.length - CRC_BYTES;
    if (length >= 0 && crc32(stored.subarray(0, length), seedOf(space, id)) === readU32(stored, length))
      return stored;
    return this.failRead(damaged('a record failed its CRC check'));
  }

  private withCrc(space: Space, id: number, bytes: Uint8Array): Uint8Array {
    const { crc32 } = this.deps;
    const stored = this.allocate(bytes.length + CRC_BYTES);
    stored.set(bytes);
    const crc = crc32(bytes, seedOf(space, id));
    for (let i = 0; i < CRC_BYTES; i++) stored[bytes.length + i] = crc >>> (24 - 8 * i);
    return stored;
  }

  private change(space: Space, id: number, stored: Uint8Array | null): void {
    if (space.waiting === null) {
      space.waiting = new Map();
      this.changed.push(space);
    }
    space.waiting.set(id, stored);
    this.waitingBytes += RECORD_OVERHEAD_BYTES + (stored?.length ?? 0);
    this.flushSoon();
  }

  private drop(space: Space): void {
    space.waiting?.clear();
    if (!space.isOnDisk) return;
    this.dropped.push(space);
    this.flushSoon();
  }

  private flushSoon(): void {
    if (this.isWriting || this.isStopped) return;
    this.cancelTimer ??= this.deps.timers.after(COLLECT_MS, () => this.flush());
  }

  private flush(): void {
    if (this.isWriting || this.isStopped) return;
    this.cancelTimer?.();
    this.cancelTimer = null;
    // Delete a dropped space's records only between batches, because a batch in flight could write records back after
    // the deletion.
    this.clearNext();
    const spaces = this.changed;
    if (spaces.length === 0) return;
    this.changed = [];
    const writes: ColdWrite[] = [];
    for (const space of spaces) {
      for (const [id, value] of space.waiting ?? []) {
        const key = this.allocate(KEY_BYTES);
        key.set(this.keyOf(space.number, id));
        writes.push({ key, value });
        this.writtenBytes.inc(value?.length ?? 0);
        space.isOnDisk = true;
      }
      space.writing = space.waiting;
      space.waiting = null;
    }
    this.writingBytes = this.waitingBytes;
    this.waitingBytes = 0;
    this.isWriting = true;
    this.deps.disk.write(writes, (error) => this.onWritten(spaces, error));
  }

  private onWritten(spaces: readonly Space[], error: Error | null): void {
    if (error !== null) return this.fail('writing', error);
    const { trace } = this.deps;
    if (trace?.isOn === true) trace.write('cold batch written', { bytes: this.writingBytes });
    for (const space of spaces) space.writing = null;
    this.writingBytes = 0;
    this.batchCount++;
    this.hasGarbage = true;
    this.isWriting = false;
    if (this.isBehind) return this.flush();
    if (this.changed.length + this.dropped.length > 0) this.flushSoon();
    const paused = [...this.paused];
    this.paused.clear();
    if (!this.isStopped) for (const resume of paused) resume();
  }

  private clearNext(): void {
    const space = this.isClearing ? undefined : this.dropped.shift();
    if (space === undefined) return;
    this.hasGarbage = true;
    this.isClearing = true;
    const first = this.keyOf(space.number, 0).slice();
    this.deps.disk.clear(first, this.keyOf(space.number + 1, 0).slice(), (error) => {
      if (error !== null) return this.fail('writing', error);
      this.isClearing = false;
      if (this.dropped.length > 0) this.flushSoon();
    });
  }

  private allocate(length: number): Uint8Array {
    if (length > SLAB_BYTES / 8) return new Uint8Array(length);
    if (this.slabUsed + length > this.slab.length)
      [this.slab, this.slabUsed] = [new Uint8Array(SLAB_BYTES), 0];
    return this.slab.subarray(this.slabUsed, (this.slabUsed += length));
  }

  /** Returns the key in a shared buffer that is valid until the next call. */
  private keyOf(space: number, id: number): Uint8Array {
    const { keyView } = this;
    keyView.setUint32(0, space / 2 ** 32);
    keyView.setUint32(4, space);
    keyView.setUint32(8, id / 2 ** 32);
    keyView.setUint32(12, id);
    return this.key;
  }

  private failRead(error: Error): never {
    this.fail('reading', error);
    throw error;
  }

  private fail(doing: string, error: Error): void {
    if (this.isStopped) return;
    this.isStopped = true;
    const message = `${doing} the cold tier failed; no keys are lost, and the tier is rebuilt at the next startup`;
    this.deps.fatal('disk', message, error);
  }
}

/** Derives the CRC seed from the key, so that a record found under the wrong key fails its CRC check. */
function seedOf({ number }: Space, id: number): number {
  return (Math.imul(number, 0x9e3779b1) ^ Math.imul(id / 2 ** 32, 0x85ebca77) ^ id) >>> 0;
}

function damaged(what: string): StorageError {
  return new StorageError('CORRUPT_COLD_RECORD', `cold tier: ${what}`);
}
