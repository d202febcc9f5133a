/**
 * The watermark is a small file outside the log that holds the number of the last fsynced batch. Without it, corruption
 * of the log's last batch would look like a torn write, and a missing log would look like a new node. A log that ends
 * before the watermark's batch has lost data.
 *
 * Invariants:
 * - It is written only after the batch's fsync has returned, so it is never ahead of the disk. A power loss alone
 *   therefore never makes a replica appear to have lost data, however many nodes it affects.
 * - It lags behind the log by one batch, or by 20 ms plus its own write time, whichever is more. If the batches from
 *   that interval are lost, the loss goes undetected.
 * - It is fsynced twice per second rather than on every write, which would delay the log's fsyncs. If only the process
 *   dies, its writes are still in the page cache. A power loss can set the watermark back to its last fsynced value.
 *   Corruption of the batches after that value then goes undetected.
 * - It has two slots. Writes go to one slot until it is fsynced, and then to the other, so a torn write leaves the last
 *   fsynced value intact.
 *
 * Acknowledgments never wait for the watermark. Only callers of `sync` do.
 */
import { assert, type BatchNumber, type MonoMs } from '../../../foundation/base/index.js';
import { decodeWatermarkSlot, encodeWatermarkSlot, WATERMARK_SLOT_STRIDE } from '../../codec/index.js';
import type {
  CancelTimer,
  Clock,
  Crc32,
  Done,
  Files,
  OpenFile,
  Timers,
} from '../../../foundation/ports/index.js';
import { runSteps, type Step } from '../atomic-file.js';

/** Minimum intervals between two writes, and between two fsyncs. */
const INTERVAL_MS = 20;
const SYNC_INTERVAL_MS = 500;
const SLOTS = 2;

/** The file's contents. `absent` means that there is no file, and `damaged` means that no slot is valid. */
export type WatermarkFound =
  | { readonly kind: 'absent' }
  | { readonly kind: 'damaged' }
  | { readonly kind: 'batch'; readonly batch: BatchNumber; readonly slot: number };

export interface WatermarkDeps {
  readonly directory: string;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly timers: Timers;
}

function watermarkPath(directory: string): string {
  return `${directory}/WATERMARK`;
}

export function readWatermark(
  deps: WatermarkDeps,
  done: (error: Error | null, found: WatermarkFound) => void,
): void {
  deps.files.readAll(watermarkPath(deps.directory), (error, bytes) => {
    if (error || bytes === null) return done(error, { kind: 'absent' });
    let found: WatermarkFound = { kind: 'damaged' };
    for (let slot = 0; slot < SLOTS; slot++) {
      const batch = decodeWatermarkSlot(bytes, slot * WATERMARK_SLOT_STRIDE, deps.crc32);
      if (batch === null) continue;
      if (found.kind !== 'batch' || batch > found.batch) found = { kind: 'batch', batch, slot };
    }
    done(null, found);
  });
}

export class Watermark {
  /** The last batch whose fsync returned. */
  private latest: BatchNumber = 0;
  /** The last batch written to the file, and the last batch fsynced. Neither is ever above `latest`. */
  private written: BatchNumber = 0;
  private synced: BatchNumber = 0;
  private writing = false;
  private wroteAt: MonoMs = -INTERVAL_MS;
  private syncedAt: MonoMs = -SYNC_INTERVAL_MS;
  private cancelTimer: CancelTimer | null = null;
  private timerAt: MonoMs = 0;
  /** Callbacks from pending `sync` calls. */
  private waiting: Done[] = [];
  /** The first write error. After an error, the watermark is never written again. */
  failure: Error | null = null;

  private constructor(
    private readonly deps: WatermarkDeps,
    private readonly file: OpenFile,
    private slot: number,
  ) {}

  /** Opens the file for writing. If it is missing or corrupt, both slots are initialized with `batch`. */
  static open(
    deps: WatermarkDeps,
    found: WatermarkFound,
    batch: BatchNumber,
    done: (error: Error | null, watermark: Watermark | null) => void,
  ): void {
    deps.files.open(watermarkPath(deps.directory), 'update', (error, file) => {
      if (error || !file) return done(error, null);
      const isValid = found.kind === 'batch';
      const first = isValid ? found.batch : batch;
      const bytes = encodeWatermarkSlot(first, deps.crc32);
      const fill: Step[] = [
        (next) => file.write(0, bytes, next),
        (next) => file.write(WATERMARK_SLOT_STRIDE, bytes, next),
      ];
      // If the last process was killed, the file's content may not be durable yet.
      const makeDurable: Step[] = [
        (next) => file.sync(next),
        (next) => deps.files.syncDirectory(deps.directory, next),
      ];
      runSteps(isValid ? makeDurable : [...fill, ...makeDurable], (stepError) => {
        if (stepError) return file.close(() => done(stepError, null));
        const watermark = new Watermark(deps, file, isValid ? 1 - found.slot : 0);
        watermark.latest = watermark.written = watermark.synced = first;
        done(null, watermark);
      });
    });
  }

  /** Must be called when a batch is durable. */
  advance(batch: BatchNumber): void {
    if (batch < this.latest) assert(false, `watermark cannot decrease from ${this.latest} to ${batch}`);
    this.latest = batch;
    if (!this.writing && !this.failure) this.next();
  }

  /** Calls back once the file contains the last durable batch and has been fsynced. */
  sync(done: Done): void {
    this.waiting.push(done);
    if (!this.writing) this.next();
  }

  close(done: Done): void {
    this.stopTimer();
    this.file.close(done);
  }

  private next(): void {
    if (this.waiting.length > 0 && (this.failure || this.latest === this.synced)) {
      const settled = this.waiting;
      this.waiting = [];
      this.stopTimer();
      // Never call back synchronously from `sync`.
      this.deps.timers.soon(() => {
        for (const done of settled) done(this.failure);
      });
      return;
    }
    if (this.failure) return;
    if (this.waiting.length > 0) this.writeNow();
    else if (this.latest !== this.written) this.writeAt(this.wroteAt + INTERVAL_MS);
    else if (this.latest !== this.synced) this.writeAt(this.syncedAt + SYNC_INTERVAL_MS);
  }

  private writeAt(atMs: MonoMs): void {
    const waitMs = atMs - this.deps.clock.monoMs();
    if (waitMs <= 0) {
      this.writeNow();
    } else if (!this.cancelTimer || atMs < this.timerAt) {
      this.stopTimer();
      this.timerAt = atMs;
      this.cancelTimer = this.deps.timers.after(waitMs, this.onTimer);
    }
  }

  private stopTimer(): void {
    this.cancelTimer?.();
    this.cancelTimer = null;
  }

  private readonly onTimer = (): void => {
    this.cancelTimer = null;
    if (!this.writing) this.writeNow();
  };

  private writeNow(): void {
    this.stopTimer();
    const batch = this.latest;
    const nowMs = this.deps.clock.monoMs();
    const isSyncDue = this.waiting.length > 0 || nowMs >= this.syncedAt + SYNC_INTERVAL_MS;
    const steps: Step[] = [];
    if (batch !== this.written) {
      const bytes = encodeWatermarkSlot(batch, this.deps.crc32);
      steps.push((next) => this.file.write(this.slot * WATERMARK_SLOT_STRIDE, bytes, next));
      this.wroteAt = nowMs;
    }
    if (isSyncDue) {
      steps.push((next) => this.file.sync(next));
      this.syncedAt = nowMs;
    }
    this.writing = true;
    runSteps(steps, (error) => {
      this.writing = false;
      if (error) this.failure = error;
      else {
        this.written = batch;
        if (isSyncDue) {
          this.synced = batch;
          this.slot = 1 - this.slot;
        }
      }
      this.next();
    });
  }
}
