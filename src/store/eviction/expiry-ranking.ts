/** The ranking of the policy `volatile-ttl`: the sooner a key expires, the lower its score. It ignores all uses. */
import { endMsOf } from '../table/field-expiry.js';
import type { Item } from '../table/item.js';
import { SCORE_LIMIT, type Ranking } from './ranking.js';

/** The score of a key that never expires, which a prefix rule can make evictable. */
const SCORE_MAX = SCORE_LIMIT - 1 / 1024;

/** The reverse of `ExpiryRanking.score`. */
export function secondsLeftAt(score: number): number {
  return 2 ** score - 1;
}

export class ExpiryRanking implements Ranking {
  readonly memoryBytes = 0;

  constructor(private readonly shard: { readonly timestampMs: number }) {}

  /** The logarithm of the time left, so that the evictor's histogram resolves seconds as well as years. */
  score(item: Item): number {
    const leftMs = (endMsOf(item) || Infinity) - this.shard.timestampMs;
    return Math.min(SCORE_MAX, Math.log2(1 + Math.max(0, leftMs) / 1000));
  }

  hotness(): number {
    return 0;
  }

  fit(): void {}
  onRead(): void {}
  onWrite(): void {}
  learn(): void {}
  onRemoteReads(): void {}
}
