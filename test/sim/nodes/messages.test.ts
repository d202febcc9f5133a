/**
 * Messages between nodes while links break and leaders are killed. Subscribers receive each message at most once and in
 * order. A near cache soon drops an overwritten value, even if its node can't reach the leader.
 */
import { expect, test } from 'vitest';
import { NearCache, NumberSender, NumberSubscriber } from '../clients/message-clients.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const SHARDS = 4;
/** A silent break is noticed after this long. */
const NOTICED_MS = 1_000;
/** After that, a node with no link to a leader makes its clients flush their caches once a second. */
const OLD_MS_MAX = NOTICED_MS + 1_500;

function machineAt(world: PlainWorld, index: number): Machine {
  const machine = world.cluster.machines[index];
  if (machine === undefined) throw new Error(`no machine ${index}`);
  return machine;
}

/** Fails as soon as a cache has a value that was replaced more than `oldMsMax` ago. */
class CacheCheck {
  hits = 0;

  constructor(
    private readonly world: PlainWorld,
    private readonly writer: NumberSender,
    private readonly caches: readonly NearCache[],
    private readonly oldMsMax: number,
  ) {}

  run(ms: number): void {
    for (let left = ms; left > 0; left -= 100) {
      this.world.run(100);
      this.check();
    }
  }

  check(): void {
    const newest = new Map<string, number>();
    for (const { words, number, atMs } of this.writer.acknowledged) {
      if (atMs < this.world.loop.now() - this.oldMsMax) newest.set(words[1] ?? '', number);
    }
    for (const { values } of this.caches) {
      for (const [key, value] of values) {
        this.hits++;
        const floor = newest.get(key) ?? 0;
        if (!(value >= floor)) expect.fail(`${key} is cached as ${value}, long after it became ${floor}`);
      }
    }
  }
}

function writeTo(world: PlainWorld, keys: readonly string[]): NumberSender {
  const wordsOf = (number: number): string[] => ['SET', keys[number % keys.length] ?? '', String(number)];
  return new NumberSender(world, machineAt(world, 0), 20, wordsOf);
}

const KEYS = Array.from({ length: SHARDS }, (_, i) => keysOf(i + 1, SHARDS, 2)).flat();

test('a near cache keeps no stale value while a link is broken or after a leader is killed', () => {
  const world = new PlainWorld(SHARDS, 7, { network: { idleMs: NOTICED_MS } });
  const writer = writeTo(world, KEYS);
  const caches = [1, 2].map((i) => new NearCache(world, machineAt(world, i), KEYS));
  const check = new CacheCheck(world, writer, caches, OLD_MS_MAX);
  check.run(3_000);
  for (const [a, b] of [
    [1, 2],
    [2, 3],
    [1, 3],
  ] as const) {
    world.network.cut(a, b);
    check.run(6_000);
    world.network.heal();
    check.run(2_000);
  }
  const victim = world.leaderOf(2);
  if (victim !== machineAt(world, 0)) {
    world.cluster.crash(victim, 'kill');
    check.run(5_000);
    world.cluster.start(victim);
  }
  check.run(5_000);
  writer.stop();
  world.run(OLD_MS_MAX + 1_000);
  check.check();
  expect(writer.acknowledged.length).toBeGreaterThan(500);
  expect(check.hits).toBeGreaterThan(500);
});

test('a near cache is emptied within seconds when its node loses contact with most other nodes', () => {
  const world = new PlainWorld(SHARDS, 1049, { network: { idleMs: NOTICED_MS } });
  const writer = writeTo(world, KEYS);
  const cache = new NearCache(world, machineAt(world, 2), KEYS);
  // A paused node is detected after two seconds of silence.
  const check = new CacheCheck(world, writer, [cache], 2_000 + OLD_MS_MAX - NOTICED_MS);
  world.network.cut(2, 3);
  check.run(4_500);
  world.cluster.pause(machineAt(world, 0));
  expect(cache.values.size).toBeGreaterThan(0);
  check.run(4_000);
  expect(cache.values.size).toBe(0);
});

test('subscribers receive each message at most once and in order, and stay connected only if they miss none', () => {
  const world = new PlainWorld(SHARDS, 8, { network: { idleMs: NOTICED_MS } });
  const subscribers = [0, 1, 2].map((i) => new NumberSubscriber(world, machineAt(world, i), 'numbers'));
  world.run(500);
  const publisher = new NumberSender(world, machineAt(world, 0), 10, (number) => [
    'PUBLISH',
    'numbers',
    String(number),
  ]);
  world.run(2_000);
  const before = publisher.sent;
  world.run(100);
  for (const { receivedNumbers } of subscribers) {
    expect(receivedNumbers.slice(0, before)).toEqual(Array.from({ length: before }, (_, i) => i + 1));
  }
  world.network.cut(1, 2);
  world.run(5_000);
  world.network.heal();
  world.run(3_000);
  publisher.stop();
  world.run(1_000);
  expect(publisher.acknowledged).toHaveLength(publisher.sent);
  expect(subscribers.map(({ isClosed }) => isClosed)).toContain(true);
  for (const { receivedNumbers, isClosed } of subscribers) {
    const length = isClosed ? receivedNumbers.length : publisher.sent;
    expect(receivedNumbers).toEqual(Array.from({ length }, (_, i) => i + 1));
  }
});
