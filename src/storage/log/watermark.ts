/**
 * The watermark: a small file outside the log with the number of the last batch whose fsync returned. Without it, damage
 * to the journal's last batch would look like a torn write, and a missing log like a new node.
 *
 * Invariants:
 * - It is written only after the batch's fsync returned, so it is never ahead of the disk: a loss of power alone
 *   makes no replica suspect, on any number of nodes.
 * - It is behind by one batch, or by 20 ms and its own write, whichever is more. The loss of these last batches isn't
 *   noticed.
 * - It is fsynced twice a second, not with each write, since that would delay the fsyncs of the log. When a process
 *   dies, its writes are still with the operating system. Only damage together with a loss of power may go unnoticed
 *   for this long.
 * - There are two slots. All writes go to one until it is fsynced, then to the other. So a torn write leaves what was
 *   fsynced last.
 *
 * No acknowledgement ever waits for it, only callers of `sync`.
 */
import { assert, type BatchNumber, type MonoMs } from '../../base/index.js';
import { decodeWatermarkSlot, encodeWatermarkSlot, WATERMARK_SLOT_STRIDE } from '../../codec/index.js';
import type { CancelTimer, Clock, Crc32, Done, Files, OpenFile, Timers } from '../../ports/index.js';
import { runSteps, type Step } from '../atomic-file.js';

/** Minimum intervals between two writes, and between two fsyncs. */
const INTERVAL_MS = 20;
const SYNC_INTERVAL_MS = 500;
const SLOTS = 2;

/** Content of the file: `absent` without a file, `damaged` when no slot is valid. */
export type WatermarkFound =
  | { readonly kind: 'absent' }
  | { readonly kind: 'damaged' }
  | { readonly kind: 'batch'; readonly batch: BatchNumber; readonly slot: number };

export interface WatermarkDeps {
  readonly folder: string;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly clock: Clock;
  readonly timers: Timers;
}

function watermarkPath(folder: string): string {
  return `${folder}/WATERMARK`;
}

export function readWatermark(
  deps: WatermarkDeps,
  done: (error: Error | null, found: WatermarkFound) => void,
): void {
  deps.files.readAll(watermarkPath(deps.folder), (error, bytes) => {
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
  /** The batch that was written to the file, and the one that was fsynced. Never above `latest`. */
  private written: BatchNumber = 0;
  private synced: BatchNumber = 0;
  private writing = false;
  private wroteAt: MonoMs = -INTERVAL_MS;
  private syncedAt: MonoMs = -SYNC_INTERVAL_MS;
  private cancelTimer: CancelTimer | null = null;
  private timerAt: MonoMs = 0;
  /** Callbacks of `sync`. */
  private waiting: Done[] = [];
  /** The first write error, which is final. */
  failure: Error | null = null;

  private constructor(
    private readonly deps: WatermarkDeps,
    private readonly file: OpenFile,
    private slot: number,
  ) {}

  /** Opens the file for writing. A missing or damaged file gets `batch` in both slots. */
  static open(
    deps: WatermarkDeps,
    found: WatermarkFound,
    batch: BatchNumber,
    done: (error: Error | null, watermark: Watermark | null) => void,
  ): void {
    deps.files.open(watermarkPath(deps.folder), 'update', (error, file) => {
      if (error || !file) return done(error, null);
      const isTold = found.kind === 'batch';
      const first = isTold ? found.batch : batch;
      const bytes = encodeWatermarkSlot(first, deps.crc32);
      const fill: Step[] = [
        (next) => file.write(0, bytes, next),
        (next) => file.write(WATERMARK_SLOT_STRIDE, bytes, next),
      ];
      // If the last process was killed, the file's content may not be durable yet.
      const makeDurable: Step[] = [
        (next) => file.sync(next),
        (next) => deps.files.syncFolder(deps.folder, next),
      ];
      runSteps(isTold ? makeDurable : [...fill, ...makeDurable], (stepError) => {
        if (stepError) return file.close(() => done(stepError, null));
        const watermark = new Watermark(deps, file, isTold ? 1 - found.slot : 0);
        watermark.latest = watermark.written = watermark.synced = first;
        done(null, watermark);
      });
    });
  }

  /** Must be called when a batch is durable. */
  advance(batch: BatchNumber): void {
    if (batch < this.latest) assert(false, `watermark goes back from ${this.latest} to ${batch}`);
    this.latest = batch;
    if (!this.writing && !this.failure) this.next();
  }

  /** Calls back once the file has the last durable batch, and is fsynced. */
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
      // Never from inside the call of `sync`.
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
