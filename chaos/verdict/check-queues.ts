/**
 * Checks the `queue` workload. Each acknowledged job must be delivered as docs/guides/queues.md guarantees.
 *
 * | kind | taken with | guarantee |
 * |---|---|---|
 * | popped | `BLPOP` | at most once; a job is missing only if a consumer's node died during a pop |
 * | redelivered | `BLPOP`, under a rule with `redeliver` | at least once |
 * | moved | `BLMOVE` | exactly once, and in the order of the pushes |
 */
import type { HistoryStatus } from '../history/history-record.js';
import type { Span } from '../report/outages.js';
import type { ReportedFault } from '../report/reported-outages.js';
import { firstFew, type Check } from './check.js';
import { faultsExcusing, PROCESS_ENDING_FAULTS } from './excuses.js';

export const QUEUE_KINDS = ['popped', 'redelivered', 'moved'] as const;
export type QueueKind = (typeof QUEUE_KINDS)[number];

export interface Push {
  readonly list: string;
  readonly status: HistoryStatus;
  readonly callNs: number;
  /** When the push was acknowledged, or Infinity if it wasn't. */
  readonly returnNs: number;
  /** When a consumer first received the job, or Infinity if none did. */
  deliveredNs: number;
}

/** A blocking command whose connection broke before the reply. */
export interface InterruptedTake extends Span {
  /** The position of the consumer's node. */
  readonly node: number;
}

/** What the clients of one kind of queue observed. Jobs are identified by their IDs. */
export interface QueueFindings {
  readonly kind: QueueKind;
  readonly pushes: Map<string, Push>;
  readonly delivered: string[];
  readonly interruptedTakes: InterruptedTake[];
  /** Errors from blocking commands, which should wait out any outage, and unexpected errors from pushes. */
  readonly errors: string[];
  /** The jobs that are still in the queues at the end. */
  waiting: readonly string[];
  /** The contents of each destination list, oldest job first. */
  destinations: readonly (readonly string[])[];
}

/**
 * Lists each job once for every place where it ended up. A moved job counts in its destination, whether or not the
 * reply arrived.
 */
function accountedFor({ kind, delivered, waiting, destinations }: QueueFindings): string[] {
  return [...(kind === 'moved' ? destinations.flat() : delivered), ...waiting];
}

export function missingJobs(found: QueueFindings): string[] {
  const present = new Set(accountedFor(found));
  return [...found.pushes]
    .filter(([id, { status }]) => status === 'ok' && !present.has(id))
    .map(([id]) => id);
}

function repeatedIn(ids: readonly string[]): string[] {
  const seen = new Set<string>();
  return [...new Set(ids.filter((id) => seen.size === seen.add(id).size))];
}

function orderProblems({ pushes, destinations }: QueueFindings): string[] {
  const problems: string[] = [];
  for (const ids of destinations) {
    let latest = { id: '', callNs: -Infinity };
    for (const id of ids) {
      const push = pushes.get(id);
      if (push === undefined) continue;
      if (push.returnNs < latest.callNs)
        problems.push(`${latest.id} overtook ${id}, which was pushed earlier`);
      if (push.callNs > latest.callNs) latest = { id, callNs: push.callNs };
    }
  }
  return problems;
}

/** A job left its list after its push began, and before any job behind it was delivered. */
function whenPopped(job: Push, pushes: QueueFindings['pushes']): Span {
  let untilNs = Infinity;
  for (const { list, callNs, deliveredNs } of pushes.values())
    if (list === job.list && callNs > job.returnNs) untilNs = Math.min(untilNs, deliveredNs);
  return { fromMs: job.callNs / 1e6, untilMs: untilNs / 1e6 };
}

/**
 * A pop that its node's death interrupted excuses one job, which must have left its list at that time. A living node also
 * closes a connection if a pop's outcome is unknown, but must then requeue the job.
 */
function unexcusedLosses(found: QueueFindings, faults: readonly ReportedFault[]): string[] {
  if (found.kind !== 'popped') return missingJobs(found);
  const deaths = faults.filter(({ kind }) => PROCESS_ENDING_FAULTS.includes(kind));
  const byEnd = (a: Span, b: Span): number => a.untilMs - b.untilMs;
  const takes = found.interruptedTakes
    .filter((take) => faultsExcusing(deaths, take).some(({ node }) => node === take.node))
    .sort(byEnd);
  const jobs = missingJobs(found).map((id) => ({
    id,
    ...whenPopped(found.pushes.get(id) as Push, found.pushes),
  }));
  // In this order, no job uses up a pop that only a later job could have used.
  return jobs.sort(byEnd).flatMap((job) => {
    const [take] = faultsExcusing(takes, job);
    if (take === undefined) return job.id;
    takes.splice(takes.indexOf(take), 1);
    return [];
  });
}

function problemsOf(found: QueueFindings, faults: readonly ReportedFault[]): string[] {
  const { kind, pushes, delivered } = found;
  const problems = [...new Set(found.errors)];
  const present = accountedFor(found);
  for (const id of new Set([...present, ...delivered])) {
    const status = pushes.get(id)?.status;
    if (status === undefined) problems.push(`${id} was never pushed`);
    if (status === 'fail') problems.push(`${id} was rejected, but was queued anyway`);
  }
  problems.push(...unexcusedLosses(found, faults).map((id) => `${id} was acknowledged, but is lost`));
  if (kind !== 'redelivered') {
    const repeated = new Set([...repeatedIn(present), ...repeatedIn(delivered)]);
    problems.push(...[...repeated].map((id) => `${id} was duplicated`));
  }
  if (kind === 'moved') {
    const moved = new Set(found.destinations.flat());
    for (const id of delivered)
      if (!moved.has(id)) problems.push(`${id} was moved, but is not in its destination`);
  }
  return [...problems, ...orderProblems(found)];
}

export function checkQueues(findings: readonly QueueFindings[], faults: readonly ReportedFault[]): Check {
  const sum = (count: (found: QueueFindings) => number): number =>
    findings.reduce((total, found) => total + count(found), 0);
  const acknowledged = sum(
    ({ pushes }) => [...pushes.values()].filter(({ status }) => status === 'ok').length,
  );
  return {
    name: 'queues',
    holds:
      `${acknowledged} acknowledged jobs met their delivery guarantees: ` +
      `with redelivery, ${sum((found) => repeatedIn(accountedFor(found)).length)} were delivered twice; ` +
      `without it, ${sum((found) => missingJobs(found).length)} were lost when their consumer's node failed`,
    problems: firstFew(findings.flatMap((found) => problemsOf(found, faults))),
  };
}
