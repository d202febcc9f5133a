/**
 * Writes a checkpoint file in slices. The source is a snapshot of the state machine. Each slice takes a chunk from the
 * source and compresses it into a frame, then yields to other work. The file has a temporary name until all of it is
 * durable, and is then published with a rename and a directory fsync. A crash before that leaves a temporary file,
 * never a partial checkpoint.
 */
import {
  BUFFERS,
  ByteWriter,
  EMPTY_BYTES,
  InvariantError,
  POOLED_BYTES_MAX,
} from '../../../foundation/base/index.js';
import {
  encodeCheckpointFooter,
  encodeCheckpointHeader,
  encodeFrameSection,
  frameCrcs,
  joinedCrc,
} from '../../codec/index.js';
import {
  REUSED_RESULT_BYTES_MAX,
  type Clock,
  type Compressor,
  type Crc32,
  type Done,
  type Files,
  type OpenFile,
  type SnapshotSource,
  type Timers,
} from '../../../foundation/ports/index.js';
import type { CheckpointMeta, CheckpointPace } from '../api.js';
import { closeAfter, runSteps } from '../atomic-file.js';
import { StorageError, toError } from '../errors.js';

export interface WriterDeps {
  readonly files: Files;
  readonly crc32: Crc32;
  readonly compressor: Compressor;
  readonly clock: Clock;
  readonly timers: Timers;
  /** Approximate size of one frame before compression. */
  readonly chunkBytes: number;
  readonly pace: () => CheckpointPace;
  readonly writers: Writers;
}

/** The writers that still read their sources, and so own pooled buffers. */
export class Writers {
  readonly active = new Set<{ abort(): void }>();
  isStopped = false;

  /** See `CheckpointStore.stopWriting`. */
  stop(): void {
    this.isStopped = true;
    for (const writer of this.active) writer.abort();
  }
}

export interface CheckpointPaths {
  readonly directory: string;
  readonly temporary: string;
  readonly file: string;
}

/** `bytes` is the size of the file. After an error the temporary file is deleted, if possible. */
export function writeCheckpoint(
  deps: WriterDeps,
  paths: CheckpointPaths,
  meta: CheckpointMeta,
  source: SnapshotSource,
  done: (error: Error | null, bytes: number) => void,
): void {
  const { files } = deps;
  const temporary = `${paths.directory}/${paths.temporary}`;
  files.open(temporary, 'create', (error, file) => {
    if (error || !file) return done(error, 0);
    const body = new BodyWriter(deps, fsyncIncrementally(file), source, (bodyError) =>
      closeAfter(file, bodyError, (failure) => {
        if (failure) return files.remove(temporary, () => done(failure, 0));
        publish(files, paths, (publishError) => done(publishError, body.position));
      }),
    );
    body.run(meta);
  });
}

/** Renames a durable temporary file to its final name, and makes the rename durable. */
export function publish(files: Files, paths: CheckpointPaths, done: Done): void {
  const { directory, temporary, file } = paths;
  runSteps(
    [
      (next) => files.rename(`${directory}/${temporary}`, `${directory}/${file}`, next),
      (next) => files.syncDirectory(directory, next),
    ],
    done,
  );
}

/**
 * A slice blocks the event loop, so it is limited to `SLICE_MS`, plus extra time if the checkpoint is urgent. Urgency
 * is measured by the *garbage share*: the fraction of the source's bytes that clients have overwritten since the
 * checkpoint began. The checkpoint keeps the old values in memory, so the higher the share, the sooner it should
 * finish.
 */
const SLICE_MS = 1;
const SLICE_MS_PER_GARBAGE = 40;
const SLICE_MS_MAX = 5;
const SLICE_FRAMES_MAX = 16;
/** A slice stays small enough for a pooled buffer, with room for the headers of its frames. */
const SLICE_BYTES_MAX = POOLED_BYTES_MAX - 4096;
/**
 * The target rate, at which a million 150-byte items take less than two seconds. A writer that is behind processes
 * several frames per slice, and a writer that is ahead waits.
 */
const BYTES_PER_SECOND = 96 * 1024 * 1024;
/** The rate for a throttled checkpoint, which uses about a tenth of a CPU core. */
const THROTTLED_BYTES_PER_SECOND = 24 * 1024 * 1024;
/**
 * Above this garbage share, the checkpoint is no longer throttled or paused. The threshold is a little below 1/16, the
 * share at which client writes may have to wait for the checkpoint (replication/shard-replica/memory/decide.ts).
 */
const GARBAGE_SHARE_URGENT = 1 / 20;
/** How often a waiting writer checks whether its pace has changed. */
const WAIT_MS = 50;
/** A large frame is passed to the file in pieces of this size. */
const PIECE_BYTES = 2 * 1024 * 1024;
/** Only the bytes after these are compressed in the background, so that a small shard starts no thread. */
const BACKGROUND_FROM_BYTES = 16 * 1024 * 1024;

/**
 * Writes the file's contents, compressing frames while earlier frames are being written. A slice has at least one
 * frame. It has more if the event loop is so busy that one frame per slice wouldn't reach the target rate.
 */
class BodyWriter {
  position = 0;
  /** The CRC of the header and of all frames so far, even if they aren't written yet. */
  private crc = 0;
  private frames = 0;
  private plainBytes = 0;
  private bytesPerSecond = BYTES_PER_SECOND;
  /** The earliest time at which the rate limit allows the next chunk. */
  private dueMs = 0;
  /** Frames that haven't been passed to the file yet. */
  private ready: Uint8Array | null = null;
  /** The buffers for the next slice and the previous slice, which may still be being written. */
  private buffers: [ByteWriter, ByteWriter] = [new ByteWriter(4096, BUFFERS), new ByteWriter(4096, BUFFERS)];
  /** A slice that is being compressed in the background, and the offset of the end of each chunk in it. */
  private readonly chunkBuffer = new ByteWriter(0, BUFFERS);
  private chunkEnds: number[] = [];
  /** The source's last chunk, if the previous slice had no room for it. */
  private leftOver: Uint8Array | null = null;
  /**
   * A chunk with a large item takes several slices: one to read it, one to compress it, and more to write it in pieces.
   */
  private largePlain: Uint8Array | null = null;
  private largePacked: Uint8Array = EMPTY_BYTES;
  private isWriting = false;
  private isSliceDue = false;
  private isSourceDone = false;
  private failure: Error | null = null;

  constructor(
    private readonly deps: WriterDeps,
    private readonly file: OpenFile,
    private readonly source: SnapshotSource,
    private readonly onDone: Done,
  ) {}

  run(meta: CheckpointMeta): void {
    this.deps.writers.active.add(this);
    if (this.deps.writers.isStopped) return this.abort();
    this.dueMs = this.deps.clock.monoMs();
    this.ready = encodeCheckpointHeader(meta, this.deps.crc32);
    this.crc = this.deps.crc32(this.ready);
    this.next();
  }

  abort(): void {
    this.failure ??= new StorageError('ABORTED', 'the node has stopped');
    if (!this.isWriting) return this.done(this.failure);
    // The write still reads one of the buffers, and a stopped node may never learn of its end.
    for (const { buffer } of this.buffers) BUFFERS.disown(buffer);
    this.release();
  }

  /** No write may be in progress. */
  private done(error: Error | null): void {
    this.release();
    this.onDone(error);
  }

  private release(): void {
    if (!this.deps.writers.active.delete(this)) return;
    for (const { buffer } of [...this.buffers, this.chunkBuffer]) BUFFERS.give(buffer);
    this.source.release();
  }

  /** Takes the next step: writes any ready frames, starts another slice, or finishes the file. */
  private next(): void {
    if (this.isWriting) return this.scheduleSlice();
    const bytes = this.ready;
    if (bytes !== null) {
      this.ready = null;
      this.isWriting = true;
      this.write(bytes, (error) => {
        this.isWriting = false;
        this.failure ??= error;
        if (this.failure !== null) this.done(this.failure);
        else this.next();
      });
      this.scheduleSlice();
    } else if (this.isSourceDone && this.chunkEnds.length === 0) this.finish();
    else this.scheduleSlice();
  }

  private scheduleSlice(): void {
    if (this.isSourceDone || this.isSliceDue || this.ready !== null || this.chunkEnds.length > 0) return;
    this.isSliceDue = true;
    this.whenDue(() => {
      this.isSliceDue = false;
      if (this.failure !== null) return;
      try {
        this.ready = this.takeSlice();
      } catch (thrown) {
        if (thrown instanceof InvariantError) throw thrown;
        this.failure = toError(thrown);
        // `done` closes the file, so it must not be called during a write.
        if (!this.isWriting) this.done(this.failure);
        return;
      }
      if (this.chunkEnds.length === 0) this.next();
      else this.compressInBackground();
    });
  }

  private compressInBackground(): void {
    const { chunkBuffer, chunkEnds } = this;
    const chunks = chunkEnds.map((end, i) => chunkBuffer.buffer.subarray(chunkEnds[i - 1] ?? 0, end));
    this.deps.compressor.compressInBackground?.(chunks, (frameOf) => {
      if (this.failure !== null) return;
      const [, out] = this.buffers;
      chunks.forEach((plain, i) => this.addFrame(out, plain, frameOf(i)));
      this.chunkEnds = [];
      chunkBuffer.reset();
      this.ready = out.view();
      this.next();
    });
  }

  /**
   * Calls `run` when the rate limit allows. Writing faster would take CPU time from clients, both on this node and on
   * other nodes on the same machine.
   */
  private whenDue(run: () => void): void {
    const { clock, timers } = this.deps;
    if (this.failure !== null) return;
    if (this.largePlain !== null || this.largePacked.length > 0) return timers.soon(run);
    const isUrgent = (this.source.garbageShare ?? 0) > GARBAGE_SHARE_URGENT;
    const pace = isUrgent ? 'full' : this.deps.pace();
    if (pace === 'paused') {
      this.dueMs += WAIT_MS; // don't make up for the paused time later
      timers.after(WAIT_MS, () => this.whenDue(run));
      return;
    }
    const nowMs = clock.monoMs();
    const bytesPerSecond = pace === 'throttled' ? THROTTLED_BYTES_PER_SECOND : BYTES_PER_SECOND;
    // When the rate goes up, cancel any wait that was computed at the slower rate. After a large value, that wait can
    // last for seconds.
    if (bytesPerSecond > this.bytesPerSecond) this.dueMs = Math.min(this.dueMs, nowMs);
    this.bytesPerSecond = bytesPerSecond;
    const aheadMs = this.dueMs - nowMs;
    if (isUrgent || aheadMs < 1) timers.soon(run);
    else if (aheadMs <= WAIT_MS) timers.after(aheadMs, run);
    else timers.after(WAIT_MS, () => this.whenDue(run));
  }

  private takeSlice(): Uint8Array | null {
    if (this.largePlain !== null) return this.packLarge(this.largePlain);
    if (this.largePacked.length > 0) return this.takeLargePiece();
    const { clock, compressor } = this.deps;
    const garbageMs = SLICE_MS_PER_GARBAGE * (this.source.garbageShare ?? 0);
    const untilMs = clock.monoMs() + Math.min(SLICE_MS_MAX, SLICE_MS + garbageMs);
    const [out, last] = this.buffers;
    out.reset();
    const isInBackground =
      compressor.compressInBackground !== undefined && this.plainBytes >= BACKGROUND_FROM_BYTES;
    for (let left = SLICE_FRAMES_MAX; left > 0; left--) {
      const plain = this.leftOver ?? this.source.next(this.deps.chunkBytes);
      this.leftOver = null;
      if (plain === null) {
        this.isSourceDone = true;
        break;
      }
      const sliceBytes = out.length + this.chunkBuffer.length;
      if (sliceBytes > 0 && sliceBytes + plain.length > SLICE_BYTES_MAX) {
        this.leftOver = plain;
        break;
      }
      this.plainBytes += plain.length;
      this.dueMs += (plain.length / this.bytesPerSecond) * 1000;
      if (plain.length > REUSED_RESULT_BYTES_MAX) {
        this.largePlain = plain;
        break;
      }
      if (!isInBackground) this.addFrame(out, plain, compressor.compress(plain));
      else {
        // Copy the chunk, because the source reuses its memory.
        this.chunkBuffer.bytes(plain);
        this.chunkEnds.push(this.chunkBuffer.length);
      }
      const nowMs = clock.monoMs();
      if (nowMs <= this.dueMs || nowMs >= untilMs) break;
    }
    this.buffers = [last, out];
    return out.length === 0 ? null : out.view();
  }

  /** Compresses a large chunk, and returns only the frame's header. The compressed bytes follow in later slices. */
  private packLarge(plain: Uint8Array): Uint8Array {
    this.largePlain = null;
    this.largePacked = this.deps.compressor.compress(plain);
    return this.sectionOf(plain, this.largePacked);
  }

  private takeLargePiece(): Uint8Array {
    const packed = this.largePacked;
    this.largePacked = packed.length > PIECE_BYTES ? packed.subarray(PIECE_BYTES) : EMPTY_BYTES;
    return packed.subarray(0, PIECE_BYTES);
  }

  private addFrame(out: ByteWriter, plain: Uint8Array, packed: Uint8Array): void {
    out.bytes(this.sectionOf(plain, packed));
    out.bytes(packed);
  }

  /** Counts a frame, and returns its header: a section with the frame's number, lengths and checksums. */
  private sectionOf(plain: Uint8Array, packed: Uint8Array): Uint8Array {
    const { crc32 } = this.deps;
    const crcs = frameCrcs(packed, plain, crc32);
    const section = encodeFrameSection(this.frames++, packed, plain, crc32, crcs);
    this.crc = joinedCrc(crc32(section, this.crc), crcs.packed, packed.length);
    return section;
  }

  private finish(): void {
    this.release();
    const footer = encodeCheckpointFooter(this.frames, this.plainBytes, this.crc, this.deps.crc32);
    runSteps([(next) => this.write(footer, next), (next) => this.file.sync(next)], (error) =>
      this.done(error),
    );
  }

  private write(bytes: Uint8Array, done: Done): void {
    const at = this.position;
    this.position += bytes.length;
    this.file.write(at, bytes, done);
  }
}

/**
 * A large file is fsynced after every this many bytes. That limits the data that the file's final fsync, or a log
 * fsync, may have to wait for. A slow disk writes this much in tens of milliseconds.
 */
const UNSYNCED_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Wraps a large file so that it is fsynced as it grows instead of once at the end. Otherwise the disk would write
 * everything at once and delay the log's fsyncs on the same disk (on ext4, they share a journal).
 *
 * A write that triggers an fsync completes only after that fsync.
 */
export function fsyncIncrementally(file: OpenFile): OpenFile {
  let unsyncedBytes = 0;
  return {
    read: (offset, into, done) => file.read(offset, into, done),
    write: (offset, bytes, done) =>
      file.write(offset, bytes, (error) => {
        unsyncedBytes += bytes.length;
        if (error || unsyncedBytes < UNSYNCED_BYTES_MAX) return done(error);
        unsyncedBytes = 0;
        file.sync(done);
      }),
    sync: (done) => file.sync(done),
    size: (done) => file.size(done),
    close: (done) => file.close(done),
  };
}
