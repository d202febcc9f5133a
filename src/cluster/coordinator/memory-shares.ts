/**
 * Divides the nodes' memory among the shards (docs/design/memory.md#shares). A shard's share is first written to the
 * meta group. The shard then applies the share as its memory limit, which is called its budget. This module is pure: it
 * takes the meta group's state and the reports from nodes and leaders, and returns the shares that can be written now.
 *
 * Invariants, on every node that has a limit:
 *   - Count each replica as the largest of its written share, its current budget and its memory in use. The sum over
 *     the node's replicas never rises above the limit.
 *   - A shard gets memory only when that memory is known to be free. After a limit is lowered or a replica is added,
 *     other shares shrink first.
 *
 * memory-division.ts decides what the shares should be.
 *
 * A slot migration copies keys from source shards to target shards. The targets' nodes must also free memory for that
 * copy (docs/design/moving-keys.md#memory).
 */
import { count, machineOf, hasSlots, type GroupId, type NodeId } from '../../foundation/base/index.js';
import type { MemoryRow } from '../../replication/codec/index.js';
import { SHARD_BYTES_MAX } from '../../shard/store/index.js';
import type { MemoryShare, MetaShard, MetaState, NewShare } from '../meta/index.js';
import { divideByValue, floorOf, roomFor, type Demand } from './memory-division.js';

/**
 * The fraction of the limit that is reserved for garbage and the index. The rest is for the items' charges (the size of
 * each key and value, plus a fixed overhead).
 */
const OVERHEAD_RATIO = 1 / 8;
/** The minimum share, if the shard's nodes have that much. */
const FLOOR_BYTES = 1024 * 1024;
const FLOOR_ITEMS = 64;
/** During a slot migration, this fraction of the spare memory is divided evenly, and the rest by usage. */
const EVEN_RATIO = 1 / 4;
/** A slot migration's target that runs out of memory gets this fraction of the copied data as room. */
const COPY_ROOM_RATIO = 1 / 4;
/** A shard is short of memory when it has less than this fraction of the room that it should have (`roomFor`). */
const SHORT_RATIO = 3 / 4;
const FULL_RATIO = 0.9;
/** If a node's budgets add up to this fraction of its limit, the rest isn't worth waiting for. */
const ASSIGNED_RATIO = 31 / 32;
/** A share isn't changed by less than this fraction, unless the node or one of its shards is short of memory. */
const MOVE_RATIO = 0.1;
/** The smallest fraction by which a shard that is short of memory grows. */
const SHORT_MOVE_RATIO = 1 / 256;
/**
 * During a slot migration, keys that can't be evicted get this fraction of their size as headroom, and shares change in
 * much smaller steps (`SLOT_MIGRATION_MOVE_RATIO`).
 */
export const HEADROOM_RATIO = 1 / 16;
const SLOT_MIGRATION_MOVE_RATIO = 1 / 64;
/**
 * During a slot migration, some shards on a node wait for more memory. If the node's shortfall is at most this fraction
 * of the memory that they wait for, those shards just take what is already free. If the shortfall is larger, the other
 * shards' shares are reduced, even by amounts that would normally be too small to write.
 */
const LACKING_RATIO = 1 / 8;
/** A slot migration's copy leaves this fraction of the target shard's budget free for that shard's clients. */
const UNCOPIED_RATIO = 1 / 32;
/** A copy can start once its target has this fraction of the additional memory that it will get. */
const GRANTED_RATIO = 7 / 8;
/** The share of a shard that has neither slots nor keys. 0 would mean no limit. */
const SHARE_MIN = 1;

/** 0 means no limit. */
export interface NodeLimits {
  readonly bytesMax: number;
  readonly itemsMax: number;
}

/** The part of a node's memory limit that is divided among its shards. */
export function chargeBytesMax({ bytesMax }: NodeLimits): number {
  return Math.floor(bytesMax * (1 - OVERHEAD_RATIO));
}

/** The latest report from a shard's leader. */
export type ShardUse = Pick<MemoryRow, 'charge' | 'items' | 'budgetVersion' | 'budgetBytes' | 'budgetItems'> &
  Partial<MemoryRow>;

type HeldMemory = Pick<ShardUse, 'charge' | 'items' | 'orphanedBytes' | 'evictableBytes'>;

/** The aspects of a slot migration that affect memory. */
export interface Copy {
  readonly sources: readonly GroupId[];
  readonly targets: readonly GroupId[];
  /** The fraction of the sources' keys that is expected to be copied. 0 if that is unknown or the copy has finished. */
  readonly ratio: number;
  /**
   * The fraction of a node's limit that may be freed for the copy by evicting keys. Unlimited by default. If it is
   * negative, that much must stay free.
   */
  readonly evictedRatioMax?: number;
  /**
   * The shards' first reports since the copy started. A shard that is used as a cache fills all the memory that it is
   * given, including the memory meant for the copy. The copy therefore takes priority over any evictable data that a
   * shard has gained since these reports.
   */
  readonly firstUses?: ReadonlyMap<GroupId, ShardUse>;
}

export interface ShareInputs {
  readonly shards: readonly MetaShard[];
  readonly shares: readonly MemoryShare[];
  /** The limits of the nodes that have reported. */
  readonly limits: ReadonlyMap<NodeId, NodeLimits>;
  readonly uses: ReadonlyMap<GroupId, ShardUse>;
  readonly copy?: Copy | null;
}

/**
 * Nodes on the same machine share one memory limit. This picks one node per machine, among those that have reported the
 * limit, and returns the shards as if that node had all of the machine's replicas.
 */
export function shardsByMachine({ shards, profiles }: MetaState, limits: ShareInputs['limits']): MetaShard[] {
  const machines = new Map(profiles.map(({ node, labels }) => [node, machineOf(labels, node)]));
  const holders = new Set(shards.flatMap(({ replicas }) => replicas.map(({ node }) => node)));
  const reporters = new Map(
    [...holders].filter((node) => limits.has(node)).map((node) => [machines.get(node) ?? node, node]),
  );
  return shards.map((shard) => ({
    ...shard,
    replicas: shard.replicas.map((one) => ({
      ...one,
      node: reporters.get(machines.get(one.node) ?? one.node) ?? one.node,
    })),
  }));
}

/** The share of each of a node's shards if all of them are short of memory. Any of them can grow to it. */
export function evenShareOf(limits: NodeLimits, shardCount: number): NodeLimits {
  return { bytesMax: chargeBytesMax(limits) / shardCount, itemsMax: limits.itemsMax / shardCount };
}

/** The share of one of a node's shards if all others have only their minimum. */
export function largestShareOf(limits: NodeLimits, shardCount: number): NodeLimits {
  const minimum = minimumShareOf(limits, shardCount);
  return {
    bytesMax: Math.floor(chargeBytesMax(limits) - (shardCount - 1) * minimum.bytesMax),
    itemsMax: Math.floor(limits.itemsMax - (shardCount - 1) * minimum.itemsMax),
  };
}

/** How many shards divide the memory of a node's machine. It is at least 1. */
export function shardCountOf(state: MetaState, node: NodeId, limits: NodeLimits): number {
  const shards = shardsByMachine(state, new Map([[node, limits]])).filter((shard) => hasSlots(shard));
  return groupsByNode(shards).get(node)?.length ?? 1;
}

/**
 * A node's part of `bytesMax`, the limit that it shares with the other nodes on its machine. The parts are proportional
 * to the shares of the nodes' shards. No part is 0, unless `bytesMax` is.
 */
export function partOfMachineLimit(
  { shards, shares, profiles }: Pick<MetaState, 'shards' | 'shares' | 'profiles'>,
  node: NodeId,
  bytesMax: number,
): number {
  const machines = new Map(profiles.map((one) => [one.node, machineOf(one.labels, one.node)]));
  const neighbors = [...machines.keys()].filter(
    (one) => one !== node && machines.get(one) === machines.get(node),
  );
  const bytesOf = new Map(shares.map((share) => [share.group, share.bytesMax]));
  const onNode = groupsByNode(shards);
  const weightOf = (one: NodeId): number =>
    SHARE_MIN + sumOf((onNode.get(one) ?? []).map((group) => bytesOf.get(group) ?? 0));
  return Math.ceil(bytesMax * (weightOf(node) / sumOf([node, ...neighbors].map(weightOf))));
}

/** Returns the shares that change, which may be none. */
export function nextShares(inputs: ShareInputs): NewShare[] {
  const byBytes = divide(inputs, BYTES);
  const byItems = divide(inputs, ITEMS);
  const shares = new Map(inputs.shares.map((share) => [share.group, share]));
  const changed: NewShare[] = [];
  for (const { id: group } of inputs.shards) {
    const known = shares.get(group);
    const bytesMax = byBytes.get(group) ?? known?.bytesMax ?? 0;
    const itemsMax = byItems.get(group) ?? known?.itemsMax ?? 0;
    if (bytesMax !== (known?.bytesMax ?? 0) || itemsMax !== (known?.itemsMax ?? 0))
      changed.push({ group, bytesMax, itemsMax });
  }
  return changed;
}

/** Whether a node that needs `bytes` and `items` still has enough memory left to raise a share. */
export function hasSpareMemory(limits: NodeLimits, bytes: number, items: number): boolean {
  return (
    bytes < FULL_RATIO * (BYTES.limitOf(limits) || Infinity) &&
    items < FULL_RATIO * (ITEMS.limitOf(limits) || Infinity)
  );
}

/** Whether budgets that add up to `bytes` and `items` leave memory that the coordinator will give to a shard that lacks it. */
export function hasUnassignedMemory(limits: NodeLimits, bytes: number, items: number): boolean {
  return (
    bytes < ASSIGNED_RATIO * (BYTES.limitOf(limits) || Infinity) &&
    items < ASSIGNED_RATIO * (ITEMS.limitOf(limits) || Infinity)
  );
}

/** What each of a node's `shardCount` shards keeps, however little it holds. */
export function minimumShareOf(limits: NodeLimits, shardCount: number): NodeLimits {
  const minimumOf = (d: Dimension): number => floorOf(d.limitOf(limits), shardCount, d.floor);
  return { bytesMax: minimumOf(BYTES), itemsMax: minimumOf(ITEMS) };
}

/** Whether one of a node's `shardCount` shards would evict keys for another shard, whose writes wait. */
export function canYieldMemory(limits: NodeLimits, shardCount: number, use: ShardUse): boolean {
  return [BYTES, ITEMS].some((d) => {
    const limit = d.limitOf(limits);
    const { kept, evictable } = partsOf(use, d);
    const yielded = kept + evictable - Math.max(kept, floorOf(limit, shardCount, d.floor));
    return limit > 0 && yielded >= (limit * SHORT_MOVE_RATIO) / shardCount;
  });
}

/** The share that a shard with this `budget` gets at most while its writes wait, if its machine also has the `others`. */
export function obtainableShareOf(
  limits: NodeLimits,
  budget: NodeLimits,
  others: readonly HeldMemory[],
): NodeLimits {
  const shareOf = (d: Dimension, present: number): number => {
    const limit = d.limitOf(limits);
    const floor = floorOf(limit, others.length + 1, d.floor);
    const left = Math.floor(limit - sumOf(others.map((use) => Math.max(floor, partsOf(use, d).kept))));
    if (limit === 0 || present === 0) return 0;
    return left > present * (1 + SHORT_MOVE_RATIO) ? left : present;
  };
  return { bytesMax: shareOf(BYTES, budget.bytesMax), itemsMax: shareOf(ITEMS, budget.itemsMax) };
}

/** Whether the shard's writes have lacked memory that it couldn't free by evicting. */
export function isUnderPressure(use: ShardUse | undefined): boolean {
  return use !== undefined && BYTES.neededOf(use) + ITEMS.neededOf(use) > 0;
}

/** Whether the shard lacks memory, evicts, or will soon do either. */
export function isShortOfMemory(use: ShardUse): boolean {
  return isShort(use, BYTES) || isShort(use, ITEMS);
}

function isShort(use: ShardUse, d: Dimension): boolean {
  const [used, budget, intake] = [d.useOf(use), d.budgetOf(use), d.intakeOf(use)];
  if (budget === 0) return false;
  return d.neededOf(use) > 0 || (intake > 0 && budget - used < SHORT_RATIO * roomFor(used, intake));
}

/** One of the two quantities that a share limits: bytes or items. Both are handled in the same way. */
interface Dimension {
  readonly limitOf: (limits: NodeLimits) => number;
  readonly shareOf: (share: MemoryShare) => number;
  readonly useOf: (use: HeldMemory) => number;
  readonly budgetOf: (use: ShardUse) => number;
  readonly intakeOf: (use: ShardUse) => number;
  readonly evictedOf: (use: ShardUse) => number;
  readonly neededOf: (use: ShardUse) => number;
  readonly describe: (amount: number) => string;
  readonly setting: string;
  readonly floor: number;
  readonly ceiling: number;
}

const BYTES: Dimension = {
  limitOf: chargeBytesMax,
  shareOf: ({ bytesMax }) => bytesMax,
  useOf: ({ charge }) => charge,
  budgetOf: ({ budgetBytes }) => budgetBytes,
  intakeOf: ({ intakeBytes = 0 }) => intakeBytes,
  evictedOf: ({ evictedBytes = 0 }) => evictedBytes,
  neededOf: ({ neededBytes = 0 }) => neededBytes,
  describe: (bytes) => `${(bytes / 1024 ** 2).toFixed(1)} MiB`,
  setting: 'memory.max',
  floor: FLOOR_BYTES,
  ceiling: SHARD_BYTES_MAX,
};
const ITEMS: Dimension = {
  limitOf: ({ itemsMax }) => itemsMax,
  shareOf: ({ itemsMax }) => itemsMax,
  useOf: ({ items }) => items,
  budgetOf: ({ budgetItems }) => budgetItems,
  intakeOf: ({ intakeItems = 0 }) => intakeItems,
  evictedOf: ({ evictedItems = 0 }) => evictedItems,
  neededOf: ({ neededItems = 0 }) => neededItems,
  describe: (items) => `${count(Math.round(items), 'key')}`,
  setting: 'memory.maxItems',
  floor: FLOOR_ITEMS,
  ceiling: Number.MAX_SAFE_INTEGER,
};

function divide(inputs: ShareInputs, d: Dimension): Map<GroupId, number> {
  const { shards, limits, uses } = inputs;
  const shares = new Map(inputs.shares.map((share) => [share.group, share]));
  const present = presentShares(inputs, d);
  const onNode = groupsByNode(shards);
  const targets = targetsOf(inputs, d);
  const isMigratingSlots = (inputs.copy ?? null) !== null;
  const moveRatio = isMigratingSlots ? SLOT_MIGRATION_MOVE_RATIO : MOVE_RATIO;

  // The memory that shards have been given on each node. It goes to another shard only after the current holder's
  // leader has confirmed that it is free.
  const taken = new Map<NodeId, number>();
  const isSettled = (group: GroupId): boolean => {
    const share = shares.get(group);
    const use = uses.get(group);
    return share === undefined || (use !== undefined && use.budgetVersion >= share.version);
  };
  /** What the shard's waiting writes lack. A shard stays under pressure for a while after it has got that. */
  const lackOf = (group: GroupId): number => {
    const use = uses.get(group);
    return use === undefined ? 0 : Math.max(0, d.neededOf(use) - present(group));
  };
  const settledNodes = new Set([...onNode.keys()].filter((node) => onNode.get(node)?.every(isSettled)));
  // No share grows on a node with an unconfirmed change. If usage jumps, some shard could shrink after every report, and
  // waiting writes would never get the memory.
  const pausedNodes = new Set(
    [...onNode.keys()].filter(
      (node) =>
        !isMigratingSlots && !settledNodes.has(node) && onNode.get(node)?.some((group) => lackOf(group) > 0),
    ),
  );
  const next = new Map<GroupId, number>();
  for (const shard of shards) {
    const { id: group, replicas } = shard;
    const [target, now] = [targets.get(group), present(group)];
    if (target === undefined) continue;
    const mayShrink = !replicas.some(({ node }) => pausedNodes.has(node));
    if (target === 0) {
      // None of the shard's nodes has a limit anymore. A node that hasn't reported yet may still have one.
      if (now !== 0 && replicas.every(({ node }) => limits.has(node))) next.set(group, 0);
    } else if (now === 0 && !hasSlots(shard)) next.set(group, SHARE_MIN); // grows as other shares shrink
    else if (now === 0 || (mayShrink && target < now * (1 - moveRatio))) next.set(group, target);
  }
  const written = (group: GroupId): number => next.get(group) ?? present(group);
  const stepMinOf = (group: GroupId): number => {
    const use = uses.get(group);
    const isUrgent = !isMigratingSlots && use !== undefined && isShort(use, d);
    return present(group) * (isUrgent ? SHORT_MOVE_RATIO : moveRatio);
  };
  const needed = (group: GroupId): number => {
    const [target, use] = [targets.get(group) ?? 0, uses.get(group)];
    const isUrgent = isMigratingSlots || (use !== undefined && isShort(use, d));
    return isUrgent && target > present(group) + stepMinOf(group) ? target : written(group);
  };
  for (const [node, groups] of onNode) {
    const limit = limitOn(limits, node, d) ?? 0;
    // Each step is confirmed before the next begins. Otherwise some change would always be unconfirmed, and shards would
    // keep shrinking while none could grow.
    const neededSum = sumOf(groups.map(isMigratingSlots || settledNodes.has(node) ? needed : written));
    // Tolerate a small shortfall during a slot migration. No share can grow while a change to another share on the node
    // is unconfirmed. If shares were adjusted after every client write, some change would always be unconfirmed, and
    // the copy's target shard would never get any memory.
    const tolerated = isMigratingSlots ? (neededSum - sumOf(groups.map(written))) * LACKING_RATIO : 0;
    if (limit === 0 || neededSum - tolerated <= limit) continue;
    // Small reductions are normally skipped. Write them here, because otherwise the shares would exceed the node's
    // memory, or leave too little for a shard that needs to grow.
    for (const group of groups) next.set(group, Math.min(written(group), targets.get(group) ?? Infinity));
  }
  const takenBy = (group: GroupId): number => {
    const use = uses.get(group);
    const most = Math.max(present(group), next.get(group) ?? 0);
    return use === undefined ? most : Math.max(most, d.budgetOf(use), d.useOf(use));
  };
  for (const [node, groups] of onNode) taken.set(node, sumOf(groups.map(takenBy)));
  const pressureOf = ({ id }: MetaShard): number => Number(isUnderPressure(uses.get(id)));
  // Free memory goes to waiting writes first, and among them to those that it is most likely to be enough for.
  const rankOf = ({ id }: MetaShard): number => lackOf(id) || Number.MAX_VALUE;
  const byUrgency = shards.toSorted((a, b) => rankOf(a) - rankOf(b) || pressureOf(b) - pressureOf(a));
  for (const { id: group, replicas } of byUrgency) {
    const [target, now, stepMin] = [targets.get(group) ?? 0, present(group), stepMinOf(group)];
    if (now === 0 || target <= now + stepMin) continue;
    // What the shard holds beyond its share is already counted.
    const counted = takenBy(group) - now;
    let room = target - now;
    for (const { node } of replicas) {
      const limit = limitOn(limits, node, d);
      if (limit === 0) continue;
      const isKnown = limit !== null && settledNodes.has(node);
      room = isKnown ? Math.min(room, counted + limit - (taken.get(node) ?? 0)) : 0;
    }
    if (room < stepMin) continue;
    next.set(group, Math.floor(now + room));
    for (const { node } of replicas) taken.set(node, (taken.get(node) ?? 0) + Math.max(0, room - counted));
  }
  return next;
}

/**
 * Each shard's final share, which is the least that any of its nodes gives it. 0 means no limit. Shards without any
 * report are omitted.
 */
function targetsOf(inputs: ShareInputs, d: Dimension): Map<GroupId, number> {
  const { shards, limits, uses, copy } = inputs;
  const present = presentShares(inputs, d);
  const withoutSlots = new Set(shards.filter((shard) => !hasSlots(shard)).map(({ id }) => id));
  const isTarget = (group: GroupId): boolean => copy?.targets.includes(group) === true;
  const targets = new Map<GroupId, number>();
  const give = (group: GroupId, amount: number): void => {
    // Without the fraction, a rounding error would take a byte from a share that shouldn't change.
    const capped = Math.max(SHARE_MIN, Math.min(Math.floor(amount + 1e-4), d.ceiling));
    targets.set(group, Math.min(capped, targets.get(group) || Infinity));
  };
  /** The memory of the nodes that hold no target of a slot migration. */
  const undivided = new Map<NodeId, number>();
  for (const [node, groups] of groupsByNode(shards)) {
    let left = limitOn(limits, node, d);
    if (left === null) continue;
    if (left === 0) {
      for (const group of groups) if (!targets.has(group)) targets.set(group, 0);
      continue;
    }
    const active = groups.filter((group) => isTarget(group) || !withoutSlots.has(group));
    // A shard without slots keeps only the memory for keys that it hasn't deleted yet.
    for (const group of groups) {
      if (active.includes(group)) continue;
      const use = uses.get(group);
      const held = Math.max(SHARE_MIN, Math.min(present(group), use === undefined ? 0 : d.useOf(use)));
      give(group, held);
      left = Math.max(0, left - held);
    }
    if (active.some(isTarget)) {
      const needs = active.map((group) => needOf(inputs, d, group, groups));
      for (const [i, part] of divideByNeed(left, needs, d).entries()) give(active[i] as GroupId, part);
    } else undivided.set(node, left);
  }
  const demands = new Map<GroupId, Demand>();
  for (const { id: group, replicas } of shards) {
    const nodes = [...new Set(replicas.map(({ node }) => node))].filter((node) => undivided.has(node));
    if (nodes.length === 0 || withoutSlots.has(group)) continue;
    const share = present(group);
    // No shard should evict for one that can't grow, because the limit of one of its nodes is unknown.
    const mayGrow = share === 0 || replicas.every(({ node }) => limits.has(node));
    const shareMax = Math.min(targets.get(group) || d.ceiling, mayGrow ? Infinity : share);
    demands.set(group, { nodes, share, shareMax, ...demandOf(uses.get(group), share, d) });
  }
  const amounts = divideByValue(undivided, [...demands.values()], d.floor);
  for (const [i, group] of [...demands.keys()].entries()) give(group, amounts[i] as number);
  return targets;
}

/** A shard that has not reported may be using all of its share, for keys that it can't evict. */
function demandOf(
  use: ShardUse | undefined,
  share: number,
  d: Dimension,
): Omit<Demand, 'nodes' | 'share' | 'shareMax'> {
  return {
    used: use === undefined ? share : d.useOf(use),
    kept: use === undefined ? share : partsOf(use, d).kept,
    intake: use === undefined ? 0 : d.intakeOf(use),
    evicted: use === undefined ? 0 : d.evictedOf(use),
    needed: use === undefined ? 0 : d.neededOf(use),
    evictionValue: use?.evictionValue ?? Infinity,
    offerValue: use?.offerValue ?? Infinity,
  };
}

function presentShares({ shares }: ShareInputs, d: Dimension): (group: GroupId) => number {
  const byGroup = new Map(shares.map((share) => [share.group, d.shareOf(share)]));
  return (group) => byGroup.get(group) ?? 0;
}

function sumOf(numbers: readonly number[]): number {
  return numbers.reduce((sum, number) => sum + number, 0);
}

function limitOn(limits: ReadonlyMap<NodeId, NodeLimits>, node: NodeId, d: Dimension): number | null {
  const known = limits.get(node);
  return known === undefined ? null : d.limitOf(known);
}

function groupsByNode(shards: readonly MetaShard[]): Map<NodeId, GroupId[]> {
  const onNode = new Map<NodeId, GroupId[]>();
  for (const { id, replicas } of shards) {
    for (const { node } of replicas) {
      const groups = onNode.get(node);
      if (groups === undefined) onNode.set(node, [id]);
      else if (groups.at(-1) !== id) groups.push(id);
    }
  }
  return onNode;
}

// ---- slot migrations
// -------------------------------------------------------------------------------------------------

/** What a shard needs on one node during a slot migration. */
interface Need {
  /**
   * The data that the shard holds and can't evict. This includes `orphans` (keys that it stores but doesn't own),
   * unless they can move to disk.
   */
  readonly kept: number;
  readonly orphans: number;
  /** The data that the shard can evict: the amount when the copy started, and its growth since. */
  readonly evictable: number;
  readonly gained: number;
  /**
   * The data that remains to be copied to the shard. `comingEvictable` is the part that is evictable and comes from
   * source shards on this node. That part shrinks when their shares do. `comingKept` is the rest.
   */
  readonly comingKept: number;
  readonly comingEvictable: number;
  readonly isUnderPressure: boolean;
  /** What the shard's waiting writes would add. */
  readonly lacking: number;
}

function partsOf(use: HeldMemory | undefined, d: Dimension): Pick<Need, 'kept' | 'orphans' | 'evictable'> {
  if (use === undefined || use.charge === 0) return { kept: 0, orphans: 0, evictable: 0 };
  const partOf = (bytes = 0): number => d.useOf(use) * Math.min(1, bytes / use.charge);
  const evictable = partOf(use.evictableBytes);
  return { kept: d.useOf(use) - evictable, orphans: partOf(use.orphanedBytes), evictable };
}

/** `here` lists the shards on the node. */
function needOf(inputs: ShareInputs, d: Dimension, group: GroupId, here: readonly GroupId[]): Need {
  const { uses } = inputs;
  const { sources, targets, ratio, firstUses } = inputs.copy as Copy;
  const use = uses.get(group);
  const parts = partsOf(use, d);
  const gained = Math.max(0, parts.evictable - partsOf(firstUses?.get(group) ?? use, d).evictable);
  const own = {
    ...parts,
    evictable: parts.evictable - gained,
    gained,
    isUnderPressure: isUnderPressure(use),
    lacking: use === undefined ? 0 : Math.max(0, d.neededOf(use) - d.useOf(use)),
  };
  // A shard that has not reported may be using all of its share.
  if (!uses.has(group))
    own.kept = inputs.shares.filter((share) => share.group === group).map(d.shareOf)[0] ?? 0;
  if (!targets.includes(group)) return { ...own, comingKept: 0, comingEvictable: 0 };
  const sourceParts = sources.map((id) => partsOf(uses.get(id), d));
  const all = sumOf(sourceParts.map(({ kept, evictable }) => kept + evictable));
  const shrinking = sumOf(
    sourceParts.map(({ evictable }, i) => (here.includes(sources[i] as GroupId) ? evictable : 0)),
  );
  const coming = Math.max(0, (all * ratio) / targets.length - own.orphans);
  const comingEvictable = coming === 0 ? 0 : (coming * shrinking) / all;
  return { ...own, comingKept: coming - comingEvictable, comingEvictable };
}

/**
 * Divides `total` during a slot migration. Data that can't be evicted is served first, then the copy, then waiting
 * writes, then caches. The rest is divided partly evenly, and partly by size.
 */
function divideByNeed(total: number, needs: readonly Need[], d: Dimension): number[] {
  const floor = Math.min(d.floor, (total * HEADROOM_RATIO) / needs.length);
  const tiers: ((need: Need) => number)[] = [
    ({ kept }) => kept,
    ({ kept }) => kept * HEADROOM_RATIO,
    ({ comingKept }) => comingKept * (1 + HEADROOM_RATIO),
    // A target that is still under pressure after receiving all the expected data gets extra memory, because more may
    // arrive.
    (need) =>
      floor +
      (need.isUnderPressure && need.comingKept + need.comingEvictable === 0
        ? need.orphans * COPY_ROOM_RATIO
        : 0),
    ({ lacking }) => lacking,
    ({ evictable, comingEvictable }) => evictable + comingEvictable,
    ({ gained }) => gained,
  ];
  let parts = needs.map(() => 0);
  let left = total;
  for (const wants of tiers.map((tier) => needs.map(tier))) {
    const served = Math.min(left, sumOf(wants));
    if (served === 0) continue;
    const scale = served / sumOf(wants);
    parts = parts.map((part, i) => part + (wants[i] as number) * scale);
    left -= served;
  }
  if (left === total) return needs.map(() => total / needs.length);
  return parts.map(
    (part) => part + left * (EVEN_RATIO / needs.length + ((1 - EVEN_RATIO) * part) / (total - left)),
  );
}

/** Explains why the copy can't fit even if caches evict for it, and what to do. Returns null if it fits. */
export function whyCopyDoesNotFit(inputs: ShareInputs & { readonly copy: Copy }): string | null {
  const { shards, limits, copy } = inputs;
  for (const target of copy.targets) {
    const { kept, orphans, evictable, comingKept } = needOf(inputs, BYTES, target, []);
    const bytes = kept + evictable + comingKept;
    if (orphans + comingKept === 0 || bytes <= SHARD_BYTES_MAX) continue;
    return `the target would hold about ${BYTES.describe(bytes)}, but a shard can hold at most 3.5 GiB; move fewer slots`;
  }
  for (const [node, groups] of groupsByNode(shards)) {
    if (!groups.some((group) => copy.targets.includes(group))) continue;
    for (const d of [BYTES, ITEMS]) {
      const limit = limitOn(limits, node, d) ?? 0;
      const needs = groups.map((group) => needOf(inputs, d, group, groups));
      const orphans = sumOf(needs.map((need) => Math.min(need.orphans, need.kept)));
      const copied = orphans + sumOf(needs.map(({ comingKept }) => comingKept));
      const others = sumOf(needs.map(({ kept }) => kept)) - orphans;
      const room = Math.max(0, limit / (1 + HEADROOM_RATIO) - others);
      if (limit === 0) continue;
      if (copied > room) {
        return (
          `node ${node} needs about ${d.describe(copied)} for a second copy of the moving keys, but has capacity for only ` +
          `${d.describe(room)}; raise ${d.setting}, move fewer slots, or put the target on other nodes`
        );
      }
      const cached = sumOf(needs.map((need) => need.evictable + need.gained + need.comingEvictable));
      const evicted = others + copied + cached - limit;
      if (evicted > limit * (copy.evictedRatioMax ?? Infinity))
        return `node ${node} would have to evict about ${d.describe(evicted)} for the copy; raise ${d.setting}, or add nodes`;
    }
  }
  return null;
}

/** Whether each target's leader has reported a budget that is large enough for the data it will receive. */
export function isCopyGranted(inputs: ShareInputs & { readonly copy: Copy }): boolean {
  const { shards, uses, copy } = inputs;
  return [BYTES, ITEMS].every((d) => {
    const goals = targetsOf(inputs, d);
    return shards.every((shard) => {
      if (!copy.targets.includes(shard.id)) return true;
      const [goal, use] = [goals.get(shard.id), uses.get(shard.id)];
      if (goal === 0) return true;
      if (goal === undefined || use === undefined) return false;
      const { kept, evictable, comingKept, comingEvictable } = needOf(inputs, d, shard.id, copy.sources);
      if (comingKept + comingEvictable === 0 && hasSlots(shard)) return true;
      const ample = kept + evictable + comingKept + comingEvictable + d.floor;
      // The last steps toward the goal may be too small to be written.
      const lacking = Math.max(
        (goal - kept - evictable) * (1 - GRANTED_RATIO),
        2 * goal * SLOT_MIGRATION_MOVE_RATIO,
      );
      return d.budgetOf(use) >= Math.max(kept + comingKept, Math.min(ample, goal - lacking));
    });
  });
}

/** Whether a target would still have free memory with `keys` and `bytes` added to the data that it can't evict. */
export function hasRoomForCopy(use: ShardUse, keys: number, bytes: number): boolean {
  const fits = (d: Dimension, more: number): boolean =>
    d.budgetOf(use) === 0 || partsOf(use, d).kept + more <= d.budgetOf(use) * (1 - UNCOPIED_RATIO);
  return fits(BYTES, bytes) && fits(ITEMS, keys);
}
