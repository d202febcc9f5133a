/**
 * Runs admin commands on real nodes: one node joins, and another is drained and removed, with progress tracked through
 * the leaving node.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const SLOW_MS = 180_000;
const REJECTED = 3;
const KEYS = 200;

interface NodeRow {
  readonly id: number;
  readonly state: string;
  readonly replicas: number;
  readonly addresses: { readonly grpc: string };
}

let sandbox: Sandbox;
let nodes: ServerNode[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  nodes = await createNodes(sandbox, 4);
  await startCluster(sandbox, nodes.slice(0, 3), 4);
}, SLOW_MS);
afterAll(() => sandbox.close());

function at(index: number): ServerNode {
  return nodes[index] as ServerNode;
}

async function rows(): Promise<NodeRow[]> {
  const endpoints = nodes.map(({ grpc }) => grpc).join(',');
  const { code, out, err } = await sandbox.run('node', 'list', '--json', '--endpoint', endpoints);
  expect(code, err).toBe(0);
  return (JSON.parse(out) as { nodes: NodeRow[] }).nodes;
}

async function idOf({ grpc }: ServerNode): Promise<string> {
  return String((await rows()).find(({ addresses }) => addresses.grpc === grpc)?.id);
}

it(
  'a node joins and another is drained and removed; a change that leaves too few nodes is rejected',
  async () => {
    const client = await RespClient.connect(at(1).resp);
    for (let n = 0; n < KEYS; n++) await client.call('SET', `k${n}`, `v${n}`);
    const leaving = await idOf(at(0));
    const early = await sandbox.run('node', 'remove', leaving, '--yes', '--endpoint', at(0).grpc);
    expect([early.code, early.err]).toEqual([REJECTED, expect.stringContaining('start another node first')]);

    at(3).start();
    await until(async () => (await rows()).length === 4, 'the fourth node is a member', SLOW_MS);
    const drained = await sandbox.run('node', 'drain', leaving, '--yes', '--endpoint', at(1).grpc);
    expect([drained.code, drained.out]).toEqual([0, expect.stringMatching(/\(drain node \d\): done\n$/)]);
    expect((await rows()).find(({ id }) => String(id) === leaving)).toMatchObject({
      state: 'drained',
      replicas: 0,
    });

    const removed = await sandbox.run('node', 'remove', leaving, '--yes', '--json', '--endpoint', at(0).grpc);
    expect([removed.code, JSON.parse(removed.out)]).toMatchObject([0, { plan: { state: 'done' } }]);
    await expect
      .poll(async () => (await sandbox.run('status', '--endpoint', at(1).grpc)).out)
      .toMatch(/^cluster \w+: 3 nodes, 4 shards, 3 replicas per shard/m);
    for (let n = 0; n < KEYS; n++) expect(await client.call('GET', `k${n}`)).toBe(`v${n}`);
    client.close();
  },
  SLOW_MS,
);
