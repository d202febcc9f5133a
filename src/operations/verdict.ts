/**
 * The verdict on a cluster's health, which `quorate status`, `quorate doctor` and the console all show
 * (docs/design/cluster.md#health).
 */
import type { Outage } from './health.js';
import { count } from './text.js';
import type { Finding, FindingKind } from './findings/finding.js';

export { SEVERITIES } from './findings/finding.js';

export const HEALTH_STATES = ['healthy', 'unknown', 'degraded', 'failing'] as const;

export interface Verdict {
  /** `degraded` and `failing` both mean that there is a problem. With `failing`, it affects clients' requests. */
  readonly health: (typeof HEALTH_STATES)[number];
  readonly headline: string;
}

const FAILING_KINDS: ReadonlySet<FindingKind> = new Set([
  'clients_paused',
  'commands_failing',
  'commands_hanging',
  'connections_rejected',
  'disk_full',
  'leases_full',
  'memory_full',
  'memory_low',
  'prefix_full',
  'restore_unfinished',
  'results_full',
  'transactions_stuck',
]);

export function affectsRequests({ kind }: Finding): boolean {
  return FAILING_KINDS.has(kind);
}

export function verdictOf(findings: readonly Finding[], outage: Outage | null, isReadOnly: boolean): Verdict {
  if (outage !== null) return { health: 'failing', headline: outage.headline };
  const problems = findings.filter(({ severity }) => severity === 'problem');
  const found = `${count(problems.length, 'problem')} found`;
  if (problems.some(affectsRequests))
    return { health: 'failing', headline: `Some requests fail or hang: ${found}` };
  if (problems.length > 0) return { health: 'degraded', headline: `The cluster needs attention: ${found}` };
  if (findings.some(({ severity }) => severity === 'unknown'))
    return { health: 'unknown', headline: "Health unknown: some checks couldn't be made" };
  const headline = isReadOnly
    ? 'The cluster is read-only, and has no problems'
    : 'All nodes and shards are healthy';
  return { health: 'healthy', headline };
}
