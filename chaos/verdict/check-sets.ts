/**
 * Checks the `set` workload. Each member is a separate key that one client incremented once. At the end, every
 * acknowledged member must equal 1, no member may exceed 1, and every member that exists must have been added by a
 * client. A member with an unknown outcome may exist, but a rejected member must not. If the cluster evicts keys, a
 * member may be missing if its eviction was recorded.
 */
import type { HistoryStatus } from '../history/history-record.js';
import { firstFew, type Check } from './check.js';

/**
 * `added` maps each key to the status that its client received. `found` has every member that the cluster lists, with
 * its count.
 */
export function checkSets(
  added: ReadonlyMap<string, HistoryStatus>,
  found: ReadonlyMap<string, string>,
  evicted: ReadonlySet<string> = new Set(),
): Check {
  const problems: string[] = [];
  let acknowledged = 0;
  for (const [member, status] of added) {
    const count = found.get(member) ?? null;
    if (status === 'ok') acknowledged++;
    if (status === 'ok' && count === null && !evicted.has(member))
      problems.push(`${member} was acknowledged, but is missing`);
    if (status === 'fail' && count !== null) problems.push(`${member} was rejected, but is present`);
  }
  for (const [member, count] of found) {
    if (!added.has(member)) problems.push(`${member} is present, but was never added`);
    else if (count !== '1') problems.push(`${member} was added once, but its count is ${count}`);
  }
  return {
    name: 'sets',
    holds:
      `all ${acknowledged} acknowledged members exist${evicted.size > 0 ? ' or were evicted' : ''}, ` +
      'each exactly once, and there are no unexpected members',
    problems: firstFew(problems),
  };
}
