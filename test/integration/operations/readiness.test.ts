/**
 * With two of three processes killed, the third must report through every interface that it isn't ready, until one
 * returns.
 */
import { get } from 'node:http';
import { text } from 'node:stream/consumers';

import { afterEach, beforeEach, expect, it } from 'vitest';

import { GrpcClient } from '../../support/clients/grpc-client.js';
import {
  createNodes,
  Sandbox,
  reportsReady,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const RUN_MS_MAX = 240_000;

/** Uses a new connection, because the node may close a reused connection at just that moment. */
function readPage(port: number, path: string): Promise<string> {
  return new Promise((resolve, reject) => {
    get({ host: '127.0.0.1', port, path, agent: false }, (response) => {
      text(response).then(resolve, reject);
    }).on('error', reject);
  });
}

function unservedIn(page: string): number {
  return (JSON.parse(page) as { unserved?: string[] }).unserved?.length ?? 0;
}

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox().withFastElections();
});
afterEach(() => sandbox.close());

it(
  'with two of three nodes killed, /readyz, gRPC health, metrics and status report the outage within seconds',
  { timeout: RUN_MS_MAX },
  async () => {
    const nodes = (await createNodes(sandbox, 3)) as [ServerNode, ServerNode, ServerNode];
    await startCluster(sandbox, nodes, 4);
    const [last, ...others] = nodes;
    const page = (path: string): Promise<string> => readPage(last.ports.http, path);
    const client = new GrpcClient(last.grpc);
    expect(await client.health('')).toBe('SERVING');
    const canStop = async (): Promise<unknown> => JSON.parse(await page('/v1/admin/can-stop?node=1'));
    expect(await canStop()).toMatchObject({ node: 1, canStop: true });
    for (const node of others) await node.kill();
    expect(await canStop()).toMatchObject({ node: 1, canStop: false });

    await until(async () => !(await reportsReady(last)), 'the node that is left is not ready');
    // The shards are reported one by one, as each has been leaderless for long enough.
    await until(async () => unservedIn(await page('/readyz')) === 5, 'it names all shards');
    expect(await client.health('')).toBe('NOT_SERVING');
    const { ready, missing, unserved } = JSON.parse(await page('/readyz')) as Record<string, unknown>;
    expect(ready).toBe(false);
    expect(missing).toContain('no leader for the meta group, shard 1, shard 2, shard 3, shard 4');
    expect(unserved).toEqual(['the meta group', 'shard 1', 'shard 2', 'shard 3', 'shard 4']);
    const metrics = await page('/metrics');
    expect(metrics).toContain('\nquorate_ready 0\n');
    for (const shard of [0, 1, 2, 3, 4])
      expect(metrics).toContain(`quorate_shard_unserved{shard="${shard}"} 1\n`);
    const status = await sandbox.run('status', '--endpoint', last.grpc);
    expect([status.code, status.out]).toEqual([
      1,
      expect.stringMatching(/^Unavailable: 2 of 3 nodes are down\n/),
    ]);

    others[0]?.start();
    await untilReady(last, 'ready with a majority');
    expect(await client.health('')).toBe('SERVING');
    await until(
      async () => !(await page('/metrics')).includes('quorate_shard_unserved{'),
      'it serves all shards',
    );
    client.close();
  },
);
