/** `--storage memory` with real sockets: in servers, in a test cluster, and in an embedded node. */
import { readdirSync, writeFileSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';

import { startNode } from '../../../src/roots/embedded.js';
import { testCluster } from '../../../src/roots/testing.js';
import { connect } from '../../../src/roots/sdk.js';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const PATIENT = { deadline: '90s', breaker: false } as const;
const AS_STRING = { as: 'string' } as const;

it('two of three servers restart: the third drops its data, and a client and its watch follow to the new cluster', async () => {
  const sandbox = new Sandbox().withFastElections();
  onTestFinished(() => sandbox.close());
  const nodes = await createNodes(sandbox, 3, ['--storage', 'memory', '--shards', '2']);
  const [survivor, ...others] = nodes as [ServerNode, ...ServerNode[]];
  for (const node of nodes) node.start();
  for (const node of nodes) await untilReady(node, 'founded without init');
  const cache = await connect({ endpoints: nodes.map(({ grpc }) => grpc), ...PATIENT });
  onTestFinished(() => cache.close());
  await cache.set('key', 'old');
  const watch = cache.watch({ key: 'key' });
  await watch.ready();

  for (const node of others) await node.kill();
  for (const node of others) {
    node.running = null; // restart with all flags, since the node stored none
    node.start();
  }
  await until(() => survivor.log().includes('the cluster is lost'), 'the third server notices');
  for (const node of [...others, survivor]) await untilReady(node, 'founded again');

  expect(await cache.get('key', AS_STRING)).toBeUndefined();
  await cache.set('key', 'new');
  expect(await cache.get('key', AS_STRING)).toBe('new');
  expect((await watch[Symbol.asyncIterator]().next()).value).toMatchObject({ type: 'resync' });
  expect(survivor.log()).toContain('storage is memory');
  expect((await survivor.kill('SIGTERM')).code).toBe(0);
  expect(readdirSync(sandbox.directory).sort()).toEqual(['n1.log', 'n2.log', 'n3.log']);
});

it('a node of a test cluster comes back under another id, and no key is lost', async () => {
  await using cluster = await testCluster({ storage: 'memory', shards: 1, deadline: '90s' });
  const cache = await cluster.connect(PATIENT);
  await cache.set('key', 'value');
  await cluster.restart(2);
  await cluster.ready();
  expect(cluster.nodes.map(({ id }) => id)).toEqual([1, 4, 3]);
  await cluster.kill(1);
  expect(await cache.get('key', AS_STRING)).toBe('value');
});

it("a server in memory reads the administrator's password from a real file", async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const file = sandbox.path('password');
  writeFileSync(file, 'a long enough password\n');
  const flags = ['--storage', 'memory', '--single', '--shards', '1', '--auth-admin-password-file', file];
  const [node] = (await createNodes(sandbox, 1, flags)) as [ServerNode];
  node.start();
  await untilReady(node, 'it starts');
  const login = ['--user', 'admin', '--password-file', file];
  expect(await sandbox.run('node', 'list', '--endpoint', node.grpc, ...login)).toMatchObject({ code: 0 });
});

it('an embedded node needs no directory', async () => {
  await expect(startNode({ storage: 'memory', dataDir: 'data' })).rejects.toThrow('no data directory');
  await using node = await startNode({ storage: 'memory', client: PATIENT, deadline: '90s' });
  await node.client.set('key', 'value');
  expect(await node.client.get('key', AS_STRING)).toBe('value');
});
