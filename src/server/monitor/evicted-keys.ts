/** Looks keys up in the node's history of evictions, as far back as their replica has seen every change of them. */
import type { ShardMs } from '../../foundation/base/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import type { KeySampler } from '../../shard/kv/index.js';

export interface EvictedKeysDeps {
  readonly host: Pick<Host, 'shards' | 'shard'>;
  readonly view: Pick<ClusterView, 'map'>;
}

/** A time without snapshots or slot migrations. Both can hide that an evicted key was written again. */
interface Period {
  readonly snapshots: number;
  readonly epoch: number | undefined;
  readonly sinceMs: ShardMs;
}

export class EvictedKeys {
  private readonly periods = new WeakMap<ShardReplica, Period>();

  constructor(
    private readonly deps: EvictedKeysDeps,
    private readonly sampler: KeySampler,
  ) {}

  poll(): void {
    for (const replica of this.deps.host.shards()) this.periodOf(replica);
  }

  /** How long ago this key of database 0 was evicted, if that is known to be its last change. */
  secondsAgo(key: Uint8Array): number | undefined {
    const { map } = this.deps.view;
    const replica = this.deps.host.shard(map.shardIdOfSlot(map.placements.slotOf(0, key)));
    const kv = replica?.kv;
    if (replica === null || kv === undefined) return undefined;
    const atMs = this.sampler.evictions.find(kv.hash(key, 0, key.length), key);
    if (atMs === null || atMs < this.periodOf(replica).sinceMs) return undefined;
    return Math.max(1, Math.ceil((replica.logTimeMs() - atMs) / 1000));
  }

  private periodOf(replica: ShardReplica): Period {
    const [snapshots, epoch] = [replica.snapshotsInstalled, replica.kv.ownership.epoch];
    let period = this.periods.get(replica);
    if (period?.snapshots !== snapshots || period.epoch !== epoch)
      this.periods.set(replica, (period = { snapshots, epoch, sinceMs: replica.logTimeMs() }));
    return period;
  }
}
