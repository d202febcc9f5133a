/**
 * No policy evicts a lease, so a cache limits how many it accepts (docs/design/memory.md#what-is-evictable). Keys whose prefix
 * has a memory limit are bounded by that instead, so one user's leases can't use up another's limit.
 *
 * The replicas check the limit when they apply a write, so it also covers scripts and copies. Held leases can always be
 * renewed. Only a burst of EXPIREs on values that look like leases, or a new rule that gives them a TTL, can exceed it.
 */
import { DATABASE_COUNT } from '../../protocol/index.js';
import type { LifetimeCharges } from '../../store/index.js';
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
  return unlimitedSum(databases, rules, leaseBytesOf, leaseCountOf);
}

/** Adds up a part of the charges, for the keys whose prefix has no memory limit. */
export function unlimitedSum(
  databases: Databases,
  rules: ShardRules,
  bytesOf: (charges: LifetimeCharges) => number,
  countOf: (charges: LifetimeCharges) => number,
): LeaseAmount {
  const sum = { bytes: 0, items: 0 };
  for (let database = 0; database < DATABASE_COUNT; database++) {
    const { charges } = databases.toRead(database);
    if (countOf(charges) === 0) continue;
    sum.bytes += bytesOf(charges);
    sum.items += countOf(charges);
    for (const { options, parent, usage } of rules.list) {
      if (options.bytesMax === 0 || hasMemoryLimit(parent)) continue;
      sum.bytes -= bytesOf(usage.chargesIn(database));
      sum.items -= countOf(usage.chargesIn(database));
    }
  }
  return sum;
}

function leaseBytesOf({ lease }: LifetimeCharges): number {
  return lease;
}

function leaseCountOf({ leaseCount }: LifetimeCharges): number {
  return leaseCount;
}
