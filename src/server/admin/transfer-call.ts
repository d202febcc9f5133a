/**
 * Handles `transfer` calls, with which an administrator moves a group's leadership to another node
 * (docs/design/cluster.md#leaders).
 */
import { META_GROUP, type GroupId, type NodeId } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import {
  META_CALL_MS,
  nameOf,
  type MemberContext,
  type MetaResult,
  type Replied,
} from '../../cluster/membership/index.js';
import { encodeMetaState, noSuchShard } from '../../cluster/meta/index.js';
import type { ControlFailure, PreferLeaderRequest, TransferRequest } from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';

/** Upper bound on a leadership transfer, whether or not it succeeds. */
const CALL_MS = 10_000;

type TransferDeps = Pick<MemberContext, 'host' | 'view' | 'calls' | 'meta' | 'elections'>;

export function handleTransfer(
  deps: TransferDeps,
  request: TransferRequest,
  reply: Replied<'transfer'>,
): void {
  const { host, view, calls } = deps;
  const { group, node } = request;
  const replica = host.replica(group);
  const isLeader = replica?.raft.role === 'leader';
  if (!isLeader && view.replicasOf(group).length === 0) {
    const message = noSuchShard(view.state, group);
    reply({ code: 'INVALID_ARGUMENT', message }, null);
    return;
  }
  const here = isLeader ? (done: Replied<'transfer'>): void => transfer(deps, replica, node, done) : null;
  calls.askLeader({ group, method: 'transfer', request, deadlineMs: CALL_MS, here }, reply);
}

/** If `node` is 0, this node picks the new leader. */
function transfer(deps: TransferDeps, replica: Replica, node: NodeId, reply: Replied<'transfer'>): void {
  const { host, view } = deps;
  const group = nameOf(replica.group);
  if (node === host.nodeId) return keepLeader(deps, replica.group, node, 0, reply);
  const { homes, voters } = replica.configuration;
  const home = homes.find((known) => known.node === node && voters.includes(known.replica));
  if (node !== 0 && home === undefined)
    return reply(
      { code: 'INVALID_ARGUMENT', message: `node ${node} has no voting replica of ${group}` },
      null,
    );
  const { leaderTransfers } = host;
  const inZones = homes
    .filter((known) => voters.includes(known.replica) && !view.isOutsideLeaderZones(known.node))
    .filter((known) => known.node === host.nodeId || host.mayLead(known.node));
  // A transfer out of the zones would be undone, unless no replica there can lead.
  const mustBeInZones = inZones.length > 0 && homes.some((known) => view.isOutsideLeaderZones(known.node));
  const leavesZones =
    node === 0 ? inZones.every((known) => known.node === host.nodeId) : view.isOutsideLeaderZones(node);
  if (mustBeInZones && leavesZones) {
    const problem =
      node === 0 ? `no other node in leader.zones can lead ${group}` : `node ${node} is outside leader.zones`;
    return reply(
      {
        code: 'REJECTED',
        message: `${problem}; to use other zones, run \`quorate config set leader.zones\``,
      },
      null,
    );
  }
  const constraint = home === undefined ? { mustBeInZones } : { to: home.replica };
  const to = leaderTransfers.begin(replica, { reason: 'request', ...constraint });
  if (to === 0) {
    const message =
      `${node === 0 ? 'no other node can' : `node ${node} can't`} lead ${group} right now: a new leader must be up and not shutting down, and needs ` +
      'free disk space, an accurate clock, and a healthy replica that follows the current leader';
    reply({ code: 'REJECTED', message }, null);
    return;
  }
  leaderTransfers.watch(replica, Infinity, ({ isDone, tookMs }) => {
    if (isDone) keepLeader(deps, replica.group, replica.leaderNode, tookMs, reply);
    else
      reply(
        { code: 'REJECTED', message: `replica ${to} didn't become the leader of ${group} in time` },
        null,
      );
  });
}

/** Makes the new leader the preferred one if balancing is off, so that the transfer lasts. */
function keepLeader(
  { view, meta, elections }: TransferDeps,
  group: GroupId,
  leader: NodeId,
  tookMs: number,
  reply: Replied<'transfer'>,
): void {
  const done = (failure: ControlFailure | null, outcome: MetaResult | null): void => {
    if (outcome !== null) view.update(outcome.state);
    if (failure !== null && !clusterSettingsOf(view.state).balancesLoad) {
      const message = `node ${leader} now leads ${nameOf(group)}, but that may not last, because the meta group didn't confirm it (${failure.message}); repeat the transfer to node ${leader}`;
      return reply({ code: 'OUTCOME_UNKNOWN', message }, null);
    }
    reply(null, { leader, tookMs, isTemporary: view.nodeOf(group, view.preferredLeader(group)) !== leader });
  };
  elections.run(META_GROUP, (tried) => meta.preferLeader(group, leader, tried), done, META_CALL_MS);
}

export function handlePreferLeader(
  { meta }: Pick<MemberContext, 'meta'>,
  { group, node }: PreferLeaderRequest,
  reply: Replied<'preferLeader'>,
): void {
  meta.preferLeader(group, node, (failure, outcome) =>
    reply(failure, outcome && { state: encodeMetaState(outcome.state) }),
  );
}
