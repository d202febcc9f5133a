/**
 * What the command line and the web console both say about plans: their names, their progress, and what needs
 * confirmation. Pure.
 */
import type { AdminRequest, MoveInfo, PlanInfo } from '../ports/index.js';

/** What an administrator has to confirm before the plan begins; undefined if the request is not dangerous. */
export function dangerOf(request: AdminRequest): string | undefined {
  switch (request.action) {
    case 'drain':
      return `node ${request.node} gives all its replicas to others`;
    case 'remove':
      return `node ${request.node} leaves the cluster for good`;
    case 'abort':
      return `plan ${request.plan} ends half done`;
    case 'recover':
      return `shard ${request.group} continues from replica ${request.replica} alone, and what only the others had is lost`;
    case 'skip':
      return `request ${request.position} of entry ${request.index} in shard ${request.group} becomes an error permanently`;
    default:
      return undefined;
  }
}

/** Phases in which everything has been sent. */
export const SENT_PHASES: ReadonlySet<string> = new Set(['switching', 'cleaning', 'done', 'aborted']);

export function isOver({ state }: PlanInfo): boolean {
  return state === 'done' || state === 'aborted';
}

export function isMoveOver(phase: string): boolean {
  return phase === 'done' || phase === 'aborted';
}

/** `plan 7 (drain node 3)` */
export function planName({ id, kind, node }: PlanInfo): string {
  const what = node === 0 ? kind : `${kind} node ${node}`;
  return id === 0 ? what : `plan ${id} (${what})`;
}

/** The share of the data that has arrived, from 0 to 1. A plan without moves waits for some, or is over. */
export function sentShare(plan: PlanInfo): number {
  const { moves } = plan;
  if (moves.length === 0) return isOver(plan) ? 1 : 0;
  return moves.reduce((total, move) => total + sentPart(move), 0) / moves.length;
}

function sentPart({ phase, sentBytes, totalBytes }: MoveInfo): number {
  if (SENT_PHASES.has(phase)) return 1;
  return totalBytes === 0 ? 0 : Math.min(1, sentBytes / totalBytes);
}
