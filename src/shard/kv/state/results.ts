/**
 * No policy evicts the result of an `idempotent` call, so a cache limits how many it accepts
 * (docs/design/memory.md#what-is-evictable). A running call counts as the result that will replace it.
 */
import { CLUSTER_VERSION_8 } from '../../../foundation/base/index.js';
import { DATABASE_COUNT } from '../../protocol/index.js';
import type { LifetimeCharges } from '../../store/index.js';
import type { Rule } from '../rules/rule.js';
import type { ShardRules } from '../rules/shard-rules.js';
import type { Databases } from './databases.js';
import { hasMemoryLimit, unlimitedSum, type LeaseAmount } from './leases.js';

/**
 * A call may start only while the results take this part of their limit. The rest is for results that turn out to be
 * larger than their calls have reserved. Both constants affect the results of commands.
 */
export const NEW_CALL_RATIO = 1 / 2;
/** The results' part of the limit of a prefix that evicts. */
const PREFIX_RATIO = 1 / 2;

export function keepsResults(clusterVersion: number): boolean {
  return clusterVersion >= CLUSTER_VERSION_8;
}

/** The results in memory that count against the shard's limit. */
export function resultsOf(databases: Databases, rules: ShardRules): LeaseAmount {
  return unlimitedSum(databases, rules, resultBytesOf, resultCountOf);
}

/**
 * Whether `more` results fit into `ratio` of their limits, if `longest` is the rule of their keys. Under a prefix with a
 * memory limit, `limit` doesn't apply.
 */
export function hasRoomForResults(
  { databases, rules }: { readonly databases: Databases; readonly rules: ShardRules },
  longest: Rule | null,
  more: LeaseAmount,
  limit: LeaseAmount | null,
  ratio: number,
): boolean {
  if (limit !== null && !hasMemoryLimit(longest)) {
    const { bytes, items } = resultsOf(databases, rules);
    return (
      bytes + more.bytes <= ratio * limit.bytes &&
      (more.items === 0 || items + more.items <= Math.ceil(ratio * limit.items))
    );
  }
  for (let rule = longest; rule !== null; rule = rule.parent) {
    const bytesMax = resultBytesMaxOf(rule);
    if (bytesMax !== Infinity && resultBytesUnder(rule) + more.bytes > ratio * bytesMax) return false;
  }
  return true;
}

/** Infinity unless the results have a limit of their own within the rule's. */
export function resultBytesMaxOf(rule: Rule): number {
  return rule.bytesMax === 0 || !rule.evicts || rule.hasTier ? Infinity : PREFIX_RATIO * rule.bytesMax;
}

export function resultBytesUnder({ usage }: Rule): number {
  let bytes = 0;
  for (let database = 0; database < DATABASE_COUNT; database++)
    bytes += resultBytesOf(usage.chargesIn(database));
  return bytes;
}

function resultBytesOf({ result, running }: LifetimeCharges): number {
  return result + running;
}

function resultCountOf({ resultCount, runningCount }: LifetimeCharges): number {
  return resultCount + runningCount;
}
