/**
 * Measures each shard that this node leads: its load, its size, and the slot at which a split would halve it. The
 * results are used for balancing and for advice to the operator (docs/design/moving-keys.md#balancing). Load comes from the
 * key sampler, so measuring it adds no work to commands.
 */
import {
  activeLinks,
  ByteWriter,
  hasSlots,
  keysToPlace,
  NO_PLACEMENTS,
  recentLinks,
  type GroupId,
  type LinkedKeys,
  type MetricsRegistry,
  type MonoMs,
  type Slot,
  type SlotRange,
} from '../../foundation/base/index.js';
import {
  SPREAD_BYTES_RATIO,
  SPREAD_LOAD_RATIO,
  splitPointOf,
  STEPS_PER_WINDOW,
  tooLargeBytes,
} from '../../cluster/coordinator/index.js';
import type { Dispatcher } from '../gateway/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import { encodeAddLinks, type KeySampler } from '../../shard/kv/index.js';
import type { Clock, ShardUsage, SplitPoint } from '../../foundation/ports/index.js';
import { clusterSettingsOf, type ClusterSettings } from '../../foundation/settings/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import { estimateSlotSizes } from './slot-sizes.js';

export interface ShardUsageDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly view: Pick<ClusterView, 'state' | 'map'>;
  readonly dispatcher: Pick<Dispatcher, 'askShard'>;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
}

type SlotWeights = ReadonlyMap<Slot, number>;

/** Measurements of a shard since this node became its leader. */
interface Tenure {
  readonly sinceMs: MonoMs;
  /** Key operations per second in the last step (a sixth of `loadWindowMs`). Null until a full step has passed. */
  load: number | null;
  sizes: { readonly atMs: MonoMs; readonly range: SlotRange; readonly point: SplitPoint | undefined } | null;
}

export class ShardMeter {
  private readonly tenures = new WeakMap<ShardReplica, Tenure>();
  /** Per-slot access counts for each step in the last window, oldest first. */
  private readonly steps: SlotWeights[] = [];
  private stepBeganMs: MonoMs | null = null;

  constructor(
    private readonly deps: ShardUsageDeps,
    private readonly sampler: KeySampler,
  ) {
    deps.metrics.gaugeValue(
      'shards_too_large',
      'Shards led by this node that are approaching the size limit: they hold twice `shards.splitBytes` or 2.5 GiB, whichever is less',
      () => {
        const bytesMin = tooLargeBytes(this.settings);
        return this.led().filter(({ kv }) => kv.charge >= bytesMin).length;
      },
    );
  }

  poll(nowMs: MonoMs): void {
    const { loadWindowMs, splitBytes, splitsAutomatically } = this.settings;
    const sampledBytesMin = splitBytes * (splitsAutomatically ? SPREAD_BYTES_RATIO : 1);
    let hasSampled = false;
    for (const replica of this.deps.host.shards()) {
      const { kv } = replica;
      this.sendReadLinks(replica);
      let tenure = this.tenures.get(replica);
      if (!replica.serves) {
        if (tenure !== undefined) this.tenures.delete(replica);
        continue;
      }
      if (tenure === undefined)
        this.tenures.set(replica, (tenure = { sinceMs: nowMs, load: null, sizes: null }));
      const { sizes } = tenure;
      const isDue = sizes?.range !== kv.ownership || nowMs - sizes.atMs >= loadWindowMs;
      if (kv.charge < sampledBytesMin) tenure.sizes = null;
      // Sampling a shard takes a few milliseconds, so each poll samples only one.
      else if (isDue && !hasSampled) {
        hasSampled = true;
        const range = kv.ownership;
        const slots = estimateSlotSizes(replica.kv, range.placements);
        const point = splitPointOf(range, new Map(slots.map(({ slot, memoryBytes }) => [slot, memoryBytes])));
        tenure.sizes = { atMs: nowMs, range, point };
      }
    }
    this.stepBeganMs ??= nowMs;
    if (nowMs - this.stepBeganMs >= loadWindowMs / STEPS_PER_WINDOW) this.endStep(this.stepBeganMs, nowMs);
  }

  usage(): ShardUsage[] {
    const { samplesKeys, splitLoad } = this.settings;
    return this.led().flatMap((replica) => {
      const { kv } = replica;
      if (!hasSlots(kv.ownership)) return [];
      const { ownership } = kv;
      const tenure = this.tenures.get(replica);
      const load = samplesKeys ? (tenure?.load ?? null) : null;
      return {
        shard: replica.group,
        firstSlot: ownership.firstSlot,
        lastSlot: ownership.lastSlot,
        bytes: kv.charge,
        isMeasured: load !== null,
        load: load ?? 0,
        byLoad:
          (load ?? 0) < splitLoad * SPREAD_LOAD_RATIO ? undefined : splitPointOf(ownership, this.uses()),
        bySize: tenure?.sizes?.range === ownership ? tenure.sizes.point : undefined,
        links: linksOf(replica),
      };
    });
  }

  private endStep(beganMs: MonoMs, nowMs: MonoMs): void {
    const uses = this.sampler.takeSlotUses();
    this.stepBeganMs = nowMs;
    if (this.steps.push(uses) > STEPS_PER_WINDOW) this.steps.shift();
    const sums = new Map<number, number>();
    for (const [slot, count] of uses) {
      const shard = this.deps.view.map.shardIdOfSlot(slot);
      sums.set(shard, (sums.get(shard) ?? 0) + count);
    }
    for (const replica of this.led()) {
      this.dropExpiredLinks(replica);
      const tenure = this.tenures.get(replica);
      if (tenure !== undefined && tenure.sinceMs <= beganMs)
        tenure.load = Math.round((1000 * (sums.get(replica.group) ?? 0)) / (nowMs - beganMs));
    }
  }

  /** Per-slot access counts in the last window. */
  private uses(): SlotWeights {
    const sums = new Map<Slot, number>();
    for (const step of this.steps)
      for (const [slot, count] of step) sums.set(slot, (sums.get(slot) ?? 0) + count);
    return sums;
  }

  /**
   * Keys are *linked* if a script needs them in one shard, and a split must not separate them. Reads don't go through the
   * log, so this sends a separate command to record the links that reads have found. If the command fails, the next
   * such read finds the links again.
   */
  private sendReadLinks({ group, kv }: ShardReplica): void {
    const links = kv.takeReadLinks() ?? null;
    if (links !== null) this.addLinks(group, links);
  }

  /** A link has parts of key names, which erasure can't remove while it is stored. Any `addLinks` drops the expired ones. */
  private dropExpiredLinks(replica: ShardReplica): void {
    const links = replica.kv.links;
    if (recentLinks(links, replica.logTimeMs()).length < links.length) this.addLinks(replica.group, []);
  }

  private addLinks(group: GroupId, links: readonly LinkedKeys[]): void {
    const w = new ByteWriter(256);
    encodeAddLinks(w, links);
    this.deps.dispatcher.askShard(group, w.view(), () => undefined);
  }

  private led(): ShardReplica[] {
    return [...this.deps.host.shards()].filter((replica) => replica.serves);
  }

  private get settings(): ClusterSettings {
    return clusterSettingsOf(this.deps.view.state);
  }
}

/**
 * A shard's key links that haven't expired. The shard itself expires links by the timestamps of its log entries, which
 * don't advance while it is idle. This function therefore checks each link's age against the log clock.
 */
export function linksOf(replica: ShardReplica): ShardUsage['links'] {
  const { kv } = replica;
  return activeLinks(kv.links, kv.ownership.placements, replica.logTimeMs());
}

/** The slots of the placements that the shard's requests have recently needed. */
export function neededSlotsOf(replica: ShardReplica): Slot[] {
  const { kv } = replica;
  const { placements } = kv.ownership;
  const slotsOf = (link: LinkedKeys): Slot[] =>
    keysToPlace(link, link.isPlaced ? NO_PLACEMENTS : placements).flatMap(
      (keys) => (placements.findWider(keys) ?? placements.find(keys))?.slot ?? [],
    );
  return [...new Set(recentLinks(kv.links, replica.logTimeMs()).flatMap(slotsOf))];
}
