/**
 * A node's part in allocating memory to shards (docs/design/memory.md#shares). Nodes report their limits and usage to
 * the meta group's leader, which computes each shard's *share* of the memory (cluster/coordinator/memory-allocator.ts).
 * The shard's leader then proposes that share as the shard's *budget* (its memory limit). Every node also applies the
 * cluster's eviction policy to its replicas.
 *
 * Reports and reallocations normally run seconds apart. Both run at the next poll instead if a shard is short of
 * memory, or if keys are moving between shards (a slot migration).
 *
 * This class knows the node's limits and settings, and drives the parts: memory-usage.ts measures the shards,
 * memory-reporter.ts reports them, share-proposer.ts proposes the budgets, and memory-outlook.ts tells each shard whether
 * its budget may grow.
 */
import { META_GROUP, type MetricsRegistry, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { MemoryReport } from '../../replication/codec/index.js';
import {
  chargeBytesMax,
  evenShareOf,
  MemoryAllocator,
  needsMemory,
  partOfMachineLimit,
  PRESSURE_MS,
  shardCountOf,
  type MemoryAllocatorDeps,
  type NodeLimits,
} from '../coordinator/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Kv, LeaseAmount } from '../../shard/kv/index.js';
import { openSlotMigration, whySlotMigrationsWait, type MetaState } from '../meta/index.js';
import type { Logger, ReplicaMemory } from '../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  evictsKeys,
  isWholeImport,
  type ClusterSettings,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import { registerMemoryGauges } from './memory-gauges.js';
import { findSpareMemory, possibleBudgetOf, type NodeSituation } from './memory-outlook.js';
import { MemoryReporter, type MemoryReporterDeps } from './memory-reporter.js';
import { MemoryUsage } from './memory-usage.js';
import { RestoreAllowance } from './restore-allowance.js';
import { ShareProposer } from './share-proposer.js';

/** In a cache, leases may take this part of an even share, and so may results. Budgets follow what the shards hold, so they wouldn't bound it. */
const LEASE_RATIO = 1 / 2;

/**
 * The memory available for key tables according to the node's own settings. With `--processes`, each process's settings
 * hold only its own share in `memory.max`. The returned `bytesMax` is the total for all processes.
 */
export function memoryLimits({ memory, processes }: NodeSettings): NodeLimits {
  const bytesMax = memory.max === 'auto' ? 0 : memory.max * (processes === 'auto' ? 1 : processes);
  return { bytesMax, itemsMax: memory.maxItems };
}

export interface MemoryDeps
  extends MemoryReporterDeps, Pick<MemoryAllocatorDeps, 'askUsage' | 'proposeShares'> {
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly isRestoring: () => boolean;
  /** Gives replicas on different nodes different random sequences. */
  readonly seed: number;
}

export class Memory {
  /** Used only on the meta group's leader. */
  readonly allocator: MemoryAllocator;
  private settings: ClusterSettings;
  private readonly usage: MemoryUsage;
  private readonly reporter: MemoryReporter;
  private readonly proposer: ShareProposer;
  private readonly restore: RestoreAllowance;
  private polledAtMs: MonoMs = 0;
  private isMigratingSlots = false;
  private isCache = false;
  private shardCount = 1;
  private shardLeaseLimit: LeaseAmount | null = null;
  /**
   * Reallocation stays urgent until this time, because the memory used by a slot migration is returned in several
   * steps.
   */
  private migratesSlotsUntilMs: MonoMs = 0;

  constructor(private readonly deps: MemoryDeps) {
    const { metrics, host, nodeId } = deps;
    this.usage = new MemoryUsage(host, metrics, () => this.settings.evictionPolicy);
    this.reporter = new MemoryReporter(deps, this.usage, (report) => this.onReport(nodeId, report));
    this.proposer = new ShareProposer(host);
    this.restore = new RestoreAllowance(host);
    this.allocator = new MemoryAllocator({
      state: () => deps.view.state,
      nodes: () => deps.view.map.nodes,
      leadsMeta: () => deps.host.replica(META_GROUP)?.serves === true,
      effective: (limits) => this.restore.addTo(this.effective(limits)),
      askUsage: deps.askUsage,
      proposeShares: deps.proposeShares,
    });
    this.settings = clusterSettingsOf(deps.view.state);
    this.onMap(deps.view.state);
    registerMemoryGauges(metrics, host, () =>
      partOfMachineLimit(deps.view.state, nodeId, this.ownLimits.bytesMax),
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
    return this.restore.addTo(this.ownLimits);
  }

  /** The limit on leases, and on results, in each shard that this node leads. Null means none. */
  get leaseLimit(): LeaseAmount | null {
    return this.shardLeaseLimit;
  }

  /** What each of this node's shards holds. */
  get replicaMemory(): ReplicaMemory[] {
    return [...this.deps.host.shards()].flatMap((replica) => {
      const { group, charge, items, evictableBytes } = this.usage.rowOf(replica, this.polledAtMs);
      return { group, charge, items, evictableBytes };
    });
  }

  private get situation(): NodeSituation {
    return {
      shards: [...this.deps.host.shards()],
      limits: this.ownLimits,
      restoreLimits: this.isRestoring ? this.dividedLimits : null,
      hasLoader: this.deps.isRestoring() || (this.settings.readOnly?.writer ?? 0) !== 0,
      isCache: this.isCache,
    };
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
    this.proposer.onMap(state);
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
    this.reporter.reportSoon();
    this.allocator.waitForReports();
  }

  /** Until a shard has a budget, it may take an even part of the memory that is free. */
  private firstBytesMaxOf(kv: Kv): number {
    if (kv.budget.version > 0) return Infinity;
    let freeBytes = chargeBytesMax(this.dividedLimits) || Infinity;
    for (const replica of this.deps.host.shards()) freeBytes -= replica.kv.charge;
    return kv.charge + freeBytes / Math.max(1, this.shardCount);
  }

  private setLimits({ admission, group, kv }: ShardReplica): void {
    admission.outlook = {
      ...admission.outlook,
      leaseLimit: this.leaseLimit,
      firstBytesMax: this.firstBytesMaxOf(kv),
      possibleBudget: () => possibleBudgetOf(this.situation, this.shardCount, this.settings.evictionPolicy),
    };
    kv.keepsKeys = () =>
      this.isRestoring || this.restore.isCatchingUp(kv, this.proposer.shareOf(group), this.polledAtMs);
  }

  onRole({ group }: Replica): void {
    if (group === META_GROUP) this.reporter.reportSoon();
  }

  onShardRole(replica: ShardReplica): void {
    this.setLimits(replica);
    this.proposer.onShardRole(replica);
  }

  onReport(from: NodeId, report: MemoryReport): void {
    if (this.deps.host.replica(META_GROUP)?.raft.role !== 'leader') this.allocator.onLimits(from, report);
    else this.allocator.onReport(from, report, this.polledAtMs);
  }

  poll(nowMs: MonoMs): void {
    this.polledAtMs = nowMs;
    if (this.isMigratingSlots) this.migratesSlotsUntilMs = nowMs + PRESSURE_MS;
    const isUrgent = nowMs < this.migratesSlotsUntilMs;
    if (isUrgent) this.allocator.hurryUntil(this.migratesSlotsUntilMs);
    this.followRestore(nowMs);
    this.usage.measureDemands(this.isMigratingSlots, nowMs);
    this.updateOutlooks(isUrgent, nowMs);
    this.usage.observe(nowMs);
    this.proposer.poll(nowMs);
    this.reporter.reportIfDue(isUrgent, nowMs);
    if (this.proposer.hasShares) this.reporter.sendLimitsIfDue(nowMs);
    this.allocator.poll(nowMs);
  }

  private followRestore(nowMs: MonoMs): void {
    if (this.isRestoring) return this.restore.renew(this.shardCount, nowMs);
    if (!this.restore.end()) return;
    this.onLimitChange();
    // The shards that were filled last would seem to keep growing, and the others would evict keys for them.
    this.usage.forgetDemands();
  }

  private updateOutlooks(areBudgetsReduced: boolean, nowMs: MonoMs): void {
    const { situation } = this;
    const spareMemoryFor = findSpareMemory(situation, this.usage, nowMs);
    for (const replica of situation.shards) {
      const { outlook } = replica.admission;
      const reducedUntilMs = areBudgetsReduced ? nowMs + PRESSURE_MS : outlook.reducedUntilMs;
      replica.admission.outlook = { ...outlook, ...spareMemoryFor(replica), reducedUntilMs };
    }
  }

  private effective({ bytesMax, itemsMax }: NodeLimits): NodeLimits {
    const { memoryBytesMax, memoryItemsMax } = this.settings;
    return { bytesMax: lower(bytesMax, memoryBytesMax), itemsMax: lower(itemsMax, memoryItemsMax) };
  }
}

/** The lower of two limits, where 0 means no limit. */
function lower(a: number, b: number): number {
  return a === 0 ? b : b === 0 ? a : Math.min(a, b);
}
