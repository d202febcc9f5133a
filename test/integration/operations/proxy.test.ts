/** `quorate proxy` as a real process: TLS to the nodes, a Unix socket, metrics, a killed node, and wrong addresses. */
import { once } from 'node:events';
import { existsSync, statSync } from 'node:fs';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { Redis } from 'ioredis';
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest';

import { createNodes, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { startProxy } from '../../../chaos/processes/proxy-process.js';
import { runInProcess } from '../../support/processes/run-in-process.js';
import { skipWithout } from '../../support/platforms/features.js';

let sandbox: Sandbox;
beforeEach(() => void (sandbox = new Sandbox().withFastElections()));
afterEach(() => sandbox.close());

it('hides a killed node from ioredis, over a Unix socket and TLS', async (context) => {
  skipWithout('file modes and owners', context);
  await runInProcess('cert', 'ca', '--dir', sandbox.path('tls'));
  await runInProcess('cert', 'node', '127.0.0.1', '--dir', sandbox.path('tls'));
  const ca = ['--tls-ca', sandbox.path('tls/ca.crt')];
  const own = sandbox.path('tls/127.0.0.1');
  const nodes = await createNodes(sandbox, 3, [...ca, '--tls-cert', `${own}.crt`, '--tls-key', `${own}.key`]);
  for (const node of nodes) node.start();
  const init = await sandbox.run(
    'init',
    '--endpoint',
    nodes[0]?.grpc ?? '',
    '--shards',
    '2',
    '--wait',
    '60s',
    ...ca,
  );
  expect(init).toMatchObject({ code: 0 });

  const path = sandbox.path('redis.sock');
  const start = () => startProxy(sandbox, [nodes[0]?.resp ?? ''], [...ca, '--listen', path]);
  await (await start()).running.kill(); // leaves a stale socket file
  const { url, running } = await start();
  expect(statSync(path).mode & 0o777).toBe(0o600);
  expect((await sandbox.run('proxy', '--listen', path)).err).toContain('in use');
  await until(async () => (await fetch(`${url}/readyz`)).ok, 'the proxy is ready');

  const redis = new Redis({ path, retryStrategy: () => null });
  onTestFinished(() => redis.disconnect());
  const count = async (): Promise<void> => {
    for (let i = 0; i < 40; i++) if ((await redis.incr('n')) === 500) await nodes[0]?.kill();
  };
  await Promise.all(Array.from({ length: 50 }, count));
  expect(await redis.get('n')).toBe('2000');
  const metrics = async (): Promise<string> => (await fetch(`${url}/metrics`)).text();
  expect(await metrics()).toMatch(/^quorate_proxy_reconnects_total [1-9]/m);

  const worker = connect({ path }).resume();
  worker.write('BLPOP jobs 0\r\n');
  await until(async () => String(await redis.client('LIST')).includes('flags=b'), 'the worker is blocked');
  await once(worker.end(), 'close');
  await redis.rpush('jobs', 'a');
  expect(await redis.blpop('jobs', 0)).toEqual(['jobs', 'a']);

  await redis.rpush('jobs', 'b');
  expect(await text(connect({ path }).end('LPOP jobs\r\n'))).toBe('$1\r\nb\r\n');

  expect((await running.kill('SIGTERM')).code).toBe(0);
  expect(existsSync(path)).toBe(false);
});

it('explains a wrong address', async () => {
  expect((await runInProcess('proxy', '--listen', '0.0.0.0:6379')).err).toContain('loopback');
  const [node] = await createNodes(sandbox, 1);
  node?.start();
  const { port, url } = await startProxy(sandbox, [node?.grpc ?? ''], ['--timeout', '1s']);
  await until(
    async () => (await (await fetch(`${url}/readyz`)).text()).includes('gRPC'),
    'the proxy reports the port',
  );
  const socket = connect(port, '127.0.0.1');
  socket.write('PING\r\n');
  expect(String(await once(socket, 'data'))).toContain("use a node's Redis port");
  socket.destroy();
});
