/** Operations on one key take effect in call order, despite rejections, losses and redirects. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { ErrorReason } from '../../../src/foundation/base/index.js';
import { Prng } from '../../../src/foundation/base/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';
import type { Outcome } from './client-world.js';
import type { Written } from '../../../src/client/index.js';

async function oneShard(seed = 1): Promise<ClientWorld> {
  const world = new ClientWorld(seed);
  world.cluster.map = world.cluster.mapOf(1, 1, [1]);
  return world;
}

describe('order', () => {
  it('later operations on a shard wait behind a rejected one', async () => {
    const world = await oneShard();
    const client = await world.client();
    let rejected = 0;
    world.cluster.node(1).reject = ({ value }) =>
      value === '1' && rejected++ < 2 ? { reason: 'OVERLOADED' } : null;
    const first = outcomeOf(client.set('k', '1'));
    await world.run(5);
    expect(rejected).toBe(1);
    const second = outcomeOf(client.set('k', '2'));
    await world.run(1000);
    expect([first.state, second.state]).toEqual(['ok', 'ok']);
    expect(world.cluster.applied.map(({ value }) => value)).toEqual(['1', '2']);
  });

  it('a rejected write is not retried after a later write to its key was answered', async () => {
    const world = await oneShard();
    const client = await world.client();
    let rejected = 0;
    world.cluster.node(1).reject = ({ value }) =>
      value === '1' && rejected++ === 0 ? { reason: 'OVERLOADED' } : null;
    const first = outcomeOf(client.set('k', '1'));
    const other = outcomeOf(client.set('other', '1'));
    const second = outcomeOf(client.set('k', '2'));
    await world.run(1000);
    expect([first.code, other.state, second.state]).toEqual(['OVERLOADED', 'ok', 'ok']);
    expect(world.cluster.store.get('k')?.value).toBe('2');
  });

  it('a rejected write is not retried after a transaction that has it as its second key', async () => {
    const world = await oneShard();
    const client = await world.client();
    let rejected = 0;
    world.cluster.node(1).reject = ({ key }) =>
      key === 'b' && rejected++ === 0 ? { reason: 'OVERLOADED' } : null;
    const first = outcomeOf(client.set('b', '1'));
    outcomeOf(client.transaction((tx) => ['a', 'b'].forEach((key) => tx.set(key, '2'))));
    for (let i = 0; i < 10; i++) await Promise.resolve();
    await world.run(1000);
    expect([first.code, world.cluster.node(1).keysSeen()]).toEqual(['OVERLOADED', ['b', 'a']]);
  });

  it('new operations wait while a rejected one waits for in-flight operations', async () => {
    const world = await oneShard();
    const client = await world.client();
    const node = world.cluster.node(1);
    let rejected = 0;
    node.reject = ({ key }) => (key === 'a' && rejected++ === 0 ? { reason: 'UNAVAILABLE' } : null);
    node.holds = true;
    outcomeOf(client.set('held', '1'));
    await world.run(5);
    node.holds = false;
    const first = outcomeOf(client.set('a', '1'));
    await world.run(5);
    const second = outcomeOf(client.set('b', '2'));
    await world.run(200);
    expect([first.state, second.state, rejected]).toEqual(['pending', 'pending', 1]);
    node.release();
    await world.run(20);
    expect([first.state, second.state]).toEqual(['ok', 'ok']);
    expect(world.cluster.applied.map(({ key }) => key)).toEqual(['held', 'a', 'b']);
  });

  it('a rejected write to another key is retried', async () => {
    const world = await oneShard();
    const client = await world.client();
    let rejected = 0;
    world.cluster.node(1).reject = ({ key }) =>
      key === 'a' && rejected++ === 0 ? { reason: 'OVERLOADED' } : null;
    const first = outcomeOf(client.set('a', '1'));
    const second = outcomeOf(client.set('b', '2'));
    await world.run(1000);
    expect([first.state, second.state]).toEqual(['ok', 'ok']);
  });

  it('a get called after a set sees that value or a later one, across a leader change', async () => {
    const world = await oneShard();
    const client = await world.client();
    outcomeOf(client.set('k', '0'));
    await world.run(20);
    world.cluster.node(1).holds = true;
    const write = outcomeOf(client.set('k', '1'));
    await world.run(5);
    world.cluster.publish(world.cluster.mapOf(2, 2, [2]));
    await world.run(5);
    const read = outcomeOf(client.get('k', { as: 'string' }));
    await world.run(50);
    // Node 2 leads now, but the write is still in flight through node 1.
    expect([read.state, world.cluster.node(2).seen.length]).toEqual(['pending', 0]);
    world.cluster.node(1).release();
    await world.run(20);
    expect([write.state, read.value]).toEqual(['ok', '1']);
  });

  it('the last successful write to a key wins, despite rejections, broken streams and leader changes', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 0x7fffffff }), async (seed) => {
        const world = await oneShard(seed);
        const client = await world.client();
        const prng = new Prng(seed);
        const reasons: ErrorReason[] = [
          'OVERLOADED',
          'NOT_LEADER',
          'SHARD_LEADER_UNKNOWN',
          'OUTCOME_UNKNOWN',
        ];
        for (const node of world.cluster.nodes) {
          node.reject = () =>
            prng.chance(0.2) ? { reason: prng.pick(reasons), leaderNode: prng.below(4) } : null;
        }
        const writes: Outcome<Written>[][] = [[], [], []];
        let term = 1;
        for (let step = 0; step < 60; step++) {
          const key = prng.below(writes.length);
          const list = writes[key] as Outcome<Written>[];
          list.push(outcomeOf(client.set(`key-${key}`, String(list.length))));
          if (prng.chance(0.05)) prng.pick(world.cluster.nodes).breakStreams();
          if (prng.chance(0.05)) {
            world.cluster.publish(world.cluster.mapOf(++term, term, [prng.between(1, 3)]));
          }
          if (prng.chance(0.5)) await world.run(prng.below(6));
        }
        await world.run(6000);
        for (const [key, list] of writes.entries()) {
          expect(list.every(({ state }) => state !== 'pending')).toBe(true);
          const isOk = (value: string): boolean => list[Number(value)]?.state === 'ok';
          // The successful writes took effect in call order, once each.
          const order = world.cluster.applied
            .filter((operation) => operation.key === `key-${key}`)
            .map(({ value }) => Number(value));
          const succeeded = order.filter((number) => isOk(String(number)));
          expect(succeeded).toEqual([...new Set(succeeded)].sort((a, b) => a - b));
          expect(succeeded).toHaveLength(list.filter(({ state }) => state === 'ok').length);
          // Permanently rejected writes had no effect.
          for (const number of order) {
            expect(['ok', 'OUTCOME_UNKNOWN']).toContain(list[number]?.code);
          }
        }
      }),
      { numRuns: 60 },
    );
  });
});
