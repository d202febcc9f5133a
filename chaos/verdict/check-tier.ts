/** A run with a cold tier says nothing of it unless keys went to disk, were read there, and came back. */
import { sumOfMetric } from '../processes/parse-metrics.js';
import type { Check } from './check.js';

/** The rule for all keys: each shard has memory for a handful. */
export const TIER_RULE = 'max-memory=8kb max-disk=16gb';

/** `pages` are the nodes' metrics at the end, which count from the last start of each. */
export function checkTier(pages: readonly string[]): Check {
  const sum = (name: string): number =>
    pages.reduce((total, page) => total + (sumOfMetric(page, `quorate_cold_${name}`) ?? 0), 0);
  const [items, hits, promoted] = [sum('items'), sum('hits_total'), sum('promoted_total')];
  return {
    name: 'tier',
    holds: `the nodes have ${items} items on disk; since their last starts ${hits} reads found theirs there, and ${promoted} came back`,
    problems: [
      ...(items === 0 ? ['no item is on disk'] : []),
      ...(hits === 0 ? ['no read found its key on disk'] : []),
      ...(promoted === 0 ? ['no item came back into memory'] : []),
    ],
  };
}
