/**
 * A server that can't bind one of its addresses must fail at startup, before a cluster is created that depends on it.
 */
import net from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';

import {
  createNodes,
  Sandbox,
  statusOf,
  until,
  type ServerNode,
  untilReady,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient, type ReplyError } from '../../../chaos/clients/resp-client.js';

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

async function occupy(port: number): Promise<() => void> {
  const server = net.createServer();
  await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve));
  return () => server.close();
}

test.each(['peer', 'resp'] as const)(
  'a server that is waiting for its cluster exits if its %s port is in use',
  async (which) => {
    const [node] = (await createNodes(sandbox, 1)) as [ServerNode];
    const free = await occupy(node.ports[which]);
    try {
      node.start();
      expect((await node.running?.ended)?.code).toBe(69);
      expect(node.log()).toContain(`cannot listen on 127.0.0.1:${node.ports[which]}: the address is in use`);
    } finally {
      free();
    }
  },
);

test('Redis clients get an explanatory error until the cluster exists, and are served afterward', async () => {
  const [node] = (await createNodes(sandbox, 1)) as [ServerNode];
  node.start();
  const isWaiting = async (): Promise<boolean> => (await statusOf(node.grpc)) !== null;
  await until(isWaiting, 'the server waits');
  const early = await RespClient.connect(node.resp);
  const told = (await early.call('GET', 'k')) as ReplyError;
  expect(told.text).toContain('CLUSTERDOWN the node is not part of a cluster yet');
  early.close();
  const init = await sandbox.run('init', '--endpoint', node.grpc, '--replicas', '1', '--shards', '1');
  expect(init.code, init.err).toBe(0);
  await untilReady(node, 'it is ready');
  const client = await RespClient.connect(node.resp);
  expect(await client.call('SET', 'k', 'v')).toBe('OK');
  client.close();
});
