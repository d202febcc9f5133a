/** A leader's cleanup keeps up when the other nodes are far away (docs/design/memory.md#background-work). */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import type { CompactTable } from '../../../src/shard/store/index.js';
import { stateOf } from '../../unit/shard/kv/types/types-driver.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { show } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const ROUND_TRIP_MS = 60;
const FEED = { bytesMax: 1 << 20, eventsMax: 32_768 };

const kvOf = (machine: Machine): Kv => must(machine.life?.kvs[0], 'shard');
const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);
const pairs = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => [`${prefix}${i}`, 'v']).flat();

class World extends ReshardingWorld {
  /** The entries that made the first shard smaller on its leader. */
  private readonly removals: { atMs: number; keys: number; steps: number }[] = [];

  constructor() {
    super(1, 1, undefined, { feed: FEED, checkpointEntries: 100_000 });
  }

  get kv(): Kv {
    return kvOf(this.leaderOf(1));
  }

  /** The Unix time in this many milliseconds. */
  timeIn(ms: number): string {
    return String(Math.round(this.leaderOf(1).clock.wallMs() + ms));
  }

  writeKeys(prefix: string, count: number, ...options: string[]): void {
    const commands = Array.from({ length: count / 1000 }, (_, i) => [
      'MSETEX',
      '1000',
      ...pairs(`${prefix}${i}:`, 1000),
      ...options,
    ]);
    expect(this.ask(...commands).join()).not.toContain('error');
  }

  /** Puts 30 ms between the nodes, and starts to record the removals. */
  spreadOut(): void {
    const { kv } = this;
    this.network.setQuality({ delayMs: [ROUND_TRIP_MS / 2, ROUND_TRIP_MS / 2] });
    const apply = kv.apply.bind(kv);
    kv.apply = (...entry) => {
      const { bytes, itemCount } = kv;
      apply(...entry);
      const steps = stateOf(kv).work.usedSteps;
      if (kv.bytes < bytes)
        this.removals.push({ atMs: this.loop.now(), keys: itemCount - kv.itemCount, steps });
    };
  }

  /** Runs until the shard's leader is done. Returns how long the removals took, and the most work in one entry. */
  cleanUp(isDone: (kv: Kv) => boolean): { roundTrips: number; keys: number; steps: number; burst: number } {
    const { kv, removals } = this;
    this.until('cleaned up', 60_000, () => (isDone(kv) ? null : `${kv.itemCount} keys, ${kv.bytes} bytes`));
    const times = removals.map(({ atMs }) => atMs);
    return {
      roundTrips: (Math.max(...times) - Math.min(...times)) / ROUND_TRIP_MS,
      keys: Math.max(...removals.map(({ keys }) => keys)),
      steps: Math.max(...removals.map(({ steps }) => steps)),
      burst: Math.max(...times.map((atMs) => times.filter((other) => other === atMs).length)),
    };
  }

  /** Opens a connection, and returns a function that sends a command. */
  connect(to: Machine, onReply: (text: string) => void): (...command: string[]) => void {
    const replies = new RespReplies();
    const stream = this.network.connectStream(this.loop.owner(), to.settings.resp[0]?.address ?? '', {
      onData: (bytes) => replies.push(bytes).forEach((reply) => onReply(show(reply))),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    return (...command) => void stream.write(encodeRequest(command));
  }
}

test('keys that expire together are removed in a few round trips, in short entries, and aren’t moved first', () => {
  const world = new World();
  world.writeKeys('kept', 10_000);
  world.writeKeys('k', 30_000, 'PXAT', world.timeIn(5000));
  world.spreadOut();
  const { roundTrips, keys, burst } = world.cleanUp((kv) => kv.itemCount === 10_000);
  expect(roundTrips).toBeLessThan(3);
  expect(keys).toBeLessThan(600);
  expect(burst).toBeLessThan(8);
  expect(sum(world.metric('cache_expired_total'))).toBe(30_000);
  world.run(ROUND_TRIP_MS);
  for (const { life } of world.cluster.machines)
    expect((stateOf(must(life?.kvs[0], 'shard')).table as CompactTable).movedItems).toBeLessThan(2000);
  // The searches that find nothing don't wait for ticks either.
  expect(world.kv.nextDueMs()).toBe(Infinity);
});

test('the fields of one hash, and of many, are removed in a few round trips', () => {
  const world = new World();
  const atMs = world.timeIn(5000);
  const hsetex = (key: string, prefix: string, count: number): string[][] => [
    ['HSET', key, 'kept', 'v'],
    ['HSETEX', key, 'PXAT', atMs, 'FIELDS', `${count}`, ...pairs(prefix, count)],
  ];
  world.ask(...Array.from({ length: 15 }, (_, i) => hsetex('large', `${i}:`, 1000)).flat());
  world.ask(...Array.from({ length: 300 }, (_, i) => hsetex(`small${i}`, 'f', 10)).flat());
  world.spreadOut();
  const { roundTrips, steps } = world.cleanUp((kv) => kv.nextDueMs() === Infinity);
  expect(roundTrips).toBeLessThan(3);
  expect(steps).toBeLessThan(110_000);
  expect([world.kv.itemCount, world.kv.bytes < 50_000]).toEqual([301, true]);
});

test('expiry keeps up with a client that writes more keys than one batch per log write', () => {
  const world = new World();
  const { kv } = world;
  world.spreadOut();
  for (const { disk } of world.cluster.machines) disk.slowSyncFactor = 100;
  const replies: string[] = [];
  const send = world.connect(world.leaderOf(1), (reply) => replies.push(reply));
  let itemsMax = 0;
  for (let i = 0; i < 120; i++) {
    send('MSETEX', '500', ...pairs(`${i}:`, 500), 'PX', '50');
    world.run(20);
    itemsMax = Math.max(itemsMax, kv.itemCount);
  }
  expect(itemsMax).toBeLessThan(25_000);
  expect(replies.length).toBeGreaterThan(90);
  expect(new Set(replies)).toEqual(new Set(['1']));
});

test('a new leader finishes a mass expiry, and a subscriber hears of each key once', () => {
  const world = new World();
  world.set('notify.keyspaceEvents', 'Ex');
  const leader = world.leaderOf(1);
  const other = must(
    world.cluster.machines.find((machine) => machine !== leader),
    'follower',
  );
  const heard: string[] = [];
  world.writeKeys('k', 20_000, 'PXAT', world.timeIn(5000));
  world.connect(other, (reply) => heard.push(reply))('SUBSCRIBE', '__keyevent@0__:expired');
  world.spreadOut();
  world.stepUntil('the first removal', 10_000, () => kvOf(leader).itemCount < 20_000);
  world.cluster.crash(leader, 'power');
  world.until('all heard', 20_000, () => (heard.length > 20_000 ? null : `${heard.length} messages`));
  world.run(1000);
  expect([heard.length, new Set(heard).size, kvOf(other).itemCount]).toEqual([20_001, 20_001, 0]);
});

test('a subscriber hears of every expired key, although the batches in flight commit at once', () => {
  const world = new World();
  world.set('notify.keyspaceEvents', 'Ex');
  const leader = world.leaderOf(1);
  const followers = world.cluster.machines.filter((machine) => machine !== leader);
  const heard = new Set<string>();
  // These keys are twice as large as the feed.
  world.writeKeys('k'.repeat(100), 10_000, 'PXAT', world.timeIn(5000));
  world.connect(leader, (reply) => heard.add(reply))('SUBSCRIBE', '__keyevent@0__:expired');
  world.stepUntil('the first removal', 10_000, () => kvOf(leader).itemCount < 10_000);
  for (const machine of followers) world.cluster.pause(machine);
  world.run(150);
  for (const machine of followers) world.cluster.resume(machine);
  world.run(2000);
  expect([kvOf(leader).itemCount, heard.size]).toEqual([0, 10_001]);
});

test('a shard shrinks to a smaller budget in a few round trips', () => {
  const world = new World();
  world.writeKeys('k', 50_000);
  world.set('eviction.policy', 'lru');
  world.spreadOut();
  world.set('memory.maxItems', '25000');
  const { roundTrips, keys } = world.cleanUp((kv) => kv.itemCount <= 25_000);
  expect(roundTrips).toBeLessThan(6);
  expect(keys).toBeLessThanOrEqual(512);
  world.run(1000);
  expect(world.kv.itemCount).toBe(world.kv.budget.itemsMax);
});

test('a new rule counts and evicts its keys in a few round trips, and evicts no more than it must', async () => {
  const world = new World();
  world.writeKeys('k', 30_000);
  world.spreadOut();
  const { kv } = world;
  expect((await world.quorate("rules set 'k*' --max-memory 100kb --evict lru --yes")).code).toBe(0);
  const { roundTrips, keys } = world.cleanUp(() => kv.charge <= 100 * 1024);
  expect(roundTrips).toBeLessThan(4);
  expect(keys).toBeLessThanOrEqual(2100);
  world.run(1000);
  expect(kv.charge).toBeGreaterThan(99 * 1024);
});

test('the keys that a split leaves behind are dropped in a few round trips, after the paused requests have run', () => {
  const world = new World();
  world.writeKeys('k', 20_000);
  const { kv } = world;
  world.beginSlotMigration({ action: 'split', group: 1, at: 8192, parts: 0, nodes: [], force: true });
  world.stepUntil('the commit', 60_000, () => kv.isDroppingOrphans);
  world.run(240);
  // Each `setOwnership` drops a few.
  expect(kv.itemCount).toBeGreaterThan(19_000);
  world.spreadOut();
  const { roundTrips, keys } = world.cleanUp(() => !kv.isDroppingOrphans);
  expect(roundTrips).toBeLessThan(3);
  expect(keys).toBeLessThanOrEqual(1100);
});
