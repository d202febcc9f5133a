/**
 * The `set` workload: each member is a key of its own that one client counted up once. In the end every acknowledged
 * member stands at 1, none above, and nobody is there who was never added. A member whose outcome is unknown may be there;
 * one that was refused may not. Where the cluster evicts, a member may be missing whose eviction is on record.
 */
import type { HistoryStatus } from '../history/history-record.js';
import { firstFew, type Check } from './check.js';

/** `added`: by key, what its client was told. `found`: every member that the cluster lists, with its count. */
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
      problems.push(`${member} was acknowledged, and is missing`);
    if (status === 'fail' && count !== null) problems.push(`${member} was refused, and is there`);
  }
  for (const [member, count] of found) {
    if (!added.has(member)) problems.push(`${member} is there, and was never added`);
    else if (count !== '1') problems.push(`${member} was added once, and counts ${count}`);
  }
  return {
    name: 'sets',
    holds:
      `all ${acknowledged} acknowledged members are there${evicted.size > 0 ? ' or were evicted' : ''}, ` +
      'each once, and none that was never added',
    problems: firstFew(problems),
  };
}
