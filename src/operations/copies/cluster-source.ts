/**
 * Reads from a Quorate cluster for a `Mirror`, which keeps a target in sync with it. The source's change feed
 * identifies the changed keys, and a shard whose changes were missed is copied again.
 *
 * A copy works by slot range, so it can miss keys that move between shards (a slot migration) while it runs. After the
 * copy, a probe therefore asks every shard to confirm that its change feed is up to date. If the feed showed no slot
 * migration, the copy is complete. Otherwise another copy is made, this time of all slots.
 */
import { ALL_SLOTS, SLOT_COUNT, type KeyPlacements, type SlotRange } from '../../foundation/base/index.js';
import { clockOffsetOf, type BulkClient } from '../../client/index.js';
import { lineOf } from '../bytes-text.js';
import { dataBySlot, type ExpectedData } from '../split-ahead.js';
import type { SourceEntry } from './copy-counts.js';
import { DATABASES, onTargetClock, type KeyPage } from './target.js';
import type { Mirror, SourceProgress, Source } from './mirror.js';
import { unacknowledgedAmong, untilPopsAreAcknowledged } from './unacknowledged-pops.js';
import { HistoryLost } from './source-history.js';
import { librariesIfAllowed, type SourceLibraries } from './libraries.js';

const PROBE_MS = 250;
/** A shard's rewind shows in the shard map, which may arrive this much later than the feed's notice of missed changes. */
const MAP_DELAY_MS = 1000;
/** How many keys of each shard's database are sampled to estimate its size. */
const SAMPLED_KEYS = 500;
/** Values of `EventType` in proto/quorate/v1/cache.proto. */
const EXPIRED = 4;
const EVICTED = 5;
const CLEARED = 6;

type Positions = Parameters<BulkClient['changes']>[0];

export interface ClusterSourceDeps {
  readonly bulk: BulkClient;
  sleep(ms: number): Promise<void>;
  note(line: string): void;
}

/** The copies that aren't known to be complete yet. */
interface OpenCopies {
  /** Whether the latest copy covers all slots. Such a copy doesn't depend on which shard owns which slots. */
  hasAllSlots: boolean;
  /** The placement rules when the copies started. Each rule keeps a prefix or database in one shard. */
  readonly placements: KeyPlacements;
  /** The time of the first probe after the copies finished. */
  probedAt: number;
}

export class ClusterSource implements Source {
  readonly name: string;
  /**
   * The cluster's ID, and then `SHARD.HISTORY` for each shard that has lost writes (docs/design/time.md#rewinds), or
   * `SHARD.?` for one that has had no known leader since the first contact. Its first known history is accepted. With more
   * than about 150 rewound shards, the text doesn't fit in the setting, and a restarted follower stops needlessly.
   */
  history: string | null = null;
  private isMapDue = false;
  private mirror: Mirror | null = null;
  /** How far the source's clock is ahead of the target's. */
  private aheadMs = 0;
  private hasNotedChanging = false;
  private positions: Positions = new Map();
  /** All changes up to this time have been received. In milliseconds since the epoch; null until a probe returns. */
  private completeAtMs: number | null = null;
  private copies: OpenCopies | null = null;

  constructor(private readonly deps: ClusterSourceDeps) {
    this.name = `cluster ${deps.bulk.clusterId}`;
  }

  /** Estimates how much data each slot will get in a cluster with these placements. */
  async measure(placements: KeyPlacements): Promise<ExpectedData[]> {
    const { bulk } = this.deps;
    const bytes = new Float64Array(SLOT_COUNT);
    for (const shard of bulk.shards) {
      const addDatabase = async (database: number): Promise<void> => {
        for (const { key, memoryBytes } of await bulk.sampleSizes(shard, database, SAMPLED_KEYS))
          (bytes[placements.slotOf(database, key)] as number) += memoryBytes;
      };
      await Promise.all(DATABASES.map(addDatabase));
    }
    return dataBySlot(bytes);
  }

  continueFrom(history: string): Promise<void> {
    this.history = history;
    return Promise.resolve().then(() => this.checkHistory());
  }

  private checkHistory(): void {
    const { bulk } = this.deps;
    const known = new Set(
      this.history?.split(' ') ?? [bulk.clusterId, ...bulk.shards.map(({ id }) => `${id}.?`)],
    );
    if (!known.has(bulk.clusterId)) throw new HistoryLost(this.name);
    for (const { id } of bulk.shards) {
      const history = bulk.historyOf(id);
      if (history === null) continue;
      const isFirstSeen = known.delete(`${id}.?`);
      if (history === 0 || known.has(`${id}.${history}`)) continue;
      if (!isFirstSeen) throw new HistoryLost(this.name);
      known.add(`${id}.${history}`);
    }
    this.history = [...known].join(' ');
  }

  async feed(mirror: Mirror, position: unknown, signal: AbortSignal): Promise<never> {
    const { bulk } = this.deps;
    const positions: Positions = new Map(position as Positions | null);
    Object.assign(this, { positions, completeAtMs: null, copies: null, mirror });
    await bulk.syncClock();
    signal.throwIfAborted();
    this.checkHistory();
    this.aheadMs = clockOffsetOf(bulk.clusterMs, mirror.target.nowMs, mirror.target.nowMs);
    let needsFirstCopy = positions.size === 0;
    let epoch = 0;
    let failure: Error | null = null;
    let isPaused = false;
    const stream = bulk.changes(positions, {
      onChanges: ({ shard: id, events, resync, migrated, position: reached }) => {
        epoch = Math.max(epoch, reached.epoch);
        for (const { type, database, key } of events) if (type !== CLEARED) mirror.onChanged(database, key);
        if (resync || events.some(({ type }) => type !== EXPIRED && type !== EVICTED))
          mirror.onWritten(this.completeAtMs ?? 0);
        // A flush clears only this source shard's slots. The target's shards may have different ranges, so the slots
        // are copied again instead of repeating the flush.
        const isFlushed = events.some(({ type }) => type === CLEARED);
        this.isMapDue ||= resync;
        if (resync)
          this.deps.note(
            `source shard ${id} no longer has all the changes that this cluster needs, so it is being copied again`,
          );
        const shard = bulk.mapVersion < epoch ? undefined : bulk.shards.find((known) => known.id === id);
        if (migrated && this.copies?.hasAllSlots === false) this.copy(mirror, ALL_SLOTS);
        else if ((resync || isFlushed) && !needsFirstCopy) this.copy(mirror, shard ?? ALL_SLOTS);
        isPaused = mirror.isFull;
        if (isPaused) stream.close();
      },
      onComplete: (completeAt) => {
        this.completeAtMs = bulk.wallMsOf(completeAt);
        const { copies } = this;
        if (needsFirstCopy) this.copy(mirror, ALL_SLOTS);
        needsFirstCopy = false;
        if (copies === null || completeAt < copies.probedAt || bulk.mapVersion < epoch) return;
        this.copies = null;
        if (!bulk.placements.hasSlotsOf(copies.placements)) this.copy(mirror, ALL_SLOTS);
      },
      onFailure: (error) => (failure = error),
    });
    signal.addEventListener('abort', () => stream.close());
    stream.open();
    for (;;) {
      await this.deps.sleep(PROBE_MS);
      signal.throwIfAborted();
      if (failure !== null) throw failure as Error;
      this.checkHistory();
      if (!isPaused) {
        const probedAt = stream.probe([]);
        if (this.copies?.probedAt === Infinity && !mirror.isScanning) this.copies.probedAt = probedAt;
      } else if (!mirror.isFull) {
        isPaused = false;
        stream.open();
      }
    }
  }

  /** Makes the target's keys in these slots match the source's. */
  private copy(mirror: Mirror, slots: SlotRange): void {
    const { bulk } = this.deps;
    this.copies ??= { hasAllSlots: false, placements: bulk.placements, probedAt: Infinity };
    this.copies.hasAllSlots = slots === ALL_SLOTS;
    this.copies.probedAt = Infinity;
    // Delete the keys that the source doesn't have. If there are placement rules, check all slots, because a key may be
    // in a different shard than its hash slot suggests.
    mirror.prune(bulk.placements.isEmpty ? slots : ALL_SLOTS);
    mirror.copy(`slots ${slots.firstSlot} to ${slots.lastSlot}`, this.acknowledgedPagesOf(slots));
  }

  /** A scan can't find a queue that unacknowledged pops have emptied. The feed reports the pops that come later. */
  private async *acknowledgedPagesOf(slots: SlotRange): AsyncGenerator<KeyPage> {
    for (const database of DATABASES) {
      await untilPopsAreAcknowledged(this.deps, database);
      for await (const keys of this.deps.bulk.keysOf(slots, database)) yield { database, keys };
    }
  }

  async read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]> {
    const { mirror } = this;
    const states = await this.deps.bulk.read(database, keys, (key) => {
      if (!this.hasNotedChanging)
        this.deps.note(
          `the large value of ${lineOf(key.subarray(0, 60))} changes faster than it can be read; trying again`,
        );
      this.hasNotedChanging = true;
      mirror?.defer(database, key);
    });
    // If the source were lost now, the target must still have the elements that no client has received.
    const unacknowledged = await unacknowledgedAmong(this.deps, database, states);
    while (this.isMapDue) {
      this.isMapDue = false;
      await this.deps.sleep(MAP_DELAY_MS);
    }
    this.checkHistory();
    for (const { key } of unacknowledged) mirror?.defer(database, key);
    return onTargetClock(
      states.filter((state) => !unacknowledged.has(state)),
      this.aheadMs,
    );
  }

  async libraries(): Promise<SourceLibraries> {
    const libraries = await librariesIfAllowed(this.deps.bulk);
    this.checkHistory();
    return libraries;
  }

  progress(): SourceProgress | null {
    const { completeAtMs, copies, positions } = this;
    return completeAtMs === null || copies !== null ? null : { position: [...positions], completeAtMs };
  }
}
