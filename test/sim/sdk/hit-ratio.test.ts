/**
 * The hit ratio of a full cluster, compared with an exact algorithm on the same trace. The rankings have unit tests. This
 * one fails if reads don't reach them, if a failover loses what they know, or if memory stays in the wrong shards.
 */
import { expect, test } from 'vitest';

import { exactLru, percentOfHits, s3Fifo } from '../../../scripts/bench/hit-ratio/references.js';
import { replayBatch } from '../../../scripts/bench/hit-ratio/replay.js';
import { zipfTrace } from '../../../scripts/bench/hit-ratio/traces.js';
import { playing } from '../worlds/cache-world.js';

const ITEMS = 1000;
const KEYS = 10 * ITEMS;
const BATCH_REQUESTS = 100;
const BATCH_PAUSE_MS = 250;
const UPDATES_PER_BATCH = 5;
const VALUE = Buffer.from('value');

const PHASES = { filling: 8000, steady: 6000, failover: 4000, shifting: 16_000, shifted: 6000 };
const SHIFT_AT = PHASES.filling + PHASES.steady + PHASES.failover;
const TRACE = Uint32Array.from([
  ...zipfTrace(SHIFT_AT, KEYS, 0),
  ...zipfTrace(PHASES.shifting + PHASES.shifted, KEYS, KEYS),
]);

/** After the shift, all requested keys are in one of the four shards. */
function nameOf(key: number): string {
  return key < KEYS ? `before:${key}` : `{after}:${key}`;
}

// The limits are in percentage points. On this trace, exact LRU is about seven behind S3-FIFO. `lfu` gives up memory more
// slowly after the shift, because the idle shards' keys were popular. Without any move, either policy would be 17 behind.
test.each([
  { policy: 'lru', reference: exactLru, shortfallsMax: { steady: 1.5, failover: 2, shifted: 4 } },
  { policy: 'lfu', reference: s3Fifo, shortfallsMax: { steady: 2.5, failover: 3, shifted: 10 } },
])(
  '$policy keeps up with its reference through writes, a failover and a shift',
  ({ policy, reference, shortfallsMax }) =>
    playing(async (cache, world) => {
      world.set('eviction.policy', policy);
      world.set('memory.maxItems', String(ITEMS));
      world.until('the shards have limits', 40_000, () => {
        const shares = world.checkers.truth.state?.shares ?? [];
        return shares.filter(({ itemsMax }) => itemsMax > 0).length === 4 ? null : JSON.stringify(shares);
      });
      await world.sleep(1000);
      const client = {
        get: (key: string) => cache.get(key, { as: 'bytes' }),
        set: (key: string, value: Buffer) => cache.set(key, value, { as: 'bytes' }),
      };
      let at = 0;
      let updated: string[] = [];
      const referenceHits = reference(TRACE, ITEMS);
      /** Replays the next requests, and returns by how many percentage points the reference did better. */
      const shortfallOf = async (requests: number): Promise<number> => {
        const expected = percentOfHits(referenceHits.subarray(at, at + requests));
        let hits = 0;
        for (const end = at + requests; at < end; at += BATCH_REQUESTS) {
          const keys = Array.from(TRACE.subarray(at, at + BATCH_REQUESTS), nameOf);
          // The reads share their connection with pending writes. These update keys that were just used, and so
          // change little that the reference doesn't see.
          const updates = Promise.all(updated.map((key) => client.set(key, VALUE)));
          hits += (await Promise.all([replayBatch(client, keys, VALUE), updates]))[0];
          updated = keys.slice(-UPDATES_PER_BATCH);
          await world.sleep(BATCH_PAUSE_MS);
        }
        return expected - (100 * hits) / requests;
      };

      await shortfallOf(PHASES.filling);
      expect.soft(await shortfallOf(PHASES.steady), 'steady').toBeLessThan(shortfallsMax.steady);
      // Each node fails in turn, so that every shard gets another leader.
      for (const machine of world.cluster.machines) {
        world.cluster.crash(machine, 'kill');
        await world.sleep(2000);
        world.cluster.start(machine);
        await world.sleep(3000);
      }
      expect.soft(await shortfallOf(PHASES.failover), 'failover').toBeLessThan(shortfallsMax.failover);
      await shortfallOf(PHASES.shifting);
      expect.soft(await shortfallOf(PHASES.shifted), 'shifted').toBeLessThan(shortfallsMax.shifted);
      // A cache could also get more hits by exceeding its limit.
      expect(world.number('DBSIZE')).toBeLessThanOrEqual(ITEMS);
    })(),
);
