/**
 * Finds the groups that would lose their quorum if a node stopped (docs/design/cluster.md#shutdown). It
 * queries the nodes directly, so it works without a coordinator. Used by `quorate node can-stop` and by graceful
 * shutdown.
 */
import {
  machineOf,
  type GroupId,
  type NodeId,
  type ReplicaId,
  numbered,
} from '../../foundation/base/index.js';
import type { ControlClient } from '../../foundation/ports/index.js';
import type { Configuration } from '../../replication/raft/index.js';
import {
  askStatuses,
  nameGroups,
  servingGroups,
  type ClusterView,
  type NodeStatus,
  type Replied,
} from '../../cluster/membership/index.js';

export interface StopRisks {
  /** Groups that would lose their quorum if the node stopped now, because some other replicas are unavailable. */
  readonly lastQuorum: readonly GroupId[];
  /** Groups with one or two voters, which can never spare one. */
  readonly unreplicated: readonly GroupId[];
  /** Groups that have no quorum even with the node. */
  readonly unavailable: readonly GroupId[];
  /** Other nodes whose replicas of these groups are down, shutting down, corrupt or catching up. */
  readonly waitingFor: readonly NodeId[];
}

export interface StopCheckDeps {
  readonly view: Pick<ClusterView, 'state' | 'replicasOf'>;
  readonly controlClient: ControlClient;
}

/** Handles the `canStop` control call. Nodes with the same machine label are assumed to stop together. */
export function handleCanStop(deps: StopCheckDeps, node: NodeId, reply: Replied<'canStop'>): void {
  const { nodes, profiles } = deps.view.state;
  const members = nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id);
  if (!members.includes(node)) {
    const message = `there is no node ${node}; the cluster's nodes are ${members.join(', ')}`;
    return reply({ code: 'INVALID_ARGUMENT', message }, null);
  }
  const machine = (id: NodeId): string | NodeId =>
    machineOf(profiles.find((profile) => profile.node === id)?.labels, id);
  const stopping = members.filter((id) => machine(id) === machine(node));
  findStopRisks(deps, stopping, [], (risks) => {
    const reasons = describeRisks(risks);
    reply(null, { node, canStop: reasons.length === 0, reasons, waitingFor: risks.waitingFor });
  });
}

/** `absent` lists nodes that are known to be down or shutting down. They aren't queried. */
export function findStopRisks(
  { view, controlClient }: StopCheckDeps,
  stopping: readonly NodeId[],
  absent: readonly NodeId[],
  done: (risks: StopRisks) => void,
): void {
  const { nodes, clusterId } = view.state;
  const homesOf = (group: GroupId): NodeId[] => view.replicasOf(group).map(({ node }) => node);
  const groups = servingGroups(view.state).filter((group) =>
    homesOf(group).some((node) => stopping.includes(node)),
  );
  const homes = new Set(groups.flatMap(homesOf));
  const asked = nodes.filter(({ id }) => homes.has(id) && !absent.includes(id));
  const inMap = (group: GroupId): Voters => {
    const replicas = view.replicasOf(group);
    const voters = replicas.filter(({ isLearner }) => !isLearner).map(({ replica }) => replica);
    return { version: 0, voters, outgoing: [], homes: replicas };
  };
  askStatuses(controlClient, asked, (replies) => {
    const statuses = replies.filter((status) => status.clusterId === clusterId);
    done(risksOf(new Map(groups.map((group) => [group, inMap(group)])), stopping, statuses));
  });
}

export function describeRisks({ lastQuorum, unreplicated, unavailable, waitingFor }: StopRisks): string[] {
  const reason = (groups: readonly GroupId[], text: string): string[] =>
    groups.length === 0 ? [] : [`${text}: ${nameGroups(groups).join(', ')}`];
  const others = numbered('node', waitingFor);
  return [
    ...reason(lastQuorum, `the node is needed for a quorum while replicas on ${others} are unavailable`),
    ...reason(unreplicated, 'there are too few replicas to keep a quorum without the node'),
    ...reason(unavailable, 'there is no quorum even with the node'),
  ];
}

type Voters = Pick<Configuration, 'version' | 'voters' | 'outgoing' | 'homes'>;

function risksOf(
  groups: Map<GroupId, Voters>,
  stopping: readonly NodeId[],
  statuses: readonly NodeStatus[],
): StopRisks {
  const healthy = new Set<string>();
  for (const { nodeId, replicas, isStopping, whyDead, catchingUp = [] } of statuses) {
    for (const { group, replica, configuration, suspect, halt, snapshotIn } of replicas) {
      // During a move, the cluster map lags behind the group's own configuration.
      if (configuration.version > (groups.get(group)?.version ?? Infinity)) groups.set(group, configuration);
      const isBehind = snapshotIn !== null || catchingUp.includes(group);
      const isLeaving = isStopping === true && !stopping.includes(nodeId);
      if (suspect === null && halt === undefined && whyDead === '' && !isBehind && !isLeaving)
        healthy.add(`${group}/${replica}`);
    }
  }
  const risks = { lastQuorum: [] as GroupId[], unreplicated: [] as GroupId[], unavailable: [] as GroupId[] };
  const waitingFor = new Set<NodeId>();
  for (const [group, { voters, outgoing, homes }] of groups) {
    const nodeOf = (id: ReplicaId): NodeId => homes.find(({ replica }) => replica === id)?.node ?? 0;
    const stays = (id: ReplicaId): boolean => !stopping.includes(nodeOf(id));
    const isHealthy = (id: ReplicaId): boolean => healthy.has(`${group}/${id}`);
    const hasQuorum = (counts: (id: ReplicaId) => boolean): boolean =>
      [voters, outgoing].every((set) => set.length === 0 || 2 * set.filter(counts).length > set.length);
    const all = [...voters, ...outgoing];
    if (all.every(stays) || hasQuorum((id) => stays(id) && isHealthy(id))) continue;
    if (!hasQuorum(stays)) risks.unreplicated.push(group);
    else if (hasQuorum((id) => !stays(id) || isHealthy(id))) risks.lastQuorum.push(group);
    else risks.unavailable.push(group);
    for (const id of all) if (stays(id) && !isHealthy(id)) waitingFor.add(nodeOf(id));
  }
  return { ...risks, waitingFor: [...waitingFor].sort((a, b) => a - b) };
}
