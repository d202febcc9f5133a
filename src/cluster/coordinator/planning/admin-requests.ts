/**
 * Turns administrators' requests into plans. Pure, so that a request can be dry-run. The meta group validates the plan
 * again when it applies it.
 */
import { META_GROUP, type GroupId, type NodeId } from '../../../foundation/base/index.js';
import {
  encodeAdmit,
  encodePlanAction,
  isPlanFinished,
  membersOf,
  noSuchNode,
  noSuchShard,
  rejectionToLeave,
  type MetaState,
  type NewPlan,
  type PlanKind,
} from '../../meta/index.js';
import { leavingPlan, movesToEmpty, rebalancePlan } from './planner.js';
import { moveOf, placementNodes, type NodeFacts } from './placement-view.js';
import type { Rejection } from '../ports.js';

/**
 * `plan` is null if there is nothing to do. `problems` and `losses` are sentences about what can't be done and what
 * would be lost.
 */
export type PlanDecision =
  | {
      readonly plan: NewPlan | null;
      readonly problems?: readonly string[];
      readonly losses?: readonly string[];
    }
  | { readonly rejection: Rejection };

/**
 * Moves all replicas off a node. With `remove`, the node then leaves the cluster. If the nodes that would take the
 * replicas are down, the plan waits for them, and the response names them.
 */
export function planToLeave(
  state: MetaState,
  facts: NodeFacts,
  node: NodeId,
  kind: Extract<PlanKind, 'drain' | 'remove'>,
): PlanDecision {
  if (!state.nodes.some(({ id }) => id === node)) return reject(noSuchNode(state, node), 'INVALID_ARGUMENT');
  const problem = rejectionToLeave(state, node) ?? conflictWith(state, node, kind);
  if (problem !== null) return reject(problem);
  const note = kind === 'drain' ? `drain node ${node}` : `remove node ${node}`;
  const { moves, problems } = movesToEmpty(state, facts, node);
  return {
    plan: { id: 0, kind, node, note, moves },
    problems: [...withDownNodes(problems, state, facts, node), ...lostMergedShards(state, facts, node)],
  };
}

/**
 * Describes the leaving node's shards that were merged into another shard and have lost their majority. Such a shard
 * has no slots, so clients don't notice that it is unavailable. It is then easy to miss that the plan waits for it.
 */
function lostMergedShards({ shards }: MetaState, { isAlive }: NodeFacts, leaving: NodeId): string[] {
  return shards.flatMap(({ id, mergedAtMs, replicas }) => {
    const voters = replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
    const hasMajority = 2 * voters.filter((node) => isAlive(node)).length > voters.length;
    if (mergedAtMs === undefined || hasMajority || !voters.includes(leaving)) return [];
    return `shard ${id} has no slots, but can't be moved or retired until it has a majority again; see quorate doctor`;
  });
}

/**
 * A node can have only one drain or removal plan. Returns the reason why a new plan of this kind can't start, or null.
 */
function conflictWith(state: MetaState, node: NodeId, kind: PlanKind): string | null {
  const running = leavingPlan(state, node);
  if (kind === 'drain' && running?.kind === 'remove' && running.state !== 'aborting')
    return `node ${node} is being removed by plan ${running.id}; to keep the node, run quorate plan abort ${running.id}`;
  // Reject the request while an earlier plan of this kind is being aborted. The meta group would return that plan
  // instead of starting a new one, and the node would stay.
  const aborting = state.plans.find(
    (plan) => plan.kind === kind && plan.node === node && plan.state === 'aborting',
  );
  if (aborting === undefined) return null;
  return `plan ${aborting.id} (${kind} node ${node}) is still being aborted; try again when it has finished`;
}

/** Whether the node is being drained. If so, the caller must abort the drain before it plans the node's removal. */
export function hasRunningDrain(state: MetaState, node: NodeId): boolean {
  const running = leavingPlan(state, node);
  return running?.kind === 'drain' && running.state !== 'aborting';
}

/**
 * The command that aborts a plan, or null if the plan is already being aborted. For a drain or removal, the command
 * readmits the node, which aborts all plans that would empty it. All of them must be aborted, because a leftover
 * removal plan could remove the node as soon as a later drain has emptied it.
 */
export function commandToAbort(state: MetaState, id: number): Uint8Array | null {
  const plan = state.plans.find((known) => known.id === id);
  if (plan?.state === 'aborting') return null;
  const isLeaving = plan !== undefined && (plan.kind === 'drain' || plan.kind === 'remove');
  return isLeaving && !isPlanFinished(plan) ? encodeAdmit(plan.node) : encodePlanAction(id, 'abort');
}

export function planToRebalance(state: MetaState, facts: NodeFacts): PlanDecision {
  const { plan, problems } = rebalancePlan(state, placementNodes(state, facts));
  return { plan, problems: withDownNodes(problems, state, facts) };
}

/**
 * If there are problems, appends a sentence for each node that is down, because its return may solve them.
 */
function withDownNodes(
  problems: readonly string[],
  state: MetaState,
  { isAlive }: NodeFacts,
  leaving: NodeId = 0,
): readonly string[] {
  if (problems.length === 0) return problems;
  const down = state.nodes.filter((node) => node.state === 'up' && node.id !== leaving && !isAlive(node.id));
  return [...problems, ...down.map(({ id }) => `node ${id} is down and can't get replicas until it is back`)];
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
  if (members === null) return reject(noSuchShard(state, group), 'INVALID_ARGUMENT');
  const target = state.nodes.find(({ id }) => id === to);
  const holders = members.replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
  if (!holders.includes(from))
    return reject(`node ${from} has no replica of ${name}; the replicas are on nodes ${holders.join(', ')}`);
  if (target === undefined) return reject(noSuchNode(state, to), 'INVALID_ARGUMENT');
  if (members.replicas.some(({ node }) => node === to))
    return reject(`node ${to} already has a replica of ${name}`);
  if (target.state !== 'up') return reject(`node ${to} is ${target.state}, so it can't get replicas`);
  if (!facts.isAlive(to)) return reject(`node ${to} is down; start it first`);
  const crowded = crowdedLabel(
    state,
    holders.filter((node) => node !== from),
    from,
    to,
  );
  if (crowded !== null) return reject(crowded);
  const move = moveOf(state, { group, add: [to], drop: [from] });
  if (move === null) return reject(`another plan is already changing ${name}; see quorate plan list`);
  const note = `${name} from node ${from} to node ${to}`;
  return { plan: { id: 0, kind: 'migrate', node: 0, note, moves: [move] } };
}

/**
 * Why a manual move is rejected, or null. A move is rejected if it would put two replicas in one failure domain, such
 * as a zone, when they were in separate domains before.
 */
function crowdedLabel(state: MetaState, others: readonly NodeId[], from: NodeId, to: NodeId): string | null {
  const labelsOf = (node: NodeId): readonly string[] =>
    state.profiles.find((profile) => profile.node === node)?.labels ?? [];
  // Go from the widest domain to the narrowest, because hosts with the same name in different zones are different
  // hosts.
  for (let depth = 1; depth <= labelsOf(to).length; depth++) {
    const domain = (node: NodeId): string => labelsOf(node).slice(0, depth).join(', ');
    const neighbor = others.find((node) => domain(node) === domain(to));
    if (neighbor === undefined) return null;
    if (!others.some((node) => domain(node) === domain(from)))
      return `node ${to} and node ${neighbor}, which has a replica, are both in ${domain(to)}, so they could fail together`;
  }
  return null;
}

export function reject(
  message: string,
  code: Rejection['code'] = 'REJECTED',
): { readonly rejection: Rejection } {
  return { rejection: { code, message } };
}
