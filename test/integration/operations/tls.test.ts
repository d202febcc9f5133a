/**
 * TLS on real processes, with certificates from `quorate cert` (docs/design/security.md#tls). Real clients use every port, and a
 * cluster switches to TLS node by node and then to another CA while clients increment counters. No increment may be
 * rejected, lost or duplicated.
 */
import { spawnSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { connect, type CacheClient, type ConnectOptions } from '../../../src/roots/sdk.js';
import { Counter } from '../../support/clients/counter.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  hasTool,
  isReady,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const SHARDS = 4;
const COUNTS = 20;

let sandbox: Sandbox;
const clients: CacheClient[] = [];
beforeEach(() => void (sandbox = new Sandbox()));
afterEach(async () => {
  for (const client of clients.splice(0)) await client.close();
  await sandbox.close();
});

async function run(...words: readonly string[]): Promise<string> {
  const { code, out, err } = await runInProcess(...words);
  expect(`${code} ${err}`).toMatch(/^0 /);
  return out;
}

/** Creates a CA, a server certificate for 127.0.0.1 and a client certificate in a directory. */
async function makeCertificates(directory: string): Promise<void> {
  await run('cert', 'ca', '--dir', sandbox.path(directory));
  await run('cert', 'node', '127.0.0.1', '--dir', sandbox.path(directory));
  await run('cert', 'client', 'alice', '--dir', sandbox.path(directory));
}

/** The TLS flags for the files in this directory of the sandbox. */
function tlsFlags(directory: string): string[] {
  const [cert, key, ca] = ['127.0.0.1.crt', '127.0.0.1.key', 'ca.crt'].map((name) =>
    sandbox.path(directory, name),
  );
  return ['--tls-cert', `${cert}`, '--tls-key', `${key}`, '--tls-ca', `${ca}`];
}

async function client(nodes: readonly ServerNode[], ca?: string): Promise<CacheClient> {
  const endpoints = nodes.map((node) => node.grpc);
  const connected = await connect({ endpoints, ...(ca === undefined ? {} : { tls: { ca } }) });
  clients.push(connected);
  return connected;
}

/** A failed call includes the reason only if a handshake finished before its deadline. No call may succeed. */
async function untilRejected(options: ConnectOptions, reason: RegExp): Promise<void> {
  await until(async () => {
    const outcome = await connect({ ...options, deadline: '500ms' }).catch(String);
    if (typeof outcome === 'string') return reason.test(outcome);
    clients.push(outcome);
    throw new Error('the client was let in');
  }, `the client is told ${reason}`);
}

function countWith(cache: CacheClient, name: string): Counter {
  return new Counter(() => cache.increment(name));
}

/** Waits until each counter has made a few more increments. */
async function untilCounted(counters: readonly Counter[]): Promise<void> {
  const before = counters.map(({ count }) => count);
  await until(
    () => counters.every(({ count, wrong }, i) => wrong !== null || count >= (before[i] ?? 0) + COUNTS),
    'there is load',
  );
}

async function finish(counters: readonly Counter[]): Promise<void> {
  await untilCounted(counters);
  await Promise.all(counters.map((counter) => counter.stop()));
  expect(counters.map(({ wrong }) => wrong)).toEqual(counters.map(() => null));
}

async function restartEach(
  nodes: readonly ServerNode[],
  counters: readonly Counter[],
  flags: readonly string[],
) {
  for (const node of nodes) {
    await untilCounted(counters);
    expect((await node.kill('SIGTERM')).code).toBe(0);
    node.start(node.wrap, flags);
    for (const counter of counters) counter.isSlow = true;
    await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'all are ready');
    for (const counter of counters) counter.isSlow = false;
  }
}

it('real clients use every port with TLS, and clients without TLS get an error', async (context) => {
  await makeCertificates('certs');
  const [node] = await createNodes(sandbox, 1, [
    '--single',
    '--shards',
    '16',
    ...tlsFlags('certs'),
    '--tls-client-auth',
    'require',
  ]);
  if (node === undefined) throw new Error('no node was made');
  node.start();
  await until(() => isReady(node), 'it is ready');
  const file = (name: string): string => sandbox.path('certs', name);
  const text = (name: string): string => readFileSync(file(name), 'utf8');
  const tls = { ca: text('ca.crt'), cert: text('client.alice.crt'), key: text('client.alice.key') };
  const flags = [
    '--tls-ca',
    file('ca.crt'),
    '--tls-cert',
    file('client.alice.crt'),
    '--tls-key',
    file('client.alice.key'),
  ];
  const show = () => sandbox.run('node', 'show', '--endpoint', node.grpc, ...flags);
  await until(async () => /^ready +yes$/m.test((await show()).out), 'the command line finds it ready');

  const { ports } = node;
  const io = new Redis(`rediss://${node.resp}`, { tls });
  expect(await io.set('a', '1')).toBe('OK');
  io.disconnect();
  const redis = createClient({ url: `rediss://${node.resp}`, socket: { tls: true, ...tls } });
  await redis.connect();
  expect(await redis.get('a')).toBe('1');
  redis.destroy();
  if (hasTool('redis-cli')) {
    const words = [
      '-p',
      `${ports.resp}`,
      '--tls',
      '--cacert',
      file('ca.crt'),
      '--cert',
      file('client.alice.crt'),
    ];
    const { stdout } = spawnSync('redis-cli', [...words, '--key', file('client.alice.key'), 'get', 'a']);
    expect(stdout.toString()).toBe('1\n');
  }
  for (const port of [ports.grpc, ports.peer, ports.resp, ports.moved, ports.sentinel, ports.http]) {
    const words = [
      's_client',
      '-connect',
      `127.0.0.1:${port}`,
      '-CAfile',
      file('ca.crt'),
      '-verify_return_error',
    ];
    const { stdout } = spawnSync('openssl', words, { input: '' });
    expect(`${port} ${stdout.toString()}`).toContain('Verify return code: 0 (ok)');
  }

  const plain = await RespClient.connect(node.resp);
  expect(await plain.call('GET', 'a')).toMatchObject({
    text: expect.stringContaining('this port requires TLS'),
  });
  plain.close();
  const { code, err } = await sandbox.run('status', '--endpoint', node.grpc);
  expect(`${code} ${err}`).toMatch(/^5 .*or it requires TLS/);
  const http = await fetch(`http://127.0.0.1:${ports.http}/metrics`);
  expect(`${http.status} ${await http.text()}`).toBe('400 this port requires TLS: use https://\n');
  expect((await fetch(`http://127.0.0.1:${ports.http}/readyz`)).status).toBe(200);
  if (process.platform === 'linux') {
    const [, command = ''] = /^HEALTHCHECK .*\n +CMD (.+)/m.exec(readFileSync('Dockerfile', 'utf8')) ?? [];
    const [program = '', ...args] = JSON.parse(command) as string[];
    const env = { ...process.env, QUORATE_HTTP: `0.0.0.0:${ports.http}` };
    expect(spawnSync(program, args, { env }).status).toBe(0);
  }
  if (!hasTool('redis-cli'))
    context.skip('all clients passed except redis-cli, which is not installed (apt-get install redis-tools)');
});

it('a cluster changes to TLS node by node, and to another CA, and no client notices', async () => {
  const nodes = await createNodes(sandbox, 3, ['--tls-http', 'off']);
  await startCluster(sandbox, nodes, SHARDS);
  await makeCertificates('certs');
  await makeCertificates('new');

  const plain = countWith(await client(nodes), 'plain');
  await restartEach(nodes, [plain], [...tlsFlags('certs'), '--tls-mode', 'optional']);
  const ca = sandbox.path('certs', 'ca.crt');
  const encrypted = countWith(await client(nodes, ca), 'encrypted');
  await finish([plain]);
  await restartEach(nodes, [encrypted], tlsFlags('certs'));
  const endpoints = [nodes[0]?.grpc ?? ''];
  await untilRejected({ endpoints }, /TLS/);

  const loaded = (node: ServerNode): number => node.log().split('loaded new certificates').length;
  // A node may detect the changed files on its own, before the signal arrives.
  const load = async (change: () => void): Promise<void> => {
    const before = nodes.map(loaded);
    change();
    for (const node of nodes) node.running?.process.kill('SIGHUP');
    await until(() => nodes.every((node, i) => loaded(node) > (before[i] ?? 0)), 'the files are loaded');
  };
  const counters = [encrypted];
  const newCa = sandbox.path('new', 'ca.crt');
  const oldCa = readFileSync(ca, 'utf8');
  await load(() => writeFileSync(ca, `${readFileSync(newCa, 'utf8')}${oldCa}`));
  counters.push(countWith(await client(nodes, ca), 'both'));
  await load(() => {
    for (const name of ['127.0.0.1.crt', '127.0.0.1.key']) {
      copyFileSync(sandbox.path('new', name), sandbox.path('certs', name));
    }
  });
  counters.push(countWith(await client(nodes, newCa), 'new'));
  await load(() => copyFileSync(newCa, ca));
  await untilRejected({ endpoints, tls: { ca: oldCa } }, /isn't signed by a trusted CA/);
  await restartEach(nodes.slice(0, 1), counters, []);
  await finish(counters);
});
