/**
 * In a session, a write is retried until its outcome is known, and is applied once. Without a session, it isn't
 * retried.
 */
import { describe, expect, it } from 'vitest';
import type { CacheClient, ConnectOptions } from '../../../src/client/index.js';
import { PipelineResponseWriter } from '../../../src/foundation/cache-codec/index.js';
import { ClientWorld, outcomeOf, type SeenOperation } from './client-world.js';

/** All slots are in one shard, and node 1 leads it. */
async function oneShard(
  options: Partial<ConnectOptions> = {},
): Promise<{ world: ClientWorld; client: CacheClient }> {
  const world = new ClientWorld();
  world.cluster.map = world.cluster.mapOf(1, 1, [1]);
  const client = await world.client({ sessions: true, ...options });
  return { world, client };
}

const sessionsSeen = (world: ClientWorld): string[] =>
  world.cluster.nodes.flatMap(({ seen }) => seen.map(({ session }) => session));

describe('a write in a session', () => {
  it('is retried and applied only once if its stream breaks after it was applied', async () => {
    const { world, client } = await oneShard();
    outcomeOf(client.get('warm')); // opens the stream
    await world.run(10);
    world.cluster.node(1).holds = true;
    const outcome = outcomeOf(client.increment('n', 5));
    await world.run(4);
    const seen = world.cluster.node(1).seen.at(-1) as SeenOperation;
    const silentNodes = new PipelineResponseWriter();
    silentNodes.begin();
    world.cluster.applyOnce(silentNodes, seen);
    world.cluster.node(1).crash();
    world.cluster.publish(world.cluster.mapOf(2, 2, [2]));
    await world.run(500);
    expect([outcome.state, outcome.value]).toEqual(['ok', 5]);
    expect(world.cluster.applied).toHaveLength(1);
    expect(sessionsSeen(world)).toEqual(['', '1/1', '1/1']);
    expect(seen.session).toBe('1/1');
  });

  it('is retried with backoff while the server reports an unknown outcome', async () => {
    const { world, client } = await oneShard();
    let times = 0;
    world.cluster.node(1).reject = () => (times++ < 4 ? { reason: 'OUTCOME_UNKNOWN' } : null);
    const outcome = outcomeOf(client.compareAndSet('c', 0, 'v'));
    await world.run(3000);
    expect(outcome.value).toEqual({ applied: true, version: 1 });
    expect(sessionsSeen(world)).toEqual([...Array<string>(5).fill('1/1'), '1/2']);
  });

  it('goes to another node if its node is silent', async () => {
    const { world, client } = await oneShard();
    outcomeOf(client.set('warm', 'up'));
    await world.run(10);
    world.cluster.node(1).isSilent = true;
    const outcome = outcomeOf(client.increment('n'));
    await world.run(3000);
    expect(outcome.value).toBe(1);
    expect(world.cluster.applied.filter(({ key }) => key === 'n')).toHaveLength(1);
  });

  it('is OUTCOME_UNKNOWN if its deadline passes while it is in doubt, despite later rejections', async () => {
    const { world, client } = await oneShard();
    let times = 0;
    world.cluster.node(1).reject = () => ({ reason: times++ === 0 ? 'OUTCOME_UNKNOWN' : 'DISK_FULL' });
    const outcome = outcomeOf(client.increment('n', 1, { deadline: '1s' }));
    await world.run(1100);
    expect(outcome.code).toBe('OUTCOME_UNKNOWN');
    expect(times).toBeGreaterThan(2);
  });

  it.each([
    ['TOO_LARGE', 'TOO_LARGE'],
    ['INCOMPLETE', 'INCOMPLETE'],
    ['SESSION_EXPIRED', 'OUTCOME_UNKNOWN'],
    ['OVERFLOW', 'OVERFLOW'],
    ['NOT_A_NUMBER', 'NOT_A_NUMBER'],
  ] as const)('that is in doubt and then rejected with %s is reported as %s', async (reason, told) => {
    const { world, client } = await oneShard();
    let times = 0;
    world.cluster.node(1).reject = () => ({ reason: times++ === 0 ? 'OUTCOME_UNKNOWN' : reason });
    const outcome = outcomeOf(client.increment('n'));
    await world.run(3000);
    expect(outcome.code).toBe(told);
    expect(times).toBe(2);
  });

  it('joins a message that starts with a read', async () => {
    const { world, client } = await oneShard();
    outcomeOf(client.set('warm', 'up'));
    await world.run(50);
    outcomeOf(client.get('a'));
    outcomeOf(client.set('b', 'v'));
    await world.run(50);
    const [, read, write] = world.cluster.node(1).seen;
    expect(sessionsSeen(world)).toEqual(['1/1', '', '1/2']);
    expect(write?.message).toBe(read?.message);
  });

  it('reports what it is still waiting for', async () => {
    const { world, client } = await oneShard();
    for (const keys of [['a', 'b'], ['c']]) {
      for (const key of keys) outcomeOf(client.set(key, 'v'));
      await world.run(50);
    }
    const { seen } = world.cluster.node(1);
    expect(seen.map(({ session, lowestPending }) => [session, lowestPending])).toEqual([
      ['1/1', 1],
      ['1/2', 1],
      ['1/3', 3],
    ]);
  });

  it('keeps its order: several writes to one key that are lost together all run', async () => {
    const { world, client } = await oneShard();
    outcomeOf(client.set('warm', 'up'));
    await world.run(10);
    world.cluster.node(1).holds = true;
    const outcomes = [
      outcomeOf(client.increment('n')),
      outcomeOf(client.increment('n')),
      outcomeOf(client.set('n', 'x')),
    ];
    await world.run(10);
    world.cluster.node(1).crash();
    await world.run(2000);
    expect(outcomes.map(({ value }) => value)).toEqual([1, 2, { version: 4 }]);
    expect(world.cluster.store.get('n')?.value).toBe('x');
  });

  it('keeps its order: a rejected write runs before a later write to its key that was in doubt', async () => {
    const { world, client } = await oneShard();
    outcomeOf(client.set('warm', 'up'));
    await world.run(10);
    world.cluster.node(1).reject = ({ value }) =>
      value === '1' ? { reason: 'OVERLOADED' } : value === '2' ? { reason: 'OUTCOME_UNKNOWN' } : null;
    const outcomes = [
      outcomeOf(client.set('n', '1')),
      outcomeOf(client.set('other', '1')),
      outcomeOf(client.set('n', '2')),
    ];
    await world.run(5);
    world.cluster.node(1).reject = () => null;
    await world.run(2000);
    expect(outcomes.map(({ state, code }) => code ?? state)).toEqual(['ok', 'ok', 'ok']);
    expect(world.cluster.applied.map(({ value }) => value)).toEqual(['up', '1', '1', '2']);
  });

  it('is reported as sent if it is canceled while in doubt', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).reject = () => ({ reason: 'OUTCOME_UNKNOWN' });
    const abort = new AbortController();
    const outcome = outcomeOf(client.increment('n', 1, { signal: abort.signal }));
    await world.run(30);
    abort.abort(new Error('enough'));
    await world.run(10);
    expect(outcome.state).toBe('failed');
  });
});

describe('the session', () => {
  it('is requested once, before the first write, and serves many writes', async () => {
    const { world, client } = await oneShard();
    const outcomes = Array.from({ length: 100 }, (_, i) => outcomeOf(client.set(`k${i}`, 'v')));
    await world.run(100);
    expect(outcomes.every(({ state }) => state === 'ok')).toBe(true);
    expect(world.cluster.granted).toBe(1);
    expect(sessionsSeen(world)).toEqual(outcomes.map((_, i) => `1/${i + 1}`));
  });

  it('is replaced halfway through its lifetime', async () => {
    const { world, client } = await oneShard();
    world.cluster.lifetimeMs = 60_000;
    for (let i = 0; i < 7; i++) {
      const outcome = outcomeOf(client.set('k', String(i)));
      await world.run(10_000);
      expect(outcome.state).toBe('ok');
    }
    expect(world.cluster.granted).toBe(2);
    expect(sessionsSeen(world).map((session) => session.split('/')[0])).toEqual(
      expect.arrayContaining(['1', '2']),
    );
  });

  it('is replaced if it expired before the first attempt', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).reject = ({ session }) =>
      session === '1/1' ? { reason: 'SESSION_EXPIRED' } : null;
    const outcome = outcomeOf(client.increment('n'));
    await world.run(500);
    expect(outcome.value).toBe(1);
    expect(sessionsSeen(world)).toEqual(['1/1', '2/2']);
  });

  it.each(['SESSION_EXPIRED', 'SESSIONS_FULL'] as const)(
    'rejection %s is not reported when a later write to the key was answered first',
    async (reason) => {
      const { world, client } = await oneShard();
      outcomeOf(client.set('warm', 'up'));
      await world.run(50);
      world.cluster.node(1).reject = ({ value }) => (value === '1' ? { reason } : null);
      const outcomes = [outcomeOf(client.set('k', '1')), outcomeOf(client.set('k', '2'))];
      await world.run(500);
      expect(outcomes.map(({ state, code }) => code ?? state)).toEqual(['UNAVAILABLE', 'ok']);
      expect(world.cluster.store.get('k')?.value).toBe('2');
    },
  );

  it.each(['SESSIONS_FULL', 'OUTCOME_UNKNOWN'] as const)(
    'makes a write wait for room (first: %s)',
    async (first) => {
      const { world, client } = await oneShard();
      let times = 0;
      world.cluster.node(1).reject = () =>
        times++ < 4 ? { reason: times === 1 ? first : 'SESSIONS_FULL' } : null;
      const outcome = outcomeOf(client.increment('n'));
      await world.run(3000);
      expect([outcome.value, world.cluster.granted]).toEqual([1, 1]);
      expect(sessionsSeen(world)).not.toContain('');
    },
  );

  it('is awaited until the deadline if no node grants it', async () => {
    const { world, client } = await oneShard();
    world.cluster.grants = false;
    const outcome = outcomeOf(client.increment('n', 1, { deadline: '2s' }));
    await world.run(2100);
    expect([outcome.code, sessionsSeen(world)]).toEqual(['DEADLINE_EXCEEDED', []]);
  });

  it('limits in-flight writes to the number of responses that a shard keeps', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).holds = true;
    const outcomes = Array.from({ length: 1500 }, (_, i) => outcomeOf(client.set(`k${i}`, 'v')));
    await world.run(100);
    expect(world.cluster.node(1).seen).toHaveLength(0); // not even the session was granted
    world.cluster.node(1).release();
    world.cluster.node(1).holds = true;
    await world.run(100);
    expect(world.cluster.node(1).seen).toHaveLength(1024);
    world.cluster.node(1).release();
    await world.run(100);
    expect(outcomes.every(({ state }) => state === 'ok')).toBe(true);
  });

  it('is not requested if the client has sessions disabled', async () => {
    const { world, client } = await oneShard({ sessions: false });
    const outcome = outcomeOf(client.increment('n'));
    await world.run(50);
    expect([outcome.value, world.cluster.granted]).toEqual([1, 0]);
    expect(sessionsSeen(world)).toEqual(['']);
  });

  it.each([true, false])(
    'of an in-doubt write is checked in its old shard after a merge (applied: %s)',
    async (isApplied) => {
      const { world, client } = await oneShard();
      const { cluster } = world;
      let times = 0;
      cluster.node(1).reject = (operation) => {
        if (operation.isResolve && cluster.map.version > 1) return null;
        if (times++ > 0) return { reason: 'SHARD_LEADER_UNKNOWN' };
        if (isApplied) cluster.applyOnce(new PipelineResponseWriter(), operation);
        return { reason: 'OUTCOME_UNKNOWN' };
      };
      const outcome = outcomeOf(client.increment('n'));
      await world.run(50);
      const map = cluster.mapOf(2, 2, [2]);
      cluster.publish({ ...map, shards: map.shards.map((shard) => ({ ...shard, id: 9 })) });
      await world.run(500);
      expect([outcome.value, cluster.applied.map(({ shard }) => shard)]).toEqual([1, [isApplied ? 1 : 9]]);
      expect(cluster.node(1).seen.at(-1)).toMatchObject({ shard: 1, isResolve: true, session: '1/1' });
    },
  );
});
