/**
 * A watch over real feeds, while keys move at random. Shards apply each slot migration in any order, the node's map
 * lags, and the client resumes from its positions. test/sim/slot-migrations/watches.test.ts has whole clusters.
 */
import { expect, test } from 'vitest';

import { WatchedShard, WatchedShards } from '../../../../../src/server/api/grpc/watched-shards.js';
import {
  ByteWriter,
  decodeUtf8,
  encodeUtf8,
  hasKey,
  hasSlots,
  must,
  NO_PLACEMENTS,
  NO_SLOTS,
  Prng,
  SLOT_COUNT,
  slotCountOf,
  type GroupId,
  type KeyPlacements,
  type OwnedKeys,
  type SlotRange,
} from '../../../../../src/foundation/base/index.js';
import {
  positionsFromText,
  positionsToText,
  type PositionMessage,
  type ShardChangesMessage,
} from '../../../../../src/foundation/cache-codec/index.js';
import type { LocalState } from '../../../../../src/shard/kv/commands/command-context.js';
import { appendCommand, beginEntry, finishEntry } from '../../../../../src/shard/protocol/index.js';
import {
  createKv,
  decodeChanges,
  encodeChanges,
  type ChangesFilter,
  type Kv,
} from '../../../../../src/shard/kv/index.js';
import { ShardMap } from '../../../../../src/foundation/topology/index.js';
import { seedsToPlay } from '../../../../support/runner/run-length.js';
import { call } from '../../../shard/kv/kv-driver.js';

const KEYS = Array.from({ length: 12 }, (_, i) => `${i % 2 === 0 ? 'p' : 'k'}:${i}`);
const PLACED = { prefix: 'p:', isQueue: false };

interface Shard {
  readonly id: GroupId;
  readonly kv: Kv & LocalState;
  slots: SlotRange;
  epoch: number;
}

class Cluster {
  readonly shards = new Map<GroupId, Shard>();
  readonly maps: ShardMap[] = [];
  /** The versions of each key's events. */
  readonly history = new Map(KEYS.map((key) => [key, [] as number[]]));
  private placements: KeyPlacements = NO_PLACEMENTS;
  private routingVersion = 0;
  private lastId = 0;
  private steps = this.slotMigration();

  constructor(private readonly prng: Prng) {
    this.addShard({ firstSlot: 0, lastSlot: SLOT_COUNT - 1 });
    this.publish();
  }

  /** The write leaves no item behind, so a slot migration has nothing to copy. */
  write(key: string): void {
    const bytes = encodeUtf8(key);
    for (const { kv } of this.shards.values()) {
      if (!kv.state.ownsKey(bytes, 0, bytes.length)) continue;
      for (const command of [call('set', key, 'v'), call('del', key)]) {
        apply(kv, command);
        this.history.get(key)?.push(kv.lastVersion);
      }
    }
  }

  /** Returns whether a slot migration has just ended. */
  step(): boolean {
    if (this.steps.next().done !== true) return false;
    this.steps = this.slotMigration();
    return true;
  }

  /** Call this only between slot migrations. */
  retire(): void {
    for (const { id, slots } of this.shards.values()) if (!hasSlots(slots)) this.shards.delete(id);
    this.publish();
  }

  private *slotMigration(): Generator<void> {
    const { next, placements } = this.plan();
    const keysOf = (shard: Shard): OwnedKeys => ({ ...shard.slots, placements: this.placements });
    const shuffled = (): Shard[] => this.prng.shuffle([...next.keys()]);
    const publish = (): void => {
      for (const shard of next.keys()) shard.epoch = this.maps.length;
      this.publish();
    };
    publish();
    for (const shard of shuffled()) {
      yield;
      apply(shard.kv, null);
      const nextKeys = { ...must(next.get(shard), 'slots'), placements };
      shard.kv.state.setOwnership({ ...keysOf(shard), epoch: shard.epoch, next: nextKeys });
      shard.kv.state.seal();
    }
    yield;
    const versionFloor = Math.max(...[...next.keys()].map(({ kv }) => kv.lastVersion));
    for (const { kv } of next.keys())
      Object.assign(kv.state.slotMigration, { isPrepared: true, versionFloor });
    if (this.prng.chance(0.8)) {
      for (const [shard, slots] of next) shard.slots = slots;
      this.placements = placements;
      this.routingVersion = this.maps.length;
    }
    publish();
    for (const shard of shuffled()) {
      yield;
      apply(shard.kv, null);
      shard.kv.state.setOwnership({ ...keysOf(shard), epoch: shard.epoch, next: null });
    }
  }

  private plan(): { next: Map<Shard, SlotRange>; placements: KeyPlacements } {
    const { prng, placements } = this;
    const live = [...this.shards.values()].filter(({ slots }) => hasSlots(slots));
    if (prng.chance(0.25)) {
      const placed = placements.with({ ...PLACED, slot: prng.below(SLOT_COUNT) });
      const next = new Map(live.map((shard) => [shard, shard.slots]));
      return { next, placements: placements.isEmpty ? placed : NO_PLACEMENTS };
    }
    const source = prng.pick(live);
    const { firstSlot, lastSlot } = source.slots;
    const neighbor = live.find(({ slots }) => slots.firstSlot === lastSlot + 1);
    const isSplit = neighbor === undefined || prng.chance(0.3);
    const target = isSplit ? this.addShard(NO_SLOTS) : neighbor;
    const cut = !isSplit && prng.chance(0.7) ? firstSlot : firstSlot + (slotCountOf(source.slots) >> 1);
    const next = new Map([
      [source, cut === firstSlot ? NO_SLOTS : { firstSlot, lastSlot: cut - 1 }],
      [target, { firstSlot: cut, lastSlot: isSplit ? lastSlot : target.slots.lastSlot }],
    ]);
    return { next, placements };
  }

  private addShard(slots: SlotRange): Shard {
    const kv = createKv({ hashSeed: 1, valueBytesMax: 100, ...slots }) as Kv & LocalState;
    const shard = { id: ++this.lastId, kv, slots, epoch: 0 };
    this.shards.set(shard.id, shard);
    return shard;
  }

  private publish(): void {
    const entries = [...this.shards.values()].map(({ id, slots, epoch }) => ({
      id,
      ...slots,
      epoch,
      replicas: [],
    }));
    this.maps.push(new ShardMap(this.maps.length, [], entries, this.placements, this.routingVersion));
  }
}

function apply(kv: Kv, command: Uint8Array | null): void {
  const w = new ByteWriter();
  beginEntry(w);
  if (command !== null) appendCommand(w, command, 0, command.length);
  finishEntry(w, 1000, command === null ? 0 : 1);
  kv.apply(kv.feed.index + 1, 1, w.view(), null);
}

/** A node's call, and a client that checks every message. */
class Watcher {
  resyncs = 0;
  completeProbe = 0;
  private mapVersion: number;
  private shards!: WatchedShards;
  private readonly due = new Set<GroupId>();
  private readonly positions = new Map<GroupId, PositionMessage>();
  /** For each key: how many of its events were received or skipped, and whether a resync covers a gap. */
  private readonly heard = new Map<string, { count: number; maySkip: boolean }>();
  /** For each probe, how many events each key had when it was sent. */
  private readonly probes = [new Map<string, number>()];

  constructor(
    private readonly cluster: Cluster,
    private readonly filter: ChangesFilter,
    keys: readonly string[],
  ) {
    for (const key of keys) this.heard.set(key, { count: 0, maySkip: false });
    this.mapVersion = cluster.maps.length - 1;
    this.open();
    this.catchUp();
  }

  private get map(): ShardMap {
    return this.cluster.maps[this.mapVersion] as ShardMap;
  }

  /** Resumes on a node with any map that isn't older than the position. */
  resume(prng: Prng): void {
    const epoch = Math.max(...[...this.positions.values()].map((position) => position.epoch));
    this.mapVersion = epoch + prng.below(this.cluster.maps.length - epoch);
    this.open();
  }

  private open(): void {
    const { positions } = must(positionsFromText(positionsToText('c', this.positions)), 'positions');
    const from = [...positions].map(([shard, position]) => ({ shard, position }));
    const readSoon = (id: GroupId): void => void this.due.add(id);
    const deps = { map: () => this.map, readSoon, readLater: ({ id }: { id: GroupId }) => readSoon(id) };
    this.shards = new WatchedShards(this.filter, from, false, deps);
    for (const id of this.shards.byId.keys()) readSoon(id);
  }

  takeNextMap(): void {
    this.mapVersion = Math.min(this.mapVersion + 1, this.cluster.maps.length - 1);
    if (this.shards.isBehindMap) for (const id of this.shards.byId.keys()) this.due.add(id);
  }

  probe(): number {
    this.probes.push(new Map([...this.cluster.history].map(([key, { length }]) => [key, length])));
    this.shards.probe(this.probes.length - 1, []);
    return this.probes.length - 1;
  }

  read(id: GroupId | undefined): void {
    const shard = this.shards.byId.get(id ?? 0);
    const kv = this.cluster.shards.get(id ?? 0)?.kv;
    if (shard === undefined || !this.shards.isReadable(shard)) this.due.delete(id ?? 0);
    else if (kv !== undefined) {
      this.due.delete(shard.id);
      const [command, out] = [new ByteWriter(), new ByteWriter()];
      encodeChanges(command, shard.position, this.filter, this.shards.epochOf(shard));
      kv.read(command.buffer, 0, command.length, 1000, out);
      this.shards.onResult(shard, decodeChanges(out.buffer, 0, out.length), shard.probe);
    }
    this.shards.followSlotMigrations();
    const { shards = [], probe = 0 } = this.shards.takeResponse() ?? {};
    for (const changes of shards) this.onChanges(changes);
    if (probe !== 0) this.expectComplete(probe, KEYS);
    this.completeProbe = Math.max(this.completeProbe, probe);
  }

  readAny(prng: Prng): void {
    this.read(this.due.size === 0 ? undefined : prng.pick([...this.due]));
  }

  /** Call this only between slot migrations. */
  catchUp(): void {
    while (this.mapVersion < this.cluster.maps.length - 1) this.takeNextMap();
    const probe = this.probe();
    for (let round = 0; round < 500 && this.completeProbe < probe; round++)
      for (const id of [undefined, ...this.due]) this.read(id);
    expect(this.completeProbe).toBe(probe);
  }

  private onChanges({ shard, events, position, resync, ended, probe }: ShardChangesMessage): void {
    for (const event of events) {
      const key = decodeUtf8(event.key);
      const heard = must(this.heard.get(key), 'a watched key');
      const place = must(this.cluster.history.get(key), key).indexOf(event.position.version);
      if (place !== heard.count && !(heard.maySkip && place > heard.count))
        expect.fail(`event ${place} of ${key} came instead of ${heard.count}`);
      this.heard.set(key, { count: place + 1, maySkip: false });
    }
    const map = this.cluster.maps[position.epoch] as ShardMap;
    const owned = { ...(map.shard(shard) ?? NO_SLOTS), placements: map.placements };
    const keys = KEYS.filter((key) => hasKey(owned, 0, encodeUtf8(key), 0, key.length));
    if (resync) this.resyncs++;
    for (const [key, heard] of this.heard) heard.maySkip ||= resync && keys.includes(key);
    if (probe !== 0 && this.resyncs === 0) this.expectComplete(probe, keys);
    if (ended) this.positions.delete(shard);
    else this.positions.set(shard, position);
  }

  private expectComplete(probe: number, keys: readonly string[]): void {
    for (const [key, { count, maySkip }] of this.heard) {
      if (keys.includes(key) && !maySkip && count < (this.probes[probe]?.get(key) ?? 0))
        expect.fail(`probe ${probe} came before event ${count} of ${key}`);
    }
  }
}

function play(seed: number, losesHistory: boolean): number {
  const prng = new Prng(seed);
  const cluster = new Cluster(prng);
  const watchers = [KEYS, KEYS.slice(0, 1), KEYS.slice(0, 5)].map((keys) => {
    const filter =
      keys === KEYS
        ? { prefixes: [new Uint8Array(0)], keys: [] }
        : { prefixes: [], keys: keys.map(encodeUtf8) };
    return new Watcher(cluster, { ...filter, withValues: false }, keys);
  });
  const readChance = prng.pick([0.02, 0.3, 1]);
  for (let slotMigrations = 0; slotMigrations < 12;) {
    cluster.write(prng.pick(KEYS));
    if (prng.chance(0.3) && cluster.step()) {
      slotMigrations++;
      if (!losesHistory && prng.chance(0.2)) {
        for (const watcher of watchers) watcher.catchUp();
        cluster.retire();
      } else if (losesHistory && prng.chance(0.3)) cluster.retire();
    }
    if (losesHistory && prng.chance(0.02)) {
      const { feed } = prng.pick([...cluster.shards.values()]).kv;
      feed.restartAt(feed.index, feed.term);
    }
    for (const watcher of watchers) {
      if (prng.chance(0.2)) watcher.takeNextMap();
      if (prng.chance(0.1)) watcher.probe();
      if (prng.chance(0.02)) watcher.resume(prng);
      if (prng.chance(readChance)) watcher.readAny(prng);
    }
  }
  for (const watcher of watchers) watcher.catchUp();
  return watchers.reduce((sum, { resyncs }) => sum + resyncs, 0);
}

const SEEDS = Array.from({ length: seedsToPlay(40, 1000) }, (_, i) => i + 1);

test("each key's events arrive once and in order, and every probe confirms the earlier events", () => {
  for (const seed of SEEDS) expect([seed, play(seed, false)]).toEqual([seed, 0]);
});

test("when history is lost, the key's shard gets a resync before its next event", () => {
  expect(SEEDS.filter((seed) => play(seed, true) > 0).length).toBeGreaterThan(SEEDS.length / 2);
});

test('a probe waits for the writes that were prepared when it came, but not for later ones', () => {
  const shard = new WatchedShard(1, 'newest');
  const read = (probe: number, oldestMs: number, newestMs: number): number =>
    shard.probeAtEnd(probe, { oldestMs, newestMs });
  expect([read(1, 10, 20), read(1, 20, 30), read(2, 21, 40), read(2, 40, 50), read(2, 41, 60)]).toEqual([
    0, 0, 1, 0, 2,
  ]);
  expect([read(3, 41, 60), shard.probeAtEnd(4, null)]).toEqual([0, 4]);
});
