/**
 * Sends concurrent and pipelined scripts that use time and randomness to a Redis server and to Quorate. Only Quorate
 * gives each script its own time. `npm run fuzz -- differential` runs more seeds.
 */
import { afterEach, expect, it } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { runConcurrentScripts } from '../../differential/concurrent-runs.js';
import { hasRedis, NO_REDIS, startServers } from '../../differential/servers.js';

const SEEDS = [1, 2, 3];
const sandbox = new Sandbox();
afterEach(() => sandbox.close());

it('concurrent scripts get their own time and random numbers', async (context) => {
  if (!hasRedis()) context.skip(NO_REDIS);
  const { ports } = await startServers(sandbox, 4);
  for (const seed of SEEDS) expect(await runConcurrentScripts(ports, seed)).toEqual([]);
});
