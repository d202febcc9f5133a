/**
 * Tests `quorate/embedded` with a node in the test's process. The examples in docs/guides/embedding.md cover restarts
 * and joins.
 */
import { once } from 'node:events';
import { mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { Cluster, Redis } from 'ioredis';
import { createCluster } from 'redis';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import {
  createNodes,
  Sandbox,
  ServerNode,
  nodePorts,
  until,
  untilReady,
  type Ports,
} from '../../../chaos/processes/process-cluster.js';
import { TurnLoop } from '../../../src/replication/host/turn-loop.js';
import { SHARED_ARENAS, SHARED_FRAMES } from '../../../src/shard/store/table/arenas.js';
import {
  startNode,
  type EmbeddedNode,
  type LogEntry,
  type StartNodeOptions,
} from '../../../src/roots/embedded.js';
import { connect } from '../../../src/roots/sdk.js';
import { skipWithout } from '../../support/platforms/features.js';

const AS_STRING = { as: 'string' } as const;

let directory = '';
let nodes: EmbeddedNode[] = [];
let log: LogEntry[] = [];

beforeEach(() => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-embedded-'));
  nodes = [];
  log = [];
});
afterEach(async () => {
  vi.restoreAllMocks();
  await Promise.all(nodes.map((node) => node.stop()));
  rmSync(directory, { recursive: true, force: true });
});

async function start({ settings, ...options }: Partial<StartNodeOptions> = {}): Promise<EmbeddedNode> {
  const node = await startNode({
    dataDir: path.join(directory, 'data'),
    settings: {
      shards: 2,
      disk: { reserveRatio: 0, reserveBytes: 0 },
      internal: { ballastBytes: 0 },
      ...settings,
    },
    client: { deadline: '60s' },
    deadline: '60s',
    log: (entry) => log.push(entry),
    ...options,
  });
  nodes.push(node);
  return node;
}

it('listens on the configured addresses, and does not interfere with the process', async () => {
  const stateOfProcess = (): unknown => [
    process.eventNames().map((name) => [name, process.listenerCount(name)]),
    os.getPriority(),
    { ...process.env },
  ];
  const before = stateOfProcess();
  const [grpc, peer, resp, http] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const node = await start({ settings: { grpc, peer, resp, http } });
  expect(node).toMatchObject({
    id: 1,
    endpoint: grpc,
    redisUrl: `redis://default:${node.password}@${resp}`,
    httpUrl: `http://${http}`,
  });
  expect((await fetch(`${node.httpUrl}/readyz`)).status).toBe(200);
  expect(stateOfProcess()).toEqual(before);
  await expect(start({ dataDir: path.join(directory, 'other'), settings: { http } })).rejects.toMatchObject({
    code: 'UNAVAILABLE',
    details: { reason: 'port_in_use' },
  });
});

/** Returns the reply, or the error's message. */
async function ask(url: string, command: string, ...args: string[]): Promise<unknown> {
  const redis = new Redis(url, { retryStrategy: () => null, enableReadyCheck: false }).on(
    'error',
    () => undefined,
  );
  try {
    return await redis.call(command, ...args).catch((error: Error) => error.message);
  } finally {
    redis.disconnect();
  }
}

/** Returns the reply to `AUTH`, which a client library wouldn't send as its first command. */
async function authenticate(url: string, password: string): Promise<string> {
  const socket = net.connect(Number(new URL(url).port), '127.0.0.1');
  socket.write(`AUTH ${password}\r\n`);
  const [reply] = (await once(socket, 'data')) as [Buffer];
  socket.destroy();
  return reply.toString();
}

const withoutLogin = (url: string): string => url.replace(/\/\/.*@/, '//');

it('serves only those who have its password, on every port, and keeps the password across restarts', async () => {
  const first = await start();
  await first.client.set('card', 'private');
  const { password } = first;
  await first.stop();
  const node = await start();
  expect(node.password).toMatch(/^[0-9a-f]{64}$/);
  expect(node.password).toBe(password);

  for (const url of [node.redisUrl, node.redisClusterUrl]) {
    expect(await ask(url, 'GET', 'card')).toBe('private');
    expect(await ask(withoutLogin(url), 'GET', 'card')).toMatch(/^NOAUTH/);
  }
  expect(await authenticate(node.redisUrl, 'guess')).toMatch(/^-WRONGPASS/);
  expect(await authenticate(node.redisUrl, `${password}`)).toBe('+OK\r\n');
  expect(await ask(withoutLogin(node.sentinelUrl), 'GET', 'card')).toMatch(/^ERR unknown command/);

  await using client = await connect(node.url, { deadline: '60s' });
  expect(await client.get('card', AS_STRING)).toBe('private');
  for (const login of [{}, { password: 'a guess' }])
    await expect(connect({ endpoints: [node.endpoint], ...login })).rejects.toMatchObject({
      code: 'UNAUTHENTICATED',
    });

  for (const page of ['metrics', 'v1/keys/card']) {
    const headers = { authorization: `Bearer ${password}` };
    expect((await fetch(`${node.httpUrl}/${page}`)).status).toBe(401);
    expect((await fetch(`${node.httpUrl}/${page}`, { headers })).status).toBe(200);
  }
  expect(JSON.stringify(log)).not.toContain(password);
});

it('serves cluster clients and the CLI that connect as the guide says', async () => {
  const node = await start();
  const password = node.password ?? '';
  const ioredis = new Cluster([node.redisClusterUrl], { redisOptions: { password } });
  onTestFinished(() => ioredis.disconnect());
  expect(await ioredis.set('card', 'private')).toBe('OK');
  ioredis.disconnect();

  const nodeRedis = createCluster({ rootNodes: [{ url: node.redisClusterUrl }], defaults: { password } });
  try {
    await nodeRedis.connect();
    expect(await nodeRedis.get('card')).toBe('private');
  } finally {
    nodeRedis.destroy();
  }

  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const [, command = ''] =
    /The CLI \| `quorate (.*?)`/.exec(readFileSync('docs/guides/embedding.md', 'utf8')) ?? [];
  const words = command.replace('ENDPOINT', node.endpoint).split(' ');
  expect(await sandbox.start(words, { env: { QUORATE_PASSWORD: password } }).ended).toMatchObject({
    code: 0,
  });
});

it('admits the nodes of its own process, and a server only with a token', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const first = await start();
  await first.client.set('card', 'private');
  const second = await start({ dataDir: path.join(directory, 'second'), join: [first.endpoint] });
  expect(second.password).toBe(first.password);
  expect(await second.client.get('card', AS_STRING)).toBe('private');

  const [ports] = (await nodePorts(1)) as [Ports];
  const server = new ServerNode(sandbox, 3, ports, [], ['--join', `${first.endpoint},${second.endpoint}`]);
  server.start();
  await until(() => server.log().includes('neither the cluster secret nor a join token'), 'it is rejected');
  await server.kill();
  const env = { QUORATE_PASSWORD: first.password };
  await sandbox.start(['join-token', '--endpoint', first.endpoint, '--user', 'default', '--out', 'token'], {
    env,
  }).ended;
  server.start([], ['--join-token-file', 'token']);
  await untilReady(server, 'it joins');
});

it('joins servers that need no token, and still requires its password', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const [server] = (await createNodes(sandbox, 1, ['--single'])) as [ServerNode];
  server.start();
  await untilReady(server, 'the server is ready');
  const node = await start({ join: [server.grpc] });
  await node.client.set('card', 'private');
  expect(await ask(node.redisUrl, 'GET', 'card')).toBe('private');
  expect(await ask(withoutLogin(node.redisUrl), 'GET', 'card')).toMatch(/^NOAUTH/);
});

it('leaves logins to the users once `default` is disabled', async () => {
  const first = await start();
  const { redisUrl } = first;
  expect(await ask(redisUrl, 'ACL', 'SETUSER', 'ada', 'on', '>her password', 'role=admin')).toBe('OK');
  await ask(redisUrl, 'ACL', 'SETUSER', 'default', 'off');
  expect(await authenticate(redisUrl, new URL(redisUrl).password)).toMatch(/^-WRONGPASS/);
  await first.stop();
  const node = await start({ client: { user: 'ada', password: 'her password', deadline: '60s' } });
  expect(node.password).toBeUndefined();
  expect(node.redisUrl).not.toContain('@');
  await node.client.set('k', 'v');
});

it('keeps its client and its first Redis URL working when its in-memory cluster starts over', async () => {
  const addresses = (await nodePorts(2)).map(({ grpc, peer, resp, http }) =>
    Object.fromEntries(
      Object.entries({ grpc, peer, resp, http }).map(([name, port]) => [name, `127.0.0.1:${port}`]),
    ),
  );
  const join = addresses.map(({ grpc }) => `${grpc}`);
  const startInMemory = (i: number): Promise<EmbeddedNode> =>
    start({
      dataDir: undefined,
      storage: 'memory',
      join,
      settings: { ...addresses[i], replicas: 2, shutdown: { timeoutMs: 1000 } },
    } as object);
  const [survivor, other] = await Promise.all([startInMemory(0), startInMemory(1)]);
  const { redisUrl, password } = survivor;
  await other.stop();
  const restarted = await startInMemory(1);
  await expect.poll(() => survivor.password, { timeout: 60_000 }).toBe(restarted.password);
  expect(restarted.password).not.toBe(password);
  await expect.poll(() => ask(redisUrl, 'SET', 'card', 'private'), { timeout: 60_000 }).toBe('OK');
  await expect.poll(() => survivor.client.get('card', AS_STRING), { timeout: 60_000 }).toBe('private');
});

it('needs no password with the setting `insecure`', async () => {
  const node = await start({ settings: { insecure: true } });
  expect(node.password).toBeUndefined();
  expect(await ask(withoutLogin(node.redisUrl), 'SET', 'k', 'v')).toBe('OK');
});

it('finishes the calls in flight before it stops', async () => {
  const node = await start();
  const writes = Array.from({ length: 100 }, () => node.client.increment('count'));
  await writes[0];
  await Promise.all([node.stop(), node[Symbol.asyncDispose](), ...writes]);
  expect(await node.ended).toBeNull();
  await expect(node.client.get('count')).rejects.toMatchObject({ code: 'UNAVAILABLE' });
  expect(await (await start()).client.get('count', AS_STRING)).toBe('100');
});

it('frees and zeroes its tables when it stops', async () => {
  const secret = 'a secret of a stopped node';
  const isInTables = (): boolean =>
    SHARED_ARENAS['arenas'].some(({ bytes }) => Buffer.from(bytes.buffer).includes(secret));
  const framesBefore = SHARED_FRAMES.usedCount;
  const node = await start();
  await node.client.set('key', secret);
  expect(isInTables()).toBe(true);
  await node.stop();
  expect(isInTables()).toBe(false);
  expect(SHARED_FRAMES.usedCount).toBeLessThanOrEqual(framesBefore);
  expect(await (await start()).client.get('key', AS_STRING)).toBe(secret);
});

it('rejects a data directory that is in use, even under another path, and does not disturb its node', async () => {
  const { client } = await start();
  symlinkSync(directory, path.join(directory, 'link'), 'junction');
  for (const dataDir of [path.join(directory, 'data'), path.join(directory, 'link', 'data')]) {
    await expect(start({ dataDir })).rejects.toMatchObject({
      code: 'REJECTED',
      message: expect.stringContaining('is in use by another node in this process') as string,
    });
  }
  await client.set('k', 'v');
});

it('notifies the application when its data directory is gone', async (context) => {
  skipWithout('renaming files and directories that are in use', context);
  const node = await start();
  renameSync(path.join(directory, 'data'), path.join(directory, 'moved'));
  expect(await node.ended).toMatchObject({ code: 'UNAVAILABLE', details: { reason: 'disk' } });
  expect(log.filter(({ event }) => event === 'fatal')).toHaveLength(1);
  await expect(fetch(`${node.httpUrl}/healthz`)).rejects.toThrow();
});

it('stops without ending the process when its code throws, and has every acknowledged write after a restart', async () => {
  const node = await start();
  await node.client.set('k', 'v');
  const bug = new Error('a broken invariant');
  vi.spyOn(TurnLoop.prototype, 'schedule').mockImplementationOnce(() => {
    throw bug;
  });
  expect(await node.ended).toMatchObject({ code: 'INTERNAL', cause: bug });
  expect(await (await start()).client.get('k', AS_STRING)).toBe('v');
});

it('gives up on a cluster that does not exist, and releases its directory', async () => {
  await expect(start({ join: ['127.0.0.1:1'], deadline: '100ms' })).rejects.toMatchObject({
    code: 'UNAVAILABLE',
    message: expect.stringContaining('the node is not ready after 100 ms') as string,
  });
  expect((await start()).id).toBe(1);
});

it.each<[object, string]>([
  [{ dataDir: '' }, 'dataDir: expected the path of a directory'],
  [{ memory: '1gb' }, 'unknown option memory'],
  [{ settings: { single: true } }, 'single is determined by the options'],
  [{ settings: { grpc: '127.0.0.1:0' } }, 'to use free ports, omit the addresses'],
  [{ settings: { grpc: '0.0.0.0:7600' } }, 'is reachable from other machines'],
])('rejects %j', async (options, message) => {
  await expect(start(options)).rejects.toMatchObject({
    code: 'INVALID_ARGUMENT',
    message: expect.stringContaining(message) as string,
  });
});
