/** `npm run fuzz -- differential-large`: compares every command on large collections with Redis, on three nodes. */
import { parseArgs } from 'node:util';

import { createNodes, Sandbox, startCluster } from '../../../chaos/processes/process-cluster.js';
import { hasRedis, NO_REDIS, startRedis } from '../servers.js';
import { compareLargeCollections } from './large-comparison.js';
import { ELEMENTS_MIN } from './steps.js';

const { values } = parseArgs({ options: { elements: { type: 'string', default: '1000000' } } });
const elements = Number(values.elements);
if (!Number.isInteger(elements) || elements < ELEMENTS_MIN)
  throw new Error(`--elements must be an integer of at least ${ELEMENTS_MIN}`);
if (!hasRedis()) throw new Error(NO_REDIS);

const sandbox = new Sandbox();
try {
  const redisPort = await startRedis(sandbox);
  const nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 1);
  const problems = await compareLargeCollections(redisPort, nodes, elements, console.log);
  console.log([`${elements} elements, ${problems.length} problems`, ...problems].join('\n'));
  process.exitCode = problems.length > 0 ? 1 : 0;
} finally {
  await sandbox.close();
}
