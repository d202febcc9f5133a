/** In a full cache, memory moves to the shards whose keys are worth most (docs/design/memory.md#shares). */
import { isDeepStrictEqual } from 'node:util';
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const ITEMS = 1000;
const VALUE = 'v'.repeat(1000);
const LIMITS = { 'memory.maxItems': String(ITEMS), 'memory.max': '1150kb' };

/** Four shards that hold about `ITEMS` keys, which nobody reads. */
function fullWorld(policy: string, setting: keyof typeof LIMITS, nodes = 3): ReshardingWorld {
  const world = new ReshardingWorld(4, 1, undefined, { nodes, requestTimeoutMs: 5000 });
  world.set('eviction.policy', policy);
  world.set(setting, LIMITS[setting]);
  world.run(7000);
  for (let i = 0; i < 13; i++)
    world.ask(...Array.from({ length: 100 }, (_, j) => ['SET', `old:${i}:${j}`, VALUE, 'EX', '9999']));
  world.run(10_000);
  return world;
}

/** Reads 150 random keys each second, and stores the missing ones. Returns the hit ratio of the last five seconds. */
function useKeys(world: ReshardingWorld, prefix: string, keyCount: number, seconds: number): number {
  const prng = new Prng(world.loop.now());
  let hits = 0;
  for (let left = seconds; left > 0; left--) {
    const endMs = world.loop.now() + 1000;
    const keys = Array.from({ length: 150 }, () => `${prefix}${prng.between(1, keyCount)}`);
    const replies = world.ask(...keys.map((key) => ['GETRANGE', key, '0', '2']));
    const missed = keys.filter((_, i) => replies[i]?.includes('vvv') !== true);
    const stored = world.ask(...missed.map((key) => ['SET', key, VALUE]));
    expect(stored.filter((reply) => !reply.includes('OK'))).toEqual([]);
    if (left <= 5) hits += keys.length - missed.length;
    world.loop.runUntil(endMs);
  }
  return hits / 750;
}

/** From now on, checks that the shares on each node add up to at most its limit. */
function watchItemShares(world: ReshardingWorld): void {
  const { afterEvent } = world.loop;
  let checked = world.state;
  world.loop.afterEvent = () => {
    afterEvent?.();
    if (checked === world.state) return;
    checked = world.state;
    for (const { id } of checked.nodes) {
      const here = checked.shards.filter(({ replicas }) => replicas.some(({ node }) => node === id));
      const shares = checked.shares.filter(({ group }) => here.some((shard) => shard.id === group));
      // A new shard starts with a share of one key, because 0 means no limit.
      expect(shares.reduce((sum, { itemsMax }) => sum + itemsMax, 0)).toBeLessThanOrEqual(ITEMS + 1);
    }
  };
}

test.each([
  ['lru', 'memory.maxItems'],
  ['lfu', 'memory.max'],
] as const)(
  'with %s and %s, memory follows the keys in use from shard to shard, and then stays',
  (policy, setting) => {
    const world = fullWorld(policy, setting, 1);
    for (const tag of ['{a}', '{b}']) expect(useKeys(world, tag, 600, 45)).toBeGreaterThan(0.95);
    useKeys(world, '{b}', 600, 20);
    const before = world.number('DBSIZE');
    expect(useKeys(world, '{b}', 600, 20)).toBe(1);
    expect(world.number('DBSIZE')).toBeGreaterThanOrEqual(before);
    expect(before).toBeGreaterThan(0.8 * ITEMS);
  },
);

test.each(['lru', 'lfu'])('with %s, an even load leaves the shares of a full cache alone', (policy) => {
  const world = fullWorld(policy, 'memory.maxItems', 1);
  useKeys(world, 'key:', 2500, 30);
  const { shares } = world.state;
  useKeys(world, 'key:', 2500, 40);
  // The few keys that belong to no shard may still be handed out.
  for (const [i, { itemsMax }] of world.state.shares.entries())
    expect(itemsMax).toBeGreaterThanOrEqual(shares[i]?.itemsMax ?? Infinity);
  for (const { itemsMax } of shares) expect(itemsMax).toBeGreaterThan(0.8 * (ITEMS / 4));
});

test('memory keeps moving after the coordinator fails, on nodes with different shards', () => {
  const world = fullWorld('lru', 'memory.maxItems', 5);
  watchItemShares(world);
  const before = world.state.shares;
  // The coordinator fails just after the first step, which comes a second or two after the shift has counted.
  for (let second = 0; second < 7 && isDeepStrictEqual(world.state.shares, before); second++)
    useKeys(world, '{a}', 700, 1);
  expect(world.state.shares).not.toEqual(before);
  const coordinator = world.leaderOf(0);
  world.cluster.crash(coordinator, 'kill');
  world.run(5000);
  expect(useKeys(world, '{a}', 700, 40)).toBeGreaterThan(0.95);
});

test('a split keeps the division, and memory moves again afterward', () => {
  const world = fullWorld('lru', 'memory.maxItems', 1);
  watchItemShares(world);
  useKeys(world, '{a}', 600, 35);
  world.split(2);
  expect(useKeys(world, '{a}', 600, 5)).toBeGreaterThan(0.8);
  expect(useKeys(world, '{b}', 600, 45)).toBeGreaterThan(0.95);
});

test('a list that can’t be evicted gets OOM only when the other shards have next to nothing to evict', () => {
  const world = fullWorld('volatile-lru', 'memory.max');
  let reply = '';
  while (!reply.includes('OOM')) reply = world.ask(['RPUSH', 'jobs', ...Array<string>(8).fill(VALUE)]).join();
  expect(reply).toContain('OOM command not allowed');
  expect(world.number('LLEN', 'jobs')).toBeGreaterThan(0.85 * ITEMS);
  expect(world.number('DBSIZE')).toBeLessThan(ITEMS / 16);
});

test('a write gets the last of the other shards’ free memory, instead of OOM', () => {
  const world = new ReshardingWorld(4, 1, undefined, { nodes: 1, requestTimeoutMs: 5000 });
  world.set('eviction.policy', 'volatile-lru');
  world.set('memory.max', LIMITS['memory.max']);
  world.run(7000);
  for (let i = 0; i < 92; i++)
    world.ask(...Array.from({ length: 10 }, (_, j) => ['SET', `kept:${i}:${j}`, VALUE]));
  world.run(40_000);
  expect(world.number('DBSIZE')).toBe(920);
  expect(world.ask(['SET', 'large', VALUE.repeat(60)]).join()).toContain('OK');
});

test.each(['memory.max', 'memory.maxItems'] as const)(
  'leases take at most half of %s, however they are made, and those that are held stay',
  (setting) => {
    const world = fullWorld('lru', setting, 1);
    world.set('rule:tenant:*', 'max-memory=100kb');
    world.run(1000);
    const lease = `held by ${'a'.repeat(32)} `.padEnd(VALUE.length, 'v');
    const take = (key: string): string[] => ['SET', key, lease, 'NX', 'EX', '9999'];
    const taken: string[] = [];
    for (let i = 0; i < 12; i++) {
      const keys = Array.from({ length: 100 }, (_, j) => `lock:${i}:${j}`);
      const replies = world.ask(...keys.map(take));
      taken.push(...keys.filter((_, j) => replies[j]?.includes('OK')));
    }
    expect(taken.length).toBeGreaterThan(0.45 * ITEMS);
    expect(taken.length).toBeLessThanOrEqual(0.51 * ITEMS);
    const held = taken[0] as string;
    world.ask(['SET', 'plain:key', lease]);
    for (const command of [
      take('another:lock'),
      ['EXPIRE', 'plain:key', '9999'],
      ['COPY', held, `{${held}}copy`],
      ['MSETEX', '2', '{a}1', 'v', '{a}2', lease, 'EX', '9999'],
      ['EVAL', "return redis.call('SETEX', KEYS[1], 9999, ARGV[1])", '1', 'from:script', lease],
    ])
      expect(world.ask(command).join()).toContain('OOM locks and other leases');
    expect(world.number('EXISTS', '{a}1')).toBe(0);
    expect(world.number('EXPIRE', held, '99999')).toBe(1);
    expect(world.number('MSETEX', '1', held, lease, 'EX', '9999')).toBe(1);
    expect(world.number('MOVE', held, '1')).toBe(1);
    world.ask(['SELECT', '1'], ['MOVE', held, '0'], ['SELECT', '0']);
    expect(world.ask(take('tenant:lock')).join()).toContain('OK');
    expect(world.ask(['RENAME', 'tenant:lock', '{tenant:lock}']).join()).toContain('OOM locks');
    useKeys(world, 'key:', 2000, 10);
    expect(world.number('EXISTS', ...taken)).toBe(taken.length);
  },
);

test('a busy key that outgrows its shard’s share isn’t evicted while other shards hold unused keys', () => {
  const world = fullWorld('lru', 'memory.max', 1);
  for (let i = 0; i < 50; i++) {
    const fields = Array.from({ length: 10 }, (_, j) => [`${i}:${j}`, VALUE]).flat();
    world.ask(['HSET', 'catalog', ...fields]);
    expect(world.number('HLEN', 'catalog')).toBe(10 * (i + 1));
  }
});

test.each([
  ['restarts', 1],
  ['was down', 3],
])('a node that %s after memory has moved from shard to shard stays within its limit', (_, nodes) => {
  const world = fullWorld('lru', 'memory.max', nodes);
  const machine = world.cluster.machines.at(-1) as Machine;
  for (const tag of ['{a}', '{b}', '{c}']) {
    if (nodes > 1 && tag === '{b}') world.cluster.crash(machine, 'kill');
    for (let second = 0; second < 30; second++) {
      world.ask(...Array.from({ length: 25 }, (_, i) => ['SET', `${tag}${second}:${i}`, VALUE.repeat(4)]));
      world.run(1000);
    }
    const { group } = world.state.shares.reduce((a, b) => (a.bytesMax > b.bytesMax ? a : b));
    world.cluster.call(world.leaderOf(group), 'checkpoint', { group, timeoutMs: 5000 }, () => undefined);
    world.run(1000);
  }
  if (nodes === 1) world.cluster.crash(machine, 'kill');
  world.cluster.start(machine);
  const { afterEvent } = world.loop;
  let peakBytes = 0;
  world.loop.afterEvent = () => {
    afterEvent?.();
    peakBytes = Math.max(peakBytes, ...world.metric('cache_bytes'));
  };
  world.run(5000);
  expect(world.cluster.ready).toBe(true);
  expect(peakBytes).toBeLessThan(1150 * 1024);
});

test('a full cache makes room for computed collections, and not for more', () => {
  const world = fullWorld('lru', 'memory.max', 1);
  const ask = (...commands: string[][]): string => world.ask(...commands).join();
  const members = (count: number): string[] => Array.from({ length: count }, (_, i) => `${i}${VALUE}`);
  ask(['SADD', '{a}small', ...members(8)], ['SADD', '{a}large', ...members(40)]);
  const pipeline = Array.from({ length: 8 }, (_, i) => ['SDIFFSTORE', `{a}${i}`, '{a}small']);
  expect(ask(...pipeline)).not.toContain('OOM');
  expect(ask(['SUNIONSTORE', '{a}union', '{a}large', '{a}small'])).toContain('40');
  expect(ask(['SDIFFSTORE', '{a}rest', '{a}large', '{a}small'])).toContain('OOM');
  expect(ask(['SDIFFSTORE', '{a}rest', '{a}large', '{a}small'])).toContain('32');
  const before = world.number('DBSIZE');
  expect(ask(['SINTERSTORE', '{a}none', '{a}large', '{a}missing'])).not.toContain('OOM');
  expect(before - world.number('DBSIZE')).toBeLessThan(8);
});

test('scripts and other writes keep succeeding in a shard whose budget shrinks', () => {
  const world = new CacheWorld({ shards: 1, seed: 1 });
  world.set('eviction.policy', 'lru');
  world.set('memory.max', '4mb');
  world.run(7000);
  return world.play(async () => {
    const cache = await world.connect();
    let count = 0;
    const store = (): Promise<unknown> =>
      cache.eval("redis.call('SET', KEYS[1], ARGV[1])", {
        keys: [`key:${count++}`],
        args: [VALUE.repeat(10)],
      });
    await Promise.all(Array.from({ length: 400 }, store));
    const memory = world.leaderOf(1).life?.kvs.at(-1) as Kv;
    const before = memory.budget.bytesMax;
    world.cluster.set('memory.max', '2mb', () => undefined);
    const write = async (): Promise<void> => {
      while (memory.budget.bytesMax === before || memory.charge > 0.6 * before) {
        await store();
        await world.sleep(world.prng.between(0, 4));
      }
    };
    await Promise.all(Array.from({ length: 4 }, write));
    expect(memory.lackOfMemoryCount).toBe(0);
  });
});

test('a burst into one shard evicts nothing while the node has unused memory', () => {
  const world = new ReshardingWorld(16, 1, undefined, { nodes: 1, requestTimeoutMs: 5000 });
  world.set('eviction.policy', 'lru');
  world.set('memory.max', '2mb');
  world.run(7000);
  for (let i = 0; i < 10; i++) {
    const replies = world.ask(...Array.from({ length: 100 }, (_, j) => ['SET', `{a}${i}:${j}`, VALUE]));
    expect(replies.filter((reply) => !reply.includes('OK'))).toEqual([]);
  }
  expect(world.number('DBSIZE')).toBe(1000);
});
