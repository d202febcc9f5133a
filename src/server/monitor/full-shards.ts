/**
 * Finds the shards on this node that would reject the next write for lack of memory, whether or not a client is writing
 * (docs/decisions/0177-one-verdict.md). Followers count too, because a shard's smallest node limits it.
 */
import { hasSlots, type MonoMs } from '../../foundation/base/index.js';
import {
  chargeBytesMax,
  hasSpareMemory,
  hasUnassignedMemory,
  minimumShareOf,
} from '../../cluster/coordinator/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import type { Memory } from '../../cluster/replicas/index.js';
import { evictsKeys } from '../../foundation/settings/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import type { Kv } from '../../shard/kv/index.js';
import { isLargestBudget, SHARD_BYTES_MAX } from '../../shard/store/index.js';
import { findWriteSizes, lacksRoom, neededAfterRejection, type Room } from './next-write.js';

export interface FullShard {
  readonly shard: number;
  /** `size` is the limit of every shard, which no setting raises. */
  readonly limit: 'memory.max' | 'memory.maxItems' | 'size';
  /** Whether the cluster's setting is what limits the node, and not the node's own. */
  readonly isClusterLimit: boolean;
  /** False if this node has memory for the shard, whose budget has nevertheless failed to grow. */
  readonly isNodeFull: boolean;
}

export interface FullShardsDeps {
  readonly host: Pick<Host, 'all'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly memory: Pick<Memory, 'ownLimits' | 'configuredLimits'>;
}

/** A rejection that still applies. It tells what the sizes alone don't. */
interface Rejection {
  readonly neededBytes: number;
  /** Whether the budget didn't grow although this node had memory, as when the server's other processes hold it. */
  readonly isStuck: boolean;
}

interface Shard extends Room {
  readonly replica: Replica;
  readonly kv: Kv;
  readonly evictableBytes: number;
}

export class FullShards {
  private readonly lackedAtMs = new WeakMap<Replica, MonoMs>();
  private readonly rejections = new WeakMap<Replica, Rejection>();

  constructor(private readonly deps: FullShardsDeps) {}

  poll(): void {
    const isDue = (replica: Replica): boolean =>
      this.hasNewRejection(replica) || this.rejections.has(replica);
    if ([...this.deps.host.all()].some(isDue)) this.find();
  }

  find(): FullShard[] {
    const { ownLimits, configuredLimits } = this.deps.memory;
    const shards = [...this.deps.host.all()].flatMap(shardOf);
    return shards.flatMap((shard) => {
      const limit = this.reachedLimit(shard, shards);
      if (limit === null) return [];
      const field = limit === 'memory.maxItems' ? 'itemsMax' : 'bytesMax';
      const isClusterLimit = limit !== 'size' && ownLimits[field] !== configuredLimits[field];
      return { shard: shard.replica.group, limit, isClusterLimit, isNodeFull: !this.mayGrow(shard, shards) };
    });
  }

  private reachedLimit(shard: Shard, all: readonly Shard[]): FullShard['limit'] | null {
    const { replica, kv, freeBytes, evictableBytes } = shard;
    const { budget } = kv;
    if (this.hasNewRejection(replica)) {
      this.lackedAtMs.set(replica, replica.lackedMemoryAtMs);
      const wholeBytes = Math.min(chargeBytesMax(this.deps.memory.ownLimits) || Infinity, SHARD_BYTES_MAX);
      this.rejections.set(replica, {
        neededBytes: neededAfterRejection(shard, wholeBytes),
        isStuck: this.mayGrow(shard, all),
      });
    }
    const { neededBytes = 0, isStuck = false } = this.rejections.get(replica) ?? {};
    const lacksBytes =
      freeBytes < neededBytes || lacksRoom(shard, () => findWriteSizes(replica.machine, shard, () => true));
    const lacksItems = evictableBytes === 0 && kv.itemCount >= (budget.itemsMax || Infinity);
    if (!lacksBytes && !lacksItems) this.rejections.delete(replica);
    if (!(lacksBytes || lacksItems) || !hasSlots(kv.ownership)) return null;
    if (lacksBytes && isLargestBudget(budget)) return 'size';
    if (!isStuck && this.mayGrow(shard, all)) return null;
    return lacksBytes ? 'memory.max' : 'memory.maxItems';
  }

  private hasNewRejection(replica: Replica): boolean {
    return replica.isOutOfMemory && replica.lackedMemoryAtMs !== this.lackedAtMs.get(replica);
  }

  /** Whether a write would wait for memory that the node's other shards don't use, or can free. */
  private mayGrow(shard: Shard, all: readonly Shard[]): boolean {
    const { ownLimits } = this.deps.memory;
    const { bytesMax, itemsMax } = shard.kv.budget;
    const isCache = evictsKeys(this.deps.view.state);
    const minimum = isCache ? minimumShareOf(ownLimits, all.length) : { bytesMax: 0, itemsMax: 0 };
    let [bytes, items] = [Math.max(bytesMax, shard.usedBytes), Math.max(itemsMax, shard.keys)];
    for (const { usedBytes, keys, evictableBytes } of all.filter((other) => other !== shard)) {
      const keptRatio = 1 - evictableBytes / Math.max(1, usedBytes);
      bytes += Math.max(minimum.bytesMax, keptRatio * usedBytes);
      items += Math.max(minimum.itemsMax, keptRatio * keys);
    }
    return (isCache ? hasUnassignedMemory : hasSpareMemory)(ownLimits, bytes, items);
  }
}

function shardOf(replica: Replica): Shard[] {
  const kv = replica.machine.memory;
  if (kv === undefined || replica.halt !== null || replica.isInstalling) return [];
  const limitBytes = Math.min(kv.budget.bytesMax || Infinity, SHARD_BYTES_MAX);
  const evictableBytes = kv.evictor === null ? 0 : kv.evictableBytes();
  const { charge: usedBytes, itemCount: keys } = kv;
  const freeBytes = limitBytes - usedBytes + evictableBytes;
  return [{ replica, kv, freeBytes, limitBytes, usedBytes, keys, evictableBytes }];
}
