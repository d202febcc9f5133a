/**
 * Tracks when a node that has started counts toward its groups' quorums again. Until then it is not ready, because a rolling
 * restart would stop the next node too early (docs/decisions/0079-safe-rolling-restarts.md).
 */
import { isInMemory, META_GROUP, type GroupId, type LogIndex, type NodeId } from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import { hasEnded, MetaMachine, type MetaNode } from '../../meta/index.js';
import type { ControlClient } from '../../ports/index.js';
import { isVoter } from '../../raft/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { MemberLiveness } from '../cluster/member-liveness.js';
import { askStatuses } from '../cluster/replica-survey.js';

export interface CatchUpDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica'>;
  readonly view: Pick<ClusterView, 'state' | 'replicasOf'>;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  readonly controlClient: ControlClient;
}

export class CatchUp {
  /** For each group, the commit index that its leader reported after this node started. */
  private readonly targets = new Map<GroupId, LogIndex>();
  /** Groups in which this node has been a voter since it started. A damaged voter comes back as a learner first. */
  private readonly voting = new Set<GroupId>();
  private isAsking = false;
  private isOver = false;

  constructor(private readonly deps: CatchUpDeps) {}

  /** Asks the leaders for their commit indexes. A heartbeat only carries what the follower is known to have. */
  poll(): void {
    if (this.isAsking) return;
    const { nodeId, host, view, controlClient } = this.deps;
    const unknown = this.behind().filter((group) => !this.targets.has(group));
    const leaders = new Set(unknown.map((group) => host.replica(group)?.leaderNode));
    const nodes = view.state.nodes.filter(({ id }) => id !== nodeId && leaders.has(id));
    if (nodes.length === 0) return;
    this.isAsking = true;
    askStatuses(controlClient, nodes, (statuses) => {
      this.isAsking = false;
      for (const { group, role, commit } of statuses.flatMap(({ replicas }) => replicas))
        if (role === 'leader' && !this.targets.has(group)) this.targets.set(group, commit);
    });
  }

  /** The node has become ready, or stops. */
  stop(): void {
    this.isOver = true;
  }

  /** Groups whose replica on this node is missing or damaged, or lacks writes from before the start. */
  behind(): GroupId[] {
    if (this.isOver) return [];
    const { nodeId, host, view } = this.deps;
    return this.groups().filter((group) => {
      const own = view.replicasOf(group).filter(({ node }) => node === nodeId);
      if (own.some(({ isLearner }) => !isLearner)) this.voting.add(group);
      return own.length > 0 && this.voting.has(group) && !this.isCaughtUp(host.replica(group));
    });
  }

  /** Whether the group's replica on this node can't take part until it is rebuilt. */
  isDamaged(group: GroupId): boolean {
    const replica = this.deps.host.replica(group);
    return replica !== null && isDamaged(replica);
  }

  /** Nodes that this one may have replaced, each with the groups that still count on it as a voter. */
  predecessors(): { readonly node: NodeId; readonly groups: readonly GroupId[] }[] {
    const { view } = this.deps;
    const hasVoter = (group: GroupId, id: NodeId): boolean =>
      view.replicasOf(group).some(({ node, isLearner }) => node === id && !isLearner);
    return view.state.nodes
      .filter((node) => this.mayHaveReplaced(node))
      .map(({ id }) => ({ node: id, groups: this.groups().filter((group) => hasVoter(group, id)) }));
  }

  /** A node in memory has no record of its previous run, and its address may have changed. So any absent node counts. */
  private mayHaveReplaced({ id, addresses }: MetaNode): boolean {
    const { nodeId, view, liveness } = this.deps;
    const { state } = view;
    if (isInMemory(state.clusterId)) return hasEnded(state, id) || !liveness.isAlive(id);
    return id < nodeId && addresses.peer === state.nodes.find((node) => node.id === nodeId)?.addresses.peer;
  }

  private isCaughtUp(replica: Replica | null): boolean {
    if (replica === null || isDamaged(replica) || replica.isInstalling) return false;
    const { machine, group, configuration, id } = replica;
    if (!isVoter(configuration, id)) return false;
    if (machine instanceof MetaMachine && machine.state.clusterId === '') return false;
    if (replica.serves && !this.targets.has(group)) this.targets.set(group, replica.raft.commit);
    return replica.appliedIndex >= (this.targets.get(group) ?? Infinity);
  }

  private groups(): GroupId[] {
    return [META_GROUP, ...this.deps.view.state.shards.map(({ id }) => id)];
  }
}

function isDamaged({ suspect, halt }: Replica): boolean {
  return suspect !== null || halt !== null;
}
