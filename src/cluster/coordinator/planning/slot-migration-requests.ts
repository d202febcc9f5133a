/**
 * Turns split, merge and slot move requests into slot migrations, which transfer keys between shards. It validates the
 * slots, and chooses where to split and which nodes get a new shard. Pure. The meta group validates each slot migration
 * again before starting it.
 */
import {
  count,
  containsSlots,
  hasSlot,
  hasSlots,
  machineOf,
  must,
  SLOT_COUNT,
  slotCountOf,
  type GroupId,
  type NodeId,
  type Slot,
  type SlotRange,
  numbered,
} from '../../../foundation/base/index.js';
import {
  describeSlots,
  nextShardIdOf,
  noSuchNode,
  noSuchShard,
  shardWithId,
  wantedReplicas,
  type MetaShard,
  type MetaState,
  type NewSlotMigration,
} from '../../meta/index.js';
import { SPLIT_PARTS_MAX, type AdminRequest } from '../../../foundation/ports/index.js';
import { planRelocations, type PlacedShard } from '../../../foundation/topology/index.js';
import type { Rejection } from '../ports.js';
import {
  inLeaderOrder,
  placementNodes,
  shardsWithSlots,
  votersOf,
  type NodeFacts,
} from './placement-view.js';

export type SlotMigrationRequest = Extract<AdminRequest, { action: 'split' | 'merge' | 'moveSlots' }>;
type RequestOf<Action> = Extract<SlotMigrationRequest, { action: Action }>;

/** How much data or load a slot has, in any unit. */
export type SlotWeights = (slot: Slot) => number;

/** A migration of a range of slots, as opposed to one that moves a key prefix or a database to a chosen shard. */
export type SlotRangeMigration = Required<
  Omit<NewSlotMigration, 'placements' | 'routingVersion' | 'isAutomatic'>
>;

/** `slotMigrations` is in execution order. Only a split into more than two parts has more than one. */
export type SlotMigrationDecision =
  | { readonly slotMigrations: readonly SlotRangeMigration[] }
  | { readonly rejection: Rejection };

const ONE_RANGE = "a shard's slots must stay one contiguous range";

/** The shard that would give up slots, or 0 if there is none. */
export function sourceOf(state: MetaState, request: SlotMigrationRequest): GroupId {
  if (request.action === 'moveSlots')
    return state.shards.find((shard) => hasSlot(shard, request.firstSlot))?.id ?? 0;
  return request.action === 'split' ? request.group : request.source;
}

/** `weightOf` gives the weights of the source's slots. */
export function planSlotMigrations(
  state: MetaState,
  facts: NodeFacts,
  request: SlotMigrationRequest,
  weightOf: SlotWeights,
): SlotMigrationDecision {
  switch (request.action) {
    case 'split':
      return planSplit(state, facts, request, weightOf);
    case 'merge':
      return planMerge(state, request);
    case 'moveSlots':
      return planMoveSlots(state, request);
  }
}

function planSplit(
  state: MetaState,
  facts: NodeFacts,
  request: RequestOf<'split'>,
  weightOf: SlotWeights,
): SlotMigrationDecision {
  const { group, at, nodes: named, force: isForced } = request;
  const parts = request.parts || 2;
  const source = shardWithSlots(state, group);
  if (typeof source === 'string') return invalid(source);
  if (parts < 2 || parts > SPLIT_PARTS_MAX) return invalid(`a split must have 2 to ${SPLIT_PARTS_MAX} parts`);
  if (slotCountOf(source) < parts)
    return invalid(`shard ${group} has only ${describeSlots(source)}, which is too few for ${parts} shards`);
  if (at !== 0 && parts > 2) return invalid('a split at a given slot must have two parts');
  if (at !== 0 && (at <= source.firstSlot || at > source.lastSlot)) {
    const allowed = `from ${source.firstSlot + 1} to ${source.lastSlot}`;
    return invalid(
      `shard ${group} has ${describeSlots(source)}, so the new shard's first slot must be ${allowed}`,
    );
  }
  const rejection = named.length === 0 ? null : nodesRejection(state, facts, named);
  if (rejection !== null) return { rejection };

  // The highest slots are split off first. Each part then moves straight from the source to its new shard, and no key
  // moves twice.
  const points = at === 0 ? splitPoints(source, weightOf, parts).reverse() : [at];
  const planned: PlacedShard[] = [];
  const slotMigrations = points.map((firstSlot, i): SlotRangeMigration => {
    const slots = { firstSlot, lastSlot: (points[i - 1] ?? source.lastSlot + 1) - 1 };
    const nodes = named.length > 0 ? named : nodesForNewShard(state, facts, planned);
    planned.push({ id: nextShardIdOf(state) + planned.length, nodes });
    const note = `split shard ${group} at slot ${firstSlot}`;
    return { kind: 'split', source: group, target: 0, slots, nodes, isForced, note };
  });
  const [wanted, found] = [replicasOfNewShard(state), slotMigrations[0]?.nodes.length ?? 0];
  // An automatic split may not be able to wait for a node that is down. It is enough that the keys have as many live
  // replicas as before. The planner adds the missing ones later.
  const live = votersOf(source.replicas).filter((node) => facts.isAlive(node)).length;
  const least = request.isAutomatic === true ? Math.max(live, Math.floor(wanted / 2) + 1) : wanted;
  if (found >= Math.min(wanted, least)) return { slotMigrations };
  const message = `the new shard needs ${count(wanted, 'replica')}, but only ${found} can be placed now; start the nodes that are down, or add a node`;
  return { rejection: { code: 'REJECTED', message } };
}

/** The number of replicas that a new shard gets. This is the configured number, but at most one per machine. */
function replicasOfNewShard(state: MetaState): number {
  const machines = state.nodes
    .filter((node) => node.state === 'up')
    .map(({ id }) => machineOfNode(state, id));
  return Math.max(1, Math.min(wantedReplicas(state), new Set(machines).size));
}

function machineOfNode({ profiles }: MetaState, node: NodeId): string | number {
  return machineOf(profiles.find((profile) => profile.node === node)?.labels, node);
}

function nodesRejection(state: MetaState, facts: NodeFacts, nodes: readonly NodeId[]): Rejection | null {
  const wanted = replicasOfNewShard(state);
  if (nodes.length !== wanted || new Set(nodes).size !== wanted)
    return invalid(`specify ${count(wanted, 'different node')}, one for each replica of the new shard`)
      .rejection;
  for (const id of nodes) {
    const node = state.nodes.find((known) => known.id === id);
    if (node === undefined) return invalid(noSuchNode(state, id)).rejection;
    if (node.state !== 'up')
      return { code: 'REJECTED', message: `node ${id} is ${node.state}, so it can't get replicas` };
    if (!facts.isAlive(id)) return { code: 'REJECTED', message: `node ${id} is down; start it first` };
    const first = nodes.find((other) => machineOfNode(state, other) === machineOfNode(state, id));
    if (first !== id)
      return {
        code: 'REJECTED',
        message: `nodes ${first} and ${id} are on the same machine, so they could fail together`,
      };
  }
  // Reject nodes that share a failure domain if there is a better choice. The coordinator would otherwise move a
  // replica as soon as the shard exists.
  const shard = { id: nextShardIdOf(state), nodes };
  const [move] = planRelocations(placementNodes(state, facts), [shard], wanted, 'needed').relocations;
  if (move?.reason !== 'two replicas in one failure domain') return null;
  const message = `${numbered('node', move.drop)} would share a failure domain with another replica of the new shard; use ${numbered('node', move.add)} instead`;
  return { code: 'REJECTED', message };
}

/**
 * Picks the nodes for a new shard, with the preferred leader first. They are in different failure domains, and have the
 * fewest replicas relative to their weights. If nodes are down, the result may have too few nodes. `planned` lists
 * other new shards that will exist by the time this one is created.
 */
export function nodesForNewShard(
  state: MetaState,
  facts: NodeFacts,
  planned: readonly PlacedShard[] = [],
): NodeId[] {
  const nodes = placementNodes(state, facts);
  const others = [...shardsWithSlots(state), ...planned];
  const id = nextShardIdOf(state) + planned.length;
  const { relocations } = planRelocations(
    nodes,
    [...others, { id, nodes: [] }],
    wantedReplicas(state),
    'needed',
  );
  const chosen = relocations.find(({ group }) => group === id)?.add ?? [];
  const ledBy = (node: NodeId): number => others.filter((shard) => shard.nodes[0] === node).length;
  return inLeaderOrder(state, chosen, ledBy);
}

/**
 * Every slot gets the same small extra weight, so that a run of empty slots is also shared out among the parts. The
 * extra weights add up to this fraction of the measured total.
 */
const EVEN_SHARE = 0.01;

/**
 * Divides a range into parts of roughly equal weight, each with at least one slot. Returns the first slot of every part
 * except the first, in ascending order.
 */
export function splitPoints(range: SlotRange, weightOf: SlotWeights, parts: number): Slot[] {
  const { firstSlot, lastSlot } = range;
  const weights = Array.from({ length: slotCountOf(range) }, (_, i) => weightOf(firstSlot + i));
  const measured = weights.reduce((sum, weight) => sum + weight, 0);
  const even = (measured * EVEN_SHARE) / weights.length || 1;
  const points: Slot[] = [];
  let left = measured + even * weights.length;
  let slot = firstSlot;
  for (let partsLeft = parts; partsLeft > 1; partsLeft--) {
    const wanted = left / partsLeft;
    const next = (): number => must(weights[slot - firstSlot], 'slot') + even;
    let taken = 0;
    do {
      taken += next();
      slot++;
    } while (slot <= lastSlot - partsLeft + 1 && taken + next() / 2 < wanted);
    left -= taken;
    points.push(slot);
  }
  return points;
}

function planMerge(
  state: MetaState,
  { group, source: from, force }: RequestOf<'merge'>,
): SlotMigrationDecision {
  const [target, source] = [shardWithSlots(state, group), shardWithSlots(state, from)];
  if (typeof target === 'string') return invalid(target);
  if (typeof source === 'string') return invalid(source);
  if (source === target) return invalid('a merge needs two different shards');
  if (!areAdjacent(source, target)) {
    const [a, b] = [target, source].map((shard) => `shard ${shard.id} (${describeSlots(shard)})`);
    const neighbors = state.shards.filter((shard) => areAdjacent(shard, target)).map(({ id }) => id);
    return invalid(
      `${a} and ${b} aren't neighbors, and ${ONE_RANGE}; shard ${group} can merge with shard ${neighbors.join(' or ')}`,
    );
  }
  return between(source, target, source, force);
}

function planMoveSlots(state: MetaState, request: RequestOf<'moveSlots'>): SlotMigrationDecision {
  const { firstSlot, lastSlot, to, force } = request;
  const slots = { firstSlot, lastSlot };
  if (!hasSlots(slots) || lastSlot >= SLOT_COUNT)
    return invalid(`expected a range of slots within 0-${SLOT_COUNT - 1}`);
  const target = shardWithSlots(state, to);
  if (typeof target === 'string') return invalid(target);
  if (containsSlots(target, slots)) return invalid(`shard ${to} already has ${describeSlots(slots)}`);
  const source = must(
    state.shards.find((shard) => hasSlot(shard, firstSlot)),
    'owner of a slot',
  );
  if (!containsSlots(source, slots))
    return invalid(
      `${describeSlots(slots)} span several shards, because shard ${source.id} ends at slot ${source.lastSlot}; move one shard's slots at a time`,
    );
  if (!areAdjacent(slots, target)) {
    const ends = [
      ...(target.firstSlot > 0 ? [`ends at slot ${target.firstSlot - 1}`] : []),
      ...(target.lastSlot < SLOT_COUNT - 1 ? [`starts at slot ${target.lastSlot + 1}`] : []),
    ];
    return invalid(
      `${ONE_RANGE}: shard ${to} has ${describeSlots(target)}, so it can only take a range that ${ends.join(' or ')}`,
    );
  }
  return between(source, target, slots, force);
}

/**
 * Returns the slot migration of `range` between two existing shards. If the source gives up all of its slots, it is a
 * merge, even if a slot move was requested.
 */
function between(
  source: MetaShard,
  target: MetaShard,
  range: SlotRange,
  isForced: boolean,
): SlotMigrationDecision {
  const slots = { firstSlot: range.firstSlot, lastSlot: range.lastSlot };
  const common = { source: source.id, target: target.id, slots, nodes: [], isForced };
  const slotMigration: SlotRangeMigration = containsSlots(slots, source)
    ? { ...common, kind: 'merge', note: `merge shard ${source.id} into shard ${target.id}` }
    : {
        ...common,
        kind: 'move-slots',
        note: `move ${describeSlots(slots)} from shard ${source.id} to shard ${target.id}`,
      };
  return { slotMigrations: [slotMigration] };
}

/** Returns the shard, or the reason it can't take part. */
function shardWithSlots(state: MetaState, id: GroupId): MetaShard | string {
  const shard = shardWithId(state, id);
  if (shard === undefined) return noSuchShard(state, id);
  return hasSlots(shard)
    ? shard
    : `shard ${id} has no slots, because a split is still filling it or it was merged`;
}

function areAdjacent(a: SlotRange, b: SlotRange): boolean {
  return hasSlots(a) && hasSlots(b) && (a.lastSlot + 1 === b.firstSlot || b.lastSlot + 1 === a.firstSlot);
}

function invalid(message: string): { readonly rejection: Rejection } {
  return { rejection: { code: 'INVALID_ARGUMENT', message } };
}
