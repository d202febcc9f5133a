/**
 * Decides whether clients should be sent to this node, and if not, explains why
 * (docs/design/cluster.md#readiness). Health checks call this several times a second.
 *
 * A starting node becomes ready once every shard has a leader and the node's replicas have caught up (`CatchUp`).
 * Shards that have lost their quorum are ignored. The node then stays ready as long as most shards have a leader.
 *
 * This also decides whether the node is alive. Only problems that a restart could fix count against liveness, so losing
 * other nodes never does.
 */
import {
  describeLoading,
  isInMemory,
  META_GROUP,
  hasSlots,
  type GroupId,
  type LoadProgress,
  type LogIndex,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  hasEnded,
  MetaMachine,
  replacementsOf,
  type MetaNode,
  type MetaState,
} from '../../cluster/meta/index.js';
import type { Clock, ControlClient, NodePorts } from '../../foundation/ports/index.js';
import { isVoter } from '../../replication/raft/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import {
  askStatuses,
  nameGroups,
  servingGroups,
  type ClusterView,
  type MemberLiveness,
  type ServedGroups,
  type WaitingShards,
} from '../../cluster/membership/index.js';

/** The liveness probe fails once a log write has been stuck for this long. */
const LOG_STALL_MS_MAX = 120_000;

/**
 * After startup, peer links come up one by one. No shard is assumed to have lost its quorum until this time has passed.
 */
const STARTUP_GRACE_MS = 10_000;

/** The reason that is reported when this process is ready but the server's other processes aren't. */
export const OTHER_PROCESSES_START = 'other processes of this server are still starting';

export interface ReadinessDeps {
  /** The node is reading its checkpoints. */
  readonly isLoading: boolean;
  readonly shutdown: { readonly isInProgress: boolean };
  readonly host: { readonly logWriteMs: number; readonly loading: { progress(): LoadProgress | null } };
  readonly loadingNodes: { waitingShards(): WaitingShards | null };
  readonly view: { readonly state: MetaState };
  readonly served: Pick<ServedGroups, 'leaderless' | 'unserved' | 'hasMajority' | 'isBlocked'>;
  readonly catchUp: Pick<CatchUp, 'behind' | 'predecessors' | 'isDamaged' | 'stop'>;
  /** True if the node has no replicas, and the meta group hasn't confirmed its membership since it started. */
  readonly mayBeRemoved: boolean;
}

export class Readiness {
  private isStarting = true;
  private readonly startedAtMs: MonoMs;

  constructor(
    private readonly deps: ReadinessDeps,
    private readonly ports: { readonly clock: Pick<Clock, 'monoMs'> } & Pick<NodePorts, 'isServerStarting'>,
    metrics: MetricsRegistry,
  ) {
    this.startedAtMs = ports.clock.monoMs();
    metrics.gauge(
      'shard_unserved',
      '1 for each shard that has had no reachable leader with a quorum for several seconds (shard 0 is the meta group)',
      () => this.unserved().map((group) => ({ labels: { shard: String(group) }, value: 1 })),
    );
  }

  /**
   * Evaluates readiness during startup, so that the end of startup doesn't depend on whether anything runs health
   * checks.
   */
  poll(): void {
    if (this.isStarting) this.missing();
  }

  /** Groups that this node can't serve. The node may still be ready. */
  unserved(): readonly GroupId[] {
    return this.deps.isLoading ? [] : this.deps.served.unserved();
  }

  /** Why the node should be restarted. Empty while it is alive. */
  whyDead(): string {
    const { logWriteMs } = this.deps.host;
    return logWriteMs < LOG_STALL_MS_MAX
      ? ''
      : `a log write has been stalled for ${Math.floor(logWriteMs / 1000)} s`;
  }

  /** One sentence for each reason the node isn't ready. Empty if it is ready. */
  missing(): readonly string[] {
    const { shutdown, isLoading, host, view, served } = this.deps;
    if (shutdown.isInProgress) return ['the node is shutting down'];
    if (this.whyDead() !== '') return [this.whyDead()];
    const progress = this.isStarting ? host.loading.progress() : null;
    if (progress !== null) return [describeLoading('this node', progress)];
    if (isLoading) return ['this node is loading its data'];
    if (this.isStarting) {
      const missing = this.missingAtStart();
      if (missing.length > 0) return missing;
      this.isStarting = false;
      this.deps.catchUp.stop();
    }
    const unserved = served.unserved();
    const shards = unserved.filter((group) => group !== META_GROUP).length;
    if (shards > 0 && 2 * shards >= view.state.shards.filter(hasSlots).length)
      return [this.describeMissing(unserved)];
    return this.ports.isServerStarting?.() === true ? [OTHER_PROCESSES_START] : [];
  }

  private missingAtStart(): string[] {
    const { served, catchUp, view } = this.deps;
    const isSure = this.ports.clock.monoMs() - this.startedAtMs >= STARTUP_GRACE_MS;
    const leaderless = served.leaderless();
    const electing = leaderless
      .filter((group) => !served.isBlocked(group))
      .filter((group) => !isSure || (served.hasMajority(group) && !catchUp.isDamaged(group)));
    if (electing.length > 0) return [this.describeMissing(electing)];
    // Knowing the leaders doesn't prove that this node is still a member. For a few seconds, peers also tell a removed
    // node who the leaders are.
    if (!isSure && this.deps.mayBeRemoved) return ["the cluster hasn't confirmed this node's membership yet"];
    // Leave out groups that have no leader. Their replicas can't catch up, and one lost shard must not stop the node
    // from serving the other shards.
    const naming = (groups: readonly GroupId[], sentence: (names: string) => string): string[] => {
      const led = groups.filter((group) => !leaderless.includes(group));
      return led.length === 0 ? [] : [sentence(nameGroups(led).join(', '))];
    };
    const rebuilding = catchUp.predecessors().flatMap(({ node, groups }) => {
      const isAutomatic = clusterSettingsOf(view.state).repairAfterMs !== Infinity;
      const next = isAutomatic ? '' : ` (start the rebuild with quorate node remove ${node})`;
      return naming(groups, (names) => `node ${node}'s replicas of ${names} haven't been rebuilt yet${next}`);
    });
    return [...rebuilding, ...naming(catchUp.behind(), (names) => `replicas of ${names} are catching up`)];
  }

  private describeMissing(groups: readonly GroupId[]): string {
    const waiting = this.deps.loadingNodes.waitingShards();
    return `no leader for ${nameGroups(groups).join(', ')}${waiting === null ? '' : `: ${waiting.why}`}`;
  }
}

export interface CatchUpDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica'>;
  readonly view: Pick<ClusterView, 'state' | 'replicasOf'>;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
  readonly controlClient: ControlClient;
}

/**
 * Tracks when a restarted node counts toward its groups' quorums again. Until then the node isn't ready, because
 * otherwise a rolling restart would stop the next node too early (docs/design/cluster.md#readiness).
 */
export class CatchUp {
  /** For each group, the commit index that its leader reported after this node started. */
  private readonly targets = new Map<GroupId, LogIndex>();
  /**
   * Groups in which this node has been a voter at some point since it started. Readiness waits only for these groups.
   * They are never removed from the set, because a corrupt voter becomes a learner while it is rebuilt, and readiness
   * must keep waiting for that replica.
   */
  private readonly voting = new Set<GroupId>();
  private isAsking = false;
  private isOver = false;

  constructor(private readonly deps: CatchUpDeps) {}

  /**
   * Queries the leaders for their commit indexes. Heartbeats can't provide those, because a heartbeat's commit index is
   * capped at what the follower is known to have.
   */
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

  /** Called when the node becomes ready or stops. */
  stop(): void {
    this.isOver = true;
  }

  /** Groups whose local replica is missing, corrupt, or still lacks writes from before the node started. */
  behind(): GroupId[] {
    if (this.isOver) return [];
    const { nodeId, host, view } = this.deps;
    return this.groups().filter((group) => {
      const own = view.replicasOf(group).filter(({ node }) => node === nodeId);
      if (own.some(({ isLearner }) => !isLearner)) this.voting.add(group);
      return own.length > 0 && this.voting.has(group) && !this.isCaughtUp(host.replica(group));
    });
  }

  /** Whether the group's local replica is unusable until it is rebuilt. */
  isDamaged(group: GroupId): boolean {
    const replica = this.deps.host.replica(group);
    return replica !== null && isDamaged(replica);
  }

  /** Nodes that this node may have replaced, each with the groups in which it is still a voter. */
  predecessors(): { readonly node: NodeId; readonly groups: readonly GroupId[] }[] {
    const { view } = this.deps;
    const hasVoter = (group: GroupId, id: NodeId): boolean =>
      view.replicasOf(group).some(({ node, isLearner }) => node === id && !isLearner);
    return view.state.nodes
      .filter((node) => this.mayHaveReplaced(node))
      .map(({ id }) => ({ node: id, groups: this.groups().filter((group) => hasVoter(group, id)) }));
  }

  /**
   * Whether this node may be the replacement for that node. An in-memory node has no record of its previous run, and
   * its address may have changed, so it may have replaced any absent node.
   */
  private mayHaveReplaced({ id }: MetaNode): boolean {
    const { nodeId, view, liveness } = this.deps;
    const { state } = view;
    if (isInMemory(state.clusterId)) return hasEnded(state, id) || !liveness.isAlive(id);
    return replacementsOf(state, id).some((node) => node.id === nodeId);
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
    return servingGroups(this.deps.view.state);
  }
}

function isDamaged({ suspect, halt }: Replica): boolean {
  return suspect !== null || halt !== null;
}
