/**
 * A token bucket that holds what one second brings, or `burstSeconds`. It may be overdrawn, since the size of a reply is known only afterwards, and
 * a request may be larger than the bucket. Then it is empty for longer.
 */
import type { MonoMs } from '../base/index.js';

export class TokenBucket {
  private perSecond = 0;
  private tokens = 0;
  private filledMs: MonoMs = 0;

  constructor(private readonly burstSeconds = 1) {}

  /** 0: no limit. With another rate the bucket is full. */
  setRate(perSecond: number): void {
    if (perSecond === this.perSecond) return;
    this.perSecond = perSecond;
    this.tokens = perSecond * this.burstSeconds;
  }

  isEmpty(nowMs: MonoMs): boolean {
    const { perSecond } = this;
    if (perSecond === 0) return false;
    if (nowMs > this.filledMs) {
      const added = ((nowMs - this.filledMs) * perSecond) / 1000;
      this.tokens = Math.min(perSecond * this.burstSeconds, this.tokens + added);
      this.filledMs = nowMs;
    }
    return this.tokens < 1;
  }

  take(count: number): void {
    if (this.perSecond !== 0) this.tokens -= count;
  }
}
