/** A value fits into a node's memory, however many shards divide it (docs/design/memory.md#shares). */
import { expect, test } from 'vitest';
import { splitting } from '../slot-migrations/requests.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const MIB = 1024 * 1024;
/** Over four even shares. */
const LARGE = 'v'.repeat(MIB);

function createWorld(policy: string, shards = 16, nodes = 1): ReshardingWorld {
  const world = new ReshardingWorld(shards, 1, undefined, { nodes, requestTimeoutMs: 5000 });
  world.set('shards.autoSplit', 'off');
  world.set('eviction.policy', policy);
  world.set('memory.max', '4mb');
  world.run(10_000);
  return world;
}

test.each([
  ['SET', [['SET', 'a', LARGE]]],
  ['SETRANGE', [['SETRANGE', 'a', String(MIB - 1), 'v']]],
  ['APPEND', Array.from({ length: 8 }, () => ['APPEND', 'a', LARGE.slice(0, MIB / 8)])],
  ['a script', [['EVAL', "return redis.call('SET', KEYS[1], ARGV[1])", '1', 'a', LARGE]]],
  ['a transaction', [['MULTI'], ['SET', 'a', LARGE], ['EXEC']]],
  ['MSET across shards', [['MSET', 'a', LARGE, 'b', LARGE]]],
  [
    'RENAME across shards',
    [
      ['SET', 'b', LARGE],
      ['RENAME', 'b', 'a'],
    ],
  ],
  [
    'COPY across shards',
    [
      ['SET', 'b', LARGE],
      ['COPY', 'b', 'a'],
    ],
  ],
])('%s stores a value above an even share', (_, commands) => {
  for (const policy of ['none', 'lfu']) {
    const world = createWorld(policy);
    expect(world.ask(...commands).join()).not.toContain('error');
    expect(world.number('STRLEN', 'a')).toBe(MIB);
  }
});

test('so many keys in one command fit too', () => {
  const world = createWorld('none');
  world.set('memory.maxItems', '1000');
  world.run(10_000);
  const pairs = Array.from({ length: 800 }, (_, i) => [`{a}${i}`, 'v']).flat();
  expect(world.ask(['MSET', ...pairs]).join()).toContain('OK');
});

test('the other shards of a full cache evict for it, and only a value above all of the memory is too large', () => {
  const world = createWorld('lfu', 8, 3);
  world.fillMany('key:', 4000, 1000);
  world.run(10_000);
  const keyCount = world.number('DBSIZE');
  expect(world.ask(['SET', 'a', 'v'.repeat(3.5 * MIB)]).join()).toContain('too large');
  expect(world.number('DBSIZE')).toBe(keyCount);
  expect(world.ask(['SET', 'a', LARGE]).join()).toContain('OK');
  expect(world.ask(['SET', 'b', 'v'.repeat(3 * MIB)]).join()).toContain('OK');
});

test('nothing is evicted for a value that the keys without a TTL leave no room for, until they are deleted', () => {
  const world = createWorld('volatile-lru');
  for (const key of ['b', 'c', 'd']) expect(world.ask(['SET', key, LARGE]).join()).toContain('OK');
  for (let i = 0; i < 200; i++) world.ask(['SET', `key:${i}`, 'v'.repeat(1000), 'EX', '1000']);
  const keyCount = world.number('DBSIZE');
  expect(world.ask(['SET', 'a', LARGE]).join()).toContain('OOM');
  world.run(5000);
  expect(world.number('DBSIZE')).toBe(keyCount);
  expect(world.ask(['DEL', 'b'], ['SET', 'a', LARGE]).join()).not.toContain('OOM');
});

test("shards take turns if their values don't fit together", () => {
  const world = createWorld('lfu');
  const value = 'v'.repeat(2 * MIB);
  // The second reply may be an error, because its write has waited for the first.
  expect(world.ask(['SET', 'a', value], ['SET', 'b', value]).join()).toContain('OK');
});

test('it fits while a shard splits', () => {
  const world = createWorld('none');
  world.fillMany('key:', 1000, 1000);
  world.set('shards.copyBytesPerSecondMax', '1kb');
  const plan = world.beginSlotMigration(splitting(1));
  world.run(2000);
  expect(world.ask(['SET', 'a', LARGE]).join()).toContain('OK');
  expect(world.plan(plan)?.state).toBe('running');
  world.set('shards.copyBytesPerSecondMax', '64mb');
  expect(world.finish(plan).state).toBe('done');
});

test.each([1500, 3000, 6000])('it fits %i ms after a new cluster has got its limit', (ms) => {
  const world = new ReshardingWorld(16, ms, undefined, { requestTimeoutMs: 5000 });
  world.set('memory.max', '4mb');
  world.run(ms);
  expect(world.ask(['SET', 'a', LARGE]).join()).toContain('OK');
});
