/**
 * How operations are routed: by the map's leaders or by leader hints, which takes precedence, and how many messages a
 * turn produces.
 */
import { describe, expect, it } from 'vitest';
import { slotOfKey } from '../../../src/foundation/base/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';

/** Returns the key with this number in the given shard, for a map with three equal shards. */
function keyOf(shard: number, number = 0): string {
  for (let i = 0; ; i++) {
    const key = `key-${number}-${i}`;
    if (Math.floor(slotOfKey(new TextEncoder().encode(key)) / Math.ceil(16_384 / 3)) === shard - 1)
      return key;
  }
}

describe('routing', () => {
  it('sends an operation to the leader of its shard', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    const outcomes = [1, 2, 3].map((shard) => outcomeOf(client.set(keyOf(shard), 'v')));
    await world.run(20);
    expect(outcomes.map(({ state }) => state)).toEqual(['ok', 'ok', 'ok']);
    for (const shard of [1, 2, 3]) expect(world.cluster.node(shard).keysSeen()).toEqual([keyOf(shard)]);
  });

  it.for([1, 2, 3])("asks another node for a session if node %i doesn't respond", async (silent) => {
    const world = new ClientWorld();
    const client = await world.client({ sessions: true, breaker: true });
    for (const shard of [1, 2, 3]) outcomeOf(client.set(keyOf(shard), 'v'));
    await world.run(world.cluster.lifetimeMs);
    const leader = (silent % 3) + 1;
    world.cluster.node(silent).isSilent = true;
    world.cluster.publish(world.cluster.mapOf(1, 2, [leader, leader, leader]));
    await world.run(20);
    const outcome = outcomeOf(client.set('k', 'v'));
    await world.run(1000);
    expect(outcome.code).toBe('ok');
  });

  it('sends the calls of one turn as one message per node', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    for (let i = 0; i < 50; i++) outcomeOf(client.get(keyOf(1, i)));
    await world.run(20);
    expect(world.cluster.node(1).seen).toHaveLength(50);
    expect(world.cluster.node(1).messages).toBe(1);
    expect(world.cluster.node(2).messages).toBe(0);
  });

  it('splits messages at 128 operations and at 256 KiB', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    for (let i = 0; i < 200; i++) outcomeOf(client.get('{a}'));
    await world.run(20);
    const counts = world.cluster.nodes.find(({ messages }) => messages > 0);
    expect(counts?.seen.filter(({ message }) => message === 0)).toHaveLength(128);
    expect(counts?.messages).toBe(2);
    for (let i = 0; i < 5; i++) outcomeOf(client.set('{a}', new Uint8Array(100 * 1024)));
    await world.run(20);
    expect(counts?.messages).toBe(5);
  });

  it('uses a separate message for operations with another consistency or a much shorter deadline', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    outcomeOf(client.get(keyOf(1)));
    outcomeOf(client.get(keyOf(1), { consistency: 'quorum' }));
    outcomeOf(client.get(keyOf(1), { deadline: 100 }));
    await world.run(20);
    const seen = world.cluster.node(1).seen;
    expect(seen.map(({ message, consistency }) => [message, consistency])).toEqual([
      [0, 0],
      [1, 4],
      [2, 0],
    ]);
    expect(seen[0]?.deadlineMs).toBeGreaterThan(4800);
    expect(seen[0]?.deadlineMs).toBeLessThan(5000);
    expect(seen[2]?.deadlineMs).toBeLessThan(100);
  });

  it('follows a hint with a higher term, and ignores one with a lower term', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    world.cluster.node(1).hints = [{ shard: 1, node: 2, term: 5 }];
    outcomeOf(client.get(keyOf(1)));
    await world.run(20);
    world.cluster.node(2).hints = [{ shard: 1, node: 3, term: 4 }];
    for (let i = 0; i < 3; i++) {
      outcomeOf(client.get(keyOf(1)));
      await world.run(20);
    }
    expect(world.cluster.node(1).seen).toHaveLength(1);
    expect(world.cluster.node(2).seen).toHaveLength(3);
    expect(world.cluster.node(3).seen).toHaveLength(0);
  });

  it('adopts a new map, and never reverts to a lower version', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    world.cluster.publish(world.cluster.mapOf(3, 3, [2, 2, 2]));
    await world.run(10);
    world.cluster.publish(world.cluster.mapOf(2, 9, [3, 3, 3]));
    await world.run(10);
    outcomeOf(client.get(keyOf(1)));
    await world.run(20);
    expect(world.cluster.node(2).seen).toHaveLength(1);
  });

  it('moves queued operations to the shards of a new map, behind those sent under the old map', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    const key = keyOf(1);
    world.cluster.node(1).holds = true;
    const first = outcomeOf(client.set(key, '1'));
    await world.run(10);
    // All slots are in a new shard on node 3.
    const map = world.cluster.mapOf(2, 1, [3]);
    world.cluster.publish({ ...map, shards: map.shards.map((shard) => ({ ...shard, id: 9 })) });
    await world.run(10);
    const second = outcomeOf(client.set(key, '2'));
    await world.run(100);
    expect(world.cluster.node(3).seen).toHaveLength(0);
    world.cluster.node(1).release();
    await world.run(20);
    expect([first.state, second.state]).toEqual(['ok', 'ok']);
    expect(world.cluster.node(3).keysSeen()).toEqual([key]);
    expect(world.cluster.store.get(key)?.value).toBe('2');
  });

  it('uses any node while the leader is unknown or unreachable', async () => {
    const world = new ClientWorld();
    world.cluster.map = world.cluster.mapOf(1, 1, [0, 2, 3]);
    const client = await world.client();
    const unknown = outcomeOf(client.set(keyOf(1), 'v'));
    await world.run(20);
    expect(unknown.state).toBe('ok');
    world.cluster.node(2).crash();
    const gone = outcomeOf(client.set(keyOf(2), 'v'));
    await world.run(100);
    expect(gone.state).toBe('ok');
    expect(world.cluster.node(2).seen).toHaveLength(0);
  });

  it('returns to a leader that was unreachable', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    world.cluster.node(1).crash();
    outcomeOf(client.get(keyOf(1)));
    await world.run(100);
    world.cluster.node(1).isUp = true;
    for (let i = 0; i < 5; i++) {
      outcomeOf(client.get(keyOf(1)));
      await world.run(500);
    }
    expect(world.cluster.node(1).seen.length).toBeGreaterThan(0);
  });

  it('fetches the map from another node when a response mentions a newer version', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    const watched = world.cluster.nodes.find(({ watchers }) => watchers.size > 0);
    const other = world.cluster.nodes.findIndex((node) => node !== watched) + 1;
    // The watched node doesn't publish the new map.
    world.cluster.map = world.cluster.mapOf(7, 7, [other, other, other]);
    world.cluster.node(other).mapVersion = 7;
    outcomeOf(client.get(keyOf(other)));
    await world.run(600);
    expect(world.cluster.node(other).watchers.size).toBe(1);
    const before = world.cluster.node(other).seen.length;
    for (const shard of [1, 2, 3]) outcomeOf(client.get(keyOf(shard)));
    await world.run(20);
    expect(world.cluster.node(other).seen.length - before).toBe(3);
  });

  it('waits while a stream is full, and resumes when it drains', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    outcomeOf(client.get(keyOf(1)));
    await world.run(20);
    world.cluster.node(1).isFull = true;
    outcomeOf(client.get(keyOf(1)));
    await world.run(20);
    const waiting = outcomeOf(client.get(keyOf(1)));
    await world.run(20);
    expect([waiting.state, world.cluster.node(1).seen.length]).toEqual(['pending', 2]);
    world.cluster.node(1).drain();
    await world.run(20);
    expect(waiting.state).toBe('ok');
  });
});

describe('when the advertised addresses are unreachable', () => {
  const ENDPOINT = 'localhost:7600';

  it.each([
    ['rejected', 20],
    ['lost', 150],
  ] as const)('the endpoint that was given serves every shard (%s)', async (advertised, withinMs) => {
    const world = new ClientWorld();
    world.cluster.outsideAddresses.set(ENDPOINT, world.cluster.node(1));
    world.cluster.advertised = advertised;
    const client = await world.client({ endpoints: [ENDPOINT] });
    const outcomes = [1, 2, 3].map((shard) => outcomeOf(client.set(keyOf(shard), 'v')));
    await world.run(withinMs);
    expect(outcomes.map(({ state }) => state)).toEqual(['ok', 'ok', 'ok']);
    // While the leaders are tried again in the background, no call waits for them.
    for (let i = 0; i < 100; i++) {
      const outcome = outcomeOf(client.set(keyOf(1 + (i % 3)), String(i)));
      await world.run(50);
      if (outcome.state !== 'ok') throw new Error(`call ${i} is ${outcome.state}`);
    }
    // After a broken connection the endpoint is found again.
    world.cluster.node(1).breakStreams();
    await world.run(100);
    const again = outcomeOf(client.set(keyOf(2), 'again'));
    await world.run(300);
    expect(again.state).toBe('ok');
  });

  it('operations of a key keep their order when the leader can be reached again', async () => {
    const world = new ClientWorld();
    world.cluster.outsideAddresses.set(ENDPOINT, world.cluster.node(1));
    world.cluster.advertised = 'rejected';
    const client = await world.client({ endpoints: [ENDPOINT] });
    const key = keyOf(2);
    const outcomes = [];
    for (let i = 0; i < 400; i++) {
      if (i === 100) world.cluster.advertised = 'reachable';
      outcomes.push(outcomeOf(client.set(key, String(i))));
      await world.run(5);
    }
    await world.run(20);
    expect(outcomes.every(({ state }) => state === 'ok')).toBe(true);
    expect(world.cluster.applied.map(({ value }) => Number(value))).toEqual([...outcomes.keys()]);
    expect(world.cluster.node(2).seen.length).toBeGreaterThan(0);
  });

  it.for([1, 2, 3])(
    'a read returns to the endpoint after a stall, however many nodes there are (seed %i)',
    async (seed) => {
      const world = new ClientWorld(seed, 30);
      const node = world.cluster.node(1);
      world.cluster.outsideAddresses.set(ENDPOINT, node);
      world.cluster.advertised = 'lost';
      const client = await world.client({ endpoints: [ENDPOINT] });
      outcomeOf(client.get(keyOf(1)));
      await world.run(3000);
      node.isSilent = true;
      const read = outcomeOf(client.get(keyOf(1)));
      await world.run(900);
      node.isSilent = false;
      await world.run(1000);
      expect(read.state).toBe('ok');
    },
  );

  it('any-replica reads do not wait for an unreachable replica', async () => {
    const world = new ClientWorld();
    world.cluster.outsideAddresses.set(ENDPOINT, world.cluster.node(1));
    world.cluster.advertised = 'lost';
    const client = await world.client({ endpoints: [ENDPOINT] });
    const outcome = outcomeOf(client.get(keyOf(1), { consistency: 'stale' }));
    await world.run(400);
    expect(outcome.state).toBe('ok');
  });
});

describe('connect', () => {
  it('finds the only reachable endpoint', async () => {
    const world = new ClientWorld();
    world.cluster.node(1).isUp = false;
    world.cluster.node(2).isSilent = true;
    const outcome = world.connect();
    await world.run(4000);
    expect(outcome.state).toBe('ok');
  });

  it('fails by its deadline with UNAVAILABLE that names the endpoints', async () => {
    const world = new ClientWorld();
    for (const node of world.cluster.nodes) node.isUp = false;
    const outcome = world.connect({ deadline: '2s' });
    await world.run(1990);
    expect(outcome.state).toBe('pending');
    await world.run(20);
    expect(outcome.code).toBe('UNAVAILABLE');
    expect(String(outcome.error)).toContain('node1:7400, node2:7400, node3:7400');
    expect(String(outcome.error)).toContain('connection refused');
    expect(outcome.error).toMatchObject({
      retry: 'backoff',
      cause: { code: 'UNAVAILABLE', message: expect.stringContaining('connection refused') },
    });
  });

  it("does not accept another cluster's map while a node of its own cluster responds", async () => {
    const world = new ClientWorld();
    const client = await world.client();
    const other = world.cluster.mapOf(9, 9, [2, 2, 2], 'cluster-2');
    for (const { watchers } of world.cluster.nodes)
      for (const watcher of watchers) world.cluster.tellMap(watcher, other);
    await world.run(2000);
    outcomeOf(client.get(keyOf(1)));
    await world.run(20);
    expect(world.cluster.node(1).seen).toHaveLength(1);
  });
});
