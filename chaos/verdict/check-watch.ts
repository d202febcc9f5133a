/**
 * Checks that a watch reports each acknowledged write once. Writes must arrive in order for each shard, and for each
 * key that moves between shards. A write may be missing only if the watch reported a `resync` that covers it. The
 * `resync` must come from the write's shard, or from a shard that took over the key before the key's next event.
 */
import type { WatchedChange, WatchedWrite, WatchFindings } from '../clients/key-watcher.js';
import type { Span } from '../report/outages.js';
import { firstFew, type Check } from './check.js';

/** `shardsOf` returns the shards that may have owned a key during a time span. */
export function checkWatch(
  { writes, events }: WatchFindings,
  shardsOf: (key: string, span: Span) => readonly number[],
): Check {
  const problems: string[] = [];
  const lastOfShard = new Map<number, number>();
  const lastOfKey = new Map<string | null, number>();
  const gaps: (WatchedChange & { after: number })[] = [];
  for (const { shard, version, key, atMs } of events) {
    const last = lastOfShard.get(shard) ?? 0;
    if (key === null) gaps.push({ shard, version, key, atMs, after: last });
    else if (version <= last)
      problems.push(`shard ${shard} delivered version ${version} (${key}) after ${last}`);
    else if (version <= (lastOfKey.get(key) ?? 0))
      problems.push(`version ${version} of ${key} came after ${lastOfKey.get(key)}`);
    lastOfShard.set(shard, version);
    lastOfKey.set(key, version);
  }
  const delivered = new Set(events.map(nameOf));
  const mayBeMissed = (write: WatchedWrite): boolean => {
    const { key, version, fromMs } = write;
    const next = events.find((event) => event.key === key && event.version > version);
    return gaps.some((gap) => {
      if (gap.version < version) return false;
      if (gap.after < version && shardsOf(key, write).includes(gap.shard)) return true;
      if (gap.atMs < fromMs || gap.atMs > (next?.atMs ?? Infinity)) return false;
      const owners = shardsOf(key, { fromMs, untilMs: gap.atMs });
      return owners.length > 1 && owners.includes(gap.shard);
    });
  };
  for (const write of writes)
    if (!delivered.has(nameOf(write)) && !mayBeMissed(write))
      problems.push(
        `${nameOf(write)} (shard ${shardsOf(write.key, write).join(' or ')}) was acknowledged, but never delivered`,
      );
  return {
    name: 'watch',
    holds: `${events.length - gaps.length} events arrived in order, with no duplicates, and with no gaps except for ${gaps.length} resyncs`,
    problems: firstFew(problems),
  };
}

function nameOf({ version, key }: { readonly version: number; readonly key: string | null }): string {
  return `version ${version} of ${key}`;
}
