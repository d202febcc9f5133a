/**
 * Sends random commands to a Redis server and to Quorate. Every reply must match byte for byte, in RESP2 and RESP3,
 * except for the differences in docs/reference/redis-compatibility.md. `npm run fuzz -- differential` runs more commands.
 */
import fc from 'fast-check';
import { expect, it } from 'vitest';

import { hasNewerRedis, hasRedis, NO_NEWER_REDIS, startServers } from '../../differential/servers.js';
import { generatorsOf, NEWER_NAMES, TYPE_NAMES } from '../../support/collection-commands.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { IS_CI } from '../../support/runner/test-parts.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';

const STREAMS_PER_SEED = 120;
const SEEDS = IS_CI ? 1 : seedsToPlay(4, 8);
/** More seeds are played until every required command has been answered. */
const SEEDS_MAX = 8;

it.for([
  ['7.0', 1],
  ['7.0', 8],
  ['8.8', 8],
] as const)(
  'random commands get the same replies as in Redis %s, with %i shards',
  async ([version, shards], context) => {
    const isNewer = version !== '7.0';
    if (isNewer && !hasNewerRedis()) context.skip(NO_NEWER_REDIS);
    if (!hasRedis()) context.skip('Redis 7.0 is not installed (apt-get install redis-tools)');
    const sandbox = new Sandbox();
    context.onTestFinished(() => sandbox.close());
    // Most commands wait for the one before them, so on disk each would be a write of its own.
    const { comparison, names, streamsWithout } = await startServers(sandbox, shards, {
      storage: 'memory',
      isNewer,
    });
    const property = fc.asyncProperty(streamsWithout(new Set()), async (stream) => {
      expect(await comparison.play(stream)).toBeNull();
    });
    const required = isNewer
      ? [...NEWER_NAMES, 'increx', 'bitop']
      : [...TYPE_NAMES.flatMap((type) => [...generatorsOf(type, false).keys()]), 'fcall', 'fcall_ro'];
    const missing = (): string[] =>
      required.filter((name) => !names.includes(name) || !comparison.replied.has(name));
    for (
      let seed = 1;
      seed <= (isNewer ? SEEDS / 2 : SEEDS) || (seed <= SEEDS_MAX && missing().length > 0);
      seed++
    )
      await fc.assert(property, { seed, numRuns: STREAMS_PER_SEED });
    expect(missing()).toEqual([]);
  },
);
