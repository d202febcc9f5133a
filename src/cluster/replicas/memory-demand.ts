/**
 * Measures how much a shard would gain from more memory: how fast data comes in, and what its least valuable keys are
 * worth (docs/design/memory.md#shares). Followers measure too, because they may become the leader.
 */
import type { MonoMs } from '../../foundation/base/index.js';
import type { MemoryRow } from '../../replication/codec/index.js';
import { STEP_RATIO } from '../coordinator/index.js';
import type { AdmissionReport } from '../../replication/shard-replica/index.js';
import type { Kv } from '../../shard/kv/index.js';

/** The intake is about what was added in this time. Older additions fade. */
const INTAKE_MS = 10_000;

/** A value counts only once it has lasted this long, so that one unlucky sample doesn't move memory. */
const VALUE_MS = 4000;

type Flow = Pick<MemoryRow, 'intakeBytes' | 'intakeItems' | 'evictedBytes' | 'evictedItems'>;

/** How much a total has grown recently. */
class RecentGrowth {
  private total: number | null = null;
  private sum = 0;

  /** `fading` is the part of the earlier growth that still counts. */
  update(total: number, fading: number): number {
    this.sum = Math.max(0, this.sum * fading + total - (this.total ?? total));
    this.total = total;
    return Math.round(this.sum);
  }

  /** The change up to the next total doesn't count. */
  skip(): void {
    this.total = null;
  }
}

export class MemoryDemand {
  /** See `MemoryRow`. */
  evictionValue = Infinity;
  offerValue = Infinity;
  valuedAtMs: MonoMs = -Infinity;
  flow: Flow = { intakeBytes: 0, intakeItems: 0, evictedBytes: 0, evictedItems: 0 };
  private samples: { readonly atMs: MonoMs; readonly eviction: number; readonly offer: number }[] = [];
  private measuredAtMs: MonoMs = 0;
  private readonly intakeBytes = new RecentGrowth();
  private readonly intakeItems = new RecentGrowth();
  private readonly evictedBytes = new RecentGrowth();
  private readonly evictedItems = new RecentGrowth();

  measureFlow(
    memory: Kv,
    evicted: AdmissionReport['evicted'],
    isMigratingSlots: boolean,
    nowMs: MonoMs,
  ): void {
    const fading = Math.exp((this.measuredAtMs - nowMs) / INTAKE_MS);
    this.measuredAtMs = nowMs;
    // A slot migration's keys have their own memory. As intake, they would make other shards evict after it has ended.
    if (isMigratingSlots) {
      this.intakeBytes.skip();
      this.intakeItems.skip();
    }
    this.flow = {
      intakeBytes: this.intakeBytes.update(memory.charge + evicted.bytes, fading),
      intakeItems: this.intakeItems.update(memory.itemCount + evicted.items, fading),
      evictedBytes: this.evictedBytes.update(evicted.bytes, fading),
      evictedItems: this.evictedItems.update(evicted.items, fading),
    };
  }

  measureValues({ evictor, charge, itemCount, budget }: Kv, nowMs: MonoMs): void {
    this.valuedAtMs = nowMs;
    const isLimitedByItems =
      itemCount / (budget.itemsMax || Infinity) > charge / (budget.bytesMax || Infinity);
    const valueOf = (ratio: number): number =>
      (isLimitedByItems
        ? evictor?.marginalValue(nowMs, 0, itemCount * ratio)
        : evictor?.marginalValue(nowMs, charge * ratio, 0)) ?? Infinity;
    this.samples = this.samples.filter(({ atMs }) => nowMs - atMs < VALUE_MS);
    // After giving up one step, the shard would evict the second. If only the first were cheap, it would then outbid the
    // shard that took it, and the memory would go back and forth.
    this.samples.push({ atMs: nowMs, eviction: valueOf(STEP_RATIO), offer: valueOf(2 * STEP_RATIO) });
    this.evictionValue = Math.min(...this.samples.map(({ eviction }) => eviction));
    this.offerValue = Math.max(...this.samples.map(({ offer }) => offer));
  }
}
