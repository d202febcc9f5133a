/**
 * Measures how close this node is to each limit at which it would reject writes, and how fast it is getting closer
 * (docs/design/memory.md#limits-and-forecasts). Followers measure too, so that a leader change loses no history.
 *
 * A slot's size comes from a sample of keys, because exact counters would add work to every write. A sample would miss one
 * long list among many small keys, so collections of 1 MiB or more are counted exactly. Metrics and events name a slot but
 * not its placement, because their readers may not be allowed to see key prefixes.
 */
import {
  hasSlot,
  hasSlots,
  Trend,
  TREND_HISTORY_MS,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
  type Slot,
} from '../../foundation/base/index.js';
import {
  chargeBytesMax,
  SPREAD_BYTES_RATIO,
  STEPS_PER_WINDOW,
  tooLargeBytes,
} from '../../cluster/coordinator/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Kv } from '../../shard/kv/index.js';
import type { Host } from '../../replication/host/index.js';
import { SHARD_BYTES_MAX } from '../../shard/store/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import { openSlotMigration, SHARDS_MAX } from '../../cluster/meta/index.js';
import type { LimitUsage } from '../../foundation/ports/index.js';
import { partsOfCharge, type Memory } from '../../cluster/replicas/index.js';
import { clusterSettingsOf, type NodeSettings } from '../../foundation/settings/index.js';
import { withTimeLeft } from './forecasts.js';
import { findLargeSlots, type LargeSlot } from './slot-sizes.js';

const HOUR_MS = 3_600_000;
/** The log and the checkpoints grow for minutes before they are truncated. */
const DISK_WINDOW_MS_MIN = HOUR_MS / 4;
const DISK_HISTORY_MS = 6 * HOUR_MS;
/** The sample of keys can't measure a slot with less than this fraction of its shard. */
const SLOT_RATIO_MIN = 1 / 16;
/** A peak above this fraction of the limit was an incident and not a normal cycle, so it must not hide the next rise. */
const INCIDENT_RATIO = 3 / 4;

export interface LimitMeterDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'shards'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly metrics: MetricsRegistry;
  readonly memory: Pick<Memory, 'ownLimits'>;
  readonly settings: Pick<NodeSettings, 'storage' | 'processes'>;
}

/** A limit's current usage, and the name of its history. */
type Reading = Pick<LimitUsage, 'kind' | 'used' | 'max'> & Partial<LimitUsage> & { readonly name: string };

interface History {
  readonly trend: Trend;
  readonly atMs: MonoMs;
  /** After an incident, the history starts over whenever the amount has halved. */
  readonly restartsBelow: number;
}

export class LimitMeter {
  private readonly trends = new Map<string, History>();
  private readonly samples = new WeakMap<
    ShardReplica,
    { readonly dueMs: MonoMs; readonly slots: LargeSlot[] }
  >();
  private measuredAtMs: MonoMs = -Infinity;
  /** How much more data that can't be evicted this node had room for, at the last measurement. */
  private freeBytes = Infinity;

  constructor(private readonly deps: LimitMeterDeps) {
    deps.metrics.gauge(
      'slot_seconds_left',
      'Estimated time until a growing slot or placement, which no split can divide, fills a shard on this node',
      () =>
        this.forecast(this.readSlots()).flatMap(({ slot, secondsLeft }) =>
          secondsLeft === undefined ? [] : [{ labels: { slot: String(slot) }, value: secondsLeft }],
        ),
    );
  }

  poll(nowMs: MonoMs): void {
    this.sampleNextShard(nowMs);
    const { loadWindowMs } = clusterSettingsOf(this.deps.view.state);
    if (nowMs - this.measuredAtMs < loadWindowMs / STEPS_PER_WINDOW) return;
    this.measuredAtMs = nowMs;
    this.freeBytes = Infinity;
    for (const { name, kind, used, max } of this.readNode()) {
      if (kind === 'memory') this.freeBytes = Math.max(0, max - used);
      // Other programs use the disk too, so only its free space shows how fast it fills.
      if (kind === 'disk') this.record(name, used - max, Infinity, nowMs, DISK_HISTORY_MS);
      else this.record(name, used, max, nowMs);
    }
    for (const [name, { atMs }] of this.trends) if (nowMs - atMs > TREND_HISTORY_MS) this.trends.delete(name);
  }

  usage(): LimitUsage[] {
    return this.forecast([...this.readNode(), ...this.readSlots()]);
  }

  private record(name: string, amount: number, max: number, nowMs: MonoMs, historyMs?: number): void {
    let { trend = new Trend(historyMs), restartsBelow = -Infinity } = this.trends.get(name) ?? {};
    if (amount < restartsBelow) [trend, restartsBelow] = [new Trend(historyMs), amount / 2];
    if (amount >= max * INCIDENT_RATIO) restartsBelow = amount / 2;
    trend.add(amount, nowMs);
    this.trends.set(name, { trend, atMs: nowMs, restartsBelow });
  }

  private forecast(readings: readonly Reading[]): LimitUsage[] {
    const { nodeId: node, view, settings } = this.deps;
    const { loadWindowMs } = clusterSettingsOf(view.state);
    return readings.map(({ name, ...reading }) => {
      const { kind, used, max } = reading;
      const sharers =
        (kind === 'memory' || kind === 'keys') && settings.processes !== 'auto' ? settings.processes : 1;
      const windowMsMin = kind === 'disk' ? DISK_WINDOW_MS_MIN : loadWindowMs;
      const perMs =
        this.trends.get(name)?.trend.sustainedPerMs(Math.max(0, max / sharers - used), windowMsMin) ?? 0;
      return withTimeLeft({
        node,
        shard: 0,
        slot: 0,
        prefix: '',
        ...reading,
        growthPerHour: Math.ceil(perMs * HOUR_MS),
      });
    });
  }

  private readNode(): Reading[] {
    const { host, view, memory, metrics, settings } = this.deps;
    const cluster = clusterSettingsOf(view.state);
    const shardCount = view.state.shards.filter(hasSlots).length;
    const unsplit: Reading[] = [];
    let [charge, bytes, items] = [0, 0, 0];
    for (const replica of host.shards()) {
      const own = memoryOf(replica);
      if (own === undefined || own.charge === 0) continue;
      const { group: shard } = replica;
      const used = this.unevictableBytes(replica, own);
      charge += own.charge;
      bytes += used;
      items += Math.round((own.itemCount * used) / own.charge);
      // Something keeps a shard of this size from splitting. If that is a large slot, the slot is reported instead.
      const isStuck =
        used >= tooLargeBytes(cluster) &&
        shard !== openSlotMigration(view.state)?.slotMigration.source &&
        !this.samples.get(replica)?.slots.some((slot) => slot.bytes > used / 2);
      if (isStuck || !cluster.splitsAutomatically || shardCount >= SHARDS_MAX)
        unsplit.push({ name: `shard ${shard}`, kind: 'shard', shard, used, max: SHARD_BYTES_MAX });
    }
    const reading = (kind: string, used: number, max: number): Reading[] =>
      max === 0 ? [] : [{ name: kind, kind, used, max }];
    const [free = 0] = metrics.gaugeValues('disk_free_bytes');
    const [reserve = 0] = metrics.gaugeValues('disk_reserve_bytes');
    return [
      ...reading('memory', bytes, chargeBytesMax(memory.ownLimits)),
      ...reading('keys', items, memory.ownLimits.itemsMax),
      ...(settings.storage === 'disk'
        ? reading('disk', charge, charge + Math.max(0, Math.floor(free - reserve)))
        : []),
      ...unsplit,
      ...reading('shards', shardCount, SHARDS_MAX),
    ];
  }

  private readSlots(): Reading[] {
    return [...this.deps.host.shards()].flatMap((replica) =>
      (this.samples.get(replica)?.slots ?? []).flatMap(({ bytes: used, ...large }) => {
        const own = memoryOf(replica);
        if (own === undefined || !hasSlot(own.ownership, large.slot)) return [];
        const max = this.slotBytesMax(used);
        return { name: nameOfSlot(large.slot), kind: 'slot', shard: replica.group, ...large, used, max };
      }),
    );
  }

  /** A slot must fit into its shard, and into the memory that this node's other data leaves for it. */
  private slotBytesMax(used: number): number {
    return Math.min(SHARD_BYTES_MAX, used + this.freeBytes);
  }

  /** Sampling a shard takes a few milliseconds, so each poll samples only the one that has waited longest. */
  private sampleNextShard(nowMs: MonoMs): void {
    const { loadWindowMs, splitBytes, evictionPolicy } = clusterSettingsOf(this.deps.view.state);
    const dueMsOf = (replica: ShardReplica): MonoMs => this.samples.get(replica)?.dueMs ?? 0;
    const due = [...this.deps.host.shards()].filter((replica) => dueMsOf(replica) <= nowMs);
    for (const replica of due.sort((a, b) => dueMsOf(a) - dueMsOf(b))) {
      const own = memoryOf(replica);
      if (own === undefined) continue;
      // The sample would attribute the memory of keys that are moving in or out to the shard's own slots.
      if (partsOfCharge(replica.kv, evictionPolicy).orphanedBytes > 0) continue;
      const bytesMin = Math.max(splitBytes * SPREAD_BYTES_RATIO, own.charge * SLOT_RATIO_MIN);
      const bytesMax = own.charge < bytesMin ? 0 : this.unevictableBytes(replica, own);
      const isSampled = bytesMax >= bytesMin;
      const found = isSampled ? findLargeSlots(replica.kv, own.ownership.placements, bytesMin) : [];
      const slots = found.map((large) => ({ ...large, bytes: Math.min(large.bytes, bytesMax) }));
      for (const { slot, bytes } of slots)
        this.record(nameOfSlot(slot), bytes, this.slotBytesMax(bytes), nowMs);
      const isSpread = isSampled && slots.length === 0;
      this.samples.set(replica, { slots, dueMs: nowMs + loadWindowMs / (isSpread ? 1 : STEPS_PER_WINDOW) });
      if (isSampled) return;
    }
  }

  /** Evictable keys make room for new writes, so they never cause a write to be rejected. */
  private unevictableBytes({ kv }: ShardReplica, { charge }: Kv): number {
    const { evictableBytes, orphanedBytes } = partsOfCharge(
      kv,
      clusterSettingsOf(this.deps.view.state).evictionPolicy,
    );
    return Math.max(0, charge - evictableBytes - orphanedBytes);
  }
}

/** The name omits the shard, so that a slot keeps its history after a split. */
function nameOfSlot(slot: Slot): string {
  return `slot ${slot}`;
}

function memoryOf({ kv, halt }: ShardReplica): Kv | undefined {
  return halt === null ? kv : undefined;
}
