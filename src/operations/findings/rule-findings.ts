/** Prefixes that have reached the memory limit of their rule, and refuse writes. */
import { ruleArguments, ruleReportsOf, usageOf } from '../rule-reports.js';
import { bytesText, count } from '../text.js';
import type { Facts } from './facts.js';
import { wrong, type Finding } from './finding.js';

export function findFullPrefixes({ nodes }: Facts): Finding[] {
  const reports = ruleReportsOf(nodes.map(({ status }) => status));
  const full = new Map(
    reports.filter(({ fullShards }) => fullShards > 0).map((rule) => [rule.pattern, rule]),
  );
  return [...full.values()].flatMap((rule) => {
    const { pattern, maxMemoryBytes, maxDiskBytes } = rule;
    const { usedBytes, diskBytes, fullShards, fullestShardRatio } = usageOf(rule, reports);
    if (maxMemoryBytes === null) return [];
    const limitBytes = maxMemoryBytes + (maxDiskBytes ?? 0);
    const raisedBytes = limitBytes * Math.max(2, Math.floor(fullestShardRatio) + 1);
    const raised =
      maxDiskBytes === null
        ? { ...rule, maxMemoryBytes: raisedBytes }
        : { ...rule, maxDiskBytes: raisedBytes - maxMemoryBytes };
    return wrong(
      'prefix_full',
      `writes to ${pattern} are refused: the prefix is full in ${count(fullShards, 'shard')}, ` +
        `and uses ${bytesText(usedBytes + diskBytes)} of ${bytesText(limitBytes)} in all`,
      'each shard has its part of the limit. Delete keys with this prefix, or raise the limit',
      `quorate rules set ${ruleArguments(raised)}`,
    );
  });
}
