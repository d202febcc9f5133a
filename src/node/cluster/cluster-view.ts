/**
 * What this node knows of the cluster: the newest state of the meta group that it has seen, the leaders of the groups, and
 * which nodes hear each other. A state with a lower version than the known one is ignored.
 */
import {
  isImplausible,
  isImplausibleId,
  META_GROUP,
  type GroupId,
  type LogIndex,
  type Term,
  type MapVersion,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../base/index.js';
import type { Host } from '../../host/index.js';
import {
  membersOf,
  placementsOf,
  isRetired,
  lacksHandOversOf,
  type MetaReplica,
  type MetaState,
} from '../../meta/index.js';
import type { Clock } from '../../ports/index.js';
import type { Message } from '../../raft/index.js';
import { Reachability, LeaderHints, ShardMap } from '../../topology/index.js';

const NONE_SKIPPED: readonly number[] = [];

export class ClusterView {
  readonly hints = new LeaderHints();
  readonly reachability = new Reachability();
  /** A recovered state that was not taken, because it lacks hand-overs that the known one has; null after the next update. */
  incomplete: MetaState | null = null;
  private current: MetaState;
  private shardMap: ShardMap;
  private readonly nodesOf = new Map<GroupId, Map<ReplicaId, NodeId>>();
  private readonly preferred = new Map<GroupId, ReplicaId>();

  constructor(
    state: MetaState,
    private readonly onChange: (state: MetaState) => void,
  ) {
    this.current = state;
    this.shardMap = toShardMap(state);
    this.index(state);
  }

  get state(): MetaState {
    return this.current;
  }

  get map(): ShardMap {
    return this.shardMap;
  }

  get version(): number {
    return this.current.mapVersion;
  }

  /** Whether a map of this version is newer than the known one. Versions far above it can't exist (base/ids.ts). */
  isNewer(version: MapVersion): boolean {
    return version > this.current.mapVersion && !isImplausible(this.current.mapVersion, version);
  }

  /**
   * Whether this node may have a replica that the message is for. The group must be in the map, and the replica's id must be
   * near the ids that the group has had: to accept one far above them would use up all ids in between.
   */
  isPossible(group: GroupId, { to, configurationVersion }: Message): boolean {
    const known = membersOf(this.current, group);
    if (known === null || isImplausibleId(known.highestId, to)) return false;
    return !isImplausible(known.configurationVersion, configurationVersion);
  }

  /** Returns false when the state was not newer than the known one. */
  update(state: MetaState): boolean {
    if (!this.isNewer(state.mapVersion) || state.clusterId !== this.current.clusterId) return false;
    this.incomplete = lacksHandOversOf(state, this.current) ? state : null;
    if (this.incomplete !== null) return false;
    this.shardMap = toShardMap(state); // throws if the state makes no valid map
    this.current = state;
    this.index(state);
    this.hints.forget((group) => isRetired(state, group));
    this.onChange(state);
    return true;
  }

  /** Returns 0 when the replica is unknown. */
  nodeOf(group: GroupId, replica: ReplicaId): NodeId {
    return this.nodesOf.get(group)?.get(replica) ?? 0;
  }

  /** Whether most other members don't hear the node. */
  isUnreachable(node: NodeId): boolean {
    const others = this.current.nodes.filter(({ id, state }) => id !== node && state !== 'removed');
    return this.reachability.isIsolated(
      node,
      others.map(({ id }) => id),
    );
  }

  replicasOf(group: GroupId): readonly MetaReplica[] {
    return membersOf(this.current, group)?.replicas ?? [];
  }

  /** The newest configuration of the group that the meta group knows; 0 when it doesn't know the group. */
  configurationVersionOf(group: GroupId): number {
    return membersOf(this.current, group)?.configurationVersion ?? 0;
  }

  /** The first voter of the group whose node is not being drained; 0 when there is none. */
  preferredLeader(group: GroupId): ReplicaId {
    return this.preferred.get(group) ?? 0;
  }

  private index(state: MetaState): void {
    this.nodesOf.clear();
    this.preferred.clear();
    const staying = new Set(state.nodes.filter((node) => node.state === 'up').map(({ id }) => id));
    const add = (group: GroupId, replicas: readonly MetaReplica[]): void => {
      this.nodesOf.set(group, new Map(replicas.map(({ replica, node }) => [replica, node])));
      this.preferred.set(
        group,
        replicas.find(({ isLearner, node }) => !isLearner && staying.has(node))?.replica ?? 0,
      );
    };
    add(META_GROUP, state.metaGroup.replicas);
    for (const shard of state.shards) add(shard.id, shard.replicas);
  }

  /** For a shard's state machine: the positions of the requests in a log entry that an operator has skipped. */
  skippedIn(group: GroupId): (index: LogIndex, term: Term) => readonly number[] {
    return (index, term) =>
      this.current.skipped
        ?.filter((one) => one.index === index && one.group === group && one.term === term)
        .map(({ position }) => position) ?? NONE_SKIPPED;
  }
}

/** Removed nodes are left out: other nodes may have their addresses now. */
export function toShardMap(state: MetaState): ShardMap {
  const nodes = state.nodes.filter((node) => node.state !== 'removed');
  const ids = new Set(nodes.map(({ id }) => id));
  return new ShardMap(
    state.mapVersion,
    nodes,
    state.shards.map((shard) => ({
      id: shard.id,
      firstSlot: shard.firstSlot,
      lastSlot: shard.lastSlot,
      epoch: shard.epoch ?? 0,
      replicas: shard.replicas
        .filter(({ isLearner, node }) => !isLearner && ids.has(node))
        .map(({ replica, node }) => ({ id: replica, node })),
    })),
    placementsOf(state),
    state.routingVersion,
    state.routingChanges,
    state.placementChanges,
  );
}

/** Links carry a frame about once a second. */
const SILENT_MS = 5_000;

export interface MemberLivenessDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'isNodeDown'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly clock: Clock;
}

/**
 * Knows which members of the cluster this node hears. Groups judge nodes by their Raft frames, which prove more
 * (host/quiescence.ts). But two nodes may have no group in common. So here any frame counts as a sign of life.
 */
export class MemberLiveness {
  private readonly heardAtMs = new Map<NodeId, MonoMs>();

  constructor(private readonly deps: MemberLivenessDeps) {}

  /** Any frame came from this node. */
  onHeard(node: NodeId): void {
    this.heardAtMs.set(node, this.deps.clock.monoMs());
  }

  isAlive(node: NodeId, silentMs = SILENT_MS): boolean {
    const { nodeId, host, clock } = this.deps;
    if (node === nodeId || !host.isNodeDown(node)) return true;
    const heardAtMs = this.heardAtMs.get(node);
    return heardAtMs !== undefined && clock.monoMs() - heardAtMs < silentMs;
  }

  /** Members that this node does not hear. */
  unheard(): NodeId[] {
    const { nodes } = this.deps.view.state;
    return nodes.filter(({ id, state }) => state !== 'removed' && !this.isAlive(id)).map(({ id }) => id);
  }
}
