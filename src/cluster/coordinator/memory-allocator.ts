/**
 * Collects the nodes' memory reports on the meta group's leader, and decides when to divide the memory among the shards
 * again (docs/design/memory.md#shares). memory-shares.ts computes the shares.
 */
import { hasSlots, type GroupId, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { MemoryReport } from '../../replication/codec/index.js';
import { isRetired, type MetaShard, type MetaState, type NewShare } from '../meta/index.js';
import { SHARD_BYTES_MAX } from '../../shard/store/index.js';
import { SlotMigrationMemory, type SlotMigrationMemoryDeps } from './copy-memory.js';
import {
  chargeBytesMax,
  isShortOfMemory,
  nextShares,
  shardsByMachine,
  type NodeLimits,
  type ShardUse,
  type ShareInputs,
} from './memory-shares.js';

const DIVIDE_MS = 30_000;
/** Delay between a change and the next reallocation. It is long enough for a new cluster's first reports to arrive. */
const SOON_MS = 1000;
/** Reallocation waits no longer than this for a node that doesn't report. */
const REPORT_WAIT_MS_MAX = 10_000;
/**
 * For this long after a shard ran short of memory, it counts as under pressure and the coordinator reallocates quickly.
 */
export const PRESSURE_MS = 3000;

export interface MemoryAllocatorDeps extends Pick<SlotMigrationMemoryDeps, 'state' | 'askUsage'> {
  readonly leadsMeta: () => boolean;
  /** The nodes that are expected to report. */
  readonly nodes: () => readonly { readonly id: NodeId }[];
  /** Applies the cluster's limits to a node's own. */
  readonly effective: (limits: NodeLimits) => NodeLimits;
  readonly proposeShares: (seen: number, shares: readonly NewShare[], done: () => void) => void;
}

export class MemoryAllocator {
  readonly slotMigration: SlotMigrationMemory;
  /** The nodes' limits. They are collected before this node leads, because a node may be down by then. */
  private readonly limits = new Map<NodeId, NodeLimits>();
  /** The nodes that have reported to this node as the leader, and their shards' reports. */
  private readonly reporters = new Set<NodeId>();
  private readonly uses = new Map<GroupId, ShardUse>();
  private leadsMetaSinceMs: MonoMs = -1;
  private divideAtMs: MonoMs = 0;
  private isDividing = false;
  private polledAtMs: MonoMs = 0;
  private urgentUntilMs: MonoMs = 0;
  private isDivisionUrgent = false;
  private waitsUntilMs: MonoMs = 0;

  constructor(private readonly deps: MemoryAllocatorDeps) {
    this.slotMigration = new SlotMigrationMemory({
      state: deps.state,
      inputsOf: (state) => this.inputsOf(state),
      useOf: (group) => this.uses.get(group),
      askUsage: deps.askUsage,
    });
  }

  /** The memory used by a shard's items, as reported by its leader, or 0 if there is no report. */
  chargeOf(group: GroupId): number {
    return this.uses.get(group)?.charge ?? 0;
  }

  /** False if one of the shard's nodes is known to run out of memory before the shard reaches `SHARD_BYTES_MAX`. */
  mayBecomeFull({ replicas }: MetaShard): boolean {
    return replicas.every(({ node }) => {
      const limits = this.limits.get(node);
      return (
        limits === undefined || (chargeBytesMax(this.deps.effective(limits)) || Infinity) >= SHARD_BYTES_MAX
      );
    });
  }

  onMap(state: MetaState): void {
    for (const group of this.uses.keys()) if (isRetired(state, group)) this.uses.delete(group);
    this.divideSoon();
  }

  /** Until this time, every report triggers a reallocation. */
  hurryUntil(untilMs: MonoMs): void {
    this.urgentUntilMs = Math.max(this.urgentUntilMs, untilMs);
  }

  /** Postpones even an urgent reallocation, while the nodes send new reports. */
  waitForReports(): void {
    this.waitsUntilMs = this.polledAtMs + SOON_MS;
  }

  onLimits(from: NodeId, { bytesMax, itemsMax }: NodeLimits): void {
    const known = this.limits.get(from);
    if (known?.bytesMax !== bytesMax || known.itemsMax !== itemsMax) this.divideSoon();
    this.limits.set(from, { bytesMax, itemsMax });
  }

  onReport(from: NodeId, report: MemoryReport, nowMs: MonoMs): void {
    const { rows } = report;
    this.onLimits(from, report);
    if (!this.reporters.has(from)) this.divideSoon();
    this.reporters.add(from);
    for (const row of rows) this.uses.set(row.group, row);
    if (rows.some(isShortOfMemory)) this.hurryUntil(nowMs + PRESSURE_MS);
    this.isDivisionUrgent ||= nowMs < this.urgentUntilMs;
  }

  poll(nowMs: MonoMs): void {
    this.polledAtMs = nowMs;
    if (!this.deps.leadsMeta()) {
      if (this.leadsMetaSinceMs >= 0) this.forget();
      return;
    }
    if (this.leadsMetaSinceMs < 0) {
      this.leadsMetaSinceMs = nowMs;
      this.divideAtMs = 0;
    }
    if (this.divideAtMs === 0) this.divideAtMs = nowMs + SOON_MS;
    if ((nowMs < this.divideAtMs && !this.isDivisionUrgent) || this.isDividing) return;
    if (nowMs < this.waitsUntilMs) return;
    const state = this.deps.state();
    const inputs = this.inputsOf(state);
    if (inputs === null) return;
    this.divideAtMs = nowMs + DIVIDE_MS;
    this.isDivisionUrgent = false;
    const shares = nextShares(this.slotMigration.withCopy(inputs));
    if (shares.length === 0) return;
    this.isDividing = true;
    this.deps.proposeShares(state.mapVersion, shares, () => {
      this.isDividing = false;
    });
  }

  private divideSoon(): void {
    this.divideAtMs = Math.min(this.divideAtMs, 0);
  }

  /** Returns null until all nodes have reported, nothing is missing without the others, or the wait has timed out. */
  private inputsOf(state: MetaState): ShareInputs | null {
    const nodes = this.deps.nodes();
    const isComplete =
      nodes.every(({ id }) => this.reporters.has(id)) ||
      (nodes.every(({ id }) => this.limits.has(id)) &&
        state.shards.every((shard) => !hasSlots(shard) || this.uses.has(shard.id)));
    const hasWaited =
      this.leadsMetaSinceMs >= 0 && this.polledAtMs - this.leadsMetaSinceMs >= REPORT_WAIT_MS_MAX;
    if (!isComplete && !hasWaited) return null;
    const limits = new Map([...this.limits].map(([node, own]) => [node, this.deps.effective(own)]));
    return { shards: shardsByMachine(state, limits), shares: state.shares, limits, uses: this.uses };
  }

  private forget(): void {
    this.leadsMetaSinceMs = -1;
    this.slotMigration.forget();
    this.reporters.clear();
    this.uses.clear();
  }
}
