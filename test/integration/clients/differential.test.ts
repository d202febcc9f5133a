/**
 * Sends random commands to a Redis server and to Quorate. Every reply must match byte for byte, in RESP2 and RESP3,
 * except for the differences in docs/internals/redis-differences.md. `npm run fuzz -- differential` runs more commands.
 */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';

import { hasRedis, NO_REDIS, startServers } from '../../differential/servers.js';
import { generatorsOf, TYPE_NAMES } from '../../support/collection-commands.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { IS_CI } from '../../support/runner/test-parts.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';

const STREAMS_PER_SEED = 120;
const SEEDS = IS_CI ? 1 : seedsToPlay(4, 8);
/** More seeds are played until every required command has been answered. */
const SEEDS_MAX = 8;

it.for([
  { shards: 1, compressesAll: false },
  { shards: 8, compressesAll: false },
  { shards: 4, compressesAll: true },
])(
  'random commands get the same replies as in Redis, with $shards shards (all strings compressed: $compressesAll)',
  async ({ shards, compressesAll }, context) => {
    if (!hasRedis()) context.skip(NO_REDIS);
    const sandbox = new Sandbox();
    context.onTestFinished(() => sandbox.close());
    // Most commands wait for the one before them, so on disk each would be a write of its own.
    const { comparison, names, streamsWithout } = await startServers(sandbox, shards, {
      storage: 'memory',
      compressesAll,
    });
    const property = fc.property(streamsWithout(new Set()), async (stream) => {
      expect(await comparison.play(stream)).toBeNull();
    });
    const required = [
      ...TYPE_NAMES.flatMap((type) => [...generatorsOf(type).keys()]),
      'fcall',
      'fcall_ro',
      'increx',
      'bitop',
    ];
    const missing = (): string[] =>
      required.filter((name) => !names.includes(name) || !comparison.replied.has(name));
    for (let seed = 1; seed <= SEEDS || (seed <= SEEDS_MAX && missing().length > 0); seed++)
      await fc.assert(property, { seed, numRuns: STREAMS_PER_SEED });
    expect(missing()).toEqual([]);
  },
);
