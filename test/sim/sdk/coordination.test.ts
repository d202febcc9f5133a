/** Locks, limits, idempotent calls, updates and transactions, with several processes on real nodes in simulated time. */
import { describe, expect, test } from 'vitest';
import { ConnectedClient } from '../../../src/client/cache-client.js';
import { lock as takeLock } from '../../../src/client/coordination/lock.js';
import type { CacheClient } from '../../../src/client/index.js';
import { all, gate, playing, type CacheWorld } from '../worlds/cache-world.js';

const PATIENT = { deadline: '60s' } as const;
const DAY_MS = 86_400_000;

/** Runs `step` repeatedly in three processes, while each node in turn is killed and restarted. */
async function whileNodesDie(
  world: CacheWorld,
  step: (client: CacheClient) => Promise<unknown>,
): Promise<void> {
  let isOver = false;
  const work = async (): Promise<void> => {
    const client = await world.connect(PATIENT);
    while (!isOver) await step(client).then(() => world.sleep(world.prng.below(30)));
  };
  const workers = Promise.all([work(), work(), work()]);
  for (const machine of world.cluster.machines) {
    await world.sleep(1500);
    world.cluster.crash(machine, 'kill');
    await world.sleep(1500);
    world.cluster.start(machine);
  }
  isOver = true;
  await workers;
}

describe('a lock', () => {
  test(
    'has one holder at a time and increasing tokens, while nodes die',
    playing(async (_, world) => {
      const tokens: number[] = [];
      let holders = 0;
      await whileNodesDie(world, (client) =>
        client.withLock('lock', async ({ token }) => {
          expect(++holders).toBe(1);
          tokens.push(token);
          await world.sleep(20);
          holders--;
        }),
      );
      expect(tokens.length).toBeGreaterThan(50);
      expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
    }),
  );

  test(
    'is renewed for as long as it is held',
    playing(async (cache, world) => {
      const lock = await cache.lock('lock', { ttl: '1s' });
      await expect(cache.lock('lock', { wait: '5s' })).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
      expect([await cache.tryLock('lock'), lock.isHeld]).toEqual([undefined, true]);
      expect([await lock.release(), await lock.release(), lock.isHeld, await cache.has('lock')]).toEqual([
        true,
        false,
        false,
        false,
      ]);
      await world.sleep(2000);
      expect(await cache.has('lock')).toBe(false);
    }),
  );

  test(
    'is renewed on time when its TTL is longer than the longest deadline',
    playing(async (cache, world) => {
      const deps = ConnectedClient.depsOf(cache);
      // Fires the renewal's timer early, instead of simulating a day.
      const after = (delayMs: number, run: () => void) =>
        deps.waits.after(delayMs < 2 * DAY_MS ? 1000 : delayMs, run);
      const waits = Object.create(deps.waits, { after: { value: after } }) as typeof deps.waits;
      const held = await takeLock({ ...deps, waits }, 'lock', { ttl: 3 * DAY_MS });
      await world.sleep(1500);
      expect((await cache.getEntry('lock'))?.version).toBeGreaterThan(held.token);
    }),
  );

  test(
    'is renewed while memory is full',
    playing(
      async (cache, world) => {
        const lock = await cache.lock('lock', { ttl: '2s' });
        world.set('memory.maxItems', '4');
        await world.sleep(3000);
        const replies = world.ask(...Array.from({ length: 10 }, (_, i) => ['SET', `k${i}`, '']));
        expect(replies.at(-1)).toContain('OOM');
        await world.sleep(5000);
        expect([lock.isHeld, await lock.release()]).toEqual([true, true]);
      },
      { shards: 1 },
    ),
  );

  test.for([false, true])(
    'notifies a partitioned holder before another client acquires it, TTL shortened by a rule: %s',
    (hasRule) =>
      playing(async (cache, world) => {
        if (hasRule) world.set('rule:lock*', 'ttl=2s');
        await world.sleep(3000);
        const other = await world.connect();
        const lock = await cache.lock('lock', { ttl: hasRule ? '1m' : '2s' });
        world.network.hideClient(world.ownerOf(cache));
        const next = await other.lock('lock');
        expect([lock.signal.aborted, lock.isHeld, next.token > lock.token]).toEqual([true, false, true]);
        world.network.showClient(world.ownerOf(cache));
        await world.sleep(2000);
        expect([await lock.release(), next.isHeld]).toEqual([false, true]);
      })(),
  );

  test(
    'is not granted to a caller whose reply arrives after the next holder has acquired it',
    playing(async (cache, world) => {
      const other = await world.connect();
      const owner = world.ownerOf(cache);
      // The process pauses after it gets the reply to its write and sends the following read.
      const stop = cache.on('call', () => {
        stop();
        void world.sleep(0.5).then(() => world.loop.pause(owner));
      });
      const late = cache.tryLock('lock', { ttl: '1s' });
      await world.sleep(100);
      const next = await other.lock('lock');
      world.loop.resume(owner);
      expect([await late, next.isHeld]).toEqual([undefined, true]);
    }),
  );

  test(
    'is not left behind by a call that was aborted',
    playing(async (cache, world) => {
      const controller = new AbortController();
      cache.on('call', () => controller.abort(new Error('enough')));
      await expect(cache.lock('lock', { ttl: '1h', signal: controller.signal })).rejects.toThrow('enough');
      await world.sleep(100);
      expect(await cache.has('lock')).toBe(false);
    }),
  );

  test(
    "isn't granted if the client is closed just as the last reply arrives",
    playing(async (cache) => {
      cache.on('call', ({ operation }) => void (operation === 'getEntry' && cache.close()));
      await expect(cache.lock('lock')).rejects.toMatchObject({ code: 'UNAVAILABLE' });
    }),
  );

  test(
    'keeps its key when the caller reuses the Buffer',
    playing(async (cache) => {
      const key = Buffer.from('lock');
      const lock = await cache.lock(key);
      key.fill(0);
      expect([await lock.release(), await cache.has('lock')]).toEqual([true, false]);
    }),
  );

  test(
    'is lost when its key is deleted or its client closed, and work under it then fails',
    playing(async (cache, world) => {
      const work = cache.withLock('lock', () => cache.delete('lock').then(() => world.sleep(1000)), {
        ttl: '1s',
      });
      await expect(work).rejects.toThrow('the lock is lost');
      const lock = await cache.lock('lock');
      await cache.close();
      expect(lock.signal.aborted).toBe(true);
    }),
  );

  test.for(['delete', 'clear', 'pause', 'pause at the release'] as const)(
    'makes withLock report that its function has run, after a %s',
    (fault) =>
      playing(async (cache, world) => {
        const work = async (): Promise<void> => {
          if (fault === 'delete') await cache.delete('lock');
          else if (fault === 'clear') await cache.clear({ locks: true });
          else for (const machine of world.cluster.machines) world.cluster.pause(machine);
          if (fault === 'pause') await world.sleep(10_000);
        };
        await expect(cache.withLock('lock', work)).rejects.toMatchObject({
          code: 'INCOMPLETE',
          message: expect.stringContaining('the function has run'),
          cause: { code: expect.any(String) },
        });
      })(),
  );

  test(
    'survives clearing its namespace and clearing the cluster',
    playing(async (cache) => {
      const work = async (): Promise<unknown> => {
        await cache.set('jobs:note', 'held by nobody', { ttl: '1h' });
        await cache.namespace('jobs').clear();
        await cache.set('other', '1');
        await cache.clear();
        return all(cache.scan());
      };
      expect(await cache.withLock('jobs:lock', work)).toEqual(['jobs:lock']);
    }),
  );
});

describe('a semaphore', () => {
  test(
    'never has more holders than permits, and never repeats a token, while nodes die',
    playing(async (_, world) => {
      const tokens: number[] = [];
      let [holders, peak] = [0, 0];
      await whileNodesDie(world, (client) =>
        client.semaphore('jobs', { permits: 2 }).withPermit(async ({ token }) => {
          peak = Math.max(peak, ++holders);
          tokens.push(token);
          await world.sleep(100);
          holders--;
        }),
      );
      expect([peak, tokens.length > 50, new Set(tokens).size]).toEqual([2, true, tokens.length]);
    }),
  );

  test(
    "doesn't overload the client when many callers wait for many permits",
    playing(async (cache, world) => {
      const run = () => cache.semaphore('jobs', { permits: 256 }).withPermit(() => world.sleep(50));
      await Promise.all(Array.from({ length: 500 }, run));
    }),
  );

  test(
    "doesn't overload the client when many callers try at once, and sees an earlier release",
    playing(async (_, world) => {
      const jobs = (await world.connect({ pendingCountMax: 500 })).semaphore('jobs', { permits: 32 });
      const permits = (await Promise.all(Array.from({ length: 50 }, () => jobs.tryAcquire()))).filter(
        Boolean,
      );
      expect(permits).toHaveLength(32);
      const [early, released] = [jobs.tryAcquire(), permits[0]?.release()];
      await released;
      expect((await Promise.all([early, jobs.tryAcquire()])).filter(Boolean)).toHaveLength(1);
    }),
  );

  test(
    "waits through an outage until each caller's own deadline",
    playing(async (_, world) => {
      const client = await world.connect({ deadline: '1s', breaker: false });
      const jobs = client.semaphore('jobs', { permits: 2 });
      const killed = world.killAllBut(1);
      await world.sleep(3000);
      const [hasty, patient] = [jobs.acquire(), jobs.acquire(PATIENT)];
      patient.catch(() => undefined);
      await expect(hasty).rejects.toMatchObject({ code: expect.stringMatching(/UNAVAILABLE|DEADLINE/) });
      await world.sleep(3000);
      for (const machine of killed) world.cluster.start(machine);
      expect((await patient).isHeld).toBe(true);
    }),
  );

  test.for(['crashes', 'is cut off'])('frees the permit of a holder that %s', (fault) =>
    playing(async (cache, world) => {
      const options = { permits: 2, ttl: '2s' } as const;
      const jobs = (await world.connect()).semaphore('jobs', options);
      const [lost, kept] = [await cache.semaphore('jobs', options).acquire(), await jobs.acquire()];
      await cache.clear();
      await expect(jobs.acquire({ wait: '5s' })).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
      if (fault === 'crashes') world.loop.kill(world.ownerOf(cache));
      else world.network.hideClient(world.ownerOf(cache));
      const next = await jobs.acquire();
      expect([lost.isHeld, kept.isHeld, await jobs.tryAcquire()]).toEqual([false, true, undefined]);
      expect([lost.token < kept.token, kept.token < next.token]).toEqual([true, true]);
    })(),
  );
});

describe('an election', () => {
  test(
    'has one leader at a time and increasing tokens, while nodes die',
    playing(async (_, world) => {
      const tokens: number[] = [];
      let leaders = 0;
      await whileNodesDie(world, async (client) => {
        const election = client.election('leader');
        const leadership = await election.campaign('me');
        expect(++leaders).toBe(1);
        tokens.push(leadership.token);
        expect(await election.leader()).toEqual({ name: 'me', token: leadership.token });
        leaders--;
        await leadership.release();
      });
      expect(tokens.length).toBeGreaterThan(50);
      expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
    }),
  );

  test(
    'replaces a leader that is cut off only after notifying it, and reports each leader once',
    playing(async (cache, world) => {
      const [other, observer] = [await world.connect(), await world.connect()];
      const observed = all(observer.election('leader').observe());
      await world.sleep(500);
      const first = await cache.election('leader', { ttl: '2s' }).campaign('a');
      const campaign = other.election('leader').campaign('b');
      await cache.clear();
      await world.sleep(5000);
      expect(await observer.election('leader').leader()).toEqual({ name: 'a', token: first.token });
      world.network.hideClient(world.ownerOf(cache));
      const second = await campaign;
      expect([first.signal.aborted, second.token > first.token]).toEqual([true, true]);
      await world.sleep(5000);
      await second.release();
      await world.sleep(500);
      await observer.close();
      const changes = await observed;
      expect([changes.at(0), changes.at(-1)]).toEqual([undefined, undefined]);
      expect(changes.filter(Boolean)).toEqual([
        { name: 'a', token: first.token },
        { name: 'b', token: second.token },
      ]);
    }),
  );

  test(
    'keeps campaigning through an outage, until its wait expires or its signal fires',
    playing(async (cache, world) => {
      const election = cache.election('leader');
      const killed = world.killAllBut(1);
      const campaign = election.campaign('a');
      await world.sleep(20_000);
      for (const machine of killed) world.cluster.start(machine);
      expect((await campaign).isHeld).toBe(true);
      await expect(election.campaign('b', { wait: '1s' })).rejects.toMatchObject({
        code: 'DEADLINE_EXCEEDED',
      });
      await expect(
        election.campaign('b', { signal: AbortSignal.abort(new Error('enough')) }),
      ).rejects.toThrow('enough');
      await cache.set('other', 'text');
      await expect(cache.election('other').campaign('a')).rejects.toMatchObject({ code: 'WRONG_TYPE' });
    }),
  );
});

describe('a counter', () => {
  test(
    'allows exactly its limit in a window, across all processes and while nodes die',
    playing(async (cache, world) => {
      const outcomes: boolean[] = [];
      await whileNodesDie(world, async (client) => {
        outcomes.push((await client.rateLimit('limit', { limit: 400, window: '1m' })).allowed);
      });
      expect(outcomes.filter(Boolean)).toHaveLength(400);
      expect(await cache.get('limit', { as: 'json' })).toBe(outcomes.length);
      await world.sleep((await cache.rateLimit('limit', { limit: 400, window: '1m' })).resetMs + 10);
      expect(await cache.rateLimit('limit', { limit: 400, window: '1m', cost: 5 })).toEqual({
        allowed: true,
        remaining: 395,
        resetMs: 60_000,
      });
    }),
  );

  test(
    'gets its TTL when it is created, and keeps it',
    playing(async (cache, world) => {
      expect([await cache.ttl('n'), await cache.increment('n', 2, { ttl: '10s' })]).toEqual([undefined, 2]);
      await world.sleep(5000);
      expect(await cache.increment('n', 1, { ttl: '10s' })).toBe(3);
      expect(await cache.ttl('n')).toBeLessThan(5100);
      await cache.set('n', 'text');
      await expect(cache.increment('n', 1, { ttl: '1s' })).rejects.toMatchObject({ code: 'NOT_A_NUMBER' });
      expect(await cache.ttl('n')).toBe(Infinity);
    }),
  );
});

describe('an idempotent call', () => {
  test(
    'runs once for all processes, while nodes die',
    playing(async (_, world) => {
      const runs = new Map<number, number>();
      await whileNodesDie(world, async (client) => {
        const order = Math.floor(world.loop.now() / 200);
        const result = await client.idempotent(`order:${order}`, async () => {
          runs.set(order, (runs.get(order) ?? 0) + 1);
          await world.sleep(50);
          return { order, at: new Date(order) };
        });
        expect(result).toEqual({ order, at: new Date(order) });
      });
      expect([runs.size > 20, new Set(runs.values())]).toEqual([true, new Set([1])]);
    }),
  );

  test(
    'runs again after it has thrown, or its process has died, but not because its result is unusual',
    playing(async (cache, world) => {
      await expect(cache.idempotent('a', () => Promise.reject(new Error('declined')))).rejects.toThrow(
        'declined',
      );
      expect([await cache.idempotent('a', () => undefined), await cache.idempotent('a', () => 2)]).toEqual([
        undefined,
        undefined,
      ]);

      const dying = await world.connect();
      void dying.idempotent('b', () => gate().promise);
      await world.sleep(15_000);
      await expect(cache.idempotent('b', () => 1, { wait: '1s' })).rejects.toMatchObject({
        code: 'DEADLINE_EXCEEDED',
      });
      world.loop.kill(world.ownerOf(dying));
      expect(await cache.idempotent('b', () => 1)).toBe(1);

      for (const work of [() => new (class Receipt {})(), () => expect.unreachable()])
        await expect(cache.idempotent('c', work)).rejects.toMatchObject({
          code: 'INCOMPLETE',
          message: expect.stringContaining('has run, but its result'),
        });
    }),
  );
});

describe('an update', () => {
  test(
    'waits for earlier updates only until its deadline, and then writes nothing',
    playing(async (cache, world) => {
      const outer = cache.update('k', () => cache.update('k', () => 'inner', { deadline: '1s' }));
      await expect(outer).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
      await world.sleep(1000);
      expect(await cache.has('k')).toBe(false);
    }),
  );

  test(
    'loses no concurrent change, while nodes die',
    playing(async (cache, world) => {
      let count = 0;
      await whileNodesDie(world, (client) =>
        client.update<number>('n', (n) => (n ?? 0) + 1).then(() => count++),
      );
      await Promise.all(
        Array.from({ length: 100 }, () => cache.update<number>('n', (n) => (n ?? 0) + 1, PATIENT)),
      );
      expect(await cache.get('n', { as: 'json' })).toBe(count + 100);
    }),
  );

  test(
    'keeps the TTL, and can leave the value unchanged or store null',
    playing(async (cache) => {
      expect(await cache.update('k', () => 'a', { ttl: '1m' })).toBe('a');
      expect(await cache.update<string>('k', (text) => `${text}b`)).toBe('ab');
      expect(await cache.update('k', () => undefined, { as: 'string' })).toBe('ab');
      expect(await cache.ttl('k')).toBeLessThanOrEqual(60_000);
      expect([await cache.update('k', () => null), await cache.get('k')]).toEqual([null, null]);
    }),
  );
});

describe('a transaction', () => {
  const JSON_FORM = { as: 'json' } as const;

  test(
    'is applied atomically and once, and its function never sees a partial transaction, while nodes die',
    playing(async (cache, world) => {
      await cache.setMany([
        ['{bank}:a', 0],
        ['{bank}:b', 0],
      ]);
      let count = 0;
      await whileNodesDie(world, async (client) => {
        await client.transaction(async (tx) => {
          const [a, b] = [
            await tx.get<number>('{bank}:a', JSON_FORM),
            await tx.get<number>('{bank}:b', JSON_FORM),
          ];
          if (a === undefined || b === undefined || a + b !== 0) throw new Error('money has vanished');
          tx.set('{bank}:a', a + 1);
          tx.set('{bank}:b', b - 1);
          // Too many results for a session to keep.
          for (const key of ['x', 'y', 'z']) tx.delete(`{bank}:${key}`);
        });
        count++;
      });
      expect(await cache.getMany(['{bank}:a', '{bank}:b'], JSON_FORM)).toEqual([count, -count]);
    }),
  );

  test(
    'reads its own writes, and writes nothing if it throws',
    playing(async (cache) => {
      const thrown = cache.transaction(async (tx) => {
        tx.set('a', 1);
        expect(await tx.get('a', JSON_FORM)).toBe(1);
        tx.delete('a');
        expect(await tx.get('a')).toBeUndefined();
        tx.set('a', 2);
        throw new Error('no');
      });
      await expect(thrown).rejects.toThrow(/^no$/);
      expect(await cache.getMany(['a', 'b'])).toEqual([undefined, undefined]);
    }),
  );
});

test(
  'a lock keeps its signal and its methods when it is spread or proxied',
  playing(async (cache) => {
    const held = await cache.lock('job');
    const copy = { ...held };
    const proxy = new Proxy(held, {});
    expect([copy.isHeld, copy.signal.aborted, proxy.isHeld]).toEqual([true, false, true]);
    await copy[Symbol.asyncDispose].call(undefined);
    expect([copy.signal.aborted, proxy.isHeld, await cache.has('job')]).toEqual([true, false, false]);
  }),
);
