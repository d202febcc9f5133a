/**
 * Checks near cache staleness. Each key holds an increasing count. A read may return a count that has been replaced,
 * but only if the read was called within the staleness bound of that replacement.
 */
import { MAX_STALE_MS, type NearFindings } from '../clients/near-clients.js';
import { firstFew, type Check } from './check.js';

export function checkNear({ writes, reads }: NearFindings): Check {
  /** For each key and count, the time when a change to a higher count was first acknowledged. */
  const replacedMs = new Map<string, number[]>();
  for (const { key, count, returnMs } of writes) {
    const times = replacedMs.get(key) ?? [];
    replacedMs.set(key, times);
    while (returnMs !== null && times.length < count) times.push(returnMs);
  }
  // A `set` call that got no reply may take effect at any time, even after later ones.
  const inDoubt = new Set(
    writes.flatMap(({ key, count, way, returnMs }) =>
      returnMs === null && way === 'set' ? [`${key} ${count}`] : [],
    ),
  );
  let oldestMs = 0;
  const problems: string[] = [];
  for (const { key, count, callMs } of reads) {
    if (inDoubt.has(`${key} ${count}`)) continue;
    const ageMs = callMs - (replacedMs.get(key)?.[count] ?? Infinity);
    oldestMs = Math.max(oldestMs, ageMs);
    if (ageMs > MAX_STALE_MS)
      problems.push(
        `a read of ${key} at ${Math.round(callMs)} ms returned ${count}, which had been replaced ${Math.round(ageMs)} ms earlier`,
      );
  }
  const hits = reads.filter(({ reliesOnWatch }) => reliesOnWatch).length;
  return {
    name: 'near',
    holds:
      `none of ${reads.length} reads through near caches was older than ${MAX_STALE_MS} ms (the oldest: ` +
      `${Math.round(oldestMs)} ms); ${hits} were hits that relied on the watch`,
    problems: firstFew(problems),
  };
}
