/** Drains collections from a Redis server and from a node with tiny limits. `npm run fuzz -- differential` runs more seeds. */
import { afterEach, it } from 'vitest';

import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { runDrains, startTinyNode } from '../../differential/drain-runs.js';
import { hasRedis, NO_REDIS, startRedis } from '../../differential/servers.js';

const SEEDS = [1, 2, 3];
const sandbox = new Sandbox();
afterEach(() => sandbox.close());

it('each element is delivered or still stored, as in Redis', async (context) => {
  if (!hasRedis()) context.skip(NO_REDIS);
  const [redis, quorate] = [await startRedis(sandbox), await startTinyNode(sandbox, 4)];
  for (const seed of SEEDS) {
    await runDrains(redis, seed, false);
    await runDrains(quorate, seed, seed === 1);
  }
});
