/** Exponential backoff: a delay between retries that doubles after each failure, up to a limit. */

/** A backoff policy. It has no state, so the caller counts the failures, and any number of callers can share it. */
export class Backoff {
  constructor(
    private readonly firstMs: number,
    private readonly maxMs: number,
  ) {}

  /** The delay after this many consecutive failures: `firstMs` after one (or none), and never more than `maxMs`. */
  delayMs(failures: number): number {
    return Math.min(this.maxMs, this.firstMs * 2 ** Math.max(0, failures - 1));
  }

  /**
   * A random delay between half of `delayMs` and all of it, so that callers that failed together don't retry together.
   * It draws one number from `random`.
   */
  jitteredMs(failures: number, random: { below(limit: number): number }): number {
    const halfMs = this.delayMs(failures) / 2;
    return halfMs + random.below(Math.floor(halfMs) + 1);
  }
}
