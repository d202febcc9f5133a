/**
 * Pure functions that describe plans for both the command line and the web console: their names, their progress and
 * what needs confirmation.
 */
import type { AdminRequest, SlotMigrationInfo, MoveInfo, PlanInfo } from '../foundation/ports/index.js';

/** The warning that an administrator must confirm before the plan starts. Undefined if the request isn't dangerous. */
export function dangerOf(request: AdminRequest): string | undefined {
  switch (request.action) {
    case 'drain':
      return `node ${request.node} will move all its replicas to other nodes`;
    case 'remove':
      return `node ${request.node} will be permanently removed from the cluster`;
    case 'abort':
      return `plan ${request.plan} will be canceled, and its unfinished steps won't take effect`;
    case 'recover':
      return `shard ${request.group} will be recovered from replica ${request.replica} alone, and writes that only the other replicas had will be lost`;
    case 'skip':
      return `request ${request.position} of entry ${request.index} in shard ${request.group} will permanently become an error`;
    default:
      return undefined;
  }
}

/** The phases in which a replica move has no more data to send. */
export const SENT_PHASES: ReadonlySet<string> = new Set(['switching', 'cleaning', 'done', 'aborted']);

export function isOver({ state }: PlanInfo): boolean {
  return state === 'done' || state === 'aborted';
}

export function isMoveFinished(phase: string): boolean {
  return phase === 'done' || phase === 'aborted';
}

/** `plan 7 (drain node 3)` */
export function planName({ id, kind, node }: PlanInfo): string {
  const what = node === 0 ? kind : `${kind} node ${node}`;
  return id === 0 ? what : `plan ${id} (${what})`;
}

/**
 * The fraction of the data that has been sent, from 0 to 1. A plan without moves counts as 1 if it has finished, and as
 * 0 while it waits for its first move.
 */
export function sentShare(plan: PlanInfo): number {
  const { moves, slotMigration } = plan;
  if (slotMigration !== undefined) return copiedShare(slotMigration);
  if (moves.length === 0) return isOver(plan) ? 1 : 0;
  return moves.reduce((total, move) => total + sentPart(move), 0) / moves.length;
}

/**
 * The progress of a slot migration, which transfers keys between shards. `totalBytes` is an estimate, so the fraction
 * stays below 1 until the slot migration is committed.
 */
function copiedShare({ isCommitted, sentBytes, totalBytes }: SlotMigrationInfo): number {
  if (isCommitted) return 1;
  return totalBytes === 0 ? 0 : Math.min(0.99, sentBytes / totalBytes);
}

/** A slot migration that has made no progress for this long is reported as stuck. */
export const STUCK_MS = 300_000;

/** `slots 8192-16383 from shard 1 to shard 2` */
export function slotMigrationText({ source, target, firstSlot, lastSlot }: SlotMigrationInfo): string {
  if (source === 0 || firstSlot > lastSlot) return 'the keys of a placement';
  const slots = firstSlot === lastSlot ? `slot ${firstSlot}` : `slots ${firstSlot}-${lastSlot}`;
  return `${slots} from shard ${source} to ${target === 0 ? 'a new shard' : `shard ${target}`}`;
}

function sentPart({ phase, sentBytes, totalBytes }: MoveInfo): number {
  if (SENT_PHASES.has(phase)) return 1;
  return totalBytes === 0 ? 0 : Math.min(1, sentBytes / totalBytes);
}
