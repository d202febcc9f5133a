/**
 * Tests nodes that join later or change addresses. A new node is registered and routes every key, but holds no
 * replicas. A node with new addresses reports them to the meta group, so that its peers can reach it.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import {
  createNodes,
  nodePorts,
  Sandbox,
  statusOf,
  until,
  untilReady,
  type Ports,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const KEYS = 60;

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(() => {
  sandbox = new Sandbox();
});
afterAll(() => sandbox.close());

async function writeAndRead(through: string, round: string): Promise<void> {
  const client = await RespClient.connect(through);
  try {
    for (let n = 0; n < KEYS; n++) expect(await client.call('SET', `k${n}`, `${round} ${n}`)).toBe('OK');
    for (let n = 0; n < KEYS; n++) expect(await client.call('GET', `k${n}`)).toBe(`${round} ${n}`);
  } finally {
    client.close();
  }
}

describe('new nodes and changed addresses', () => {
  it('a node that joins after bootstrap gets the next id, routes every key and holds no replica', async () => {
    nodes = await createNodes(sandbox, 4);
    const founders = nodes.slice(0, 3);
    for (const node of founders) node.start();
    await until(
      async () => (await Promise.all(founders.map((node) => statusOf(node.grpc)))).every(Boolean),
      'the founders answer',
    );
    const init = await sandbox.run('init', '--endpoint', (nodes[0] as ServerNode).grpc, '--shards', '4');
    expect(init.code, init.err).toBe(0);
    const newcomer = nodes[3] as ServerNode;
    newcomer.start();
    await untilReady(newcomer, 'the newcomer is ready');
    const status = await statusOf(newcomer.grpc);
    expect(status?.nodeId).toBe(4);
    expect(status?.replicas).toEqual([]);
    await writeAndRead(newcomer.resp, 'newcomer');
  });

  it('a node that comes back at other addresses serves there, and the others reach it', async () => {
    const mover = nodes[1] as ServerNode;
    await mover.kill('SIGTERM');
    const [ports] = (await nodePorts(1)) as [Ports];
    const flags = (['grpc', 'peer', 'resp', 'http'] as const).flatMap((name) => [
      `--${name}`,
      `127.0.0.1:${ports[name]}`,
    ]);
    sandbox.start(['server', '--data', mover.directory, ...flags]);
    await until(async () => {
      const status = await statusOf(`127.0.0.1:${ports.grpc}`);
      return status?.ready === true;
    }, 'the mover is ready');
    // The other nodes learn the new address from their map. After that, the node can also be a leader.
    await until(async () => {
      const status = await statusOf((nodes[0] as ServerNode).grpc);
      return status?.nodes?.some((node) => node.peer === `127.0.0.1:${ports.peer}`) === true;
    }, 'the new address is known');
    await writeAndRead(`127.0.0.1:${ports.resp}`, 'moved');
    await writeAndRead((nodes[3] as ServerNode).resp, 'after the move');
  });
});
