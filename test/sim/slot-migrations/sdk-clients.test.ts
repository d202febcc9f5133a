/** Watches, scans and locks on complete SDK clients, during random slot migrations with targeted faults. */
import { expect, test } from 'vitest';
import { QuorateError } from '../../../src/foundation/base/index.js';
import type { CacheClient } from '../../../src/client/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { Marks } from '../checks/marks.js';
import { planFaults } from '../faults/fault-plan.js';
import { Faults } from '../faults/faults.js';
import { drawSwarm } from '../random-runs/swarm.js';
import { all, CacheWorld } from '../worlds/cache-world.js';
import { SLOT_MIGRATION_RUNS } from './runs.js';
import { whatIsLeftOver } from './steps.js';

const FAULTS_MS = 5_000;
const WATCHED = Array.from({ length: 12 }, (_, i) => `r${i}`);
const LASTING = Array.from({ length: 150 }, (_, i) => `k${i}`).sort();
const RESYNC = 0;

/** Repeats `work` while `isOn`, and returns how often it succeeded. Only an outage may make it fail. */
async function repeat(world: CacheWorld, isOn: () => boolean, work: () => Promise<void>): Promise<number> {
  let count = 0;
  while (isOn()) {
    try {
      await work();
      count++;
    } catch (error) {
      const isOutage =
        error instanceof QuorateError && /^(DEADLINE_EXCEEDED|OUTCOME_UNKNOWN|UNAVAILABLE)$/.test(error.code);
      if (!isOutage) throw error;
    }
    await world.sleep(world.prng.below(20));
  }
  return count;
}

/** Collects the versions that a watch reports for each key, with `RESYNC` where it may have missed some. */
async function watchVersions(cache: CacheClient): Promise<Map<string, number[]>> {
  const seen = new Map(WATCHED.map((key) => [key, [] as number[]]));
  const watch = cache.watch({ prefix: 'r' });
  await watch.ready();
  void (async () => {
    for await (const event of watch) {
      if (event.type === 'set') seen.get(event.key)?.push(event.version);
      else for (const versions of seen.values()) versions.push(RESYNC);
    }
  })();
  return seen;
}

/** The written versions that are neither reported nor covered by a `resync` in their place. */
function gapsIn(seen: readonly number[], written: readonly number[]): number[] {
  return written.filter((version) => {
    const next = seen.findIndex((each) => each >= version);
    return seen[next] !== version && (next < 0 ? seen.at(-1) : seen[next - 1]) !== RESYNC;
  });
}

function rising(numbers: readonly number[]): number[] {
  return [...new Set(numbers)].sort((a, b) => a - b);
}

const RUNS = Array.from({ length: seedsToPlay(2, 60) }, (_, i) => ({
  seed: i + 1,
  kind: i % 2 === 0 ? ('calm' as const) : ('aimed' as const),
}));

test.each(RUNS)(
  'watches have no gaps, scans are complete and fencing tokens increase ($kind, seed $seed)',
  async ({ seed, kind }) => {
    const world = new CacheWorld({ seed, shards: 2, nodes: 4 });
    const { prng } = world;
    const kinds = SLOT_MIGRATION_RUNS[kind].faults;
    const marks = new Marks();
    const faults = new Faults(
      { ...world, marks, clients: [], swarm: drawSwarm(prng, kinds, { sync: true }) },
      planFaults(prng.stream('faults'), kinds, 5, FAULTS_MS),
    );
    const { afterEvent } = world.loop;
    world.loop.afterEvent = () => {
      afterEvent?.();
      faults.afterEvent();
    };

    await world.play(async () => {
      const [cache, other] = [await world.connect(), await world.connect()];
      await cache.setMany(LASTING.map((key) => [key, key]));
      const seen = await watchVersions(await world.connect());
      const written = new Map(WATCHED.map((key) => [key, [] as number[]]));
      const tokens: number[] = [];
      const write = async (): Promise<void> => {
        const key = prng.pick(WATCHED);
        const { version } = await cache.set(key, 'v');
        written.get(key)?.push(version);
      };
      const scan = async (): Promise<void> => {
        const order = prng.chance(0.5) ? ({ order: 'none' } as const) : {};
        const keys: string[] = [];
        for await (const key of other.scan({ prefix: 'k', ...order })) {
          if (keys.push(key) % 30 === 0) await world.sleep(40);
        }
        expect(keys.sort()).toEqual(LASTING);
      };
      const lock = (client: CacheClient) => async (): Promise<void> => {
        const held = await client.lock('n-lock', { ttl: '1s' });
        tokens.push(held.token);
        await held.release();
      };

      faults.start();
      const endMs = world.loop.now() + FAULTS_MS;
      const counts = Promise.all(
        [write, scan, lock(cache), lock(other)].map((work) =>
          repeat(world, () => world.loop.now() < endMs, work),
        ),
      );
      await Promise.race([counts, world.sleep(FAULTS_MS)]);
      faults.stop();
      expect(await counts).not.toContain(0);
      for (const key of WATCHED)
        written.get(key)?.push((await cache.set(key, 'last', { deadline: '30s' })).version);
      await world.sleep(5_000);

      expect(tokens).toEqual(rising(tokens));
      for (const [key, versions] of seen) {
        const reported = versions.filter((version) => version !== RESYNC);
        expect(reported, key).toEqual(rising(reported));
        expect(gapsIn(versions, written.get(key) ?? []), key).toEqual([]);
        if (kind === 'calm') expect(versions, key).not.toContain(RESYNC);
      }
      expect(await all(cache.scan({ prefix: 'k' }))).toEqual(LASTING);
    });
    expect(marks.counts.get('slot_migration_committed')).toBeGreaterThan(0);
    world.set('internal.retireAfterMs', '1000');
    world.until('cleaned up', 60_000, () => whatIsLeftOver(world.checkers));
  },
);
