/**
 * Finds the plans that are needed now (docs/design/cluster.md#the-coordinator): to empty leaving nodes, give shards the
 * right number of replicas, resize the meta group, and rebalance nodes. This is a pure function of the meta group's
 * state and the nodes' health. Once the plans are done, it finds nothing more to do.
 */
import { countMachines, META_GROUP, type NodeId, type WallMs } from '../../../foundation/base/index.js';
import {
  GROWN_MACHINES,
  isPlanFinished,
  isStartingSmall,
  LEADERS_BY_LOAD_ENTRY,
  openSlotMigration,
  wantedReplicas,
  type MetaState,
  type NewMove,
  type NewPlan,
  type Plan,
  type PlanKind,
} from '../../meta/index.js';
import { clusterSettingsOf } from '../../../foundation/settings/index.js';
import {
  leaderCandidates,
  planLeaders,
  planRelocations,
  type PlacedShard,
  type PlacementNode,
  type PreferredLeader,
  type Relocation,
} from '../../../foundation/topology/index.js';
import {
  moveOf,
  openMoves,
  placedShards,
  placementNodes,
  planMetaVoters,
  shardsWithSlots,
  votersMaxOf,
  votersOf,
  type NodeFacts,
} from './placement-view.js';
import { flappingNodes } from './absent-nodes.js';

export interface PlanningFacts extends NodeFacts {
  /** Nodes are rebalanced automatically. */
  readonly isRebalancing: boolean;
  /** No node has joined, left or failed for a while. */
  readonly areNodesStable: boolean;
  readonly nowMs: WallMs;
}

/** The delay after a plan fails or is aborted, before another plan of the same kind can start. */
export const PAUSE_MS_MAX = 600_000;
const PAUSE_MS: Readonly<Partial<Record<PlanKind, number>>> = {
  rebalance: PAUSE_MS_MAX,
  replicas: 60_000,
  meta: 60_000,
};
const PAUSE_MS_DEFAULT = 10_000;

export function neededPlans(state: MetaState, facts: PlanningFacts): NewPlan[] {
  const nodes = placementNodes(state, facts);
  const drafts = new Drafts(state, facts);
  const { relocations } = planRelocations(nodes, placedShards(state), wantedReplicas(state), 'needed');
  for (const relocation of relocations) drafts.add(relocation, false);
  const meta = metaRelocation(state, nodes);
  if (meta !== null) drafts.add(meta.relocation, meta.staysLearner);
  const plans = drafts.list();
  const isBusy = plans.length > 0 || state.plans.some((plan) => !isPlanFinished(plan));
  if (isBusy || !facts.isRebalancing || !facts.areNodesStable) return plans;
  const flapping = flappingNodes(state.plans, facts.nowMs);
  const isAvoided = (node: NodeId): boolean => facts.isAvoided(node) || flapping.includes(node);
  const { plan } = rebalancePlan(state, placementNodes(state, { ...facts, isAvoided }));
  return plan === null || isPausing(state, 'rebalance', facts.nowMs) ? [] : [plan];
}

/**
 * Returns new preferred leaders, so that none is on a leaving node or needlessly outside the leader zones, and the other
 * nodes lead equal numbers of shards. The numbers aren't evened out while balancing is off, or while the balancer chooses
 * leaders by load. They aren't evened out while keys move between shards (a slot migration) either, because a leader
 * change restarts the copying.
 */
export function neededLeaders(state: MetaState, facts: NodeFacts): PreferredLeader[] {
  const nodes = placementNodes(state, facts);
  const candidatesOf = leaderCandidates(nodes);
  const isByCount =
    clusterSettingsOf(state).balancesLoad &&
    !areLeadersByLoad(state) &&
    openSlotMigration(state) === undefined;
  const even = isByCount ? planLeaders(nodes, shardsWithSlots(state)) : [];
  const evened = new Map(even.map(({ group, node }) => [group, node]));
  const isMisplaced = (group: PlacedShard): boolean => !candidatesOf(group).includes(group.nodes[0] ?? 0);
  // The other shards keep their leaders, but count toward their nodes' numbers.
  const shards = placedShards(state).map((shard) =>
    evened.has(shard.id) || !isMisplaced(shard)
      ? { id: shard.id, nodes: [evened.get(shard.id) ?? shard.nodes[0] ?? 0] }
      : shard,
  );
  const meta = { id: META_GROUP, nodes: votersOf(state.metaGroup.replicas) };
  return [
    ...even,
    ...(shards.some(isMisplaced) ? planLeaders(nodes, shards) : []),
    ...(isMisplaced(meta) ? planLeaders(nodes, [meta]) : []),
  ];
}

/** Whether a cluster that began small now has enough machines for its default number of replicas. */
export function hasOutgrownStart(state: MetaState, facts: NodeFacts): boolean {
  if (!isStartingSmall(state)) return false;
  const takers = placementNodes(state, facts).filter(({ role }) => role === 'takes');
  return countMachines(takers) >= GROWN_MACHINES;
}

export function areLeadersByLoad({ settings }: MetaState): boolean {
  return settings.some(({ name }) => name === LEADERS_BY_LOAD_ENTRY);
}

/**
 * `plan` is null if the nodes are as balanced as possible. `problems` are messages about placement rules that
 * can't be met, for example because there are too few nodes.
 */
export function rebalancePlan(
  state: MetaState,
  nodes: readonly PlacementNode[],
): { readonly plan: NewPlan | null; readonly problems: readonly string[] } {
  const placed = shardsWithSlots(state);
  const { relocations, problems } = planRelocations(nodes, placed, wantedReplicas(state), 'balance');
  const moves = relocations.map((relocation) => moveOf(state, relocation)).filter((move) => move !== null);
  if (moves.length === 0) return { plan: null, problems };
  const note = 'nodes hold uneven numbers of replicas';
  return { plan: { id: 0, kind: 'rebalance', node: 0, note, moves }, problems };
}

/** The moves that empty a node, and sentences about replicas that can't be moved. */
export function movesToEmpty(
  state: MetaState,
  facts: NodeFacts,
  node: NodeId,
): { readonly moves: readonly NewMove[]; readonly problems: readonly string[] } {
  const nodes = placementNodes(state, facts, node);
  const placed = placedShards(state);
  const { relocations, problems } = planRelocations(nodes, placed, wantedReplicas(state), 'needed');
  const moves = relocations
    .filter(({ drop }) => drop.includes(node))
    .map((relocation) => moveOf(state, relocation));
  const meta = metaRelocation(state, nodes);
  if (meta?.relocation.drop.includes(node) === true)
    moves.push(moveOf(state, meta.relocation, meta.staysLearner));
  const isInMeta = state.metaGroup.replicas.some((replica) => replica.node === node);
  const isMetaStuck = isInMeta && meta === null && !openMoves(state).has(META_GROUP);
  const stuck = `node ${node} is leaving, but no other node can take its meta group replica; add a node`;
  return {
    moves: moves.filter((move) => move !== null),
    problems: isMetaStuck ? [...problems, stuck] : problems,
  };
}

// ---- the meta group ----------------------------------------------------------------------------------------------

interface MetaChange {
  readonly relocation: Relocation;
  readonly staysLearner: boolean;
}

/**
 * The membership change that the meta group needs, or null. With two nodes, the second gets only a learner, because two
 * voters would lose their majority if either node failed. The group doesn't grow to three voters while the third node
 * is down or is waiting to be admitted to the cluster. Processes on the same machine count as one node.
 */
function metaRelocation(state: MetaState, nodes: readonly PlacementNode[]): MetaChange | null {
  if (openMoves(state).has(META_GROUP)) return null;
  const { replicas } = state.metaGroup;
  const waiting = state.nodes.filter((node) => node.state === 'joining').map(({ id }) => id);
  const present = nodes.filter(({ id, role }) => role !== 'leaves' && !waiting.includes(id));
  const voters = votersOf(replicas);
  const copies = replicas
    .filter(({ isLearner, node }) => isLearner && !voters.includes(node))
    .map(({ node }) => node);
  // A node that is down doesn't become a voter. If it already is one, it still counts, so the group doesn't shrink.
  const able = countMachines(present.filter(({ id, role }) => role === 'takes' || voters.includes(id)));
  const machines = countMachines(present);
  const votersMax = votersMaxOf(Math.min(machines, Math.max(able, voters.length)));
  const needsCopy = votersMax === 1 && machines > 1;
  const stale = copies.filter((id) => !needsCopy || !present.some((node) => node.id === id));
  // Remove unneeded learners first. They aren't promoted, because a new voter is always a new replica with a new id.
  if (stale.length > 0) return metaChange([], stale, false);
  const relocation = planMetaVoters(nodes, voters, votersMax);
  // For the same reason, remove a learner from a node that is about to get a voter.
  const inTheWay = copies.filter((id) => relocation?.add.includes(id) === true);
  if (inTheWay.length > 0) return metaChange([], inTheWay, false);
  if (relocation !== null) return { relocation, staysLearner: false };
  const voting = nodes.filter(({ id }) => voters.includes(id));
  const isApart = (node: PlacementNode): boolean =>
    !voting.includes(node) && countMachines([...voting, node]) > countMachines(voting);
  const spare = present.find((node) => node.role === 'takes' && isApart(node));
  if (!needsCopy || copies.length > 0 || spare === undefined) return null;
  return metaChange([spare.id], [], true);
}

function metaChange(add: readonly NodeId[], drop: readonly NodeId[], staysLearner: boolean): MetaChange {
  return { relocation: { group: META_GROUP, add, drop, reason: 'too few replicas' }, staysLearner };
}

// ---- plans -------------------------------------------------------------------------------------------------------

/** Groups moves into plans. Moves that belong to a running plan are added to it. */
class Drafts {
  private readonly drafts = new Map<string, { plan: NewPlan; readonly moves: NewMove[] }>();

  constructor(
    private readonly state: MetaState,
    private readonly facts: PlanningFacts,
  ) {}

  add(relocation: Relocation, staysLearner: boolean): void {
    const move = moveOf(this.state, relocation, staysLearner);
    const draft = this.draftOf(relocation);
    if (move !== null && draft !== null) draft.moves.push(move);
  }

  list(): NewPlan[] {
    return [...this.drafts.values()]
      .filter(({ moves }) => moves.length > 0)
      .map(({ plan, moves }) => ({ ...plan, moves }));
  }

  private draftOf({ group, drop, reason }: Relocation): { plan: NewPlan; readonly moves: NewMove[] } | null {
    const { state, facts } = this;
    const leaving = drop.find((id) => state.nodes.find((node) => node.id === id)?.state === 'draining');
    const lost = drop.find((id) => facts.isGivenUp(id));
    const running = leaving === undefined ? undefined : leavingPlan(state, leaving);
    if (running !== undefined && running.state !== 'running') return null;
    if (leaving !== undefined)
      return this.draft('drain', leaving, `node ${leaving} is leaving`, running?.id ?? 0);
    if (lost !== undefined) return this.draft('repair', lost, `node ${lost} has been down for too long`);
    const isShared = reason === 'two replicas in one failure domain';
    // Moving a meta group voter is cheap, so it happens even if automatic rebalancing is off. It waits until the nodes
    // are stable, so that a flapping node doesn't cause repeated moves.
    if (group === META_GROUP && isShared)
      return facts.areNodesStable
        ? this.draft('meta', 0, 'two meta group voters in one failure domain')
        : null;
    if (group === META_GROUP) return this.draft('meta', 0, 'resize the meta group');
    if (!isShared) return this.draft('replicas', 0, reason);
    return facts.isRebalancing && facts.areNodesStable ? this.draft('rebalance', 0, reason) : null;
  }

  private draft(
    kind: PlanKind,
    node: NodeId,
    note: string,
    id = 0,
  ): { plan: NewPlan; readonly moves: NewMove[] } | null {
    if (id === 0 && isPausing(this.state, kind, this.facts.nowMs)) return null;
    const key = `${kind}/${node}`;
    let draft = this.drafts.get(key);
    if (draft === undefined) {
      draft = { plan: { id, kind, node, note, moves: [] }, moves: [] };
      this.drafts.set(key, draft);
    }
    return draft;
  }
}

/** The newest plan that empties the node. An earlier plan that it replaced may still be undoing its moves. */
export function leavingPlan(state: MetaState, node: NodeId): Plan | undefined {
  return state.plans.findLast(
    (plan) =>
      (plan.kind === 'drain' || plan.kind === 'remove') && plan.node === node && !isPlanFinished(plan),
  );
}

export function isPausing(state: MetaState, kind: PlanKind, nowMs: WallMs): boolean {
  const pauseMs = PAUSE_MS[kind] ?? PAUSE_MS_DEFAULT;
  return state.plans.some(
    (plan) => plan.kind === kind && plan.state === 'aborted' && nowMs - plan.endedMs < pauseMs,
  );
}
