/** Tests which servers a cluster on loopback admits if it requires a login. */
import { writeFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { expect, it, onTestFinished } from 'vitest';

import {
  createNodes,
  nodePorts,
  readinessOf,
  Sandbox,
  ServerNode,
  startCluster,
  until,
  untilReady,
  type Ports,
} from '../../../chaos/processes/process-cluster.js';
import { testCluster } from '../../../src/roots/testing.js';

const PASSWORD = 'a password for this test';
const WITH_PASSWORD = ['--auth-admin-password-file', 'password'];
const LOGIN = ['--user', 'admin', '--password-file', 'password'];

function createSandbox(): Sandbox {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  writeFileSync(sandbox.path('password'), PASSWORD);
  return sandbox;
}

/** Starts a server that tries to join the members, and waits until all of them have rejected it. */
async function startRejected(
  sandbox: Sandbox,
  members: readonly ServerNode[],
  flags: readonly string[] = [],
): Promise<ServerNode> {
  const [ports] = (await nodePorts(1)) as [Ports];
  const server = new ServerNode(
    sandbox,
    ports.grpc,
    ports,
    members.map((member) => member.ports),
    flags,
  );
  server.start();
  await until(async () => {
    const readiness = await readinessOf(server);
    return members.every(({ ports: { peer } }) =>
      readiness.includes(`:${peer}: this server has neither the cluster secret nor a join token`),
    );
  }, 'the server is rejected');
  return server;
}

async function countNodes(sandbox: Sandbox, { grpc }: ServerNode): Promise<number> {
  const { out } = await sandbox.run('node', 'list', '--json', '--endpoint', grpc, ...LOGIN);
  return (JSON.parse(out) as { nodes: unknown[] }).nodes.length;
}

it('servers with the same admin password create a cluster, and other servers need a token', async () => {
  const sandbox = createSandbox();
  const nodes = (await createNodes(sandbox, 2, WITH_PASSWORD)) as [ServerNode, ServerNode];
  const [first] = nodes;
  for (const node of nodes) node.start();
  const other = await startRejected(sandbox, nodes);
  const init = await sandbox.run(
    'init',
    '--replicas',
    '2',
    '--wait',
    '60s',
    '--endpoint',
    first.grpc,
    ...LOGIN,
  );
  expect(init).toMatchObject({ code: 0 });
  for (const node of nodes) await untilReady(node, 'the cluster is ready');
  expect(await countNodes(sandbox, first)).toBe(2);

  await sandbox.run('join-token', '--out', 'token', '--endpoint', first.grpc, ...LOGIN);
  await other.kill();
  other.start([], ['--join-token-file', 'token']);
  await untilReady(other, 'it joins with a token');

  writeFileSync(sandbox.path('new'), `another ${PASSWORD}`);
  const change = await sandbox.run(
    'user',
    'password',
    'admin',
    '--new-password-file',
    'new',
    '--endpoint',
    first.grpc,
    ...LOGIN,
  );
  expect(change).toMatchObject({ code: 0 });
  await startRejected(sandbox, [first], WITH_PASSWORD);
});

it('a cluster closes when logins are turned on, including a node that was down at that time', async () => {
  const sandbox = createSandbox();
  const nodes = (await createNodes(sandbox, 3)) as [ServerNode, ServerNode, ServerNode];
  const [first, second, third] = nodes;
  await startCluster(sandbox, nodes, 1);
  await third.kill();
  // This node forwards the changes to the leader, on a connection that is older than its secret.
  const redis = new Redis(`redis://${second.resp}`);
  onTestFinished(() => redis.disconnect());
  await redis.call('ACL', 'SETUSER', 'admin', 'on', `>${PASSWORD}`, 'role=admin');
  await redis.auth('admin', PASSWORD);
  expect(await redis.call('ACL', 'SETUSER', 'default', 'off')).toBe('OK');
  expect(await redis.call('ACL', 'SETUSER', 'shop', 'on')).toBe('OK');
  expect(await redis.set('card', 'private')).toBe('OK');

  const other = await startRejected(
    sandbox,
    [first, second],
    ['--auth-recovery', '--join', nodes.map(({ grpc }) => grpc).join()],
  );
  third.start();
  await untilReady(third, 'a member needs no token');
  await until(
    async () => (await readinessOf(other)).includes(`:${third.ports.peer}: this server`),
    'it rejects too',
  );
  expect(await countNodes(sandbox, first)).toBe(3);
});

it("a cluster is closed if clients that don't log in may not manage users", async () => {
  const sandbox = createSandbox();
  const [node] = (await createNodes(sandbox, 1, ['--single'])) as [ServerNode];
  node.start();
  await untilReady(node, 'it starts');
  const redis = new Redis(`redis://${node.resp}`);
  onTestFinished(() => redis.disconnect());
  await redis.call('ACL', 'SETUSER', 'admin', 'on', `>${PASSWORD}`, 'role=admin');
  await redis.call('ACL', 'SETUSER', 'default', 'resetkeys', '~public:*', '-@admin');
  await startRejected(sandbox, [node]);
  expect(await countNodes(sandbox, node)).toBe(1);
});

it('a test cluster in memory replaces a restarted node although it requires a login', async () => {
  await using cluster = await testCluster({ storage: 'memory', deadline: '90s' });
  const redis = new Redis(cluster.redisUrl);
  onTestFinished(() => redis.disconnect());
  await redis.config('SET', 'requirepass', PASSWORD);
  await redis.set('card', 'private');
  await cluster.restart(3);
  await cluster.ready();
  const cache = await cluster.connect({ password: PASSWORD, deadline: '60s' });
  expect(await cache.get('card', { as: 'string' })).toBe('private');
});
