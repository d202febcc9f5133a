/**
 * Divides the memory of the nodes among the shards (docs/decisions/0011-budgets.md). Pure: it takes the state of the meta group
 * and the reports of nodes and leaders, and returns the shares that may be written now.
 *
 * Invariants, on every node with a limit:
 *   - The sum over its replicas, each with the largest of its written share, its budget in force and its memory in use, does
 *     not rise above the limit.
 *   - Memory is given to a shard only when it is known to be free. After a limit fell, or a replica came, other shares shrink
 *     first.
 */
import { machineOf, type GroupId, type NodeId } from '../base/index.js';
import type { MemoryShare, MetaShard, MetaState, NewShare } from '../meta/index.js';

/** The part of the limit that is kept for garbage and index, beyond the charges of the items. */
const OVERHEAD_RATIO = 1 / 8;
/** The least that a shard gets, if its nodes have it. */
const FLOOR_BYTES = 1024 * 1024;
const FLOOR_ITEMS = 64;
/** The most that a table can use with small items. */
const SHARD_BYTES_MAX = 3.5 * 1024 ** 3;
/** This part of a limit is divided evenly, the rest by use. */
const EVEN_RATIO = 1 / 4;
/** A shard whose budget is full gets more than it uses. */
const WANT_RATIO = 1.25;
/** Placed job queues get this multiple of what they use before others get theirs, since they can't evict to make room. */
const QUEUE_RATIO = 1.5;
const FULL_RATIO = 0.9;
/** Smaller changes are not made, unless the node lacks the memory. */
const MOVE_RATIO = 0.1;

/** 0 means no limit. */
export interface NodeLimits {
  readonly bytesMax: number;
  readonly itemsMax: number;
}

/** The last report of a shard's leader. */
export interface ShardUse {
  readonly charge: number;
  readonly items: number;
  readonly budgetVersion: number;
  readonly budgetBytes: number;
  readonly budgetItems: number;
  /** See `MemoryRow`. */
  readonly queueBytes?: number;
  readonly isPressed?: boolean;
}

export interface ShareInputs {
  readonly shards: readonly MetaShard[];
  readonly shares: readonly MemoryShare[];
  /** The limits of the nodes that reported them. */
  readonly limits: ReadonlyMap<NodeId, NodeLimits>;
  readonly uses: ReadonlyMap<GroupId, ShardUse>;
}

/**
 * The processes of a server have one limit together. Returns the shards as if all replicas of a machine were on one of its nodes
 * that has reported the limit.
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

/** Returns the shares that change; none when nothing is to be done. */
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

/** Bytes or items: both are limited, in the same way. */
interface Dimension {
  readonly limitOf: (limits: NodeLimits) => number;
  readonly shareOf: (share: MemoryShare) => number;
  readonly useOf: (use: ShardUse) => number;
  readonly budgetOf: (use: ShardUse) => number;
  readonly queueOf: (use: ShardUse) => number;
  readonly floor: number;
  readonly ceiling: number;
}

const BYTES: Dimension = {
  limitOf: ({ bytesMax }) => Math.floor(bytesMax * (1 - OVERHEAD_RATIO)),
  shareOf: ({ bytesMax }) => bytesMax,
  useOf: ({ charge }) => charge,
  budgetOf: ({ budgetBytes }) => budgetBytes,
  queueOf: ({ queueBytes = 0 }) => queueBytes,
  floor: FLOOR_BYTES,
  ceiling: SHARD_BYTES_MAX,
};
const ITEMS: Dimension = {
  limitOf: ({ itemsMax }) => itemsMax,
  shareOf: ({ itemsMax }) => itemsMax,
  useOf: ({ items }) => items,
  budgetOf: ({ budgetItems }) => budgetItems,
  queueOf: ({ queueBytes = 0, charge, items }) => (queueBytes === 0 ? 0 : (items * queueBytes) / charge),
  floor: FLOOR_ITEMS,
  ceiling: Number.MAX_SAFE_INTEGER,
};

function divide(inputs: ShareInputs, d: Dimension): Map<GroupId, number> {
  const { shards, limits, uses } = inputs;
  const shares = new Map(inputs.shares.map((share) => [share.group, share]));
  const present = (group: GroupId): number => {
    const share = shares.get(group);
    return share === undefined ? 0 : d.shareOf(share);
  };
  const onNode = groupsByNode(shards);
  const targets = targetsOf(inputs, d, onNode, present);

  // The memory that is taken on each node. It is given to another shard only after the leader confirmed that it is free.
  const taken = new Map<NodeId, number>();
  const isSettled = (group: GroupId): boolean => {
    const share = shares.get(group);
    const use = uses.get(group);
    return share === undefined || (use !== undefined && use.budgetVersion >= share.version);
  };
  const next = new Map<GroupId, number>();
  for (const { id: group, replicas } of shards) {
    const [target, now] = [targets.get(group), present(group)];
    if (target === undefined) continue;
    if (target === 0) {
      // None of the shard's nodes has a limit any more. A node that has not reported yet may have one.
      if (now !== 0 && replicas.every(({ node }) => limits.has(node))) next.set(group, 0);
    } else if (now === 0 || target < now * (1 - MOVE_RATIO)) next.set(group, target);
  }
  const written = (group: GroupId): number => next.get(group) ?? present(group);
  const needed = (group: GroupId): number => {
    const target = targets.get(group) ?? 0;
    const isGrowing = uses.get(group)?.isPressed === true && target > present(group) * (1 + MOVE_RATIO);
    return isGrowing ? target : written(group);
  };
  for (const [node, groups] of onNode) {
    const limit = limitOn(limits, node, d) ?? 0;
    if (limit === 0 || groups.reduce((sum, group) => sum + needed(group), 0) <= limit) continue;
    // Small changes are not written. Many of them may add up to more memory than the node has, or than a
    // shard that is pressed can wait for, so they are written here.
    for (const group of groups) next.set(group, Math.min(written(group), targets.get(group) ?? Infinity));
  }
  for (const [node, groups] of onNode) {
    let sum = 0;
    for (const group of groups) {
      const use = uses.get(group);
      const most = Math.max(present(group), next.get(group) ?? 0);
      sum += use === undefined ? most : Math.max(most, d.budgetOf(use), d.useOf(use));
    }
    taken.set(node, sum);
  }
  for (const { id: group, replicas } of shards) {
    const [target, now] = [targets.get(group) ?? 0, present(group)];
    if (now === 0 || target <= now * (1 + MOVE_RATIO)) continue;
    let room = target - now;
    for (const { node } of replicas) {
      const limit = limitOn(limits, node, d);
      if (limit === 0) continue;
      const isKnown = limit !== null && (onNode.get(node) ?? []).every(isSettled);
      room = isKnown ? Math.min(room, limit - (taken.get(node) ?? 0)) : 0;
    }
    if (room < now * MOVE_RATIO) continue;
    next.set(group, Math.floor(now + room));
    for (const { node } of replicas) taken.set(node, (taken.get(node) ?? 0) + room);
  }
  return next;
}

/**
 * The final share of each shard: the least that any of its nodes gives it. 0 means no limit. Shards without any report are left
 * out.
 */
function targetsOf(
  { limits, uses }: ShareInputs,
  d: Dimension,
  onNode: ReadonlyMap<NodeId, readonly GroupId[]>,
  present: (group: GroupId) => number,
): Map<GroupId, number> {
  const wanted = (group: GroupId): number => {
    const use = uses.get(group);
    if (use === undefined) return present(group);
    if (use.isPressed === true) return Math.max(d.useOf(use), d.budgetOf(use)) * WANT_RATIO;
    const isFull = d.useOf(use) >= FULL_RATIO * d.budgetOf(use) && d.budgetOf(use) > 0;
    return d.useOf(use) * (isFull ? WANT_RATIO : 1);
  };
  const claimed = (group: GroupId): number => {
    const use = uses.get(group);
    return use === undefined ? 0 : Math.min(d.ceiling, d.queueOf(use) * QUEUE_RATIO) / (1 - EVEN_RATIO);
  };
  const targets = new Map<GroupId, number>();
  for (const [node, groups] of onNode) {
    const limit = limitOn(limits, node, d);
    if (limit === null) continue;
    const floor = Math.min(d.floor, Math.floor(limit / groups.length));
    const free = limit - floor * groups.length;
    const parts = divideByUse(free, groups.map(wanted), groups.map(claimed));
    for (const [i, group] of groups.entries()) {
      const even = free / groups.length;
      const byUse = parts[i] as number;
      const given = limit === 0 ? 0 : Math.floor(floor + even * EVEN_RATIO + byUse * (1 - EVEN_RATIO));
      // 0 would mean no limit.
      const capped = limit === 0 ? 0 : Math.max(1, Math.min(given, d.ceiling));
      const known = targets.get(group);
      if (known === undefined || known === 0 || (capped !== 0 && capped < known)) targets.set(group, capped);
    }
  }
  return targets;
}

/** Divides `total` in proportion to `wants`. Where that is less than a claim, the claim is served first, as far as `total` goes. */
function divideByUse(total: number, wants: readonly number[], claims: readonly number[]): number[] {
  const sumOf = (numbers: readonly number[]): number => numbers.reduce((sum, number) => sum + number, 0);
  const wantedSum = sumOf(wants);
  if (wantedSum === 0) return wants.map(() => total / wants.length);
  const unmet = claims.map((claim, i) => (claim > (total * (wants[i] as number)) / wantedSum ? claim : 0));
  const unmetSum = sumOf(unmet);
  const rest = Math.max(0, total - unmetSum);
  const restWanted = sumOf(wants.filter((_, i) => unmet[i] === 0));
  return unmet.map((claim, i) => {
    if (claim > 0) return claim * Math.min(1, total / unmetSum);
    return restWanted === 0 ? 0 : (rest * (wants[i] as number)) / restWanted;
  });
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
