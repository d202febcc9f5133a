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

  it('reopens while other shards keep using the reserve', async () => {
    const world = new ClientWorld(1, 1);
    world.cluster.map = world.cluster.mapOf(1, 1, new Array<number>(16).fill(1));
    const node = world.cluster.node(1);
    const client = await world.client({ deadline: '1m' });
    const keepWriting = (key: string): void => {
      client.set(key, 'v'.repeat(900)).then(
        () => keepWriting(key),
        () => undefined,
      );
    };
    const respondSlowly = async (times: number): Promise<void> => {
      for (let i = 0; i < times; i++) {
        node.holds = true;
        await world.run(950);
        node.release();
        node.holds = true;
        await world.run(10);
      }
    };
    for (let i = 0; i < 300; i++) keepWriting(`key:${i}`);
    await respondSlowly(10);
    const large = outcomeOf(client.set('large', 'v'.repeat(2000)));
    await respondSlowly(30);
    expect(large.state).toBe('ok');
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
