/**
 * The coordinator's history of the leaders' reports: each shard's sustained load, and how long it has been busy or
 * quiet. Pure.
 */
import {
  areSameSlots,
  hasSlot,
  hasSlots,
  slotCountOf,
  Trend,
  type Slot,
  type SlotRange,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import type { MetaShard, MetaState } from '../../meta/index.js';
import type { ShardUsage, SplitPoint } from '../../../foundation/ports/index.js';
import { clusterSettingsOf, type ClusterSettings } from '../../../foundation/settings/index.js';
import type { LoadSpread } from '../../../foundation/topology/index.js';
import { splitPoints } from '../planning/slot-migration-requests.js';

/** Load is measured this many times in each `loadWindowMs`. */
export const STEPS_PER_WINDOW = 6;
/** A merged shard must stay below this fraction of the split thresholds. */
const MERGE_RATIO = 1 / 4;
/**
 * Shards are split earlier if that gives an empty node a replica. The size and load thresholds for such a split are
 * these fractions of the usual ones.
 */
export const SPREAD_BYTES_RATIO = 1 / 16;
export const SPREAD_LOAD_RATIO = 1 / 4;

/** The highest value that `tooLargeBytes` returns. It is 1 GiB below the maximum shard size. */
const WARNING_BYTES_MAX = 2.5 * 1024 ** 3;

/** The size at which a shard counts as too large, because it should have been split long ago. */
export function tooLargeBytes({ splitBytes }: ClusterSettings): number {
  return Math.min(2 * splitBytes, WARNING_BYTES_MAX);
}

export interface LeaderReport {
  readonly node: NodeId;
  readonly shards: readonly ShardUsage[];
}

/**
 * Returns the split point that comes closest to halving the slots' total weight (their load or their size). Leaders
 * include it in their reports. If one slot has most of the weight, the first split leaves it at one end of a shard, and
 * a second split gives it its own shard.
 */
export function splitPointOf(range: SlotRange, weights: ReadonlyMap<Slot, number>): SplitPoint {
  if (slotCountOf(range) < 2) return { slot: range.firstSlot, smallerPercent: 0, largestSlotPercent: 100 };
  const [slot = 0] = splitPoints(range, (each) => weights.get(each) ?? 0, 2);
  let [below, above, largest] = [0, 0, 0];
  for (const [each, weight] of weights) {
    if (!hasSlot(range, each)) continue;
    if (each < slot) below += weight;
    else [above, largest] = [above + weight, Math.max(largest, weight)];
  }
  const percentOf = (weight: number): number => Math.round((100 * weight) / Math.max(1, below + above));
  return { slot, smallerPercent: percentOf(Math.min(below, above)), largestSlotPercent: percentOf(largest) };
}

/** Tracks how long a condition has held. */
export class Streak {
  private sinceMs: MonoMs | null = null;
  /** Negative while the condition doesn't hold. */
  lengthMs = -1;

  update(holds: boolean, nowMs: MonoMs): void {
    this.sinceMs = holds ? (this.sinceMs ?? nowMs) : null;
    this.lengthMs = this.sinceMs === null ? -1 : nowMs - this.sinceMs;
  }
}

/**
 * Each node's recent load levels. A level is the node's load divided by its fair share. Several levels are kept because
 * a single measurement is off by a few percent. In any one round, some nodes of a large cluster would look busier than
 * they are.
 */
export class LevelHistories {
  private levels = new Map<NodeId, number[]>();

  constructor(private readonly steps: number) {}

  add(spread: LoadSpread): void {
    const next = (node: NodeId): number[] =>
      [...(this.levels.get(node) ?? []), spread.levelOf(node)].slice(-this.steps);
    this.levels = new Map(spread.ranked.map((node) => [node, next(node)]));
  }

  /** The nodes that are above this level both now and on average. */
  nodesAbove(level: number): Set<NodeId> {
    const isAbove = (levels: readonly number[]): boolean =>
      (levels.at(-1) ?? 0) > level && levels.reduce((sum, each) => sum + each, 0) > level * levels.length;
    return new Set([...this.levels].flatMap(([node, levels]) => (isAbove(levels) ? node : [])));
  }
}

/** One shard's history. It starts over when the shard's slots change. */
export class ShardHistory {
  /** The median over the last window, in key operations per second, so that short bursts are ignored. */
  load = 0;
  private readonly size = new Trend();
  readonly known = new Streak();
  /**
   * `hot`: above the load threshold for a split. `busy`: above the lower threshold that applies if a split would give
   * an empty node a replica.
   */
  readonly hot = new Streak();
  readonly busy = new Streak();
  /**
   * How long this shard and the next one together have been far below the split thresholds (`small`), and far below the
   * lower thresholds for filling empty nodes (`tiny`).
   */
  readonly smallWithNext = new Streak();
  readonly tinyWithNext = new Streak();
  /** How long the shard's leader has been on a node other than the preferred one. */
  readonly displaced = new Streak();
  leaderMovedAtMs: MonoMs = -Infinity;
  blockReportedAtMs: MonoMs = -Infinity;
  private samples: number[] = [];

  constructor(
    public shard: MetaShard,
    public leader: NodeId,
    public usage: ShardUsage,
  ) {}

  /** How fast the shard grew between its last two reports. */
  get growthBytesPerMs(): number {
    return this.size.latestPerMs;
  }

  get isMeasured(): boolean {
    return this.samples.length === STEPS_PER_WINDOW;
  }

  update(state: MetaState, nowMs: MonoMs): void {
    const { samplesKeys, splitLoad } = clusterSettingsOf(state);
    const { usage } = this;
    if (!samplesKeys) this.samples = [];
    else if (usage.isMeasured) this.samples = [...this.samples, usage.load].slice(-STEPS_PER_WINDOW);
    const sorted = this.samples.toSorted((a, b) => a - b);
    const middle = (sorted.length - 1) / 2;
    const load = ((sorted[Math.floor(middle)] ?? 0) + (sorted[Math.ceil(middle)] ?? 0)) / 2;
    this.load = load;
    this.size.add(usage.bytes, nowMs);
    this.known.update(true, nowMs);
    this.hot.update(load >= splitLoad, nowMs);
    this.busy.update(load >= splitLoad * SPREAD_LOAD_RATIO, nowMs);
    this.displaced.update(this.leader !== this.shard.replicas[0]?.node, nowMs);
  }

  compareWith(next: ShardHistory, state: MetaState, nowMs: MonoMs): void {
    const { splitBytes, splitLoad } = clusterSettingsOf(state);
    const isBelow = (bytes: number, load: number): boolean =>
      this.isMeasured &&
      next.isMeasured &&
      this.usage.bytes + next.usage.bytes < bytes * MERGE_RATIO &&
      this.load + next.load < load * MERGE_RATIO;
    this.smallWithNext.update(isBelow(splitBytes, splitLoad), nowMs);
    this.tinyWithNext.update(isBelow(splitBytes * SPREAD_BYTES_RATIO, splitLoad * SPREAD_LOAD_RATIO), nowMs);
  }
}

export class LoadHistories {
  private readonly histories = new Map<GroupId, ShardHistory>();

  /**
   * Adds a round of reports. Returns the shards that have slots, sorted by slot. Returns null if any of them has no
   * report, has reports from several leaders, or was reported with different slots.
   */
  add(state: MetaState, reports: readonly LeaderReport[], nowMs: MonoMs): ShardHistory[] | null {
    const rows = new Map<GroupId, { readonly node: NodeId; readonly usage: ShardUsage } | null>();
    for (const { node, shards } of reports)
      for (const usage of shards) rows.set(usage.shard, rows.has(usage.shard) ? null : { node, usage });
    const shards = state.shards.filter(hasSlots).sort((a, b) => a.firstSlot - b.firstSlot);
    const ids = new Set(shards.map(({ id }) => id));
    for (const id of this.histories.keys()) if (!ids.has(id)) this.histories.delete(id);
    const updated: ShardHistory[] = [];
    for (const shard of shards) {
      const row = rows.get(shard.id) ?? null;
      if (row === null || !areSameSlots(row.usage, shard)) continue;
      let history = this.histories.get(shard.id);
      if (history === undefined || !areSameSlots(history.shard, shard))
        this.histories.set(shard.id, (history = new ShardHistory(shard, row.node, row.usage)));
      history.shard = shard;
      history.leader = row.node;
      history.usage = row.usage;
      history.update(state, nowMs);
      updated.push(history);
    }
    if (updated.length < shards.length) return null;
    for (const [at, next] of updated.slice(1).entries()) updated[at]?.compareWith(next, state, nowMs);
    return updated;
  }
}
