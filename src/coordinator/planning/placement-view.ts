/**
 * Translates between the state of the meta group and the placement planner (topology/placement.ts): nodes and shards as
 * its input, its relocations as moves of a plan. Pure.
 */
import { must, type GroupId, type NodeId } from '../../base/index.js';
import {
  isMoveOver,
  isPlanOver,
  membersOf,
  type GroupMembers,
  type MetaNode,
  type MetaState,
  type Move,
  type NewMove,
} from '../../meta/index.js';
import type { PlacedShard, PlacementNode, Relocation } from '../../topology/index.js';

export interface NodeFacts {
  readonly isAlive: (node: NodeId) => boolean;
  /** The node has been down for too long: its replicas are rebuilt elsewhere. */
  readonly isGivenUp: (node: NodeId) => boolean;
  /** The node refused the data of a replica lately: it gets no other replica for a while. */
  readonly isAvoided: (node: NodeId) => boolean;
}

/** `leaving`: a node that counts as draining. */
export function placementNodes(state: MetaState, facts: NodeFacts, leaving: NodeId = 0): PlacementNode[] {
  const profiles = new Map(state.profiles.map((profile) => [profile.node, profile]));
  return state.nodes.map((node) => {
    const profile = profiles.get(node.id);
    return {
      id: node.id,
      weight: (profile?.weight ?? 100) / 100,
      labels: profile?.labels ?? [],
      role: node.id === leaving ? 'leaves' : roleOf(node, facts),
    };
  });
}

function roleOf(
  { id, state }: MetaNode,
  { isAlive, isGivenUp, isAvoided }: NodeFacts,
): PlacementNode['role'] {
  if (state === 'draining' || state === 'removed') return 'leaves';
  if (isGivenUp(id)) return 'leaves';
  return state === 'up' && isAlive(id) && !isAvoided(id) ? 'takes' : 'keeps';
}

/**
 * Nodes with a voter, each once. While a suspect replica is being replaced, both it and its successor are voters on the same
 * node. If they counted as two, the shard would lose a sound replica elsewhere.
 */
export function votersOf(replicas: GroupMembers['replicas']): NodeId[] {
  return [...new Set(replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node))];
}

/** The nodes of each shard's voters, as they will be when open moves are over. */
export function placedShards(state: MetaState): PlacedShard[] {
  const open = openMoves(state);
  return state.shards.map(({ id, replicas }) => {
    const nodes = votersOf(replicas);
    const move = open.get(id);
    return { id, nodes: move === undefined ? nodes : afterMove(nodes, move) };
  });
}

export function afterMove(nodes: readonly NodeId[], { add, drop, staysLearner, phase }: Move): NodeId[] {
  if (staysLearner || phase === 'aborting') return [...nodes];
  const staying = nodes.filter((node) => !drop.some((placement) => placement.node === node));
  return [...staying, ...add.map(({ node }) => node).filter((node) => !staying.includes(node))];
}

/** The open move of each group that has one. */
export function openMoves(state: MetaState): Map<GroupId, Move> {
  const open = new Map<GroupId, Move>();
  for (const plan of state.plans) {
    if (isPlanOver(plan)) continue;
    for (const move of plan.moves) if (!isMoveOver(move)) open.set(move.group, move);
  }
  return open;
}

/** Returns null when this is not possible now: the group has an open move, or a target node has a learner of it. */
export function moveOf(
  state: MetaState,
  { group, add, drop }: Pick<Relocation, 'group' | 'add' | 'drop'>,
  staysLearner = false,
): NewMove | null {
  const members = must(membersOf(state, group), `group ${group}`);
  if (openMoves(state).has(group)) return null;
  if (add.some((node) => members.replicas.some((replica) => replica.node === node))) return null;
  const placements = members.replicas.filter(({ node }) => drop.includes(node));
  return {
    group,
    staysLearner,
    add: add.map((node) => ({ node, replica: 0 })),
    drop: placements.map(({ node, replica }) => ({ node, replica })),
  };
}
