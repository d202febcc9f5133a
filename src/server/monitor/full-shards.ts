/**
 * Finds the shards on this node that would reject the next write for lack of memory, whether or not a client is writing
 * (docs/design/cluster.md#health). Followers count too, because a shard's smallest node limits it.
 */
import { hasSlots, type MonoMs } from '../../foundation/base/index.js';
import { chargeBytesMax, obtainableShareOf, type NodeLimits } from '../../cluster/coordinator/index.js';
import type { Memory } from '../../cluster/replicas/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import type { Kv } from '../../shard/kv/index.js';
import { isLargestBudget, SHARD_BYTES_MAX } from '../../shard/store/index.js';
import { findWriteSizes, lacksRoom, neededAfterRejection, type Room } from './next-write.js';
import type { SiblingMemory } from './sibling-memory.js';

export type MemoryLimit = 'memory.max' | 'memory.maxItems';

export interface FullShard {
  readonly shard: number;
  /** `size` is the limit of every shard, which no setting raises. */
  readonly limit: MemoryLimit | 'size';
  /** Whether the cluster's setting is what limits the node, and not the node's own. */
  readonly isClusterLimit: boolean;
  /** False if this node has memory for the shard, whose budget has nevertheless failed to grow. */
  readonly isNodeFull: boolean;
}

export interface FullShardsDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly siblings: SiblingMemory;
  readonly memory: Pick<Memory, 'ownLimits' | 'configuredLimits' | 'dividedLimits' | 'replicaMemory'>;
}

/** A rejection that still applies. It tells what the sizes alone don't. */
interface Rejection {
  readonly neededBytes: number;
  /** Whether the budget didn't grow although this node had memory, as when a follower has none. */
  readonly isStuck: boolean;
}

interface Shard extends Room {
  readonly replica: ShardReplica;
  readonly kv: Kv;
  readonly evictableBytes: number;
  readonly itemsMax: number;
}

export class FullShards {
  private readonly lackedAtMs = new WeakMap<ShardReplica, MonoMs>();
  private readonly rejections = new WeakMap<ShardReplica, Rejection>();

  constructor(private readonly deps: FullShardsDeps) {}

  poll(nowMs: MonoMs): void {
    const { host, siblings } = this.deps;
    const isDue = (replica: ShardReplica): boolean =>
      this.hasNewRejection(replica) || this.rejections.has(replica);
    siblings.poll(nowMs, siblings.exist && this.shards().some((shard) => this.lackedBy(shard) !== null));
    if ([...host.shards()].some(isDue)) this.find();
  }

  find(): FullShard[] {
    const { memory } = this.deps;
    return this.shards().flatMap((shard) => {
      const limit = this.reachedLimit(shard);
      if (limit === null) return [];
      const isClusterLimit = limit !== 'size' && isSetByCluster(memory, limit);
      return { shard: shard.replica.group, limit, isClusterLimit, isNodeFull: !this.mayGrow(shard) };
    });
  }

  private shards(): Shard[] {
    return [...this.deps.host.shards()].flatMap(shardOf);
  }

  private reachedLimit(shard: Shard): FullShard['limit'] | null {
    const { replica, kv } = shard;
    if (this.hasNewRejection(replica)) {
      this.lackedAtMs.set(replica, replica.admission.report.lackedAtMs);
      const wholeBytes = Math.min(chargeBytesMax(this.deps.memory.ownLimits) || Infinity, SHARD_BYTES_MAX);
      const rejection = { neededBytes: neededAfterRejection(shard, wholeBytes), isStuck: false };
      this.rejections.set(replica, rejection);
      rejection.isStuck = this.mayGrow(shard);
    }
    const limit = this.lackedBy(shard);
    if (limit === null) this.rejections.delete(replica);
    if (limit === null || !hasSlots(kv.ownership)) return null;
    if (limit === 'memory.max' && isLargestBudget(kv.budget)) return 'size';
    return this.rejections.get(replica)?.isStuck === true || !this.mayGrow(shard) ? limit : null;
  }

  /** Whether the next write would wait for a larger budget, and the server has enough memory for that. */
  private mayGrow({ replica, kv }: Shard): boolean {
    if (replica.admission.outlook.spare === 'none') return false;
    const { memory, siblings } = this.deps;
    // A shard that is moving between two processes counts once, as it does for the coordinator.
    const others = new Map([...siblings.replicas, ...memory.replicaMemory].map((one) => [one.group, one]));
    others.delete(replica.group);
    const budget = obtainableShareOf(memory.dividedLimits, kv.budget, [...others.values()]);
    return this.lackedBy(shardWith(budget, replica, kv)) === null;
  }

  /** The limit whose part in the shard's budget has no room for the next write. */
  private lackedBy(shard: Shard): MemoryLimit | null {
    const { replica, kv, freeBytes, evictableBytes } = shard;
    const lacksBytes =
      freeBytes < (this.rejections.get(replica)?.neededBytes ?? 0) ||
      lacksRoom(shard, () => findWriteSizes(replica.kv, shard, () => true));
    if (lacksBytes) return 'memory.max';
    return evictableBytes === 0 && kv.itemCount >= (shard.itemsMax || Infinity) ? 'memory.maxItems' : null;
  }

  private hasNewRejection(replica: ShardReplica): boolean {
    const { report } = replica.admission;
    return report.isOutOfMemory && report.lackedAtMs !== this.lackedAtMs.get(replica);
  }
}

export function isSetByCluster(
  memory: Pick<Memory, 'ownLimits' | 'configuredLimits'>,
  limit: MemoryLimit,
): boolean {
  const field = limit === 'memory.maxItems' ? 'itemsMax' : 'bytesMax';
  return memory.ownLimits[field] !== memory.configuredLimits[field];
}

function shardOf(replica: ShardReplica): Shard[] {
  const { kv } = replica;
  if (replica.halt !== null || replica.isInstalling) return [];
  return [shardWith(kv.budget, replica, kv)];
}

function shardWith({ bytesMax, itemsMax }: NodeLimits, replica: ShardReplica, kv: Kv): Shard {
  const limitBytes = Math.min(bytesMax || Infinity, SHARD_BYTES_MAX);
  const evictableBytes = kv.evictor === null ? 0 : kv.evictableBytes();
  const { charge: usedBytes, itemCount: keys } = kv;
  const freeBytes = limitBytes - usedBytes + evictableBytes;
  return { replica, kv, freeBytes, limitBytes, usedBytes, keys, evictableBytes, itemsMax };
}
