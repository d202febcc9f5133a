/**
 * The watermark: a small file outside the ordered store with the number of the last batch whose fsync returned.
 * LevelDB may lose the end of its own log without an error (docs/formats.md), which the watermark shows.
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

// Batch numbers, which show that LevelDB has silently lost a batch.
//
// Every batch contains a record of its own with the node's next batch number. A flipped bit in LevelDB's log file
// drops whole batches, in the middle or at the end, and with them their number records. So when the store is opened,
// the numbers must have no gap from the low mark to the watermark. A single counter that each batch overwrites would
// prove nothing, since a later batch restores it.
//
// A number record may be deleted once its batch can't be dropped any more, which is when the store has moved the
// batch from its log file to tables. This is certain
// - for all batches before the last start, since opening the store moves them; and
// - after the store switched its write buffer twice, since it writes out the older buffer before it switches again.
//
// `BatchWindow` counts these switches without looking into the store. A generation ends when its batches add up to a
// whole buffer. The buffer may have been partly full at the beginning, so k generations in a row saw at least k - 1
// switches. Hence there are three whole generations between a batch and the deletion of its number.

const GENERATIONS_KEPT = 3;

export class BatchWindow {
  /** First batch of each of the newest generations, ascending. The last generation isn't complete. */
  private readonly starts: BatchNumber[];
  private bytes = 0;

  /** `low` is the lowest batch number that must be in the store from now on. */
  constructor(
    public low: BatchNumber,
    private readonly generationBytes: number,
  ) {
    this.starts = [low];
  }

  /** Records a written batch. Returns true when `low` was raised. */
  onWritten(batch: BatchNumber, bytes: number): boolean {
    this.bytes += bytes;
    if (this.bytes < this.generationBytes) return false;
    this.bytes = 0;
    this.starts.push(batch + 1);
    if (this.starts.length <= GENERATIONS_KEPT + 1) return false;
    this.starts.shift();
    this.low = this.starts[0] as BatchNumber;
    return true;
  }
}

/** Collects the batch numbers of a scan, which must come in ascending order. */
export class BatchScan {
  /** The low mark; null when it is missing. Without it the beginning of the numbers is unknown. */
  low: BatchNumber | null = null;
  /** The lowest number in the store. Those below the low mark are still to be deleted. */
  lowest: BatchNumber | null = null;
  last: BatchNumber = 0;
  /** The first gap, both ends inclusive. */
  gap: { readonly from: BatchNumber; readonly to: BatchNumber } | null = null;

  onLowMark(low: BatchNumber): void {
    this.low = low;
  }

  onBatch(batch: BatchNumber): void {
    this.lowest ??= batch;
    if (this.low !== null && batch >= this.low) {
      const expected = Math.max(this.low, this.last + 1);
      if (batch > expected && !this.gap) this.gap = { from: expected, to: batch - 1 };
    }
    this.last = batch;
  }
}

export type BatchVerdict =
  /** Nothing was ever written to this store. */
  | { readonly kind: 'fresh' }
  /** No batch is missing. */
  | { readonly kind: 'whole'; readonly next: BatchNumber }
  /** Batches are missing, or may be missing: every replica of the node is suspect. */
  | { readonly kind: 'gap'; readonly next: BatchNumber; readonly reason: string }
  /** According to the watermark there were batches, but the store is empty. */
  | { readonly kind: 'missing' };

/**
 * Implements the table "What recovery concludes" of docs/formats.md. `next` is above every number that was ever used.
 */
export function judgeBatches(
  scan: BatchScan,
  watermark: WatermarkFound,
  storeIsEmpty: boolean,
): BatchVerdict {
  const mark = watermark.kind === 'batch' ? watermark.batch : 0;
  if (storeIsEmpty) return mark > 0 ? { kind: 'missing' } : { kind: 'fresh' };
  const next = Math.max(scan.last, mark) + 1;
  const gap = (reason: string): BatchVerdict => ({ kind: 'gap', next, reason });
  if (watermark.kind === 'absent') return gap('the watermark file is missing');
  if (watermark.kind === 'damaged') return gap('the watermark file is damaged');
  if (scan.low === null) return gap('the low mark of the batch numbers is missing or damaged');
  if (scan.gap) {
    return gap(`log batches ${scan.gap.from} to ${scan.gap.to} are missing (the last one is ${scan.last})`);
  }
  if (scan.last < Math.max(mark, scan.low)) {
    return gap(`the log ends at batch ${scan.last}, but batch ${Math.max(mark, scan.low)} was durable`);
  }
  return { kind: 'whole', next };
}
