/** The ranking of the policy `volatile-ttl`: the sooner a key expires, the lower its score. It ignores all uses. */
import { endMsOf } from '../table/field-expiry.js';
import type { Item } from '../table/item.js';
import { SCORE_LIMIT, type Ranking } from './ranking.js';

/** The score of a key that never expires, which a prefix rule can make evictable. */
const SCORE_MAX = SCORE_LIMIT - 1 / 1024;

export class ExpiryRanking implements Ranking {
  /** The shard's time at the last `onTime`, since when it has had that value, and how long ago that was. */
  private seenTimestampMs = -1;
  private seenAtMs = 0;
  private idleMs = 0;

  constructor(private readonly shard: { readonly timestampMs: number }) {}

  /** The logarithm of the time left, so that the evictor's histogram resolves seconds as well as years. */
  score(item: Item): number {
    return Math.min(SCORE_MAX, Math.log2(1 + this.secondsLeftOf(item)));
  }

  /** A shard's time advances only with its log. By that time alone, an idle shard's keys would never lose their worth. */
  onTime(nowMs: number): void {
    if (this.shard.timestampMs !== this.seenTimestampMs) this.seenAtMs = nowMs;
    this.seenTimestampMs = this.shard.timestampMs;
    this.idleMs = nowMs - this.seenAtMs;
  }

  /** The seconds until the item expires. */
  worthOf(item: Item): number {
    return Math.max(0, 2 ** this.score(item) - 1 - this.idleMs / 1000);
  }

  private secondsLeftOf(item: Item): number {
    return Math.max(0, (endMsOf(item) || Infinity) - this.shard.timestampMs) / 1000;
  }
}
