/** A short version of `npm run fuzz -- differential-large`, with small collections on one node. */
import { expect, it, onTestFinished } from 'vitest';

import { createNodes, Sandbox, untilReady } from '../../../chaos/processes/process-cluster.js';
import { compareLargeCollections } from '../../differential/large/large-comparison.js';
import { hasRedis, NO_REDIS, startRedis } from '../../differential/servers.js';

const ELEMENTS = 2000;

it('every command has a step for large collections, and gets the same reply as in Redis', async (context) => {
  if (!hasRedis()) context.skip(NO_REDIS);
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const redisPort = await startRedis(sandbox);
  const nodes = await createNodes(sandbox, 1, ['--single', '--shards', '1', '--log-sync', 'false']);
  for (const node of nodes) {
    node.start();
    await untilReady(node, 'the node serves');
  }
  expect(await compareLargeCollections(redisPort, nodes, ELEMENTS, () => undefined)).toEqual([]);
});
