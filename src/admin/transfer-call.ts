/** Handles `transfer` calls, with which an administrator moves a group's leadership to another node. */
import type { NodeId } from '../base/index.js';
import type { Replica } from '../group/index.js';
import type { Host } from '../host/index.js';
import { nameOf, type MemberContext, type Replied } from '../membership/index.js';
import { noSuchShard } from '../meta/index.js';
import type { TransferRequest } from '../ports/index.js';

/** Upper bound on a leadership transfer, whether or not it succeeds. */
const CALL_MS = 10_000;

export function handleTransfer(
  { host, view, calls }: Pick<MemberContext, 'host' | 'view' | 'calls'>,
  request: TransferRequest,
  reply: Replied<'transfer'>,
): void {
  const { group, node } = request;
  const replica = host.replica(group);
  const isLeader = replica?.raft.role === 'leader';
  if (!isLeader && view.replicasOf(group).length === 0) {
    const message = noSuchShard(view.state, group);
    reply({ code: 'INVALID_ARGUMENT', message }, null);
    return;
  }
  const here = isLeader ? (done: Replied<'transfer'>): void => transfer(host, replica, node, done) : null;
  calls.askLeader({ group, method: 'transfer', request, deadlineMs: CALL_MS, here }, reply);
}

/** If `node` is 0, this node picks the new leader. */
function transfer(host: Host, replica: Replica, node: NodeId, reply: Replied<'transfer'>): void {
  const group = nameOf(replica.group);
  if (node === host.nodeId) return reply(null, { leader: node, tookMs: 0 });
  const { homes, voters } = replica.configuration;
  const home = homes.find((known) => known.node === node && voters.includes(known.replica));
  if (node !== 0 && home === undefined)
    return reply(
      { code: 'INVALID_ARGUMENT', message: `node ${node} has no voting replica of ${group}` },
      null,
    );
  const { leaderTransfers } = host;
  const constraint = home === undefined ? {} : { to: home.replica };
  const to = leaderTransfers.begin(replica, { reason: 'request', ...constraint });
  if (to === 0) {
    const message =
      `${node === 0 ? 'no other node can' : `node ${node} can't`} lead ${group} right now: a new leader must be up and not shutting down, and needs ` +
      'free disk space, an accurate clock, and a healthy replica that follows the current leader';
    reply({ code: 'REJECTED', message }, null);
    return;
  }
  leaderTransfers.watch(replica, Infinity, ({ isDone, tookMs }) => {
    if (isDone) reply(null, { leader: replica.leaderNode, tookMs });
    else
      reply(
        { code: 'REJECTED', message: `replica ${to} didn't become the leader of ${group} in time` },
        null,
      );
  });
}
