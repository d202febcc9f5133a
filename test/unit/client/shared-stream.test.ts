/** Shards that share a stream: one that doesn't respond mustn't shut out the others, and flow control must still hold. */
import { describe, expect, it } from 'vitest';
import { encodeUtf8, SLOT_COUNT, slotOfKey } from '../../../src/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';

const STUCK = '{b}';
const HEALTHY = '{a}';

/** Two shards on one node. The first shard never responds. */
async function twoShards(): Promise<{ world: ClientWorld; client: CacheClient }> {
  expect([STUCK, HEALTHY].map((tag) => slotOfKey(encodeUtf8(tag)) < SLOT_COUNT / 2)).toEqual([true, false]);
  const world = new ClientWorld(1, 1);
  world.cluster.map = world.cluster.mapOf(1, 1, [1, 1]);
  world.cluster.node(1).ignores = ({ key }) => key.startsWith(STUCK);
  return { world, client: await world.client() };
}

function setEach(client: CacheClient, prefix: string, count: number, value = 'v'): Promise<unknown> {
  return Promise.all(Array.from({ length: count }, (_, i) => client.set(prefix + i, value)));
}

describe('a window that one shard has filled', () => {
  it.each([
    ['many writes', (client: CacheClient) => setEach(client, STUCK, 5000)],
    [
      'many reads',
      (client: CacheClient) => Promise.all(Array.from({ length: 5000 }, () => client.get(STUCK))),
    ],
  ])("with %s lets another shard's calls through", async (_, fill) => {
    const { world, client } = await twoShards();
    const stuck = outcomeOf(fill(client));
    await world.run(20);
    const writes = outcomeOf(setEach(client, HEALTHY, 500));
    const read = outcomeOf(client.get(`${HEALTHY}499`));
    await world.run(500);
    expect([stuck.state, writes.state, read.value]).toEqual(['pending', 'ok', 'v']);
  });

  it('holds back large requests, and more calls of that shard', async () => {
    const { world, client } = await twoShards();
    const node = world.cluster.node(1);
    outcomeOf(setEach(client, STUCK, 5000));
    await world.run(20);
    const sentCount = node.seen.length;
    outcomeOf(client.set(HEALTHY, 'v'.repeat(2000)));
    await world.run(900);
    expect(node.seen).toHaveLength(sentCount);
  });

  it('sends nothing behind a large write, so that a call which times out is known to have had no effect', async () => {
    const { world, client } = await twoShards();
    outcomeOf(client.set(STUCK, 'v'.repeat(2_000_000)));
    const small = outcomeOf(client.set(HEALTHY, 'v', { deadline: '900ms' }));
    await world.run(1000);
    expect(small.code).toBe('DEADLINE_EXCEEDED');
  });

  it('lets few large values through at a time', async () => {
    const { world, client } = await twoShards();
    const node = world.cluster.node(1);
    world.cluster.store.set(HEALTHY, { value: 'v'.repeat(200_000), version: 1 });
    const readMany = (): Promise<unknown> =>
      Promise.all(Array.from({ length: 100 }, () => client.get(HEALTHY)));
    const first = outcomeOf(readMany());
    await world.run(100);
    expect(first.state).toBe('ok');
    outcomeOf(setEach(client, STUCK, 10_000));
    await world.run(20);
    const sentCount = node.seen.length;
    node.holds = true;
    const second = outcomeOf(readMany());
    await world.run(500);
    expect(node.seen.length - sentCount).toBe(2);
    node.release();
    await world.run(500);
    expect(second.state).toBe('ok');
  });

  it('admits only a bounded number of further calls, however many shards there are', async () => {
    const world = new ClientWorld(1, 1);
    world.cluster.map = world.cluster.mapOf(1, 1, new Array<number>(128).fill(1));
    const node = world.cluster.node(1);
    node.holds = true;
    outcomeOf(setEach(await world.client(), 'key:', 50_000));
    await world.run(100);
    const sentCount = node.seen.length;
    await world.run(800);
    expect(node.seen.length - sentCount).toBe(64);
  });
});
