/**
 * No policy evicts a lease, so a cache limits how many it accepts (docs/decisions/0183-what-is-evictable.md). Keys whose prefix
 * has a memory limit are bounded by that instead, so one user's leases can't use up another's limit.
 */
import { DATABASE_COUNT } from '../../protocol/index.js';
import type { RuleOptions } from '../rules/rule-encoding.js';
import type { ShardRules } from '../rules/shard-rules.js';
import type { Databases } from './databases.js';

export interface LeaseAmount {
  readonly bytes: number;
  readonly items: number;
}

interface NestedRule {
  readonly options: RuleOptions;
  readonly parent: NestedRule | null;
}

export function hasMemoryLimit(longest: NestedRule | null): boolean {
  return longest !== null && (longest.options.bytesMax > 0 || hasMemoryLimit(longest.parent));
}

/** The leases in memory that count against the limit. */
export function leasesOf(databases: Databases, rules: ShardRules): LeaseAmount {
  const sum = { bytes: 0, items: 0 };
  for (let database = 0; database < DATABASE_COUNT; database++) {
    const { charges } = databases.toRead(database);
    if (charges.leaseCount === 0) continue;
    sum.bytes += charges.lease;
    sum.items += charges.leaseCount;
    for (const { options, parent, usage } of rules.list) {
      if (options.bytesMax === 0 || hasMemoryLimit(parent)) continue;
      sum.bytes -= usage.chargesIn(database).lease;
      sum.items -= usage.chargesIn(database).leaseCount;
    }
  }
  return sum;
}
