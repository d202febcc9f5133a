/** Any-replica reads go to replicas, stay separate from other calls, and fall back to the leader. */
import { describe, expect, it } from 'vitest';
import { Consistency } from '../../../src/foundation/cache-codec/index.js';
import { slotOfKey } from '../../../src/foundation/base/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';

/** A key in the shard that node 1 leads, when there are three equal shards. */
const KEY = ((): string => {
  for (let i = 0; ; i++) {
    const key = `key-${i}`;
    if (slotOfKey(new TextEncoder().encode(key)) < 16_384 / 3) return key;
  }
})();

describe('any-replica reads', () => {
  it('go to a node with a follower replica, and stay there', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    for (let i = 0; i < 5; i++) {
      outcomeOf(client.get(KEY, { consistency: 'stale' }));
      await world.run(20);
    }
    const counts = world.cluster.nodes.map(({ seen }) => seen.length);
    expect([...counts].sort()).toEqual([0, 0, 5]);
    expect(counts[0]).toBe(0);
  });

  it('send their staleness bound, with a separate message for each bound', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    outcomeOf(client.get(KEY, { consistency: 'stale', maxStaleness: '5s' }));
    outcomeOf(client.get(KEY, { consistency: 'stale', maxStaleness: 250 }));
    outcomeOf(client.get(KEY, { consistency: 'stale' }));
    await world.run(20);
    const seen = world.cluster.nodes.flatMap((node) => node.seen);
    expect(
      seen.map(({ consistency, maxStalenessMs, message }) => [consistency, maxStalenessMs, message]),
    ).toEqual([
      [Consistency.stale, 5000, 0],
      [Consistency.stale, 250, 1],
      [Consistency.stale, 0, 2],
    ]);
  });

  it('neither wait for in-flight writes nor delay them', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    world.cluster.node(1).holds = true;
    const write = outcomeOf(client.set(KEY, 'v'));
    const read = outcomeOf(client.get(KEY, { consistency: 'stale' }));
    await world.run(20);
    expect([write.state, read.state]).toEqual(['pending', 'ok']);
    world.cluster.node(1).release();
    await world.run(20);
    expect(write.state).toBe('ok');
  });

  it("go to the leader when a replica can't meet the bound", async () => {
    const world = new ClientWorld();
    const client = await world.client();
    for (const id of [2, 3]) world.cluster.node(id).reject = () => ({ reason: 'TOO_STALE' });
    const read = outcomeOf(client.get(KEY, { consistency: 'stale', maxStaleness: 100 }));
    await world.run(100);
    expect(read.state).toBe('ok');
    expect(world.cluster.node(1).keysSeen()).toEqual([KEY]);
  });

  it('go to another replica when theirs is gone, and to the leader when there is no other', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    outcomeOf(client.get(KEY, { consistency: 'stale' }));
    await world.run(20);
    for (const id of [2, 3]) {
      const last = world.cluster.nodes.find(
        (node) => node.isUp && node.seen.length > 0 && node.address !== 'node1:7400',
      );
      last?.crash();
      await world.run(50);
      const read = outcomeOf(client.get(KEY, { consistency: 'stale', deadline: 3000 }));
      await world.run(2500);
      expect([id, read.state]).toEqual([id, 'ok']);
    }
    expect(world.cluster.node(1).keysSeen()).toContain(KEY);
  });

  it('follow their keys when the map assigns them to other shards', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    outcomeOf(client.get(KEY, { consistency: 'stale' }));
    await world.run(20);
    world.cluster.publish(world.cluster.mapOf(2, 2, [2]));
    await world.run(20);
    const reads = [1, 2, 3].map(() => outcomeOf(client.get(KEY, { consistency: 'stale' })));
    const write = outcomeOf(client.set(KEY, 'v'));
    await world.run(50);
    expect([...reads, write].map(({ state }) => state)).toEqual(['ok', 'ok', 'ok', 'ok']);
    expect(world.cluster.node(2).keysSeen()).toContain(KEY);
  });

  it("include a breaker's probe, which a pending write of its key doesn't hold up", async () => {
    const world = new ClientWorld();
    const client = await world.client({ breaker: true });
    world.cluster.node(1).holds = true;
    outcomeOf(client.set(KEY, 'v'));
    await world.run(1200);
    expect([2, 3].flatMap((id) => world.cluster.node(id).keysSeen())).toContain(KEY);
  });

  it('accept maxStaleness only with stale consistency, and only as a duration', async () => {
    const world = new ClientWorld();
    const client = await world.client();
    const wrong = [
      outcomeOf(client.get(KEY, { maxStaleness: '5s' })),
      outcomeOf(client.get(KEY, { consistency: 'quorum', maxStaleness: '5s' })),
      outcomeOf(client.get(KEY, { consistency: 'stale', maxStaleness: 0 })),
    ];
    await world.run(5);
    expect(wrong.map(({ state }) => state)).toEqual(['failed', 'failed', 'failed']);
  });
});
