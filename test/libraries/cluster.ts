/**
 * The clusters that all tests in this directory share, each with three nodes on free ports. `inject('nodes')` returns the
 * addresses of the 16-shard cluster, and `inject('layouts')` adds a single-shard cluster. Each test uses its own key
 * prefix.
 *
 * `REDIS_URL=redis://127.0.0.1:6379 npm run e2e -- libraries` runs the tests against a Redis server instead, which shows
 * whether their expectations match Redis.
 */
import type { TestProject } from 'vitest/node';

import {
  createNodes,
  Sandbox,
  startCluster,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';

interface Address {
  host: string;
  port: number;
  url: string;
}

declare module 'vitest' {
  export interface ProvidedContext {
    /** Where Redis clients reach each node. */
    nodes: Address[];
    layouts: { name: string; nodes: Address[] }[];
    /** Where the SDK reaches the cluster. */
    cluster: { endpoints: string[] };
    /** Where Redis Cluster clients reach a node of the 16-shard cluster. */
    moved: string;
  }
}

/**
 * The job queues run without `quorate place`, except in queues/presets.test.mjs. bottleneck (`b_`) declares all its keys, so
 * the cluster doesn't place them. But it drops a client that takes a second to respond, and its scripts can be that slow
 * when they compete for locks in eight shards.
 */
const PLACEMENTS = [
  ['bullmq', '--prefix', 'preset:'],
  ['prefix', 'b_'],
];

function addressesOf(nodes: readonly ServerNode[]): Address[] {
  return nodes.map(({ ports, resp }) => ({ host: '127.0.0.1', port: ports.resp, url: `redis://${resp}` }));
}

export async function setup(project: TestProject): Promise<(() => Promise<void>) | undefined> {
  const redisUrl = process.env['REDIS_URL'];
  if (redisUrl !== undefined) {
    const { hostname, port } = new URL(redisUrl);
    const nodes = Array<Address>(3).fill({ host: hostname, port: Number(port), url: redisUrl });
    project.provide('nodes', nodes);
    project.provide('layouts', [{ name: 'Redis', nodes }]);
    return undefined;
  }
  const sandboxes = [new Sandbox(), new Sandbox()] as const;
  const close = async (): Promise<void> => {
    for (const sandbox of sandboxes) await sandbox.close();
  };
  try {
    const [single, sharded] = await Promise.all([
      start(sandboxes[0], 1, []),
      start(sandboxes[1], 16, PLACEMENTS),
    ]);
    project.provide('cluster', { endpoints: sharded.map(({ grpc }) => grpc) });
    project.provide('moved', sharded[0]?.moved ?? '');
    project.provide('nodes', addressesOf(sharded));
    project.provide('layouts', [
      { name: 'one shard', nodes: addressesOf(single) },
      { name: '16 shards', nodes: addressesOf(sharded) },
    ]);
  } catch (error) {
    await close();
    throw error;
  }
  return close;
}

async function start(
  sandbox: Sandbox,
  shards: number,
  placements: readonly (readonly string[])[],
): Promise<ServerNode[]> {
  // A queue's first request waits for a slot migration, and a busy machine must not make it time out.
  // sim/nodes/automatic-placement checks how long it waits.
  const nodes = await createNodes(sandbox, 3, shards > 1 ? ['--limits-request-timeout-ms', '30000'] : []);
  await startCluster(sandbox, nodes, shards);
  for (const words of placements) {
    const { code, err } = await sandbox.run('place', ...words, '--endpoint', nodes[0]?.grpc ?? '');
    if (code !== 0) throw new Error(`quorate place ${words.join(' ')} exited with ${code}: ${err}`);
  }
  return nodes;
}
