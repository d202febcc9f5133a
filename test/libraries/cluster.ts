/**
 * The cluster that all tests of this folder share: three nodes of their own, on free ports. A test gets their addresses
 * with `inject('nodes')`, and keeps its keys apart from those of other tests by a prefix.
 *
 * `REDIS_URL=redis://127.0.0.1:6379 npm run test:libraries` runs the tests against a Redis server instead: it shows whether
 * a test expects what Redis does.
 */
import type { TestProject } from 'vitest/node';

import { createNodes, Sandbox, startCluster } from '../../chaos/processes/process-cluster.js';

declare module 'vitest' {
  export interface ProvidedContext {
    /** Where Redis clients reach each node. */
    nodes: { host: string; port: number; url: string }[];
    /** Where the SDK reaches the cluster. */
    cluster: { endpoints: string[] };
  }
}

const SHARDS = 8;

export async function setup(project: TestProject): Promise<(() => Promise<void>) | undefined> {
  const redisUrl = process.env['REDIS_URL'];
  if (redisUrl !== undefined) {
    const { hostname, port } = new URL(redisUrl);
    project.provide('nodes', Array(3).fill({ host: hostname, port: Number(port), url: redisUrl }));
    return undefined;
  }
  const sandbox = new Sandbox();
  try {
    const nodes = await createNodes(sandbox, 3);
    await startCluster(sandbox, nodes, SHARDS);
    project.provide('cluster', { endpoints: nodes.map(({ grpc }) => grpc) });
    project.provide(
      'nodes',
      nodes.map(({ ports }) => ({
        host: '127.0.0.1',
        port: ports.resp,
        url: `redis://127.0.0.1:${ports.resp}`,
      })),
    );
  } catch (error) {
    await sandbox.close();
    throw error;
  }
  return () => sandbox.close();
}
