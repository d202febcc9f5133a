/** Shards that share a stream: one that doesn't respond mustn't shut out the others, and flow control must still hold. */
import { describe, expect, it } from 'vitest';
import { encodeUtf8, SLOT_COUNT, slotOfKey } from '../../../src/foundation/base/index.js';
import type { CacheClient, ConnectOptions } from '../../../src/client/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';

const STUCK = '{b}';
const HEALTHY = '{a}';

/** Two shards on one node. The first shard never responds. */
async function twoShards(
  options: Partial<ConnectOptions> = {},
): Promise<{ world: ClientWorld; client: CacheClient }> {
  expect([STUCK, HEALTHY].map((tag) => slotOfKey(encodeUtf8(tag)) < SLOT_COUNT / 2)).toEqual([true, false]);
  const world = new ClientWorld(1, 1);
  world.cluster.map = world.cluster.mapOf(1, 1, [1, 1]);
  world.cluster.node(1).ignores = ({ key }) => key.startsWith(STUCK);
  return { world, client: await world.client(options) };
}

function setEach(client: CacheClient, prefix: string, count: number, value = 'v'): Promise<unknown> {
  return Promise.all(Array.from({ length: count }, (_, i) => client.set(prefix + i, value)));
}

describe('a shard that has filled its window', () => {
  it.each([
    ['many writes', (client: CacheClient) => setEach(client, STUCK, 5000)],
    ['writes of 2 KB', (client: CacheClient) => setEach(client, STUCK, 2000, 'v'.repeat(2000))],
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

  it("lets another shard's calls through after it has grown to its largest size", async () => {
    const { world, client } = await twoShards();
    const warmUp = outcomeOf(setEach(client, HEALTHY, 30_000));
    await world.run(200);
    expect(warmUp.state).toBe('ok');
    const { seen } = world.cluster.node(1);
    const sentCount = seen.length;
    outcomeOf(setEach(client, STUCK, 10_000));
    await world.run(20);
    expect(seen.length - sentCount).toBe(4096);
    const write = outcomeOf(client.set(HEALTHY, 'v'));
    await world.run(500);
    expect(write.state).toBe('ok');
  });

  it('sends nothing that the node would not read, so that a call which times out is known to have had no effect', async () => {
    const { world, client } = await twoShards();
    outcomeOf(client.set(STUCK, 'v'.repeat(3_000_000)));
    // The node reads again only when half of its limit is free, so it isn't enough that this one is answered.
    const large = outcomeOf(client.set(HEALTHY, 'v'.repeat(2_000_000)));
    await world.run(20);
    const small = outcomeOf(client.set(HEALTHY, 'v', { deadline: '900ms' }));
    await world.run(1000);
    expect([large.state, small.code]).toEqual(['ok', 'DEADLINE_EXCEEDED']);
  });

  it('leaves room for large requests of other shards, however fast they respond', async () => {
    const { world, client } = await twoShards({ deadline: '1m' });
    const value = 'v'.repeat(100_000);
    outcomeOf(setEach(client, HEALTHY, 100, value));
    await world.run(100);
    outcomeOf(setEach(client, STUCK, 100, value));
    await world.run(20);
    const writes = outcomeOf(setEach(client, HEALTHY, 100, value));
    await world.run(100);
    const stuck = world.cluster.node(1).seen.filter(({ key }) => key.startsWith(STUCK));
    expect([writes.state, stuck.length]).toEqual(['ok', 21]);
  });

  it('gives each of many other shards a window', async () => {
    const world = new ClientWorld(1, 1);
    world.cluster.map = world.cluster.mapOf(1, 1, new Array<number>(32).fill(1));
    const node = world.cluster.node(1);
    node.ignores = ({ key }) => key.startsWith(STUCK);
    const client = await world.client({ deadline: '1m' });
    outcomeOf(setEach(client, STUCK, 5000));
    await world.run(20);
    const shardOf = (key: string): number => Math.floor((slotOfKey(encodeUtf8(key)) * 32) / SLOT_COUNT);
    const sentCount = node.seen.length;
    node.holds = true;
    outcomeOf(setEach(client, 'key:', 16_000));
    await world.run(500);
    for (let i = 0; i < 40; i++) {
      node.release();
      node.holds = true;
      await world.run(5);
    }
    expect(new Set(node.seen.slice(sentCount).map(({ key }) => shardOf(key))).size).toBe(31);
  });

  it.each([2_000_000, 5_000_000])(
    'lets calls through again once a write of %i bytes has been answered',
    async (bytes) => {
      const { world, client } = await twoShards();
      const stuck = outcomeOf(setEach(client, STUCK, 1100));
      await world.run(20);
      const large = outcomeOf(client.set(HEALTHY, 'v'.repeat(bytes)));
      await world.run(20);
      const small = outcomeOf(client.set(HEALTHY, 'v'));
      await world.run(500);
      expect([stuck.state, large.state, small.state]).toEqual(['pending', 'ok', 'ok']);
    },
  );

  it("lets another shard's calls through after it has shrunk", async () => {
    const { world, client } = await twoShards({ deadline: '1m' });
    // The first call is timed, and its timeout halves the window.
    const timed = outcomeOf(client.set(STUCK, 'v', { deadline: '950ms' }));
    await world.run(5);
    outcomeOf(setEach(client, STUCK, 20, 'v'.repeat(100_000)));
    await world.run(1000);
    const write = outcomeOf(client.set(HEALTHY, 'v'));
    await world.run(500);
    expect([timed.state, write.state]).toEqual(['failed', 'ok']);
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
    expect(node.seen.length - sentCount).toBeLessThanOrEqual(21);
    node.release();
    await world.run(500);
    expect(second.state).toBe('ok');
  });

  it('admits only a bounded number of calls, however many shards there are', async () => {
    const world = new ClientWorld(1, 1);
    world.cluster.map = world.cluster.mapOf(1, 1, new Array<number>(128).fill(1));
    const node = world.cluster.node(1);
    node.holds = true;
    outcomeOf(setEach(await world.client(), 'key:', 50_000));
    await world.run(100);
    await world.run(800);
    expect(node.seen.length).toBeLessThanOrEqual(8192);
  });
});

it.each([
  ['leaves an operation in flight, the client polls once more before it sends', ['a', STUCK], 1],
  ['leaves nothing in flight, the client sends at once', ['a'], 2],
])('after a response that %s', async (_, keys, messageCount) => {
  const world = new ClientWorld(1, 1);
  const client = await world.client();
  const node = world.cluster.node(1);
  node.ignores = ({ key }) => key === STUCK;
  for (const key of keys) outcomeOf(client.get(key));
  await world.run(20);
  const { messages } = node;
  outcomeOf(client.get('now'));
  world.world.timers.soon(() => outcomeOf(client.get('after the poll')));
  await world.run(5);
  expect(node.keysSeen().slice(-2)).toEqual(['now', 'after the poll']);
  expect(node.messages - messages).toBe(messageCount);
});
