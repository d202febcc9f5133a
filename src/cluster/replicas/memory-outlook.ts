/**
 * Works out whether each shard's budget could grow into memory that the node's other shards don't use, or can free. A
 * shard's leader decides by that *outlook* whether a write waits for a larger budget
 * (replication/shard-replica/memory/decide.ts).
 */
import type { MonoMs } from '../../foundation/base/index.js';
import type { Outlook, PossibleBudget, ShardReplica } from '../../replication/shard-replica/index.js';
import type { EvictionPolicy } from '../../shard/store/index.js';
import {
  canYieldMemory,
  chargeBytesMax,
  evenShareOf,
  hasSpareMemory,
  hasUnassignedMemory,
  largestShareOf,
  minimumShareOf,
  type NodeLimits,
} from '../coordinator/index.js';
import { partsOfCharge, type MemoryUsage } from './memory-usage.js';

export interface NodeSituation {
  readonly shards: readonly ShardReplica[];
  readonly limits: NodeLimits;
  /** The higher limits during a restore, and otherwise null. */
  readonly restoreLimits: NodeLimits | null;
  /** Whether a restore or a copy is the cluster's only writer. */
  readonly hasLoader: boolean;
  /** Whether the cluster evicts keys. */
  readonly isCache: boolean;
}

type SpareMemory = Pick<Outlook, 'spare' | 'spareValue' | 'isLoading'>;

/** Returns a function that tells what the node has to spare for one of its shards. */
export function findSpareMemory(
  node: NodeSituation,
  usage: MemoryUsage,
  nowMs: MonoMs,
): (replica: ShardReplica) => SpareMemory {
  const { shards, limits, restoreLimits } = node;
  const minimum = minimumShareOf(limits, shards.length);
  let [bytes, items, takenBytes, takenItems, keptBytes, keptItems] = [0, 0, 0, 0, 0, 0];
  for (const { kv } of shards) {
    const { budget, charge, itemCount } = kv;
    bytes += charge;
    items += itemCount;
    // A shard may hold more than its budget. Shares are rounded down, and the remainder never goes to any shard.
    takenBytes += Math.max(budget.bytesMax, charge);
    takenItems += Math.max(budget.itemsMax, itemCount) + 1;
    keptBytes += Math.max(minimum.bytesMax, charge);
    keptItems += Math.max(minimum.itemsMax, itemCount) + 1;
  }
  // Shares shrink before others grow. In between, a write must keep waiting for the memory that was freed for it.
  const hasUnassigned = hasUnassignedMemory(limits, takenBytes, takenItems);
  const isLoading = node.hasLoader && hasSpareMemory(limits, bytes, items);
  const hasRoomForRestore = restoreLimits !== null && hasUnassignedMemory(restoreLimits, bytes, items);
  const cheapest = cheapestReplicas(node, usage, nowMs);
  return (replica) => {
    const { budget, charge, itemCount } = replica.kv;
    const hasUnused = hasSpareMemory(
      limits,
      bytes - charge + budget.bytesMax,
      items - itemCount + budget.itemsMax,
    );
    const mayGrow = hasSpareMemory(limits, budget.bytesMax, budget.itemsMax);
    const donor = cheapest.find((other) => other !== replica);
    // In a cache, the other shards also give up the last of their free memory.
    const hasRoomElsewhere =
      node.isCache &&
      hasUnassignedMemory(
        limits,
        keptBytes - Math.max(minimum.bytesMax, charge) + Math.max(budget.bytesMax, charge),
        keptItems - Math.max(minimum.itemsMax, itemCount) + Math.max(budget.itemsMax, itemCount),
      );
    const canFree = hasUnassigned || hasRoomElsewhere || hasRoomForRestore || donor !== undefined;
    const donorValue = donor === undefined ? Infinity : usage.demandOf(donor).offerValue;
    return {
      spare: hasUnused ? 'unused' : canFree ? 'freeable' : 'none',
      spareValue: hasUnused ? 0 : donorValue,
      isLoading: isLoading && mayGrow,
    };
  };
}

/** `shardCount` is the number of shards that divide the limits. */
export function possibleBudgetOf(
  { shards, limits, hasLoader }: NodeSituation,
  shardCount: number,
  policy: EvictionPolicy,
): PossibleBudget {
  const { bytesMax, itemsMax } = largestShareOf(limits, shardCount);
  let bytes = chargeBytesMax(limits) || Infinity;
  for (const { kv } of shards) {
    bytes -= kv.charge - partsOfCharge(kv, policy).evictableBytes;
  }
  return {
    bytesMax,
    // A loader fills all shards at once, and splits a batch that is too large. That is faster than taking turns.
    itemsMax: hasLoader ? evenShareOf(limits, shardCount).itemsMax : itemsMax,
    obtainableBytes: bytes,
  };
}

/** The two replicas that would evict the least valuable keys for another shard, so that one is always another. */
function cheapestReplicas(
  { shards, limits }: NodeSituation,
  usage: MemoryUsage,
  nowMs: MonoMs,
): ShardReplica[] {
  if (limits.bytesMax === 0 && limits.itemsMax === 0) return [];
  const valueOf = (replica: ShardReplica): number =>
    Math.min(Number.MAX_VALUE, usage.demandOf(replica).offerValue);
  const cheapest: ShardReplica[] = [];
  for (const replica of shards.toSorted((a, b) => valueOf(a) - valueOf(b))) {
    if (replica.kv.evictor === null) continue;
    if (!canYieldMemory(limits, shards.length, usage.rowOf(replica, nowMs))) continue;
    if (cheapest.push(replica) === 2) break;
  }
  return cheapest;
}
