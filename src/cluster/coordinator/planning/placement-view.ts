/**
 * Translates between the meta group's state and the placement planner (foundation/topology/placement.ts). Nodes and
 * shards become the planner's input, and its relocations become a plan's moves. Also chooses the meta group's voters.
 * Pure.
 */
import { hasSlots, META_GROUP, must, type GroupId, type NodeId } from '../../../foundation/base/index.js';
import {
  isMoveFinished,
  isPlanFinished,
  isReplaced,
  membersOf,
  type GroupMembers,
  type MetaNode,
  type MetaState,
  type Move,
  type NewMove,
} from '../../meta/index.js';
import { nodesOutsideLeaderZones } from '../../../foundation/settings/index.js';
import {
  planRelocations,
  type PlacedShard,
  type PlacementNode,
  type Relocation,
} from '../../../foundation/topology/index.js';

export interface NodeFacts {
  readonly isAlive: (node: NodeId) => boolean;
  /** The node has been down for too long, so its replicas are rebuilt elsewhere. */
  readonly isGivenUp: (node: NodeId) => boolean;
  /** The node recently rejected a replica's data, so it gets no new replicas for a while. */
  readonly isAvoided: (node: NodeId) => boolean;
}

/** `leaving` is a node to treat as draining. */
export function placementNodes(state: MetaState, facts: NodeFacts, leaving: NodeId = 0): PlacementNode[] {
  const profiles = new Map(state.profiles.map((profile) => [profile.node, profile]));
  const outside = nodesOutsideLeaderZones(state);
  return state.nodes.map((node) => {
    const profile = profiles.get(node.id);
    return {
      id: node.id,
      weight: (profile?.weight ?? 100) / 100,
      labels: profile?.labels ?? [],
      role: node.id === leaving ? 'leaves' : roleOf(state, node, facts),
      isOutside: outside.has(node.id),
    };
  });
}

function roleOf(
  cluster: MetaState,
  { id, state }: MetaNode,
  { isAlive, isGivenUp, isAvoided }: NodeFacts,
): PlacementNode['role'] {
  if (state === 'draining' || state === 'removed') return 'leaves';
  if (isGivenUp(id)) return 'leaves';
  // A replaced node counts as alive until it has been silent for a while.
  if (isReplaced(cluster, id)) return 'keeps';
  return state === 'up' && isAlive(id) && !isAvoided(id) ? 'takes' : 'keeps';
}

/**
 * The nodes that have a voter, each listed once. A node can have two voters for a while, when a replica that may have
 * lost data is replaced by a new one on the same node. If that node were listed twice, the shard would seem to have one
 * replica too many, and a healthy replica on another node would be removed.
 */
export function votersOf(replicas: GroupMembers['replicas']): NodeId[] {
  return [...new Set(replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node))];
}

/** Sorts a new group's nodes so that the best leader comes first: the least loaded one in the leader zones. */
export function inLeaderOrder(
  state: MetaState,
  nodes: readonly NodeId[],
  loadOf: (node: NodeId) => number,
): NodeId[] {
  const outside = nodesOutsideLeaderZones(state);
  return nodes.toSorted((a, b) => Number(outside.has(a)) - Number(outside.has(b)) || loadOf(a) - loadOf(b));
}

/** The nodes of each shard's voters, as they will be after the open (unfinished) moves complete. */
export function placedShards(state: MetaState): PlacedShard[] {
  const open = openMoves(state);
  return state.shards.map(({ id, replicas }) => {
    const nodes = votersOf(replicas);
    const move = open.get(id);
    return { id, nodes: move === undefined ? nodes : afterMove(nodes, move) };
  });
}

/**
 * Like `placedShards`, but omits merged shards and shards that a split is still filling, because they have no load to
 * spread.
 */
export function shardsWithSlots(state: MetaState): PlacedShard[] {
  return placedShards({ ...state, shards: state.shards.filter(hasSlots) });
}

function afterMove(nodes: readonly NodeId[], { add, drop, staysLearner, phase }: Move): NodeId[] {
  if (staysLearner || phase === 'aborting') return [...nodes];
  const staying = nodes.filter((node) => !drop.some((placement) => placement.node === node));
  return [...staying, ...add.map(({ node }) => node).filter((node) => !staying.includes(node))];
}

/** The open move of each group that has one. */
export function openMoves(state: MetaState): Map<GroupId, Move> {
  const open = new Map<GroupId, Move>();
  for (const plan of state.plans) {
    if (isPlanFinished(plan)) continue;
    for (const move of plan.moves) if (!isMoveFinished(move)) open.set(move.group, move);
  }
  return open;
}

/**
 * Turns a relocation into a move. Returns null if the move isn't possible now, because the group has an open move or
 * already has a learner on a target node.
 */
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

// ---- meta voters ------------------------------------------------------------------------------------------------
//
// Chooses the meta group's voters. The group has 1, 3 or 5 voters, depending on the number of nodes. They are spread
// over failure domains like a shard's replicas.
//
// A majority should survive the loss of a whole domain, so fewer voters may be better. For example, with nodes in zones
// a, a, a, b and c, five voters lose their majority if zone a fails. Three voters, one per zone, keep theirs.

const SIZES = [5, 3, 1] as const;

/** The maximum number of voters for a given number of nodes. */
export function votersMaxOf(nodes: number): number {
  return SIZES.find((size) => size <= nodes) ?? 1;
}

/**
 * Returns the change that leads to the best set of at most `votersMax` voters, or null if the current voters are the
 * best.
 */
export function planMetaVoters(
  nodes: readonly PlacementNode[],
  voters: readonly NodeId[],
  votersMax: number,
): Relocation | null {
  let best: Relocation | null = null;
  let bestSurvived = '';
  for (const size of SIZES) {
    if (size > votersMax) continue;
    const { relocations } = planRelocations(nodes, [{ id: META_GROUP, nodes: voters }], size, 'needed');
    const relocation = relocations[0] ?? null;
    const survived = lossesSurvived(nodes, votersAfter(voters, relocation));
    // On a tie, prefer the larger group, which comes first, because it survives more individual node failures.
    if (bestSurvived !== '' && survived <= bestSurvived) continue;
    best = relocation;
    bestSurvived = survived;
  }
  return best;
}

export function votersAfter(voters: readonly NodeId[], relocation: Relocation | null): NodeId[] {
  if (relocation === null) return [...voters];
  return [...voters.filter((node) => !relocation.drop.includes(node)), ...relocation.add];
}

/**
 * Returns one digit per kind of failure domain, widest first: 1 if a majority survives the loss of any one domain,
 * otherwise 0. The result is a string, so that a better result compares as greater.
 */
function lossesSurvived(nodes: readonly PlacementNode[], voters: readonly NodeId[]): string {
  const labels = voters.map((voter) => nodes.find(({ id }) => id === voter)?.labels ?? []);
  const levels = Math.max(0, ...nodes.map((node) => node.labels?.length ?? 0));
  let survived = '=';
  for (let level = 0; level < levels; level++) {
    const counts = new Map<string, number>();
    for (const [i, list] of labels.entries()) {
      // A node without a label of this kind is its own domain.
      const domain = list.length > level ? JSON.stringify(list.slice(0, level + 1)) : `${i}`;
      counts.set(domain, (counts.get(domain) ?? 0) + 1);
    }
    survived += 2 * Math.max(0, ...counts.values()) < voters.length ? '1' : '0';
  }
  return survived;
}
