/**
 * With more clients than the open file limit allows, the node rejects some, reports the problem, and keeps writing its
 * log.
 */
import net from 'node:net';
import { afterAll, beforeAll, expect, it } from 'vitest';

import { figureOf, startSingle } from '../../support/processes/live-node.js';
import { Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const OPEN_FILES_MAX = 300;
const VALUE = 'v'.repeat(64 * 1024);

let sandbox: Sandbox;
let node: ServerNode;
const sockets: net.Socket[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  // Use the smallest journal, so that LevelDB starts a new file every 512 KiB, and the log starts a new generation
  // after 12 MiB.
  node = await startSingle(sandbox, ['--memory-max', '16mb', '--log-sync', 'false'], {
    wrap: ['prlimit', `--nofile=${OPEN_FILES_MAX}:${OPEN_FILES_MAX}`],
  });
});
afterAll(async () => {
  for (const socket of sockets) socket.destroy();
  await sandbox.close();
});

interface IdleClient {
  heard: string;
  isClosed: boolean;
}

/** Connects and sends nothing. */
function connectIdle(port: number): IdleClient {
  const client: IdleClient = { heard: '', isClosed: false };
  const socket = net.connect(port, '127.0.0.1');
  socket.on('data', (bytes) => (client.heard += bytes.toString()));
  socket.on('error', () => undefined);
  socket.on('close', () => (client.isClosed = true));
  sockets.push(socket);
  return client;
}

it(
  'clients beyond the open file limit are rejected with the Redis error, and writes continue',
  { timeout: 120_000 },
  async () => {
    const writer = await RespClient.connect(node.resp);
    expect(await writer.call('SET', 'before', 'yes')).toBe('OK');
    const clients = Array.from({ length: 2 * OPEN_FILES_MAX }, () => connectIdle(node.ports.resp));
    const rejected = (): IdleClient[] => clients.filter(({ isClosed }) => isClosed);
    await until(() => rejected().length >= OPEN_FILES_MAX, 'clients are rejected');
    // 40 MiB: several generations, and dozens of files.
    for (let i = 0; i < 640; i++) expect(await writer.call('SET', `key:${i % 64}`, VALUE)).toBe('OK');
    for (const { heard } of rejected()) expect(heard).toBe('-ERR max number of clients reached\r\n');
    expect(rejected().length).toBeLessThan(clients.length - OPEN_FILES_MAX / 4);
    expect(node.running?.isEnded).toBe(false);
    // Administrators can still connect, and the node reports the problem.
    expect((await sandbox.run('node', 'list', '--endpoint', node.grpc)).code).toBe(0);
    expect(
      await figureOf(node, 'quorate_connections_rejected_total', 'reason="open_files"'),
    ).toBeGreaterThanOrEqual(OPEN_FILES_MAX);
    expect(node.log()).toContain('rejecting client connections because the open file limit is reached');
    writer.close();
  },
);

it(
  'health pages are answered however many silent HTTP connections there are',
  { timeout: 60_000 },
  async () => {
    const clients = Array.from({ length: OPEN_FILES_MAX }, () => connectIdle(node.ports.http));
    await until(() => clients.some(({ isClosed }) => isClosed), 'the oldest silent one is closed');
    for (let i = 0; i < 5; i++) {
      const reply = await fetch(`http://127.0.0.1:${node.ports.http}/healthz`);
      expect([reply.status, await reply.text()]).toEqual([200, 'ok\n']);
    }
  },
);
