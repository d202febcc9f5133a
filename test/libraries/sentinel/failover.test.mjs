/**
 * Six libraries know only Sentinel addresses, and go through the same faults together. Each fault hits the primary, and
 * lasts until every library works again. No client is restarted.
 */
import { spawn } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { Redis } from 'ioredis';
import { expect, it, onTestFinished } from 'vitest';

import { OPEN_ACCESS } from '../../../chaos/cluster/access.js';
import { ChaosCluster } from '../../../chaos/cluster/cluster.js';
import { Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { changeLinks } from '../../support/processes/failovers.js';
import { QUEUE_LIBRARIES } from '../queues/libraries.js';

const { celery, sidekiq } = QUEUE_LIBRARIES;
const PROGRAMS = [
  [
    process.execPath,
    'client.mjs',
    ['ioredis', 'ioredis-detector', 'node-redis-resp2', 'node-redis-resp3', 'bullmq'],
  ],
  [celery.interpreter, 'client.py', ['redis-py', 'celery', 'celery-worker']],
  [sidekiq.interpreter, 'client.rb', ['sidekiq', 'sidekiq-worker']],
];
const SEND_MS = 200;
/** A library that makes no progress gets a line only in every tenth interval, so that its backlog stays short. */
const STALLED_INTERVALS = 10;
const RECOVERY_MS_MAX = 60_000;

/** Keeps all clients busy. The returned function waits until each library has completed a new write or job. */
function startClients(ports) {
  const libraries = new Map();
  let phase = 'start';
  for (const [interpreter, file, names] of PROGRAMS) {
    for (const name of names) {
      const library = name.replace('-worker', '');
      const output = libraries.get(library) ?? { lines: new Set(), errors: '', skips: 0 };
      libraries.set(library, output);
      const child = spawn(interpreter, [path.join(import.meta.dirname, file), name, ...ports], {
        detached: true,
      });
      createInterface({ input: child.stdout }).on('line', (line) => {
        output.lines.add(line);
        output.skips = 0;
      });
      child.stderr.on('data', (text) => (output.errors = (output.errors + text).slice(-2000)));
      child.stdin.on('error', () => undefined);
      const timer = setInterval(() => {
        if (name !== library || --output.skips > 0) return;
        output.skips = STALLED_INTERVALS;
        child.stdin.write(`${phase}\n`);
      }, SEND_MS);
      onTestFinished(() => {
        clearInterval(timer);
        if (child.exitCode === null) process.kill(-child.pid, 'SIGKILL');
      });
    }
  }
  return async (next) => {
    phase = next;
    const stuck = () => [...libraries].filter(([, { lines }]) => !lines.has(`done ${phase}`));
    await until(() => stuck().length === 0, phase, RECOVERY_MS_MAX).catch(() => undefined);
    expect(stuck(), phase).toEqual([]);
  };
}

function connect(port) {
  const client = new Redis(Number(port), '127.0.0.1', { retryStrategy: null }).on('error', () => undefined);
  onTestFinished(() => client.disconnect());
  return client;
}

it('Sentinel clients survive the death, shutdown and partition of their node', async (context) => {
  const missing = celery.whyMissing() ?? sidekiq.whyMissing();
  if (missing !== null) context.skip(missing);
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const servers = { program: sandbox.program, settings: [], access: OPEN_ACCESS };
  const cluster = await ChaosCluster.begin(sandbox, 3, () => undefined, servers, 1);
  onTestFinished(() => cluster.close());
  const ports = cluster.respAddresses.map((address) => address.split(':')[1]);
  const sentinelPorts = cluster.addressesFor('sentinel').map((address) => address.split(':')[1]);
  async function findPrimary() {
    const sentinel = connect(sentinelPorts[0]);
    let address = null;
    await until(async () => {
      address = await sentinel.sentinel('get-master-addr-by-name', 'mymaster');
      return address !== null;
    }, 'there is a primary');
    return ports.indexOf(address[1]) + 1;
  }
  const expectProgress = startClients(sentinelPorts);
  await expectProgress('start');

  const killed = await findPrimary();
  await cluster.stop(killed, 'SIGKILL');
  await expectProgress('after kill -9');
  await cluster.start(killed);

  const stopped = await findPrimary();
  const subscriber = connect(sentinelPorts[stopped - 1]);
  const messages = [];
  await subscriber.on('message', (_channel, message) => messages.push(message)).subscribe('+switch-master');
  await Promise.all([
    new Promise((resolve) => subscriber.once('end', resolve)),
    cluster.stop(stopped, 'SIGTERM'),
  ]);
  expect(messages).toContainEqual(expect.stringContaining(`mymaster 127.0.0.1 ${ports[stopped - 1]} `));
  await expectProgress('after a shutdown');
  await cluster.start(stopped);

  changeLinks(cluster.links, await findPrimary(), 'cut');
  await expectProgress('during a partition');
  expect(cluster.errors).toEqual([]);
});
