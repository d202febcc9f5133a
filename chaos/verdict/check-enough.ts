/**
 * Checks that clients completed enough operations for the run to be meaningful. The harness's own requests
 * (chaos/clients/pulse.ts, chaos/clients/impatient-reader.ts) don't count. Each workload must reach its own minimum,
 * because a workload whose requests are always rejected proves nothing.
 */
import type { RecordedOperation } from '../history/history-record.js';
import { workloadOf, type ClientWorkload } from '../clients/workloads.js';
import type { Evidence } from '../evidence.js';
import { contendedCount } from './check-holds.js';
import type { Check } from './check.js';

const PER_SECOND_MIN = 100;
/** The minimum rate for each workload, in operations per second. */
const SHARE_MIN = 5;
/** The minimum rate for large values, which are requested rarely. */
const LARGE_SHARE_MIN = 0.05;

/** The minimum rates of near cache hits, watch events and job deliveries, per second. */
const NEAR_HITS_MIN = 10;
const WATCH_EVENTS_MIN = 1;
const DELIVERIES_MIN = 1;
/** The minimum rate for each kind of request in the `bank` and `append` workloads. */
const TRANSACTIONS_MIN = 1 / 30;
/** The minimum rate for each thing that the checks of locks, rate limits and Redis Cluster clients rely on. */
const EXTRAS_MIN = 1 / 30;

export interface WatchedCounts {
  /**
   * The number of near cache hits on copies that were older than the staleness bound, and that a watch had kept valid.
   * Null if the run has no near caches.
   */
  readonly nearHits: number | null;
  /** The number of watch events, excluding `resync` events. */
  readonly events: number;
  /** Jobs that were delivered, for each kind of queue. */
  readonly deliveries?: readonly number[];
  /** Acknowledged requests of the `bank` and `append` workloads, by kind. */
  readonly transactions?: readonly (readonly [string, number])[];
  /** What the workloads on request did, by description. */
  readonly extras?: readonly (readonly [string, number])[];
}

export function watchedCounts({
  near,
  keyWatch,
  queues,
  bank,
  appends,
  ...extra
}: Pick<
  Evidence,
  'near' | 'keyWatch' | 'queues' | 'bank' | 'appends' | 'coordination' | 'libraries'
>): WatchedCounts {
  return {
    nearHits: near.reads.filter(({ reliesOnWatch }) => reliesOnWatch).length,
    events: keyWatch?.events.filter(({ key }) => key !== null).length ?? 0,
    deliveries: queues?.map(({ delivered }) => delivered.length) ?? [],
    transactions: Object.entries({ bank, append: appends }).flatMap(([workload, found]) =>
      [...(found?.acknowledged ?? [])].map(([way, count]) => [`${workload}: ${way}`, count] as const),
    ),
    extras: extraCounts(extra),
  };
}

export function extraCounts({
  coordination,
  libraries,
}: Pick<Evidence, 'coordination' | 'libraries'>): [string, number][] {
  const counts: [string, number][] = [];
  for (const { kind, holds, sightings } of coordination?.holds ?? []) {
    counts.push([`callers of "${kind}" had to wait`, contendedCount({ kind, holds })]);
    if (kind === 'election')
      counts.push(['observations named a leader', sightings.filter(({ leader }) => leader).length]);
  }
  if (coordination?.rateLimits) {
    const { requests } = coordination.rateLimits;
    const admitted = requests.filter(({ allowed }) => allowed).length;
    counts.push(['requests were within a rate limit', admitted]);
    counts.push(['requests exceeded a rate limit', requests.length - admitted]);
  }
  for (const { name, successes, redirects } of libraries ?? [])
    counts.push([`calls of ${name} succeeded`, successes], [`calls of ${name} were redirected`, redirects]);
  return counts;
}

/** Acknowledged operations per second, by workload. */
function ratesOf(
  operations: readonly RecordedOperation[],
  workloads: readonly ClientWorkload[],
  durationMs: number,
): Map<ClientWorkload, number> {
  const counts = new Map(workloads.map((name): [ClientWorkload, number] => [name, 0]));
  for (const { asked, status, returnNs } of operations) {
    const workload = workloadOf(asked.key);
    if (status !== 'ok' || workload === null || (returnNs ?? Infinity) / 1e6 > durationMs) continue;
    counts.set(workload, (counts.get(workload) ?? 0) + 1);
  }
  return new Map([...counts].map(([name, count]) => [name, count / (durationMs / 1000)]));
}

export function checkEnough(
  operations: readonly RecordedOperation[],
  workloads: readonly ClientWorkload[],
  durationMs: number,
  { nearHits, events, deliveries = [], transactions = [], extras = [] }: WatchedCounts,
): Check {
  const rates = ratesOf(operations, workloads, durationMs);
  const perSecond = Math.floor([...rates.values()].reduce((sum, rate) => sum + rate, 0));
  const problems = [...rates]
    .filter(([name, rate]) => rate < (name === 'large' ? LARGE_SHARE_MIN : SHARE_MIN))
    .map(
      ([name, rate]) =>
        `the "${name}" workload had only ${rate.toFixed(1)} acknowledged operations per second`,
    );
  if (nearHits !== null && nearHits < (NEAR_HITS_MIN * durationMs) / 1000)
    problems.push(`only ${nearHits} near hits relied on the watch`);
  if (events < (WATCH_EVENTS_MIN * durationMs) / 1000)
    problems.push(`the watch delivered only ${events} changes`);
  if (Math.min(...deliveries) < (DELIVERIES_MIN * durationMs) / 1000)
    problems.push(`one kind of queue delivered only ${Math.min(...deliveries)} jobs`);
  for (const [kind, count] of transactions)
    if (count < (TRANSACTIONS_MIN * durationMs) / 1000)
      problems.push(`only ${count} requests of "${kind}" were acknowledged`);
  for (const [what, count] of extras)
    if (count < (EXTRAS_MIN * durationMs) / 1000) problems.push(`only ${count} ${what}`);
  if (perSecond < PER_SECOND_MIN)
    problems.unshift(
      `only ${perSecond} operations per second were acknowledged; a meaningful run needs at least ${PER_SECOND_MIN}`,
    );
  return {
    name: 'enough',
    holds: `${perSecond} operations per second were acknowledged, including some from each workload`,
    problems,
  };
}
