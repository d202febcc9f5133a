/**
 * This node's view of the cluster: the newest meta group state that it has seen, each group's leader, and which nodes
 * can reach each other. States older than the current one are ignored.
 */
import {
  isImplausible,
  isImplausibleId,
  META_GROUP,
  machineOf,
  type GroupId,
  type LogIndex,
  type Term,
  type MapVersion,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  membersOf,
  placementsOf,
  isReplaced,
  isRetired,
  lacksSlotMigrationsOf,
  replacementsOf,
  type MetaReplica,
  type MetaState,
} from '../meta/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import type { Message } from '../../replication/raft/index.js';
import { nodesOutsideLeaderZones } from '../../foundation/settings/index.js';
import { Reachability, LeaderHints, ShardMap } from '../../foundation/topology/index.js';

const NONE_SKIPPED: readonly number[] = [];

export class ClusterView {
  readonly hints = new LeaderHints();
  readonly reachability = new Reachability();
  /**
   * A state that `update` rejected as incomplete, or null. Such a state comes from a meta group recovery. It lacks some
   * of the slot migrations that the current state records. The next newer state resets
   * this.
   */
  incomplete: MetaState | null = null;
  /** The nodes with a replica of the meta group. */
  metaNodes: readonly { readonly id: NodeId }[] = [];
  private current: MetaState;
  private shardMap: ShardMap;
  private readonly nodesOf = new Map<GroupId, Map<ReplicaId, NodeId>>();
  private readonly preferred = new Map<GroupId, ReplicaId>();
  private outside: ReadonlySet<NodeId> = new Set();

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

  /**
   * Whether a map with this version is newer than the current one. Implausibly high versions don't count
   * (foundation/base/ids.ts).
   */
  isNewer(version: MapVersion): boolean {
    return version > this.current.mapVersion && !isImplausible(this.current.mapVersion, version);
  }

  /**
   * Whether the message could be for a replica on this node. The group must be in the map, and the replica id must be
   * close to the ids that the group has used. Each new replica needs a higher id than all earlier ones, so accepting a
   * huge id could use up the range of ids.
   */
  isPossible(group: GroupId, { to, configurationVersion }: Message): boolean {
    const known = membersOf(this.current, group);
    if (known === null || isImplausibleId(known.highestId, to)) return false;
    return !isImplausible(known.configurationVersion, configurationVersion);
  }

  /** Adopts the state. Returns false instead if it isn't newer, belongs to another cluster, or is `incomplete`. */
  update(state: MetaState): boolean {
    if (!this.isNewer(state.mapVersion) || state.clusterId !== this.current.clusterId) return false;
    this.incomplete = lacksSlotMigrationsOf(state, this.current) ? state : null;
    if (this.incomplete !== null) return false;
    this.shardMap = toShardMap(state); // throws if the state doesn't yield a valid map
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

  /** Whether most other members can't reach the node. */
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

  /**
   * The machine of each member. A node without a machine label is its own machine, and a replaced node shares that of the
   * node which has taken its address.
   */
  machines(): Map<NodeId, string | NodeId> {
    const state = this.current;
    const labels = new Map(state.profiles.map((profile) => [profile.node, profile.labels]));
    return new Map(
      this.shardMap.nodes.map(({ id }) => {
        const holder = replacementsOf(state, id).find((node) => !isReplaced(state, node.id))?.id ?? id;
        return [id, machineOf(labels.get(holder), holder)];
      }),
    );
  }

  /** The group's newest configuration version according to the meta group, or 0 for an unknown group. */
  configurationVersionOf(group: GroupId): number {
    return membersOf(this.current, group)?.configurationVersion ?? 0;
  }

  /**
   * The group's first voter whose node isn't being drained, or 0 if there is none. It is also 0 if that voter is
   * needlessly outside the leader zones, so that the leader moves only once, when the coordinator has chosen another.
   */
  preferredLeader(group: GroupId): ReplicaId {
    return this.preferred.get(group) ?? 0;
  }

  isOutsideLeaderZones(node: NodeId): boolean {
    return this.outside.has(node);
  }

  private index(state: MetaState): void {
    this.outside = nodesOutsideLeaderZones(state);
    this.nodesOf.clear();
    this.preferred.clear();
    const staying = new Set(state.nodes.filter((node) => node.state === 'up').map(({ id }) => id));
    const add = (group: GroupId, replicas: readonly MetaReplica[]): void => {
      this.nodesOf.set(group, new Map(replicas.map(({ replica, node }) => [replica, node])));
      const voters = replicas.filter(({ isLearner, node }) => !isLearner && staying.has(node));
      const isMisplaced = voters.findIndex(({ node }) => !this.outside.has(node)) > 0;
      this.preferred.set(group, isMisplaced ? 0 : (voters[0]?.replica ?? 0));
    };
    add(META_GROUP, state.metaGroup.replicas);
    this.metaNodes = state.metaGroup.replicas.map(({ node }) => ({ id: node }));
    for (const shard of state.shards) add(shard.id, shard.replicas);
  }

  /**
   * Returns a function that tells a shard's state machine which requests in a log entry to skip, on an operator's
   * orders. The requests are identified by their positions in the entry.
   */
  skippedIn(group: GroupId): (index: LogIndex, term: Term) => readonly number[] {
    return (index, term) =>
      this.current.skipped
        ?.filter((one) => one.index === index && one.group === group && one.term === term)
        .map(({ position }) => position) ?? NONE_SKIPPED;
  }
}

/** Builds the shard map. It omits removed nodes, because other nodes may have reused their addresses. */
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

export interface MemberLivenessDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'isNodeDown'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly clock: Clock;
}

/** A node that is silent for this long counts as down. A live node sends each peer a frame about once a second. */
const SILENT_MS_MAX = 5000;

/**
 * Tracks which cluster members this node receives frames from. Any frame counts as a sign of life, because two nodes
 * may have no Raft group in common. The groups' own failure detection is stricter: it counts only Raft frames, which
 * are stronger evidence (replication/host/quiescence.ts).
 */
export class MemberLiveness {
  private readonly lastHeardMs = new Map<NodeId, MonoMs>();

  constructor(private readonly deps: MemberLivenessDeps) {}

  /** Called for every frame received from the node. */
  onHeard(node: NodeId): void {
    this.lastHeardMs.set(node, this.deps.clock.monoMs());
  }

  isAlive(node: NodeId, silentMsMax = SILENT_MS_MAX): boolean {
    const { nodeId, host, clock } = this.deps;
    if (node === nodeId || !host.isNodeDown(node)) return true;
    return clock.monoMs() - this.heardAtMs(node) < silentMsMax;
  }

  heardAtMs(node: NodeId): MonoMs {
    return this.lastHeardMs.get(node) ?? -Infinity;
  }

  /** The members that this node hasn't received anything from recently. */
  silentNodes(): NodeId[] {
    const { nodes } = this.deps.view.state;
    return nodes.filter(({ id, state }) => state !== 'removed' && !this.isAlive(id)).map(({ id }) => id);
  }
}
