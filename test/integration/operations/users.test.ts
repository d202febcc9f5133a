/**
 * Tests a real node with TLS and users, using real clients on each listener (docs/operations/security.md). The tests
 * share the node.
 */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { get } from 'node:https';
import net from 'node:net';
import tls from 'node:tls';
import { Redis } from 'ioredis';
import { createClient } from 'redis';
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  authorizationOf,
  createChannelCredentials,
  createGrpcControlClient,
  loadClientCertificates,
} from '../../../src/adapters/control/index.js';
import { ttyOfProcess } from '../../../src/cli/index.js';
import { connect, type ConnectOptions } from '../../../src/roots/sdk.js';
import { TestAuthority } from '../../support/certificates.js';
import { runCommand } from '../../support/clients/command-line.js';
import {
  createNodes,
  hasTool,
  nodePorts,
  PROGRAM as QUORATE,
  Sandbox,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const PYTHON = '/usr/bin/python3';
const ADMIN = 'the-secret-of-admin';
const SHOP = 'the-secret-of-shop';

let sandbox: Sandbox;
let node: ServerNode;
let authority: TestAuthority;
let token = '';

const anonymous = (line: string) =>
  sandbox.run(...line.split(' '), '--endpoint', node.grpc, '--tls-ca', 'ca');
const sdk = (options: Partial<ConnectOptions>) =>
  connect({ endpoints: [node.grpc], tls: { ca: authority.cert }, deadline: '30s', ...options });
const url = (): string => `rediss://shop:${SHOP}@${node.resp}`;

/** Runs a command in this process, which is much faster than starting the program. Its stderr must match `notes`. */
async function admin(line: string, notes = /^$/): Promise<string> {
  const login = { user: 'admin', password: ADMIN };
  const credentials = createChannelCredentials(loadClientCertificates({ ca: authority.cert }));
  const control = createGrpcControlClient(() => ({ credentials, isOptional: false }), authorizationOf(login));
  const words = [...line.split(' '), '--endpoint', node.grpc].map((word, i, all) =>
    all[i - 1]?.endsWith('-file') ? sandbox.path(word) : word,
  );
  const { monoMs, sleep } = ttyOfProcess();
  const { code, out, err } = await runCommand(
    words,
    control,
    { monoMs, sleep },
    { connect: () => sdk(login) },
  );
  control.close();
  expect(code, err).toBe(0);
  expect(err).toMatch(notes);
  return out;
}

function page(path: string, auth: string | null = null): Promise<{ status: number; text: string }> {
  return new Promise((resolve) => {
    get(
      `https://127.0.0.1:${node.ports.http}${path}`,
      { ca: authority.cert, auth, agent: false },
      (reply) => {
        void reply
          .toArray()
          .then((parts) => resolve({ status: reply.statusCode ?? 0, text: parts.join('') }));
      },
    ).on('error', () => resolve({ status: 0, text: '' }));
  });
}

const untilReady = () => until(async () => (await page('/readyz')).status === 200, 'the node is ready');
const TLS = '--tls-cert cert --tls-key key --tls-ca ca --tls-client-auth request'.split(' ');

beforeAll(async () => {
  sandbox = new Sandbox();
  authority = await TestAuthority.create();
  const files = { ...(await authority.issue(['127.0.0.1'])), admin: `${ADMIN}\n`, shop: SHOP };
  for (const [name, text] of Object.entries(files)) writeFileSync(sandbox.path(name), text);
  [node] = (await createNodes(sandbox, 1, [
    ...TLS,
    '--auth-admin-password-file',
    'admin',
    '--log-level',
    'debug',
  ])) as [ServerNode];
  node.start();
  await until(() => node.log().includes('"listening"'), 'it listens');
  expect((await anonymous('init --replicas 1')).err).toMatch(
    /authentication required.*\n {2}next: log in with --user/,
  );
  await anonymous('init --replicas 1 --shards 2 --user admin --password-file admin');
  await untilReady();
  await admin('role set sessions --read session:*');
  await admin('user add shop --role sessions --subject CN=test --new-password-file shop');
  token = (await admin('token create shop web --ttl 1h')).trim();
  const cache = await sdk({ user: 'admin', password: ADMIN });
  await cache.set('session:1', 'ann');
  await cache.close();
});
afterAll(() => sandbox.close());

it('commands on keys encrypt and log in; only an administrator learns who deleted a key', async () => {
  const shop = (line: string) => anonymous(`${line} --user shop --password-file shop`);
  await admin('set session:gone x');
  await admin('del session:gone');
  expect(await shop('get session:1')).toEqual({ code: 0, out: 'ann', err: '' });
  expect(await shop('del session:1')).toMatchObject({
    code: 3,
    err: expect.stringContaining("has no permission to run 'del'") as string,
  });
  expect((await anonymous('get session:1')).code).toBe(3);
  expect(await admin('explain session:gone')).toMatch(/^requested by +user admin from 127\.0\.0\.1:\d+/m);
  const { code, out } = await shop('explain session:gone');
  expect([code, out]).toEqual([
    0,
    expect.stringMatching(/absent: deleted[^]*^note +couldn't list the nodes/m),
  ]);
  expect(out).not.toContain('user admin');
});

it('ioredis and node-redis can only read sessions, whether they log in by password, token or certificate', async () => {
  const trusting = { ca: authority.cert };
  const others = [
    new Redis(url(), { tls: trusting }),
    new Redis(`rediss://:${token}@${node.resp}`, { tls: trusting }),
    new Redis(`rediss://${node.resp}`, { tls: await authority.issue() }),
  ];
  const redis = await createClient({ url: url(), socket: { tls: true, ...trusting } }).connect();
  for (const client of [...others, redis]) {
    expect(await client.get('session:1')).toBe('ann');
    await expect(client.get('other')).rejects.toThrow(/^NOPERM/);
    await expect(client.incr('session:2')).rejects.toThrow(/^NOPERM/);
    await client.quit();
  }
});

it('redis-cli can only read sessions', (context) => {
  if (!hasTool('redis-cli')) context.skip('redis-cli is not installed (apt-get install redis-tools)');
  const input = 'GET session:1\nSET session:1 eve\n';
  const { stdout } = spawnSync('redis-cli', ['-u', url(), '--cacert', sandbox.path('ca')], { input });
  expect(stdout.toString()).toMatch(/^ann\nNOPERM/);
});

const PROGRAM = `
import sys, grpc, redis
from quorate.v1 import cache_pb2
url, address, token = sys.argv[1:]
client = redis.from_url(url, ssl_ca_certs="ca")
print(client.get("session:1"))
try:
    client.set("session:1", "eve")
except redis.exceptions.NoPermissionError:
    print("NOPERM")
channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(open("ca", "rb").read()))
get = channel.unary_unary("/quorate.v1.Cache/Get", cache_pb2.GetRequest.SerializeToString, cache_pb2.GetResponse.FromString)
for key, secret in [(b"session:1", token), (b"other", token), (b"session:1", "qrt_wrong")]:
    try:
        print(get(cache_pb2.GetRequest(key=key), credentials=grpc.access_token_call_credentials(secret)).value)
    except grpc.RpcError as error:
        print(error.code().name)
`;

it('redis-py and the Python gRPC client can only read sessions', (context) => {
  if (!hasTool('protoc') || spawnSync(PYTHON, ['-c', 'import grpc, redis, google.protobuf']).status !== 0) {
    context.skip('apt-get install python3-redis python3-grpcio python3-protobuf protobuf-compiler');
  }
  spawnSync('protoc', ['-Iproto', `--python_out=${sandbox.directory}`, 'quorate/v1/cache.proto']);
  const { stdout, stderr } = spawnSync(PYTHON, ['-c', PROGRAM, url(), node.grpc, token], {
    cwd: sandbox.directory,
    encoding: 'utf8',
  });
  expect(stdout, stderr).toBe("b'ann'\nNOPERM\nb'ann'\nPERMISSION_DENIED\nUNAUTHENTICATED\n");
});

it('user add --replace creates or replaces a user, and closes connections only if the password changes', async () => {
  const add = (flags: string) => admin(`user add job --replace ${flags}`);
  await add('--new-password-file shop --role writer');
  const cache = await sdk({ user: 'job', password: SHOP });
  const redis = new Redis(`rediss://job:${SHOP}@${node.resp}`, {
    tls: { ca: authority.cert },
    retryStrategy: () => null,
  });
  await redis.set('job:1', 'x');
  await add('--new-password-file shop --role reader');
  expect(await redis.get('job:1')).toBe('x');
  await expect(redis.del('job:1')).rejects.toThrow(/^NOPERM/);
  await add('--new-password-file admin --role reader');
  await expect(cache.get('job:1')).rejects.toMatchObject({ code: 'UNAUTHENTICATED' });
  await until(() => redis.status === 'end', 'the connection with the old password is closed');
  await cache.close();
});

it('metrics require a login, but health checks do not', async () => {
  const pages = [
    page('/healthz'),
    page('/metrics'),
    page('/metrics', `shop:${SHOP}`),
    page('/metrics', `admin:${ADMIN}`),
  ];
  expect((await Promise.all(pages)).map(({ status }) => status)).toEqual([200, 401, 403, 200]);
  const { out } = await anonymous('doctor --json --user admin --password-file admin');
  expect(out).toContain('"findings"');
  expect(out).not.toMatch(/metrics_missing|login_optional/);
});

it('the SDK reports a wrong login, a missing permission, and a user who is removed while connected', async () => {
  for (const login of [{}, { user: 'shop', password: 'wrong' }])
    await expect(sdk(login)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' });
  const caches = [await sdk({ token }), await sdk({ tls: await authority.issue() })];
  for (const cache of caches) {
    expect(await cache.get('session:1', { as: 'string' })).toBe('ann');
    await expect(cache.delete('session:1')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
  }
  await admin('user remove shop --yes', /^Connected as shop: grpc from 127\.0\.0\.1 /);
  for (const cache of caches) {
    await expect(cache.get('session:1')).rejects.toMatchObject({
      code: 'UNAUTHENTICATED',
      message: 'user shop was removed',
    });
    await cache.close();
  }
});

/** Returns null if the node closes the connection. */
async function connectFrom(localAddress: string, port: number): Promise<tls.TLSSocket | null> {
  const socket = tls.connect({
    socket: net.connect({ host: '127.0.0.1', port, localAddress }),
    host: '127.0.0.1',
    ca: authority.cert,
  });
  socket.on('error', () => undefined).resume();
  return once(socket, 'secureConnect').then(
    () => socket,
    () => null,
  );
}

it('an allow list closes each listener to other networks at once', async () => {
  const { ports } = node;
  const early = await connectFrom('127.0.2.1', ports.resp);
  for (const listener of ['resp', 'grpc', 'http', 'peer'] as const) {
    await admin(`config set allow.${listener} 127.0.1.0/24,127.0.2.1@${ports.moved}`);
    expect(await connectFrom('127.0.2.1', ports[listener]), listener).toBeNull();
    expect((await connectFrom('127.0.1.9', ports[listener]))?.destroy(), listener).toBeDefined();
  }
  await until(() => early?.destroyed === true, 'the connection from before is closed');
  expect((await connectFrom('127.0.2.1', ports.moved))?.destroy()).toBeDefined();
});

it('a lost password is replaced at the node, and no secret is in a file, a log, a metric or a setting', async () => {
  const shown = [
    (await page('/metrics', `admin:${ADMIN}`)).text,
    await admin('config list --json'),
    await admin('user list --json'),
  ];
  await node.kill('SIGTERM');
  node.start([], ['--auth-recovery']);
  await untilReady();
  expect((await anonymous('user password admin --new-password-file shop')).code).toBe(0);
  expect((await page('/metrics', `admin:${SHOP}`)).status).toBe(200);
  await node.kill('SIGTERM');
  expect(readFileSync(`${node.directory}/settings.json`, 'utf8')).not.toContain('recovery');
  expect(readFileSync(`${node.directory}/audit/admin.jsonl`, 'utf8')).toMatch(
    /"user":"admin".*"users\|addUser".*"name=shop".*"result":"ok"[^]*"user":"\(recovery\)"/,
  );
  expect(shown.join() + node.log()).not.toMatch(/the-secret|qrt_/);
  expect(spawnSync('grep', ['-rE', 'the-secret|qrt_', node.directory]).status).toBe(1);
  // The log contains password hashes.
  expect(statSync(`${node.directory}/log`).mode & 0o777).toBe(0o700);
});

it('a node that other machines could reach does not start without users, or with a missing password', async () => {
  const exposed = [
    'server',
    '--data',
    'exposed',
    '--single',
    '--grpc',
    '0.0.0.0:0',
    '--advertise-host',
    '127.0.0.1',
    ...TLS,
  ];
  const open = await sandbox.run(...exposed);
  expect(open.out + open.err).toMatch(/the cluster has no users; .*auth.adminPasswordFile.*--insecure/);
  const missing = await sandbox.run(...exposed, '--auth-admin-password-file', 'nowhere');
  expect(missing.out + missing.err).toMatch(
    /auth.adminPasswordFile: can't read \/\S+\/nowhere: file not found/,
  );
});

it('the TLS and authentication setup in docs/operations/security.md runs as written, on other addresses', async (context) => {
  if (!hasTool('redis-cli')) context.skip('redis-cli is not installed (apt-get install redis-tools)');
  const lines = /```sh\n([^]*?)\n```/.exec(readFileSync('docs/operations/security.md', 'utf8'))?.[1] ?? '';
  expect(lines.split('\n')).toHaveLength(10);
  const [ports] = await nodePorts(1);
  const cwd = sandbox.path('recipe');
  mkdirSync(cwd);
  writeFileSync(`${cwd}/quorate`, `#!/bin/sh\nexec "${process.execPath}" "${QUORATE}" "$@"`, { mode: 0o700 });
  const listeners = (['peer', 'resp', 'http'] as const).map(
    (name) => `${name}: 127.0.0.1:${ports?.[name]}\n`,
  );
  writeFileSync(`${cwd}/quorate.yaml`, listeners.join(''));
  const script = lines
    .replaceAll('10.0.0.1', '127.0.0.1')
    .replaceAll(':7600', `:${ports?.grpc}`)
    .replace('-p 7379', `-p ${ports?.resp}`);
  const env = { PATH: `${cwd}:${process.env['PATH']}`, QUORATE_CONTEXTS: 'contexts.json' };
  const { stdout, stderr } = spawnSync('bash', ['-ec', `trap 'kill -9 $!' EXIT\n${script}`], {
    cwd,
    env,
    encoding: 'utf8',
  });
  expect(stdout, stderr).toMatch(/\nOK\n$/);
});
