/** Describes the cluster to administrators: the state of the meta group, with what the coordinator knows besides. Pure. */
import { META_GROUP, type GroupId, type NodeId, type WallMs } from '../../base/index.js';
import { flappingNodes } from '../../coordinator/index.js';
import {
  wantedReplicas,
  type GroupMembers,
  type MetaNode,
  type MetaState,
  type Move,
  type NewPlan,
  type Plan,
} from '../../meta/index.js';
import type { ClusterResponse, MoveInfo, NodeInfo, PlanInfo, ShardInfo } from '../../ports/index.js';
import { clusterSettingsOf } from '../../settings/index.js';
import { backupStatusOf, restoreOf } from '../backup/stored-state.js';

interface Progress {
  readonly sentBytes: number;
  readonly totalBytes: number;
  readonly entriesBehind: number;
  readonly bytesPerSecond: number;
  readonly leftMs: number;
}

type ProgressOf = (plan: number, move: number) => Progress | null;

export interface Observations {
  /** The node that coordinates the cluster. */
  readonly nodeId: NodeId;
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly isAlive: (node: NodeId) => boolean;
  readonly hears: (witness: NodeId, node: NodeId) => boolean;
  readonly wallMs: WallMs;
  readonly progressOf: ProgressOf;
}

export function describeCluster(state: MetaState, seen: Observations): ClusterResponse {
  const meta = describeShard({ id: META_GROUP, firstSlot: 0, lastSlot: 0, ...state.metaGroup }, seen);
  const shards = [meta, ...state.shards.map((shard) => describeShard(shard, seen))];
  return {
    clusterId: state.clusterId,
    clusterVersion: state.clusterVersion,
    mapVersion: state.mapVersion,
    coordinator: seen.nodeId,
    replicas: wantedReplicas(state),
    nodes: describeNodes(state, shards, seen),
    shards,
    plans: state.plans.map((plan) => describePlan(plan, seen.progressOf)),
    backup: backupStatusOf(state, seen.wallMs),
    restore: restoreOf(state) ?? undefined,
    readOnly: readOnlyReasonOf(state),
    copiedUpToMs: clusterSettingsOf(state).copiedUpToMs,
  };
}

function describeNodes(state: MetaState, shards: readonly ShardInfo[], seen: Observations): NodeInfo[] {
  const replicas = new Map<NodeId, number>();
  const leaders = new Map<NodeId, number>();
  for (const shard of shards) {
    for (const { node } of shard.replicas) replicas.set(node, (replicas.get(node) ?? 0) + 1);
    leaders.set(shard.leader, (leaders.get(shard.leader) ?? 0) + 1);
  }
  const members = state.nodes.filter((node) => node.state !== 'removed').map(({ id }) => id);
  const witnesses = members.filter(seen.isAlive);
  const flapping = flappingNodes(state.plans, seen.wallMs);
  return state.nodes.map((node) => {
    const profile = state.profiles.find((known) => known.node === node.id);
    return {
      id: node.id,
      state: stateOf(node, replicas.get(node.id) ?? 0),
      isAlive: node.state !== 'removed' && seen.isAlive(node.id),
      unheardBy: members.includes(node.id)
        ? witnesses.filter((witness) => witness !== node.id && !seen.hears(witness, node.id))
        : [],
      isUnsteady: flapping.includes(node.id),
      addresses: node.addresses,
      labels: profile?.labels ?? [],
      weight: (profile?.weight ?? 100) / 100,
      bootNumber: profile?.bootNumber ?? 0,
      versions: node.versions,
      replicas: replicas.get(node.id) ?? 0,
      leaders: leaders.get(node.id) ?? 0,
    };
  });
}

function stateOf({ state }: MetaNode, replicas: number): string {
  return state === 'draining' && replicas === 0 ? 'drained' : state;
}

function describeShard(
  shard: GroupMembers & { readonly id: GroupId; readonly firstSlot: number; readonly lastSlot: number },
  { leaderOf }: Observations,
): ShardInfo {
  const { id, firstSlot, lastSlot, configurationVersion, replicas } = shard;
  return { id, firstSlot, lastSlot, configurationVersion, replicas, leader: leaderOf(id) };
}

export function describePlan(plan: Plan, progressOf: ProgressOf): PlanInfo {
  return { ...plan, moves: plan.moves.map((move, index) => describeMove(move, progressOf(plan.id, index))) };
}

function describeMove(move: Move, progress: Progress | null): MoveInfo {
  const { group, add, drop, phase, note, sinceMs } = move;
  return {
    group,
    add,
    drop,
    phase,
    note,
    sinceMs,
    totalBytes: progress?.totalBytes ?? 0,
    sentBytes: progress?.sentBytes ?? 0,
    entriesBehind: progress?.entriesBehind ?? 0,
    bytesPerSecond: Math.round(progress?.bytesPerSecond ?? 0),
    leftMs: progress?.leftMs ?? 0,
  };
}

/** What the duration of moves is estimated from. */
export interface Traffic {
  readonly bytesOf: (group: GroupId) => number;
  readonly leaderOf: (group: GroupId) => NodeId;
  /** The limit of a node for sending and for receiving. The coordinator takes its own limit for that of all nodes. */
  readonly bytesPerSecond: number;
}

/**
 * Describes a plan that was not begun: its moves, their bytes, and when each move would end if nodes sent and received at their
 * limit, one move after the other.
 */
export function describeDraft(plan: NewPlan, { bytesOf, leaderOf, bytesPerSecond }: Traffic): PlanInfo {
  const sent = new Map<NodeId, number>();
  const received = new Map<NodeId, number>();
  const moves = plan.moves.map(({ group, add, drop }): MoveInfo => {
    // A recovery sends nothing: the shard continues from a replica that exists.
    const bytes = plan.kind === 'recover' ? 0 : bytesOf(group);
    const totalBytes = add.length * bytes;
    const passed = [
      addTo(sent, leaderOf(group), totalBytes),
      ...add.map(({ node }) => addTo(received, node, bytes)),
    ];
    const leftMs = totalBytes === 0 ? 0 : Math.round((Math.max(...passed) / bytesPerSecond) * 1000);
    const move: Move = { group, add, drop, staysLearner: false, phase: 'planned', note: '', sinceMs: 0 };
    return { ...describeMove(move, null), totalBytes, leftMs };
  });
  const { kind, node, note } = plan;
  return { id: 0, kind, state: 'running', node, note, begunMs: 0, endedMs: 0, moves };
}

/** Returns the new sum. */
function addTo(sums: Map<NodeId, number>, node: NodeId, bytes: number): number {
  const sum = (sums.get(node) ?? 0) + bytes;
  sums.set(node, sum);
  return sum;
}

/** Includes what a follower has reported as missing from its copy. */
function readOnlyReasonOf(state: MetaState): string {
  const { readOnly, copiedUpToMs } = clusterSettingsOf(state);
  const problems = state.settings.find(({ name }) => name === 'readOnly.problems')?.value ?? 'off';
  if (readOnly === null) return '';
  return copiedUpToMs === 0 || problems === 'off'
    ? readOnly.reason
    : `${readOnly.reason}; incomplete: ${problems}`;
}
