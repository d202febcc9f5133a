/** A watch tells each acknowledged write once, and those of a shard in their order. Only `resync` excuses a gap, and only its own. */
import type { WatchedChange, WatchFindings } from '../clients/key-watcher.js';
import { firstFew, type Check } from './check.js';

export function checkWatch({ writes, events }: WatchFindings): Check {
  const problems: string[] = [];
  const lastVersions = new Map<number, number>();
  const gaps: { shard: number; after: number; upTo: number }[] = [];
  for (const { shard, version, key } of events) {
    const last = lastVersions.get(shard) ?? 0;
    if (key === null) gaps.push({ shard, after: last, upTo: version });
    else if (version <= last) problems.push(`shard ${shard} told version ${version} (${key}) after ${last}`);
    lastVersions.set(shard, version);
  }
  const told = new Set(events.map(nameOf));
  for (const write of writes) {
    const { shard, version } = write;
    const isExcused = (): boolean =>
      gaps.some((gap) => gap.shard === shard && gap.after < version && version <= gap.upTo);
    if (!told.has(nameOf(write)) && !isExcused())
      problems.push(`${nameOf(write)} was acknowledged, and never told`);
  }
  return {
    name: 'watch',
    holds: `${events.length - gaps.length} events came in order, without a repeat, and without a gap but for ${gaps.length} times resync`,
    problems: firstFew(problems),
  };
}

function nameOf({ shard, version, key }: WatchedChange): string {
  return `version ${version} of shard ${shard} (${key})`;
}
