/** What the client retries automatically, what it never retries, and what it reports to the caller. */
import { describe, expect, it } from 'vitest';
import type { ErrorReason } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';

/** All slots are in one shard, and node 1 leads it. */
async function oneShard(): Promise<{ world: ClientWorld; client: CacheClient }> {
  const world = new ClientWorld();
  world.cluster.map = world.cluster.mapOf(1, 1, [1]);
  return { world, client: await world.client() };
}

function seenOfAll(world: ClientWorld): number {
  return world.cluster.nodes.reduce((sum, { seen }) => sum + seen.length, 0);
}

/** Rejects the first `times` operations with `reason`. */
function rejectFirst(times: number, reason: ErrorReason, leaderNode = 0) {
  let left = times;
  return () => (left-- > 0 ? { reason, leaderNode } : null);
}

describe('definite rejections', () => {
  it.each(['SHARD_LEADER_UNKNOWN', 'OVERLOADED', 'NOT_LEADER', 'STALE_MAP', 'DISK_FULL'] as const)(
    '%s is retried until it is accepted, and is applied once',
    async (reason) => {
      const { world, client } = await oneShard();
      world.cluster.node(1).reject = rejectFirst(3, reason);
      world.cluster.node(2).reject = world.cluster.node(1).reject;
      world.cluster.node(3).reject = world.cluster.node(1).reject;
      const outcome = outcomeOf(client.increment('n', 5));
      await world.run(3000);
      expect([outcome.state, outcome.value]).toEqual(['ok', 5]);
      expect(seenOfAll(world)).toBe(4);
      expect(world.cluster.applied).toHaveLength(1);
    },
  );

  it('follows a redirect immediately', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).reject = () => ({ reason: 'NOT_LEADER', leaderNode: 2 });
    const outcome = outcomeOf(client.set('k', 'v'));
    await world.run(8);
    expect(outcome.state).toBe('ok');
    expect(world.cluster.node(2).keysSeen()).toEqual(['k']);
    outcomeOf(client.set('k', 'w'));
    await world.run(8);
    expect(world.cluster.node(1).seen).toHaveLength(1);
  });

  it('waits as long as the server asks', async () => {
    const { world, client } = await oneShard();
    let rejected = 0;
    world.cluster.node(1).reject = () =>
      rejected++ === 0 ? { reason: 'OVERLOADED', retryAfterMs: 700 } : null;
    const outcome = outcomeOf(client.set('k', 'v'));
    await world.run(690);
    expect([outcome.state, world.cluster.node(1).seen.length]).toEqual(['pending', 1]);
    await world.run(50);
    expect(outcome.state).toBe('ok');
  });

  it('backs off between attempts', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).reject = () => ({ reason: 'OVERLOADED' });
    outcomeOf(client.set('k', 'v'));
    await world.run(500);
    const early = seenOfAll(world);
    await world.run(4000);
    const late = seenOfAll(world) - early;
    expect(early).toBeGreaterThan(3);
    expect(early).toBeLessThan(12);
    expect(late).toBeLessThan(18);
  });

  it('fails at the deadline with a DEADLINE_EXCEEDED that names the last rejection', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).reject = () => ({ reason: 'DISK_FULL' });
    const outcome = outcomeOf(client.set('k', 'v', { deadline: '1s' }));
    await world.run(1010);
    expect(outcome.code).toBe('DEADLINE_EXCEEDED');
    expect(outcome.error).toMatchObject({
      details: { lastReason: 'DISK_FULL' },
      cause: { code: 'DISK_FULL' },
    });
  });

  it.each(['NOT_A_NUMBER', 'OVERFLOW', 'TOO_LARGE', 'INVALID_ARGUMENT', 'WRONG_TYPE'] as const)(
    '%s is reported immediately',
    async (reason) => {
      const { world, client } = await oneShard();
      world.cluster.node(1).reject = () => ({ reason });
      const outcome = outcomeOf(client.increment('k'));
      await world.run(10);
      expect(outcome.code).toBe(reason);
      expect(outcome.error).toMatchObject({ name: 'QuorateError', retry: 'never' });
      expect(seenOfAll(world)).toBe(1);
    },
  );
});

describe('unknown outcomes', () => {
  it.each(['OUTCOME_UNKNOWN', 'INTERNAL'] as const)(
    'a write that was answered with %s is not sent again',
    async (reason) => {
      const { world, client } = await oneShard();
      world.cluster.node(1).reject = () => ({ reason });
      const outcomes = [
        outcomeOf(client.increment('n')),
        outcomeOf(client.compareAndSet('c', 0, 'v')),
        outcomeOf(client.setIfAbsent('s', 'v')),
      ];
      await world.run(10_000);
      expect(outcomes.map(({ code }) => code)).toEqual(Array(3).fill('OUTCOME_UNKNOWN'));
      expect(outcomes[0]?.error).toMatchObject({ retry: 'unknown_outcome' });
      expect(seenOfAll(world)).toBe(3);
    },
  );

  it('a write whose deadline passes in flight is OUTCOME_UNKNOWN, and is not retried', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).isSilent = true;
    const outcomes = [
      outcomeOf(client.increment('n', 1, { deadline: '2s' })),
      outcomeOf(client.setIfAbsent('s', 'v', { deadline: '2s' })),
    ];
    await world.run(2010);
    expect(outcomes.map(({ code }) => code)).toEqual(['OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN']);
    await world.run(10_000);
    expect(seenOfAll(world)).toBe(2);
  });

  it('a write on a stream that breaks is OUTCOME_UNKNOWN, and a read is sent elsewhere', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).holds = true;
    const write = outcomeOf(client.increment('n'));
    const read = outcomeOf(client.get('r'));
    await world.run(10);
    world.cluster.node(1).crash();
    await world.run(2000);
    expect(write.code).toBe('OUTCOME_UNKNOWN');
    expect(read.state).toBe('ok');
    const attempts = world.cluster.nodes.flatMap((node) => node.keysSeen());
    expect(attempts.filter((key) => key === 'n')).toHaveLength(1);
    expect(attempts.filter((key) => key === 'r')).toHaveLength(2);
  });

  it('a write that was never handed to a stream is sent to another node', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).isUp = false;
    const outcome = outcomeOf(client.increment('n'));
    await world.run(1000);
    expect([outcome.state, outcome.value]).toEqual(['ok', 1]);
  });

  it('a late response to an abandoned write is dropped', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).holds = true;
    const first = outcomeOf(client.increment('n', 1, { deadline: 100 }));
    await world.run(200);
    const second = outcomeOf(client.increment('m', 10));
    await world.run(10);
    world.cluster.node(1).release();
    await world.run(10);
    expect([first.code, second.value]).toEqual(['OUTCOME_UNKNOWN', 10]);
  });
});

describe('silent nodes', () => {
  it('a read that is not answered goes to another node', async () => {
    const { world, client } = await oneShard();
    outcomeOf(client.get('k'));
    await world.run(20);
    world.cluster.node(1).isSilent = true;
    const read = outcomeOf(client.get('k'));
    await world.run(2000);
    expect(read.state).toBe('ok');
    expect(world.cluster.node(1).seen).toHaveLength(2);
  });

  it.for([2, 3])(
    'a read tries every node before it returns to the one that sends its maps (%i is silent too)',
    async (other) => {
      const world = new ClientWorld();
      world.cluster.map = world.cluster.mapOf(1, 1, [1]);
      const client = await world.client({ endpoints: [world.cluster.node(1).address] });
      outcomeOf(client.get('warm'));
      await world.run(20);
      for (const node of [1, other]) world.cluster.node(node).isSilent = true;
      const read = outcomeOf(client.get('k'));
      await world.run(5000);
      expect([read.state, world.cluster.node(1).keysSeen()]).toEqual(['ok', ['warm', 'k']]);
    },
  );

  it.for([2, 5, 9])('a read finds node %i although all others are silent or unreachable', async (healthy) => {
    const world = new ClientWorld(1, 9);
    const { cluster } = world;
    cluster.map = cluster.mapOf(1, 1, [1]);
    cluster.advertised = 'lost';
    for (const node of [cluster.node(1), cluster.node(healthy)])
      cluster.outsideAddresses.set(node.address, node);
    const client = await world.client({ endpoints: [cluster.node(1).address] });
    outcomeOf(client.get('warm'));
    await world.run(20);
    cluster.node(1).isSilent = true;
    const read = outcomeOf(client.get('k'));
    await world.run(2200);
    expect(read.state).toBe('ok');
  });

  it("a node's failures of long ago don't keep a read on the silent nodes", async () => {
    const { world, client } = await oneShard();
    const lead = async (version: number, node: number): Promise<void> => {
      world.cluster.publish(world.cluster.mapOf(1, version, [node]));
      await world.run(20);
      outcomeOf(client.get('warm'));
      await world.run(20);
    };
    await lead(2, 2);
    world.cluster.node(2).crash();
    for (let i = 0; i < 30; i++) {
      outcomeOf(client.get('warm'));
      await world.run(200);
    }
    await lead(3, 1);
    world.cluster.node(2).isUp = true;
    await world.run(60_000);
    for (const node of [1, 3]) world.cluster.node(node).isSilent = true;
    const read = outcomeOf(client.get('k'));
    await world.run(3000);
    expect(read.state).toBe('ok');
  });

  it('a read waits behind a write of its shard, whatever the node does', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).isSilent = true;
    const write = outcomeOf(client.set('k', 'v', { deadline: '3s' }));
    const read = outcomeOf(client.get('k', { deadline: '6s' }));
    await world.run(2500);
    expect([write.state, read.state, seenOfAll(world)]).toEqual(['pending', 'pending', 2]);
    await world.run(3000);
    expect([write.code, read.state]).toEqual(['OUTCOME_UNKNOWN', 'ok']);
  });
});
