/**
 * Findings about a cache's limits on leases and on the results of `idempotent` calls. Nothing advises deleting them,
 * because a lock would get a second holder, and a function would run again.
 */
import { count } from '../text.js';
import { reportOf, type Facts, type ReachedLimit } from './facts.js';
import type { Finding } from './finding.js';
import { lackOfMemory, lackOfPrefixLimit, rulesIn } from './memory-findings.js';

const OWN_LIMIT = 'give their prefix a rule with --max-memory and --evict never';
const SHORTER_TTL = 'a shorter ttl helps once the stored results have expired';

export function* findFullLeases(facts: Facts): Iterable<Finding> {
  const reports = facts.nodes.map(reportOf);
  const leases = reports.flatMap(({ fullLeases = [] }) => fullLeases);
  if (leases.length > 0)
    yield lackOfMemory(
      'leases_full',
      `new locks and other leases are being rejected: they have reached their limit in ${shardsText(leases)}`,
      `look for an application that doesn't release its locks. If they are all needed, ${OWN_LIMIT}`,
      leases,
    );
  const results = reports.flatMap(({ fullResults = [] }) => fullResults);
  if (results.length > 0)
    yield lackOfMemory(
      'results_full',
      `new idempotent calls are being rejected: the stored results have reached their limit in ${shardsText(results)}`,
      `${SHORTER_TTL}. To make room now, ${OWN_LIMIT}`,
      results,
    );
  const prefixes = reports.flatMap(({ fullResultPrefixes = [] }) => fullResultPrefixes);
  for (const rule of rulesIn(facts)) {
    const ratios = prefixes.filter(({ pattern }) => pattern === rule.pattern).map(({ ratio }) => ratio);
    if (ratios.length === 0) continue;
    yield lackOfPrefixLimit(
      'results_full',
      `new idempotent calls under ${rule.pattern} are being rejected: the stored results have reached their part of the prefix's limit in ${count(ratios.length, 'shard')}`,
      SHORTER_TTL,
      facts,
      rule,
      Math.max(...ratios),
    );
  }
}

function shardsText(full: readonly ReachedLimit[]): string {
  return count(new Set(full.map(({ shard }) => shard)).size, 'shard');
}
