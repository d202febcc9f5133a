/** What each of a node's shards holds and asks for, as the rows of the node's memory report. */
import { countLimitHit, type MetricsRegistry, type MonoMs } from '../../foundation/base/index.js';
import type { MemoryRow } from '../../replication/codec/index.js';
import type { Host } from '../../replication/host/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Kv } from '../../shard/kv/index.js';
import { chargeLimit, itemsLimit, type EvictionPolicy } from '../../shard/store/index.js';
import { PRESSURE_MS } from '../coordinator/index.js';
import { MemoryDemand } from './memory-demand.js';

/** The time between two reports while memory isn't short. A follower measures its keys' values just as often. */
export const REPORT_MS = 5000;
/** An index that has stopped building for lack of memory asks for this multiple of its shard's data. */
const INDEX_GROWTH_RATIO = 1.25;

export class MemoryUsage {
  private readonly demands = new WeakMap<ShardReplica, MemoryDemand>();
  /** When each shard last kept its keys for a restore or a copy. */
  private readonly postponedAtMs = new WeakMap<ShardReplica, MonoMs>();
  private readonly lackOfMemoryCounts = new WeakMap<ShardReplica, number>();
  /** The replicas that were serving leaders at the last poll. */
  private readonly leaders = new WeakSet<ShardReplica>();

  constructor(
    private readonly host: Host,
    private readonly metrics: MetricsRegistry,
    private readonly policy: () => EvictionPolicy,
  ) {}

  demandOf(replica: ShardReplica): MemoryDemand {
    const demand = this.demands.get(replica) ?? new MemoryDemand();
    this.demands.set(replica, demand);
    return demand;
  }

  measureDemands(isMigratingSlots: boolean, nowMs: MonoMs): void {
    for (const replica of this.host.shards()) {
      const { kv } = replica;
      const demand = this.demandOf(replica);
      demand.measureFlow(kv, replica.admission.report.evicted, isMigratingSlots, nowMs);
      if (nowMs - demand.valuedAtMs > REPORT_MS) demand.measureValues(kv, nowMs);
    }
  }

  forgetDemands(): void {
    for (const replica of this.host.shards()) this.demands.delete(replica);
  }

  /** Notes what has happened in each shard since the last poll. The shards' outlooks must be up to date. */
  observe(nowMs: MonoMs): void {
    for (const replica of this.host.shards()) {
      if (replica.admission.report.keepsLoadedKeys || replica.kv.keepsKeys())
        this.postponedAtMs.set(replica, nowMs);
      this.noteFailedCommands(replica);
    }
  }

  /** The part of a shard's report that is cheap to compute. */
  useOf(replica: ShardReplica, nowMs: MonoMs): Omit<MemoryRow, 'orphanedBytes' | 'evictableBytes'> {
    const { charge, itemCount, budget, rules } = replica.kv;
    const { flow, evictionValue, offerValue } = this.demandOf(replica);
    const { report } = replica.admission;
    const needed = nowMs - report.lackedAtMs < PRESSURE_MS ? report.neededBudget : null;
    const isIndexPaused =
      charge > (budget.bytesMax || Infinity) && rules.indexes.some(({ isBuilding }) => isBuilding);
    return {
      group: replica.group,
      charge,
      items: itemCount,
      budgetVersion: budget.version,
      budgetBytes: budget.bytesMax,
      budgetItems: budget.itemsMax,
      ...flow,
      neededBytes: Math.max(needed?.bytes ?? 0, isIndexPaused ? Math.ceil(charge * INDEX_GROWTH_RATIO) : 0),
      neededItems: needed?.items ?? 0,
      evictionValue,
      offerValue,
    };
  }

  rowOf(replica: ShardReplica, nowMs: MonoMs): MemoryRow {
    // The last shard of a load is still under pressure afterward, and must not take memory that the others use.
    const keepsKeys = nowMs - (this.postponedAtMs.get(replica) ?? -Infinity) < 2 * PRESSURE_MS;
    return {
      ...this.useOf(replica, nowMs),
      ...partsOfCharge(replica.kv, this.policy(), keepsKeys),
    };
  }

  /** Scripts, and commands that store a result, check their memory when they run. Admission doesn't see them fail. */
  private noteFailedCommands(replica: ShardReplica): void {
    const { budget, charge, itemCount, lackOfMemoryCount } = replica.kv;
    const wasLeader = this.leaders.has(replica);
    if (replica.serves) this.leaders.add(replica);
    else this.leaders.delete(replica);
    const rejectedCount = lackOfMemoryCount - (this.lackOfMemoryCounts.get(replica) ?? 0);
    if (rejectedCount === 0) return;
    this.lackOfMemoryCounts.set(replica, lackOfMemoryCount);
    if (!replica.serves) return;
    // A new leader's rejections may come from the replay of its log.
    if (wasLeader && rejectedCount > 0) countLimitHit(this.metrics, 'stored_result_bytes', rejectedCount);
    if (replica.admission.outlook.spare === 'none') return;
    // The leader can't foresee how much a script will store, so the retry gets twice the room.
    replica.admission.noteLack(
      2 * chargeLimit(budget) - Math.min(charge, budget.bytesMax),
      2 * itemsLimit(budget) - Math.min(itemCount, budget.itemsMax),
    );
  }
}

/**
 * The memory used by evictable keys, and an estimate for orphaned keys (keys that the shard holds but doesn't own). It
 * assumes that orphaned keys resemble the shard's own keys. An orphaned key can move to disk, but is never evicted.
 */
export function partsOfCharge(
  kv: Kv,
  policy: EvictionPolicy,
  keepsKeys = false,
): Pick<MemoryRow, 'orphanedBytes' | 'evictableBytes'> {
  const { charge, itemCount, rules } = kv;
  const { items, coldItems } = kv.figures();
  if (charge === 0 || itemCount + coldItems === 0) return { orphanedBytes: 0, evictableBytes: 0 };
  const ownRatio = Math.min(1, items / (itemCount + coldItems));
  return {
    orphanedBytes: Math.round(charge * (1 - ownRatio)),
    evictableBytes: Math.floor(kv.evictableBytes(policy, keepsKeys) * (rules.hasTier ? 1 : ownRatio)),
  };
}
