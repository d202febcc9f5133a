/** Tests the lifecycle of `quorate server --processes` with real processes. Each test builds on the previous one. */
import { readdirSync } from 'node:fs';
import { Cluster } from 'ioredis';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { connect } from '../../../src/roots/sdk.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  isAlive,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { skipWithout } from '../../support/platforms/features.js';

const KEYS = Array.from({ length: 30 }, (_, i) => `key-${i}`);

let sandbox: Sandbox;
let server: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox();
  const [first] = await freePorts(20);
  const flags = ['--single', '--shards', '4', '--processes', '2', '--process-ports', String(first)];
  [server] = (await createNodes(sandbox, 1, flags)) as [ServerNode];
  server.start();
  await untilReady(server, 'the server is ready');
});
afterAll(async () => {
  for (const pid of started()) sandbox.alsoKill(pid);
  await sandbox.close();
});

/** The pids of all processes that were started, the newest last. */
function started(): number[] {
  return [...server.log().matchAll(/"processPid":(\d+)/g)].map(([, pid]) => Number(pid));
}

/** The SDK waits for shards that are changing leaders. */
async function expectAllKeys(): Promise<void> {
  const cache = await connect({ endpoints: [server.grpc], deadline: '90s', breaker: false });
  onTestFinished(() => cache.close());
  expect(await Promise.all(KEYS.map((key) => cache.get(key, { as: 'string' })))).toEqual(KEYS);
}

it('Redis clients, Redis Cluster clients and the SDK need one address each, and reach both processes', async () => {
  const nodes = new Set<string>();
  await until(async () => {
    const client = await RespClient.connect(server.resp);
    nodes.add(/node_id:\d+/.exec(String(await client.call('INFO', 'quorate')))?.[0] ?? '');
    client.close();
    return nodes.has('node_id:1') && nodes.has('node_id:2');
  }, 'both processes get connections');
  const cluster = new Cluster([{ host: '127.0.0.1', port: server.ports.moved }], {
    slotsRefreshTimeout: 90_000,
  });
  onTestFinished(() => cluster.disconnect());
  for (const key of KEYS) await cluster.set(key, key);
  expect(cluster.nodes('master')).toHaveLength(2);
  await expectAllKeys();
});

it('a process that is killed is started again', async () => {
  process.kill(started()[1] as number, 'SIGKILL');
  await until(() => started().length === 3, 'it is started again');
  await expectAllKeys();
});

it('both probes fail while a process hangs', async (context) => {
  skipWithout('a Unix shell', context);
  const probes = () =>
    Promise.all(
      ['healthz', 'readyz'].map(async (page) => {
        const response = await fetch(`http://127.0.0.1:${server.ports.http}/${page}`, {
          headers: { connection: 'close' },
        });
        return `${response.status} ${await response.text()}`;
      }),
    );
  const hung = started().at(-1) as number;
  process.kill(hung, 'SIGSTOP');
  const failure = expect.stringMatching(/^503 .*process 2 of this server doesn't respond/) as string;
  await expect.poll(probes).toEqual([failure, failure]);
  process.kill(hung, 'SIGCONT');
  await expect.poll(probes).toEqual(['200 ok\n', expect.stringMatching(/^200/)]);
});

it('no process outlives kill -9 of the server', async () => {
  await server.kill();
  await until(() => !started().some(isAlive), 'all processes end');
});

it('with fewer processes the surplus one leaves, and its keys stay', async () => {
  server.start([], ['--processes', '1']);
  await until(() => server.log().includes('its directory was deleted'), 'the second process leaves');
  expect(readdirSync(`${server.directory}/processes`)).toEqual(['machine']);
  await expectAllKeys();
  expect((await server.kill('SIGTERM')).code).toBe(0);
  expect(started().filter(isAlive)).toEqual([]);
});
