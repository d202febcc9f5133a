/** Makes a debug call of monitor.proto for several nodes. It needs no coordinator, and one node that fails stops no other. */
import { QuorateError, type NodeId } from '../../../base/index.js';
import type { ClusterRun } from '../../runtime/command-run.js';
import { isAccessError } from '../../runtime/failures.js';
import { membersKnownTo, type Member } from '../doctor/facts.js';

export type NodeAnswer<T> =
  | { readonly node: NodeId; readonly answer: T }
  | { readonly node: NodeId; readonly problem: string };

/** All members, or the one that the user named. */
export async function membersFor(run: ClusterRun, node?: NodeId): Promise<Member[]> {
  const members = membersKnownTo(await run.call('status', {}));
  if (members.length === 0) throw new QuorateError('NOT_INITIALISED', 'the node belongs to no cluster yet');
  const named = members.filter(({ id }) => node === undefined || id === node);
  if (named.length > 0) return named;
  throw new QuorateError('INVALID_ARGUMENT', `the cluster has no node ${node}`, {
    next: '`quorate node list` shows its nodes',
  });
}

/** Rejects if the request is wrong, or the user may not make it: then all nodes would say the same. */
export function askEach<T>(
  members: readonly Member[],
  ask: (member: Member) => Promise<T>,
): Promise<NodeAnswer<T>[]> {
  return Promise.all(
    members.map(async (member) => {
      try {
        return { node: member.id, answer: await ask(member) };
      } catch (error) {
        if (!QuorateError.is(error) || error.code === 'INVALID_ARGUMENT' || isAccessError(error)) throw error;
        return { node: member.id, problem: error.message };
      }
    }),
  );
}
