/**
 * A node's part in allocating memory to shards (docs/decisions/0181-memory-shares.md). Nodes report their limits and usage to
 * the meta group's leader, which computes each shard's *share* of the memory (cluster/coordinator/memory-allocator.ts).
 * The shard's leader then proposes that share as the shard's *budget* (its memory limit). Every node also applies the
 * cluster's eviction policy to its replicas.
 *
 * Reports and reallocations normally run seconds apart. Both run at the next poll instead if a shard is short of
 * memory, or if keys are moving between shards (a slot migration).
 */
import {
  ByteWriter,
  countLimitHit,
  META_GROUP,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { encodeMemoryReport, type MemoryReport, type MemoryRow } from '../../replication/codec/index.js';
import {
  canYieldMemory,
  chargeBytesMax,
  evenShareOf,
  hasSpareMemory,
  hasUnassignedMemory,
  isShortOfMemory,
  isUnderPressure,
  largestShareOf,
  MemoryAllocator,
  minimumShareOf,
  needsMemory,
  partOfMachineLimit,
  PRESSURE_MS,
  shardCountOf,
  type MemoryAllocatorDeps,
  type NodeLimits,
} from '../coordinator/index.js';
import { NO_REPLY, type Replica } from '../../replication/group/index.js';
import type { ShardReplica, PossibleBudget } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import { encodeSetBudget, SCRIPT_OVERDRAFT_BYTES, type Kv, type LeaseAmount } from '../../shard/kv/index.js';
import { chargeLimit, itemsLimit, SHARED_ARENAS, type EvictionPolicy } from '../../shard/store/index.js';
import {
  isRetired,
  openSlotMigration,
  whySlotMigrationsWait,
  type MemoryShare,
  type MetaState,
} from '../meta/index.js';
import type { Logger, PeerNetwork, ReplicaMemory } from '../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  evictsKeys,
  isWholeImport,
  type ClusterSettings,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import type { ClusterView } from '../membership/index.js';
import { MemoryDemand } from './memory-demand.js';

const REPORT_MS = 5000;
/** Time between the reports of a shard that keeps running short of memory. */
const PRESSURE_REPORT_MS = 1000;
const RETRY_MS = 2000;
/** In a cache, leases may take this part of an even share, and so may results. Budgets follow what the shards hold, so they wouldn't bound it. */
const LEASE_RATIO = 1 / 2;
/** An index that has stopped building for lack of memory asks for this multiple of its shard's data. */
const INDEX_GROWTH_RATIO = 1.25;

/** A restore may exceed the nodes' limits by this part, because the backup may fill them exactly, and shares follow only in steps. */
const RESTORE_EXCESS_RATIO = 1 / 32;
/** The same if less than this part of the data can be evicted. Such shards can exceed their budgets by 1/16, and so can their backups. */
const PROTECTED_EXCESS_RATIO = 1 / 10;

/**
 * The memory available for key tables according to the node's own settings. With `--processes`, each process's settings
 * hold only its own share in `memory.max`. The returned `bytesMax` is the total for all processes.
 */
export function memoryLimits({ memory, processes }: NodeSettings): NodeLimits {
  const bytesMax = memory.max === 'auto' ? 0 : memory.max * (processes === 'auto' ? 1 : processes);
  return { bytesMax, itemsMax: memory.maxItems };
}

export interface MemoryDeps extends Pick<MemoryAllocatorDeps, 'askUsage' | 'proposeShares'> {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly view: ClusterView;
  readonly peers: PeerNetwork;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly isRestoring: () => boolean;
  /** The limits in this node's settings. 0 means no limit. */
  readonly limits: NodeLimits;
  /** Gives replicas on different nodes different random sequences. */
  readonly seed: number;
}

export class Memory {
  /** Used only on the meta group's leader. */
  readonly allocator: MemoryAllocator;
  private settings: ClusterSettings;
  private shares: readonly MemoryShare[] = [];
  private readonly shareOf = new Map<GroupId, MemoryShare>();
  /** For each group whose budget may differ from its share, when to propose the share next. */
  private readonly pending = new Map<GroupId, MonoMs>();
  private readonly w = new ByteWriter(256);
  private reportedAtMs: MonoMs = -REPORT_MS;
  private reportedTo: NodeId = 0;
  private limitsSentAtMs: MonoMs = -REPORT_MS;
  private reported = new Map<GroupId, MemoryRow>();
  private readonly demands = new WeakMap<ShardReplica, MemoryDemand>();
  /** When each shard last kept its keys for a restore or a copy. */
  private readonly postponedAtMs = new WeakMap<ShardReplica, MonoMs>();
  private readonly lackOfMemoryCounts = new WeakMap<ShardReplica, number>();
  /** The replicas that were serving leaders at the last poll. */
  private readonly leaders = new WeakSet<ShardReplica>();
  private polledAtMs: MonoMs = 0;
  private isMigratingSlots = false;
  private isCache = false;
  /** What is added to each node's limits. Null unless `isRestoring`. */
  private restoreExcess: { readonly ratio: number; readonly bytes: number } | null = null;
  private restoreSettlesUntilMs: MonoMs = 0;
  private shardCount = 1;
  private shardLeaseLimit: LeaseAmount | null = null;
  /**
   * Reallocation stays urgent until this time, because the memory used by a slot migration is returned in several
   * steps.
   */
  private migratesSlotsUntilMs: MonoMs = 0;

  constructor(private readonly deps: MemoryDeps) {
    this.allocator = new MemoryAllocator({
      state: () => deps.view.state,
      nodes: () => deps.view.map.nodes,
      leadsMeta: () => deps.host.replica(META_GROUP)?.serves === true,
      effective: (limits) => this.withRestoreExcess(this.effective(limits)),
      askUsage: deps.askUsage,
      proposeShares: deps.proposeShares,
    });
    this.settings = clusterSettingsOf(deps.view.state);
    this.onMap(deps.view.state);
    const { metrics, host } = deps;
    metrics.gaugeValue(
      'cache_memory_limit_bytes',
      "Memory limit for this node's key tables (0 means no limit). A server's processes divide its limit in proportion to their shards' budgets",
      () => partOfMachineLimit(deps.view.state, deps.nodeId, this.ownLimits.bytesMax),
    );
    metrics.gaugeValue(
      'cache_overhead_bytes',
      'Key table memory on this node other than keys and values: index, headers, garbage and access statistics',
      () => {
        let sum = 0;
        for (const { kv } of host.shards()) sum += kv.memoryBytes - kv.bytes;
        return sum;
      },
    );
    metrics.gaugeValue(
      'cache_pinned_bytes',
      'Overwritten or deleted data on this node that is kept in memory until the checkpoint in progress has read it',
      () => {
        let sum = 0;
        for (const { kv } of host.shards()) sum += kv.pinnedBytes;
        return sum;
      },
    );
    metrics.gaugeValue(
      'cache_allocated_bytes',
      "Memory that this node's key tables have allocated (allocator_allocated in INFO)",
      () => SHARED_ARENAS.figures.allocatedBytes,
    );
    metrics.gaugeValue(
      'cache_fragmentation_bytes',
      "Memory that this node's key tables have freed, but that isn't reused or returned to the operating system yet",
      () => {
        const { residentBytes, allocatedBytes } = SHARED_ARENAS.figures;
        return residentBytes - allocatedBytes;
      },
    );
    metrics.gauge('cache_budget_bytes', 'Memory budget of each shard on this node (0 means no limit)', () =>
      [...host.shards()].map(({ group, kv }) => ({
        labels: { shard: String(group) },
        value: kv.budget.bytesMax,
      })),
    );
  }

  /** The current cluster settings. */
  get clusterSettings(): ClusterSettings {
    return this.settings;
  }

  /** The limits in this node's own settings. */
  get configuredLimits(): NodeLimits {
    return this.deps.limits;
  }

  /** The limits of this node's whole server (all of its processes), or the cluster's limits if they are lower. */
  get ownLimits(): NodeLimits {
    return this.effective(this.deps.limits);
  }

  /** The limits that the coordinator divides among the shards of this node's server. */
  get dividedLimits(): NodeLimits {
    return this.withRestoreExcess(this.ownLimits);
  }

  /** The limit on leases, and on results, in each shard that this node leads. Null means none. */
  get leaseLimit(): LeaseAmount | null {
    return this.shardLeaseLimit;
  }

  /** What each of this node's shards holds. */
  get replicaMemory(): ReplicaMemory[] {
    return [...this.deps.host.shards()].flatMap((replica) => {
      const { group, charge, items, evictableBytes } = this.rowOf(replica, this.polledAtMs);
      return { group, charge, items, evictableBytes };
    });
  }

  /** Whether a restore or a copy is the cluster's only writer. */
  private get hasLoader(): boolean {
    return this.deps.isRestoring() || (this.settings.readOnly?.writer ?? 0) !== 0;
  }

  /** An import of all keys counts as a restore. One of some keys may have to evict the others, and a standby evicts like its source. */
  private get isRestoring(): boolean {
    return this.deps.isRestoring() || isWholeImport(this.settings.readOnly);
  }

  /** Sets a state machine's eviction policy. */
  configure(kv: Kv): void {
    kv.setEviction(this.settings.evictionPolicy, this.deps.seed);
  }

  onMap(state: MetaState): void {
    const { evictionPolicy, memoryBytesMax, memoryItemsMax } = this.settings;
    this.settings = clusterSettingsOf(state);
    if (this.settings.memoryBytesMax !== memoryBytesMax || this.settings.memoryItemsMax !== memoryItemsMax)
      this.onLimitChange();
    if (this.settings.evictionPolicy !== evictionPolicy) {
      this.deps.logger.info('eviction policy changed', { policy: this.settings.evictionPolicy });
      for (const replica of this.deps.host.shards()) this.configure(replica.kv);
    }
    if (this.shares !== state.shares) {
      this.shares = state.shares;
      for (const share of state.shares) {
        if (this.shareOf.get(share.group)?.version === share.version) continue;
        this.shareOf.set(share.group, share);
        this.pending.set(share.group, 0);
      }
    }
    for (const group of this.shareOf.keys()) if (isRetired(state, group)) this.shareOf.delete(group);
    const plan = openSlotMigration(state);
    // The first slice is chosen from a fresh report.
    const mayStart = plan?.state === 'running' && whySlotMigrationsWait(state) === null;
    this.isMigratingSlots = mayStart || (plan !== undefined && needsMemory(plan));
    if (this.isMigratingSlots) this.migratesSlotsUntilMs = this.polledAtMs + PRESSURE_MS;
    this.allocator.onMap(state);
    const { nodeId, host } = this.deps;
    host.nodeMemory.limitBytes = this.ownLimits.bytesMax;
    this.shardCount = shardCountOf(state, nodeId, this.ownLimits);
    const evenShare = evenShareOf(this.ownLimits, this.shardCount);
    const partOf = (limit: number): number => Math.ceil(LEASE_RATIO * limit) || Number.MAX_SAFE_INTEGER;
    this.isCache = evictsKeys(state);
    this.shardLeaseLimit =
      this.isCache && evenShare.bytesMax + evenShare.itemsMax > 0
        ? { bytes: partOf(evenShare.bytesMax), items: partOf(evenShare.itemsMax) }
        : null;
    for (const replica of host.shards()) this.setLimits(replica);
  }

  /** If a new limit were divided by older reports, a shard that has just grown would evict keys that fit. */
  private onLimitChange(): void {
    this.reportedAtMs = -REPORT_MS;
    this.allocator.waitForReports();
  }

  private updateRestoreExcess(): void {
    if (!this.isRestoring) {
      if (this.restoreExcess === null) return;
      this.onLimitChange();
      // The shards that were filled last would seem to keep growing, and the others would evict keys for them.
      for (const replica of this.deps.host.shards()) this.demands.delete(replica);
      this.restoreExcess = null;
      return;
    }
    this.restoreSettlesUntilMs = this.polledAtMs + 2 * PRESSURE_MS;
    let [charge, evictable] = [0, 0];
    for (const { kv } of this.deps.host.shards()) {
      charge += kv.charge;
      evictable += kv.evictableBytes();
    }
    this.restoreExcess =
      evictable > PROTECTED_EXCESS_RATIO * charge
        ? { ratio: RESTORE_EXCESS_RATIO, bytes: 0 }
        : { ratio: PROTECTED_EXCESS_RATIO, bytes: this.shardCount * SCRIPT_OVERDRAFT_BYTES };
  }

  private withRestoreExcess(limits: NodeLimits): NodeLimits {
    if (this.restoreExcess === null) return limits;
    const { ratio, bytes } = this.restoreExcess;
    return {
      bytesMax: limits.bytesMax && Math.ceil((1 + ratio) * (limits.bytesMax + bytes)),
      itemsMax: Math.ceil((1 + ratio) * limits.itemsMax),
    };
  }

  private setLimits(replica: ShardReplica): void {
    replica.setPossibleBudget(() => this.possibleBudget());
    replica.setLeaseLimit(this.leaseLimit);
    const { kv } = replica;
    kv.keepsKeys = () => this.keepsKeys(replica.group, kv);
  }

  /** A restore evicts nothing. Its last writes may have overtaken a shard's share, which then gets time to catch up. */
  private keepsKeys(group: GroupId, { budget, charge, itemCount }: Kv): boolean {
    if (this.isRestoring) return true;
    if (this.polledAtMs >= this.restoreSettlesUntilMs) return false;
    return [budget, this.shareOf.get(group) ?? budget].some(
      ({ bytesMax, itemsMax }) => charge > (bytesMax || Infinity) || itemCount > (itemsMax || Infinity),
    );
  }

  private possibleBudget(): PossibleBudget {
    const { ownLimits, shardCount } = this;
    const { bytesMax, itemsMax } = largestShareOf(ownLimits, shardCount);
    let bytes = chargeBytesMax(ownLimits) || Infinity;
    for (const { kv } of this.deps.host.shards()) {
      bytes -= kv.charge - partsOfCharge(kv, this.settings.evictionPolicy).evictableBytes;
    }
    return {
      bytesMax,
      // A loader fills all shards at once, and splits a batch that is too large. That is faster than taking turns.
      itemsMax: this.hasLoader ? evenShareOf(ownLimits, shardCount).itemsMax : itemsMax,
      obtainableBytes: bytes,
    };
  }

  onRole({ group }: Replica): void {
    if (group === META_GROUP) this.reportedAtMs = -REPORT_MS;
  }

  onShardRole(replica: ShardReplica): void {
    this.setLimits(replica);
    if (replica.raft.role === 'leader' && this.shareOf.has(replica.group)) this.pending.set(replica.group, 0);
  }

  poll(nowMs: MonoMs): void {
    this.polledAtMs = nowMs;
    if (this.isMigratingSlots) this.migratesSlotsUntilMs = nowMs + PRESSURE_MS;
    const isUrgent = nowMs < this.migratesSlotsUntilMs;
    if (isUrgent) {
      this.allocator.hurryUntil(this.migratesSlotsUntilMs);
      for (const replica of this.deps.host.shards()) replica.expectBudgetUntil(nowMs + PRESSURE_MS);
    }
    this.updateRestoreExcess();
    this.measureDemands(nowMs);
    this.findSpareMemory(nowMs);
    for (const [group, dueMs] of this.pending) if (dueMs <= nowMs) this.applyShare(group, nowMs);
    // Also report when the meta group's leader changes, because a new leader has no reports yet.
    if (
      this.hasUpdate(nowMs) ||
      isUrgent ||
      nowMs - this.reportedAtMs >= REPORT_MS ||
      this.deps.leaderOf(META_GROUP) !== this.reportedTo
    )
      this.report(nowMs);
    if (this.shares.length > 0 && nowMs - this.limitsSentAtMs >= REPORT_MS) this.sendLimits(nowMs);
    this.allocator.poll(nowMs);
  }

  // ---- shards led by this node ------------------------------------------------------------------------------------

  private demandOf(replica: ShardReplica): MemoryDemand {
    const demand = this.demands.get(replica) ?? new MemoryDemand();
    this.demands.set(replica, demand);
    return demand;
  }

  private measureDemands(nowMs: MonoMs): void {
    for (const replica of this.deps.host.shards()) {
      const { kv } = replica;
      const demand = this.demandOf(replica);
      demand.measureFlow(kv, replica.evictedMemory, this.isMigratingSlots, nowMs);
      if (nowMs - demand.valuedAtMs > REPORT_MS) demand.measureValues(kv, nowMs);
    }
  }

  /** The two replicas that would evict the least valuable keys for another shard, so that one is always another. */
  private cheapestReplicas(): ShardReplica[] {
    const { ownLimits } = this;
    if (ownLimits.bytesMax === 0 && ownLimits.itemsMax === 0) return [];
    const shards = [...this.deps.host.shards()];
    const valueOf = (replica: ShardReplica): number =>
      Math.min(Number.MAX_VALUE, this.demandOf(replica).offerValue);
    const cheapest: ShardReplica[] = [];
    for (const replica of shards.sort((a, b) => valueOf(a) - valueOf(b))) {
      if (replica.kv.evictor === null) continue;
      if (!canYieldMemory(ownLimits, shards.length, this.rowOf(replica, this.polledAtMs))) continue;
      if (cheapest.push(replica) === 2) break;
    }
    return cheapest;
  }

  /** Tells each shard whether its budget could grow into memory that the node's other shards don't use, or can free. */
  private findSpareMemory(nowMs: MonoMs): void {
    const { ownLimits } = this;
    const shardCount = [...this.deps.host.shards()].length;
    const minimum = minimumShareOf(ownLimits, shardCount);
    let [bytes, items, takenBytes, takenItems, keptBytes, keptItems] = [0, 0, 0, 0, 0, 0];
    for (const { kv } of this.deps.host.shards()) {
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
    const hasUnassigned = hasUnassignedMemory(ownLimits, takenBytes, takenItems);
    const isLoading = this.hasLoader && hasSpareMemory(ownLimits, bytes, items);
    const hasRoomForRestore =
      this.isRestoring && hasUnassignedMemory(this.withRestoreExcess(ownLimits), bytes, items);
    const cheapest = this.cheapestReplicas();
    for (const replica of this.deps.host.shards()) {
      const { budget, charge, itemCount, lackOfMemoryCount } = replica.kv;
      const hasUnused = hasSpareMemory(
        ownLimits,
        bytes - charge + budget.bytesMax,
        items - itemCount + budget.itemsMax,
      );
      const mayGrow = hasSpareMemory(ownLimits, budget.bytesMax, budget.itemsMax);
      const donor = cheapest.find((other) => other !== replica);
      // In a cache, the other shards also give up the last of their free memory.
      const hasRoomElsewhere =
        this.isCache &&
        hasUnassignedMemory(
          ownLimits,
          keptBytes - Math.max(minimum.bytesMax, charge) + Math.max(budget.bytesMax, charge),
          keptItems - Math.max(minimum.itemsMax, itemCount) + Math.max(budget.itemsMax, itemCount),
        );
      const hasSpare =
        hasUnused || hasUnassigned || hasRoomElsewhere || hasRoomForRestore || donor !== undefined;
      const donorValue = donor === undefined ? Infinity : this.demandOf(donor).offerValue;
      replica.setSpareMemory(hasSpare, isLoading && mayGrow, hasUnused ? 0 : donorValue, hasUnused);
      if (replica.keepsLoadedKeys || replica.kv.keepsKeys()) this.postponedAtMs.set(replica, nowMs);
      const wasLeader = this.leaders.has(replica);
      if (replica.serves) this.leaders.add(replica);
      else this.leaders.delete(replica);
      const rejectedCount = lackOfMemoryCount - (this.lackOfMemoryCounts.get(replica) ?? 0);
      if (rejectedCount === 0) continue;
      this.lackOfMemoryCounts.set(replica, lackOfMemoryCount);
      if (!replica.serves) continue;
      // A new leader's rejections may come from the replay of its log.
      if (wasLeader && rejectedCount > 0)
        countLimitHit(this.deps.metrics, 'stored_result_bytes', rejectedCount);
      if (!hasSpare) continue;
      // The leader can't foresee how much a script will store, so the retry gets twice the room.
      replica.noteLackOfMemory(
        2 * chargeLimit(budget) - Math.min(charge, budget.bytesMax),
        2 * itemsLimit(budget) - Math.min(itemCount, budget.itemsMax),
      );
    }
  }

  /** Keeps proposing the share as the shard's budget until the budget is applied. */
  private applyShare(group: GroupId, nowMs: MonoMs): void {
    const share = this.shareOf.get(group);
    const replica = this.deps.host.shard(group);
    const kv = replica?.kv;
    const isDone = share === undefined || kv === undefined || kv.budget.version >= share.version;
    if (isDone || replica === null || replica.raft.role !== 'leader') {
      this.pending.delete(group);
      return;
    }
    if (!replica.serves || !replica.prepareBudget(share)) return;
    this.pending.set(group, nowMs + RETRY_MS);
    this.w.reset();
    encodeSetBudget(this.w, share);
    replica.submitWrite(this.w.buffer, 0, this.w.length, NO_REPLY, 0);
  }

  // ---- reports ---------------------------------------------------------------------------------------------------

  /** Whether a shard led by this node has a change that reallocation may be waiting for. */
  private hasUpdate(nowMs: MonoMs): boolean {
    const isDue = nowMs - this.reportedAtMs >= PRESSURE_REPORT_MS;
    for (const replica of this.deps.host.shards()) {
      if (!replica.serves) continue;
      const [last, now] = [this.reported.get(replica.group), this.useOf(replica, nowMs)];
      if (isShortOfMemory(now) && (isDue || last === undefined || !isShortOfMemory(last))) return true;
      if (last === undefined) continue;
      const hasShrunk =
        (last.charge > (last.budgetBytes || Infinity) && now.charge < last.charge) ||
        (last.items > (last.budgetItems || Infinity) && now.items < last.items);
      const isNewlyUnderPressure = isUnderPressure(now) && !isUnderPressure(last);
      if (hasShrunk || isNewlyUnderPressure || now.budgetVersion !== last.budgetVersion) return true;
    }
    return false;
  }

  /** The part of a shard's report that is cheap to compute. */
  private useOf(replica: ShardReplica, nowMs: MonoMs): Omit<MemoryRow, 'orphanedBytes' | 'evictableBytes'> {
    const { charge, itemCount, budget, rules } = replica.kv;
    const { flow, evictionValue, offerValue } = this.demandOf(replica);
    const needed = nowMs - replica.lackedMemoryAtMs < PRESSURE_MS ? replica.neededMemory : null;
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

  private rowOf(replica: ShardReplica, nowMs: MonoMs): MemoryRow {
    // The last shard of a load is still under pressure afterward, and must not take memory that the others use.
    const keepsKeys = nowMs - (this.postponedAtMs.get(replica) ?? -Infinity) < 2 * PRESSURE_MS;
    return {
      ...this.useOf(replica, nowMs),
      ...partsOfCharge(replica.kv, this.settings.evictionPolicy, keepsKeys),
    };
  }

  private report(nowMs: MonoMs): void {
    const leader = this.deps.leaderOf(META_GROUP);
    if (leader === 0) return;
    this.reportedAtMs = nowMs;
    this.reportedTo = leader;
    const rows: MemoryRow[] = [];
    for (const replica of this.deps.host.shards()) {
      const { kv } = replica;
      if (!replica.serves) continue;
      this.demandOf(replica).measureValues(kv, nowMs);
      rows.push(this.rowOf(replica, nowMs));
    }
    this.reported = new Map(rows.map((row) => [row.group, row]));
    this.send(leader, rows);
  }

  /** A coordinator that doesn't know a node's limits can't raise the share of any shard with a replica on that node. */
  private sendLimits(nowMs: MonoMs): void {
    this.limitsSentAtMs = nowMs;
    const leader = this.deps.leaderOf(META_GROUP);
    if (leader === 0) return;
    for (const { node } of this.deps.view.state.metaGroup.replicas) if (node !== leader) this.send(node, []);
  }

  private send(to: NodeId, rows: MemoryRow[]): void {
    const report: MemoryReport = { node: this.deps.nodeId, ...this.deps.limits, rows };
    if (to === this.deps.nodeId) this.onReport(to, report);
    else this.deps.peers.send(to, 'forward', encodeMemoryReport(this.w, report));
  }

  onReport(from: NodeId, report: MemoryReport): void {
    if (this.deps.host.replica(META_GROUP)?.raft.role !== 'leader') this.allocator.onLimits(from, report);
    else this.allocator.onReport(from, report, this.polledAtMs);
  }

  private effective({ bytesMax, itemsMax }: NodeLimits): NodeLimits {
    const { memoryBytesMax, memoryItemsMax } = this.settings;
    return { bytesMax: lower(bytesMax, memoryBytesMax), itemsMax: lower(itemsMax, memoryItemsMax) };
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

/** The lower of two limits, where 0 means no limit. */
function lower(a: number, b: number): number {
  return a === 0 ? b : b === 0 ? a : Math.min(a, b);
}
