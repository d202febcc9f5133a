/**
 * A client's machine is suspended: nothing runs, and its monotonic clock stands still. Whatever its clocks do, the client
 * returns no copy that is older than `maxStale`, and claims no lease that another process has taken.
 */
import { expect, test } from 'vitest';
import type { CacheClient, Lock } from '../../../src/client/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { NodeClock, NodeTimers } from '../world/ports.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

/** A client on a machine whose clocks the test controls. */
async function connectSleeper(world: CacheWorld) {
  const [owner, running] = [world.loop.owner(), new NodeClock(world.loop, 1, 0)];
  let stoppedMs = 0;
  const cache = await world.connect(
    {},
    {
      clock: { wallMs: () => running.wallMs(), monoMs: () => running.monoMs() - stoppedMs },
      timers: new NodeTimers(world.loop, owner, running, 'sleeper'),
      transport: world.network.cacheTransport(owner, (address) => world.cluster.resolve(address)),
    },
  );
  return {
    cache,
    setWallClock: (byMs: number) => void (running.wallOffsetMs += byMs),
    /** When this resolves, the client hasn't handled any event yet. */
    async suspend(stopsClock: boolean, meanwhile: () => Promise<void>): Promise<void> {
      const beganMs = world.loop.now();
      world.loop.pause(owner);
      await meanwhile();
      if (stopsClock) stoppedMs += world.loop.now() - beganMs;
      world.loop.resume(owner);
    },
  };
}

const SEEDS = Array.from({ length: seedsToPlay(2, 20) }, (_, i) => i + 1);

const LEASES: ((cache: CacheClient, key: string, ttl: number) => Promise<Lock>)[] = [
  (cache, key, ttl) => cache.lock(key, { ttl }),
  (cache, key, ttl) => cache.semaphore(key, { permits: 1, ttl }).acquire(),
  (cache, key, ttl) => cache.election(key, { ttl }).campaign('candidate'),
];

/** Every combination of a stopped monotonic clock, and a wall clock that was set earlier. */
const SUSPENSIONS = [true, false].flatMap((stopsClock) =>
  [0, -3_600_000, 3_600_000].map((wallStepMs) => ({ stopsClock, wallStepMs })),
);

test.for(SEEDS)('no copy outlives its bound or its TTL, with seed %i', (seed) =>
  playing(
    async (other, world) => {
      const sleeper = await connectSleeper(world);
      for (const [i, { stopsClock, wallStepMs }] of SUSPENSIONS.entries())
        for (const change of ['set', 'tag', 'expiry']) {
          const boundMs = world.prng.between(500, 1500);
          const maxStale = change === 'expiry' ? '1h' : boundMs;
          using rows = sleeper.cache.namespace(`rows${i}`, { near: true, maxStale });
          const theirs = other.namespace(`rows${i}`);
          await theirs.set(1, 'old', { tags: ['t'], ...(change === 'expiry' && { ttl: boundMs }) });
          sleeper.setWallClock(wallStepMs);
          for (let read = 0; read < 3; read++) await rows.get(1).then(() => world.sleep(50));
          expect(await rows.getEntry(1)).toMatchObject({ value: 'old', source: 'near' });
          await sleeper.suspend(stopsClock, async () => {
            if (change === 'set') await theirs.set(1, 'new');
            if (change === 'tag') await other.invalidateTag('t');
            await world.sleep(boundMs + world.prng.between(5, 1000));
          });
          expect([i, change, await rows.get(1)]).toEqual([i, change, change === 'set' ? 'new' : undefined]);
        }
    },
    { seed },
  )(),
);

test.for(SEEDS)('no lease has two holders, with seed %i', (seed) =>
  playing(
    async (other, world) => {
      const sleeper = await connectSleeper(world);
      for (const [i, { stopsClock, wallStepMs }] of SUSPENSIONS.entries())
        for (const [kind, take] of LEASES.entries()) {
          const [key, ttlMs] = [`lease:${i}:${kind}`, world.prng.between(600, 1500)];
          const first = await take(sleeper.cache, key, ttlMs);
          sleeper.setWallClock(wallStepMs);
          await world.sleep(ttlMs / 2 + world.prng.below(ttlMs));
          expect([key, first.isHeld]).toEqual([key, true]);
          let second = first;
          await sleeper.suspend(stopsClock, async () => void (second = await take(other, key, ttlMs)));
          expect([key, first.isHeld, second.isHeld]).toEqual([key, false, true]);
          await world.sleep(ttlMs);
          expect([first.signal.aborted, await first.release(), await second.release()]).toEqual([
            true,
            false,
            true,
          ]);
        }
    },
    { seed },
  )(),
);

test(
  'setting the wall clock forward costs neither a lock nor a watch',
  playing(async (_, world) => {
    const { cache, setWallClock } = await connectSleeper(world);
    using watch = cache.watch({ prefix: 'rows:' });
    expect(await cache.withLock('lock', () => (setWallClock(3_600_000), 'done'))).toBe('done');
    await watch.ready();
  }),
);
