/** Nodes of a real cluster restart on different ports and have to find each other on their own. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import {
  createNodes,
  nodePorts,
  Sandbox,
  startCluster,
  untilReady,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox().withFastElections();
});
afterEach(() => sandbox.close());

test('nodes find each other by one that stayed, and then after all addresses were exchanged', async () => {
  const nodes = await createNodes(sandbox, 3);
  await startCluster(sandbox, nodes, 4);
  const [fresh1, fresh2, unused] = await nodePorts(3);
  const places = [fresh1, fresh2, nodes[2]?.ports].map((ports) => ({ grpc: ports?.grpc, peer: ports?.peer }));

  const restartAt = async (shift: number): Promise<void> => {
    for (const node of nodes) await node.kill();
    nodes.forEach((node, i) => {
      const place = places[(i + shift) % places.length];
      const changes = ['--grpc', `127.0.0.1:${place?.grpc}`, '--peer', `127.0.0.1:${place?.peer}`];
      node.start([], [...changes, '--join', `127.0.0.1:${unused?.grpc}`]);
    });
    for (const node of nodes)
      await untilReady(node, `node ${node.number} is ready after a shift by ${shift}`);
    const client = await RespClient.connect(nodes[0]?.resp ?? '');
    expect(await client.call('INCR', 'restarts')).toBe(shift + 1);
    client.close();
  };
  await restartAt(0);
  await restartAt(1);
});
