/**
 * Sends random commands to a Redis server and to Quorate. Every reply must match byte for byte, in RESP2 and RESP3,
 * except for the differences in docs/reference/redis-compatibility.md. `npm run differential` runs more commands.
 */
import fc from 'fast-check';
import { afterEach, expect, it } from 'vitest';

import { hasRedis, startServers } from '../../differential/servers.js';
import { generatorsOf, TYPE_NAMES } from '../../support/collection-commands.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';

const SEED = 1;
const STREAMS = 480;

const sandboxes: Sandbox[] = [];
afterEach(async () => {
  for (const sandbox of sandboxes.splice(0)) await sandbox.close();
});

it.for([1, 8])(
  'random commands get the same replies as in Redis, with %i shards',
  async (shards, context) => {
    if (!hasRedis()) context.skip('Redis 7.0 is not installed (apt-get install redis-tools)');
    const sandbox = new Sandbox();
    sandboxes.push(sandbox);
    const { comparison, names, streamsWithout } = await startServers(sandbox, shards);
    const property = fc.asyncProperty(streamsWithout(new Set()), async (stream) => {
      expect(await comparison.play(stream)).toBeNull();
    });
    await fc.assert(property, { seed: SEED, numRuns: STREAMS });
    const onCollections = TYPE_NAMES.flatMap((type) => [...generatorsOf(type).keys()]);
    expect(onCollections.filter((name) => !names.includes(name) || !comparison.answered.has(name))).toEqual(
      [],
    );
  },
);
