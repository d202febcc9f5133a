/** A shard that has used up its share gets the memory that the node's other shards don't use. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { MemoryAllocator } from '../../../src/cluster/coordinator/index.js';
import { playing } from '../worlds/cache-world.js';
import { ReshardingWorld } from '../worlds/resharding-world.js';

const USABLE_BYTES = 56 * 1024 * 1024;

function limitedWorld(): ReshardingWorld {
  const world = new ReshardingWorld(4, 1, undefined, { nodes: 1 });
  world.set('memory.max', '64mb');
  world.run(7000);
  return world;
}

test('writes to one of several shards get OOM only when the node is nearly full', () => {
  const world = limitedWorld();
  const length = 500_000;
  let [written, reply] = [-1, ''];
  do reply = world.ask(['SET', `{a}${++written}`, 'v'.repeat(length)]).join();
  while (reply.includes('OK'));
  expect(reply).toContain('OOM command not allowed');
  expect((written * length) / USABLE_BYTES).toBeGreaterThan(0.89);
});

test('a script that stores more than its shard’s share succeeds when it is retried', () => {
  const world = limitedWorld();
  const script = "local v = string.rep('v', 1e6) for i = 1, 18 do redis.call('SET', KEYS[1] .. i, v) end";
  const store = (): string => world.ask(['EVAL', script, '1', '{a}']).join();
  expect(store()).toContain('share of the memory');
  expect(world.number('DBSIZE')).toBe(0);
  world.run(3000);
  const page = world.pageAt(world.cluster.machines[0]?.settings.http ?? '');
  expect(page?.match(/^quorate_limit_hits_total.*/gm)).toEqual([
    'quorate_limit_hits_total{limit="stored_result_bytes"} 1',
  ]);
  store();
  expect(world.number('DBSIZE')).toBe(18);
});

test('a share can grow while the node that was the coordinator is down', () => {
  const world = new ReshardingWorld(4, 1);
  world.set('memory.max', '16mb');
  world.run(7000);
  world.cluster.crash(world.leaderOf(0), 'kill');
  world.run(3000);
  for (let i = 0; i < 16; i++)
    expect(world.ask(['SET', `{a}${i}`, 'v'.repeat(500_000)]).join()).toContain('OK');
});

test('while no coordinator raises shares, a write beyond its shard’s share isn’t told that memory is full', () => {
  const world = new ReshardingWorld(4, 1, undefined, { nodes: 1, requestTimeoutMs: 5000 });
  world.set('memory.max', '8mb');
  world.run(7000);
  const poll = vi.spyOn(MemoryAllocator.prototype, 'poll').mockReturnValue();
  onTestFinished(() => poll.mockRestore());
  let [written, reply] = [0, ''];
  do reply = world.ask(['SET', `{a}${++written}`, 'v'.repeat(200_000)]).join();
  while (reply.includes('OK'));
  expect([written, reply]).toEqual([10, expect.stringContaining('share of the memory')]);
  const store = ['EVAL', "redis.call('SET', KEYS[1], string.rep('v', 2e6))", '1', '{a}'];
  expect(world.ask(store).join()).toContain('share of the memory');
});

test(
  'the SDK retries a write that exceeded its shard’s share while it was applied',
  playing(
    async (cache, world) => {
      world.set('memory.max', '16mb');
      await world.sleep(7000);
      const script = "local v = string.rep('v', 5e5) for i = 1, 11 do redis.call('SET', KEYS[1] .. i, v) end";
      await cache.eval(script, { keys: ['{a}'], deadline: '20s' });
      expect(await cache.call('EXISTS', '{a}11')).toBe(1);
    },
    { shards: 4, nodes: 1 },
  ),
);
