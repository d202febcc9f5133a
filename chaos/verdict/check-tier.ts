/**
 * Checks that a run exercised the cold tier: keys must have moved to disk, been read from disk, and moved back to
 * memory.
 */
import { sumOfMetric } from '../processes/parse-metrics.js';
import type { Check } from './check.js';

/**
 * The prefix rule that a run with a cold tier applies to all keys. It leaves each shard only enough memory for a few
 * keys.
 */
export const TIER_RULE = 'max-memory=8kb max-disk=16gb';

/** `pages` are the nodes' final metrics. Their counters start at each node's last restart. */
export function checkTier(pages: readonly string[]): Check {
  const sum = (name: string): number =>
    pages.reduce((total, page) => total + (sumOfMetric(page, `quorate_cold_${name}`) ?? 0), 0);
  const [items, hits, promoted] = [sum('items'), sum('hits_total'), sum('promoted_total')];
  return {
    name: 'tier',
    holds: `the nodes have ${items} items on disk; since their last restart, ${hits} reads were served from disk and ${promoted} items moved back into memory`,
    problems: [
      ...(items === 0 ? ['no item is on disk'] : []),
      ...(hits === 0 ? ['no read found its key on disk'] : []),
      ...(promoted === 0 ? ['no item came back into memory'] : []),
    ],
  };
}
