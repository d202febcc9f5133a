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
import { firstFew, type Check } from './check.js';

export const QUEUE_KINDS = ['popped', 'redelivered', 'moved'] as const;
export type QueueKind = (typeof QUEUE_KINDS)[number];

export interface Push {
  readonly status: HistoryStatus;
  readonly callNs: number;
  /** When the push was acknowledged, or Infinity if it wasn't. */
  readonly returnNs: number;
}

/** What the clients of one kind of queue observed. Jobs are identified by their IDs. */
export interface QueueFindings {
  readonly kind: QueueKind;
  readonly pushes: Map<string, Push>;
  readonly delivered: string[];
  /** The number of blocking commands whose connection broke before the reply. */
  interruptedTakes: number;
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

function problemsOf(found: QueueFindings, canNodesDie: boolean): string[] {
  const { kind, pushes, delivered, interruptedTakes } = found;
  const problems = [...new Set(found.errors)];
  const present = accountedFor(found);
  for (const id of new Set([...present, ...delivered])) {
    const status = pushes.get(id)?.status;
    if (status === undefined) problems.push(`${id} was never pushed`);
    if (status === 'fail') problems.push(`${id} was rejected, but was queued anyway`);
  }
  const missing = missingJobs(found);
  if (kind !== 'popped' || !canNodesDie)
    problems.push(...missing.map((id) => `${id} was acknowledged, but is lost`));
  else if (missing.length > interruptedTakes)
    problems.push(
      `${missing.length} jobs are lost, such as ${missing[0]}, but only ${interruptedTakes} pops were interrupted`,
    );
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

/**
 * A living node also closes a connection if a pop's outcome is unknown, but must then requeue the job. So interrupted
 * pops excuse lost jobs only if `canNodesDie`.
 */
export function checkQueues(findings: readonly QueueFindings[], canNodesDie: boolean): Check {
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
    problems: firstFew(findings.flatMap((found) => problemsOf(found, canNodesDie))),
  };
}
