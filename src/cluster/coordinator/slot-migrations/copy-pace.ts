/**
 * Decides how fast a slot migration copies (docs/design/moving-keys.md#slices). Pure.
 *
 * The copy normally sends one small batch at a time and rests in between, so that clients hardly notice it. It also has
 * a *least speed*, which rises as the source approaches the size limit. While the copy is behind that speed, it sends
 * several large batches at a time.
 */
import { Trend, type MonoMs } from '../../../foundation/base/index.js';
import { SHARD_BYTES_MAX } from '../../../shard/store/index.js';

export interface RoundPace {
  /** The size of the newly copied keys in one batch. */
  readonly copyBytes: number;
  /** The round is followed by a pause of this many times its duration. */
  readonly restRatio: number;
  /** The next round waits until each target has fewer batches than this in flight. */
  readonly batchesInFlight: number;
}

/** The paces while clients are changing the copied keys, while they aren't, and while the copy is behind. */
const BUSY: RoundPace = { copyBytes: 32 * 1024, restRatio: 3, batchesInFlight: 1 };
const IDLE: RoundPace = { copyBytes: 128 * 1024, restRatio: 1, batchesInFlight: 1 };
export const BEHIND: RoundPace = { copyBytes: 512 * 1024, restRatio: 1 / 2, batchesInFlight: 4 };
/** The sources count as idle when none of the copied keys has changed for this long. */
const IDLE_AFTER_MS = 1000;
/** The least speed of a copy whose source isn't growing, as a fraction of the speed limit. */
const LEAST_SPEED_RATIO = 1 / 4;
/** A copy should end within this fraction of the time until its source is full, because other shards may be waiting. */
const TIME_LEFT_RATIO = 1 / 8;
/** At a low speed limit, batches are smaller, so that the copy runs steadily. */
const ROUNDS_PER_SECOND = 50;
const GROWTH_SAMPLE_MS = 1000;

export class CopyPace {
  /** How far the copy is behind its least speed. It makes up for at most one second. */
  private owedBytes = 0;
  private roundAtMs: MonoMs | null = null;
  private changedAtMs: MonoMs | null = null;
  private sourceSize = new Trend();
  private neededBytesPerSecond = 0;

  /** Call this before each attempt. The source shrinks between attempts, so its growth can't be measured across them. */
  restart(): void {
    this.roundAtMs = this.changedAtMs = null;
    this.sourceSize = new Trend();
    this.owedBytes = 0;
  }

  /** Records the source's size, and the fraction of it that has yet to move. */
  onSourceSize(bytes: number, ratioLeft: number, nowMs: MonoMs): void {
    this.sourceSize.add(bytes, nowMs);
    if (this.sourceSize.spanMs < GROWTH_SAMPLE_MS) return;
    const growthPerSecond = 1000 * this.sourceSize.averagePerMs;
    const secondsLeft = bytes >= 0.9 * SHARD_BYTES_MAX ? 0 : (SHARD_BYTES_MAX - bytes) / growthPerSecond;
    this.neededBytesPerSecond = (bytes * ratioLeft) / Math.max(1, secondsLeft * TIME_LEFT_RATIO);
  }

  onBatch(copiedBytes: number, hasChanges: boolean, nowMs: MonoMs): void {
    this.owedBytes = Math.max(0, this.owedBytes - copiedBytes);
    if (hasChanges) this.changedAtMs = nowMs;
  }

  beginRound(bytesPerSecondMax: number, nowMs: MonoMs): RoundPace {
    const leastPerSecond = Math.max(bytesPerSecondMax * LEAST_SPEED_RATIO, this.neededBytesPerSecond);
    const elapsedMs = nowMs - (this.roundAtMs ?? nowMs);
    if (elapsedMs > 0)
      this.owedBytes = Math.min(leastPerSecond, this.owedBytes + (leastPerSecond * elapsedMs) / 1000);
    this.roundAtMs = nowMs;
    const usual = nowMs - (this.changedAtMs ??= nowMs) < IDLE_AFTER_MS ? BUSY : IDLE;
    const pace = this.owedBytes > usual.copyBytes ? BEHIND : usual;
    const bytes = Math.min(pace.copyBytes, Math.max(usual.copyBytes, this.owedBytes));
    return { ...pace, copyBytes: Math.ceil(Math.min(bytes, bytesPerSecondMax / ROUNDS_PER_SECOND)) };
  }
}
