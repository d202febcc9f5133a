/**
 * Turns administrators' requests into plans. Pure, so that a request can be tried without any effect. The meta group checks the
 * plan again when it applies it.
 */
import { META_GROUP, type GroupId, type NodeId } from '../../base/index.js';
import {
  encodeAdmit,
  encodePlanAction,
  isPlanOver,
  membersOf,
  noSuchNode,
  noSuchShard,
  refusalToLeave,
  type MetaState,
  type NewPlan,
  type PlanKind,
} from '../../meta/index.js';
import { leavingPlan, movesToEmpty, rebalancePlan } from './planner.js';
import { moveOf, placementNodes, type NodeFacts } from './placement-view.js';
import type { Refusal } from '../ports.js';

/** `plan`: null when there is nothing to do. `problems` and `losses`: sentences about what can't be done, and what is lost. */
export type PlanDecision =
  | {
      readonly plan: NewPlan | null;
      readonly problems?: readonly string[];
      readonly losses?: readonly string[];
    }
  | { readonly refusal: Refusal };

/**
 * Moves all replicas off a node. With `remove`, the node leaves the cluster after that. If other nodes that would have to take
 * the replicas are down, the plan waits for them, and the answer names them.
 */
export function planToLeave(
  state: MetaState,
  facts: NodeFacts,
  node: NodeId,
  kind: Extract<PlanKind, 'drain' | 'remove'>,
): PlanDecision {
  if (!state.nodes.some(({ id }) => id === node)) return refuse(noSuchNode(state, node), 'INVALID_ARGUMENT');
  const problem = refusalToLeave(state, node) ?? conflictWith(state, node, kind);
  if (problem !== null) return refuse(problem);
  const note = kind === 'drain' ? `node ${node} is drained` : `node ${node} is removed`;
  const { moves, problems } = movesToEmpty(state, facts, node);
  return {
    plan: { id: 0, kind, node, note, moves },
    problems: [...withDownNodes(problems, state, facts, node), ...lostMergedShards(state, facts, node)],
  };
}

/** Clients don't miss such a shard, so it is easy to overlook that the plan waits for it. */
function lostMergedShards({ shards }: MetaState, { isAlive }: NodeFacts, leaving: NodeId): string[] {
  return shards.flatMap(({ id, mergedAtMs, replicas }) => {
    const voters = replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
    const hasMajority = 2 * voters.filter((node) => isAlive(node)).length > voters.length;
    if (mergedAtMs === undefined || hasMajority || !voters.includes(leaving)) return [];
    return `shard ${id} has no slots, but can't be moved or retired until it has a majority again: see quorate doctor`;
  });
}

/** A node has one plan to leave at most. Returns why this one can't begin, or null. */
function conflictWith(state: MetaState, node: NodeId, kind: PlanKind): string | null {
  const running = leavingPlan(state, node);
  if (kind === 'drain' && running?.kind === 'remove' && running.state !== 'aborting')
    return `node ${node} is being removed by plan ${running.id}: to keep it, quorate plan abort ${running.id}`;
  // The meta group would answer with the plan that is being aborted, and the node would stay.
  const aborting = state.plans.find(
    (plan) => plan.kind === kind && plan.node === node && plan.state === 'aborting',
  );
  if (aborting === undefined) return null;
  return `plan ${aborting.id} (${kind} node ${node}) is still being aborted: ask again when it is over`;
}

/** A removal replaces a drain that is under way: the drain is aborted first. */
export function hasRunningDrain(state: MetaState, node: NodeId): boolean {
  const running = leavingPlan(state, node);
  return running?.kind === 'drain' && running.state !== 'aborting';
}

/**
 * The command that aborts a plan; null when the plan is being aborted already. A node that was to leave is admitted again,
 * which aborts all plans to empty it. Else one of them could take the node away at its next drain.
 */
export function commandToAbort(state: MetaState, id: number): Uint8Array | null {
  const plan = state.plans.find((known) => known.id === id);
  if (plan?.state === 'aborting') return null;
  const isLeaving = plan !== undefined && (plan.kind === 'drain' || plan.kind === 'remove');
  return isLeaving && !isPlanOver(plan) ? encodeAdmit(plan.node) : encodePlanAction(id, 'abort');
}

export function planToRebalance(state: MetaState, facts: NodeFacts): PlanDecision {
  const { plan, problems } = rebalancePlan(state, placementNodes(state, facts));
  return { plan, problems: withDownNodes(problems, state, facts) };
}

/** Adds the nodes that are down: once they are back, the problems may be gone. */
function withDownNodes(
  problems: readonly string[],
  state: MetaState,
  { isAlive }: NodeFacts,
  leaving: NodeId = 0,
): readonly string[] {
  if (problems.length === 0) return problems;
  const down = state.nodes.filter((node) => node.state === 'up' && node.id !== leaving && !isAlive(node.id));
  return [...problems, ...down.map(({ id }) => `node ${id} is down, and gets no replicas until it is back`)];
}

export function planToMigrate(
  state: MetaState,
  facts: NodeFacts,
  group: GroupId,
  from: NodeId,
  to: NodeId,
): PlanDecision {
  const members = membersOf(state, group);
  const name = group === META_GROUP ? 'the meta group' : `shard ${group}`;
  if (members === null) return refuse(noSuchShard(state, group), 'INVALID_ARGUMENT');
  const target = state.nodes.find(({ id }) => id === to);
  const holders = members.replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
  if (!holders.includes(from))
    return refuse(`node ${from} has no replica of ${name}: it is on ${holders.join(', ')}`);
  if (target === undefined) return refuse(noSuchNode(state, to), 'INVALID_ARGUMENT');
  if (members.replicas.some(({ node }) => node === to))
    return refuse(`node ${to} has a replica of ${name} already`);
  if (target.state !== 'up') return refuse(`node ${to} is ${target.state}: it gets no replicas`);
  if (!facts.isAlive(to)) return refuse(`node ${to} is down: start it first`);
  const crowded = crowdedLabel(
    state,
    holders.filter((node) => node !== from),
    from,
    to,
  );
  if (crowded !== null) return refuse(crowded);
  const move = moveOf(state, { group, add: [to], drop: [from] });
  if (move === null) return refuse(`${name} is being changed already: quorate plan list shows by which plan`);
  const note = `${name} from node ${from} to node ${to}`;
  return { plan: { id: 0, kind: 'migrate', node: 0, note, moves: [move] } };
}

/** Why a move by hand is refused: it would put two replicas into one failure domain that are in different ones now. */
function crowdedLabel(state: MetaState, others: readonly NodeId[], from: NodeId, to: NodeId): string | null {
  const labelsOf = (node: NodeId): readonly string[] =>
    state.profiles.find((profile) => profile.node === node)?.labels ?? [];
  // From the widest domain to the narrowest: hosts of the same name in two zones are different hosts.
  for (let depth = 1; depth <= labelsOf(to).length; depth++) {
    const domain = (node: NodeId): string => labelsOf(node).slice(0, depth).join(', ');
    const neighbour = others.find((node) => domain(node) === domain(to));
    if (neighbour === undefined) return null;
    if (!others.some((node) => domain(node) === domain(from)))
      return `nodes ${to} and ${neighbour}, which has a replica, are both ${domain(to)}: they would fail together`;
  }
  return null;
}

export function refuse(message: string, code: Refusal['code'] = 'REFUSED'): { readonly refusal: Refusal } {
  return { refusal: { code, message } };
}
