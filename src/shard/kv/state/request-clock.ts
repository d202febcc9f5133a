/**
 * Gives each request its own microsecond, called a tick, although all requests in a log entry have the same timestamp
 * (docs/design/time.md#time-per-request). A tick is what TIME returns, and it seeds random numbers.
 * Changing the arithmetic here requires a new cluster version.
 */

/** If the wall clock falls further behind than this, it has been set back, and the ticks follow it. */
import type { WallMs } from '../../../foundation/base/index.js';
const LEAD_US_MAX = 1_000_000;
/** The first tick of a millisecond is one of its first 900 microseconds. The rest is left for later ticks. */
const FIRST_TICKS = 900;
const HALF_SEED = 0x100_0000;
const SEED_ROUNDS = 4;

export class RequestClock {
  constructor(
    /** The latest tick, in microseconds since the epoch. 0 before the first. */
    public lastUs = 0,
  ) {}

  /** Returns a tick that is later than all earlier ones. It is within `wallMs`, unless that millisecond is used up. */
  tick(wallMs: WallMs): number {
    const wholeMs = Math.floor(wallMs);
    // Programs take the low digits of TIME for random, so ticks must not always start at a whole millisecond.
    this.advanceTo(1000 * wholeMs + (mix(wholeMs) % FIRST_TICKS));
    this.advanceTo(this.lastUs + 1);
    return this.lastUs;
  }

  /** Sets aside `count` ticks, and returns a clock that gives them out. */
  reserve(wallMs: WallMs, count: number): RequestClock {
    const reserved = new RequestClock(this.tick(wallMs) - 1);
    this.advanceTo(reserved.lastUs + count);
    return reserved;
  }

  /** Makes later ticks greater than `timeUs`. The limit keeps an absurd time encodable. */
  advanceTo(timeUs: number): void {
    if (timeUs > this.lastUs) this.lastUs = Math.min(timeUs, Number.MAX_SAFE_INTEGER);
  }

  /** Starts over if the wall clock has been set back. Otherwise, time would stop until that clock caught up. */
  followBack(wallMs: WallMs): void {
    if (this.lastUs > 1000 * wallMs + LEAD_US_MAX) this.lastUs = 0;
  }
}

/**
 * Returns a seed below 2^48. This is a Feistel network, so with one salt, two ticks have the same seed only if they are
 * almost nine years apart.
 */
export function seedOf(tickUs: number, salt: number): number {
  let high = Math.floor(tickUs / HALF_SEED) % HALF_SEED;
  let low = tickUs % HALF_SEED;
  for (let round = 0; round < SEED_ROUNDS; round++) {
    const mixed = high ^ (mix(low ^ mix(SEED_ROUNDS * salt + round + 1)) % HALF_SEED);
    high = low;
    low = mixed;
  }
  return high * HALF_SEED + low;
}

/** Scrambles the low 32 bits of a number. */
function mix(number: number): number {
  const once = Math.imul(number ^ (number >>> 16), 0x21f0aaad);
  const twice = Math.imul(once ^ (once >>> 15), 0x735a2d97);
  return (twice ^ (twice >>> 15)) >>> 0;
}
