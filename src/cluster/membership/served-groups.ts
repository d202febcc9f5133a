/**
 * Determines which groups this node can serve: those that have a quorum and a leader that this node can reach. Health
 * checks, metrics, `quorate status` and `quorate doctor` all rely on this (docs/design/cluster.md#readiness).
 *
 * A local replica knows its leader from Raft, and forgets it when the leader goes silent or loses its quorum. A shard
 * without a local replica counts as served if its last known leader and a majority of its voters are reachable.
 *
 * Groups are checked at most a few times per second, and only after a change or while a leader is missing.
 */
import { META_GROUP, hasSlots, type GroupId, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { hasEnded, type MetaState } from '../meta/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import { isVoter } from '../../replication/raft/index.js';
import type { NodeSettings } from '../../foundation/settings/index.js';
import type { ClusterView, MemberLiveness } from './cluster-view.js';

/** By default, a group counts as unserved after it has had no leader for this many election timeouts. */
const LEADERLESS_TIMEOUTS_MAX = 10;
/** A node counts as unreachable after this much silence. That is two missed frames, at about one frame per second. */
const SILENT_MS = 2000;

/** The groups that availability depends on. Clients never need a shard that has no slots. */
export function servingGroups({ shards }: Pick<MetaState, 'shards'>): GroupId[] {
  return [META_GROUP, ...shards.filter(hasSlots).map(({ id }) => id)];
}

export interface ServedGroupsDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica' | 'isNodeDown'>;
  readonly view: Pick<ClusterView, 'state' | 'hints' | 'reachability' | 'replicasOf'>;
  /** Whether any frame arrived from the node in the last few seconds. */
  readonly isAlive: (node: NodeId) => boolean;
  /** Shards in which every reachable replica has halted. */
  readonly blocked?: () => readonly GroupId[];
  readonly nowMs: () => MonoMs;
  /** A group that has been leaderless for less than this is assumed to be in a normal election. */
  readonly leaderlessGraceMs: number;
}

export function createServedGroups({
  liveness,
  clock,
  settings: { raft },
  ...deps
}: Pick<ServedGroupsDeps, 'nodeId' | 'host' | 'view' | 'blocked'> & {
  readonly liveness: MemberLiveness;
  readonly clock: Clock;
  readonly settings: Pick<NodeSettings, 'raft'>;
}): ServedGroups {
  return new ServedGroups({
    ...deps,
    isAlive: (node) => liveness.isAlive(node, SILENT_MS),
    nowMs: () => clock.monoMs(),
    leaderlessGraceMs: LEADERLESS_TIMEOUTS_MAX * raft.electionTicks * raft.tickMs,
  });
}

export class ServedGroups {
  /** Groups without a reachable leader, and since when. */
  private readonly leaderlessSince = new Map<GroupId, MonoMs>();
  private reached: ReadonlySet<NodeId> = new Set();
  private blocked: readonly GroupId[] = [];
  private isOutOfDate = true;

  constructor(private readonly deps: ServedGroupsDeps) {}

  onMap(): void {
    this.changed();
  }

  onRole(): void {
    this.changed();
  }

  onConfiguration(): void {
    this.changed();
  }

  /** Called when a leader, the shard map or a group's Raft configuration changes. */
  changed(): void {
    this.isOutOfDate = true;
  }

  /** Checks which nodes are reachable, because there is no event when a node goes silent. */
  poll(): void {
    const reached = this.findReached();
    const isSame = reached.size === this.reached.size && [...reached].every((node) => this.reached.has(node));
    this.reached = reached;
    this.blocked = this.deps.blocked?.() ?? [];
    if (!isSame || this.leaderlessSince.size > 0 || this.blocked.length > 0) this.isOutOfDate = true;
    this.refresh();
  }

  /** Groups that have no leader right now. They may be in a normal election. */
  leaderless(): GroupId[] {
    this.refresh();
    return [...this.leaderlessSince.keys()].sort((a, b) => a - b);
  }

  /** Groups that have had no leader for longer than an election takes. */
  unserved(): GroupId[] {
    const groups = this.leaderless();
    if (groups.length === 0) return groups;
    const nowMs = this.deps.nowMs();
    const isLong = (sinceMs: MonoMs): boolean => nowMs - sinceMs >= this.deps.leaderlessGraceMs;
    return groups.filter((group) => isLong(this.leaderlessSince.get(group) ?? nowMs));
  }

  isBlocked(group: GroupId): boolean {
    return this.blocked.includes(group);
  }

  /** Whether this node can reach a majority of the group's voters, so that one of them can become leader. */
  hasMajority(group: GroupId): boolean {
    const voters = this.deps.view.replicasOf(group).filter(({ isLearner }) => !isLearner);
    return 2 * voters.filter(({ node }) => this.reached.has(node)).length > voters.length;
  }

  private refresh(): void {
    if (!this.isOutOfDate) return;
    this.isOutOfDate = false;
    const nowMs = this.deps.nowMs();
    const groups = servingGroups(this.deps.view.state);
    for (const group of this.leaderlessSince.keys())
      if (!groups.includes(group)) this.leaderlessSince.delete(group);
    for (const group of groups) this.note(group, nowMs);
  }

  private note(group: GroupId, nowMs: MonoMs): void {
    if (!this.isBlocked(group) && this.isServed(group)) this.leaderlessSince.delete(group);
    else if (!this.leaderlessSince.has(group)) this.leaderlessSince.set(group, nowMs);
  }

  private isServed(group: GroupId): boolean {
    const { nodeId, host, view } = this.deps;
    const replica = host.replica(group);
    if (replica !== null && replica.leaderNode !== 0) return true;
    const leader = view.hints.isFresh(group) ? view.hints.nodeOf(group) : 0;
    if (leader === 0 || leader === nodeId || !this.reached.has(leader)) return false;
    // `leader` is only the last known leader. That node is up, so if it still led the group, a voter on this node would
    // have heard from it. The voter knows no leader, so `leader` is out of date.
    if (replica !== null && isVoting(replica) && !host.isNodeDown(leader)) return false;
    return this.hasMajority(group);
  }

  /** The nodes that commands can reach, either directly or through a third node that is connected to both. */
  private findReached(): Set<NodeId> {
    const { nodeId, view, isAlive } = this.deps;
    const members = view.state.nodes
      .filter(({ id, state }) => state !== 'removed' && !hasEnded(view.state, id))
      .map(({ id }) => id);
    const heard = members.filter((node) => node !== nodeId && isAlive(node));
    const reaches = (node: NodeId): boolean =>
      node === nodeId ||
      heard.includes(node) ||
      heard.some((between) => view.reachability.canReach(between, node));
    return new Set(members.filter(reaches));
  }
}

/**
 * Whether the replica is a working voter. A suspect replica (one that may have lost data) doesn't count, because it
 * follows no leader until it is replaced.
 */
function isVoting({ configuration, id, suspect }: Replica): boolean {
  return suspect === null && isVoter(configuration, id);
}
