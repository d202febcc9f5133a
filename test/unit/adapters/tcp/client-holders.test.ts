/** Which clients a server disconnects near its memory limit, and the internals of Node.js that it relies on for that. */
import { once } from 'node:events';
import { fstatSync } from 'node:fs';
import http2 from 'node:http2';
import net, { type AddressInfo } from 'node:net';
import tls from 'node:tls';
import { expect, it, onTestFinished, vi } from 'vitest';

import { readSocketQueues } from '../../../../src/adapters/platform/resources.js';
import { trimNativeHeap } from '../../../../src/adapters/process/native-heap.js';
import {
  addClientHolder,
  limitKernelSendQueues,
  largestOf,
  pauseNativeReads,
  resetConnection,
} from '../../../../src/adapters/tcp/client-holders.js';
import { TestAuthority } from '../../../support/certificates.js';

const MIB = 1024 * 1024;

const chosen = (mibs: readonly number[], excessMib: number): number[] =>
  largestOf(
    mibs.map((mib) => ({ bytes: mib * MIB })),
    excessMib * MIB,
  ).map(({ bytes }) => bytes / MIB);

it('the largest clients are disconnected, until the excess and half of the total are gone', () => {
  expect(chosen([10, 40, 20, 30], 1)).toEqual([40, 30]);
  expect(chosen([10, 40, 20, 30], 80)).toEqual([40, 30, 20]);
});

it('of the clients with little memory, only as many as needed are disconnected', () => {
  expect(chosen(Array<number>(3200).fill(1 / 32), 1)).toHaveLength(32);
});

it('idle clients and a few MiB are spared, however much memory is missing', () => {
  expect(chosen([3, 20, 4], 1000)).toEqual([20]);
  expect(chosen(Array<number>(10_000).fill(1 / 512), 1000)).toEqual([]);
});

/** Returns both ends of a connection. */
async function connect(hasTls: boolean): Promise<[server: net.Socket, client: net.Socket]> {
  const files = hasTls ? await (await TestAuthority.create()).issue(['127.0.0.1']) : null;
  const acceptor = files === null ? null : tls.createServer(files);
  const listener = net.createServer((socket) => acceptor?.emit('connection', socket)).listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const to = { host: '127.0.0.1', port: (listener.address() as AddressInfo).port };
  const client = files === null ? net.connect(to) : tls.connect({ ...to, ca: files.ca });
  const accepted = acceptor === null ? once(listener, 'connection') : once(acceptor, 'secureConnection');
  const [[server]] = (await Promise.all([accepted, once(client, hasTls ? 'secureConnect' : 'connect')])) as [
    [net.Socket],
    unknown,
  ];
  onTestFinished(() => {
    for (const socket of [server, client]) socket.on('error', () => undefined).destroy();
    listener.close();
  });
  return [server, client];
}

it.each([false, true])('a reset reaches the client (TLS: %s)', async (hasTls) => {
  const [server, client] = await connect(hasTls);
  const failed = once(client.resume(), 'error');
  resetConnection(server);
  await once(server, 'close');
  expect(await failed).toMatchObject([{ code: 'ECONNRESET' }]);
});

it.for([false, true])(
  "the kernel takes little for a client that doesn't read (TLS: %s)",
  async (hasTls, context) => {
    if (!trimNativeHeap()) context.skip('this needs glibc and the optional package koffi');
    const [server, client] = await connect(hasTls);
    client.pause();
    limitKernelSendQueues();
    addClientHolder(server, { heldBytes: 0, disconnect: () => undefined });
    server.write(Buffer.alloc(8 * MIB));
    await runTurns();
    const { fd } = (server as unknown as { _handle: { fd: number } })._handle;
    expect(readSocketQueues().get(fstatSync(fd).ino)).toBeLessThan(MIB / 4);
  },
);

it.each([false, true])('an HTTP/2 connection is served again after a pause (TLS: %s)', async (hasTls) => {
  const [socket, client] = await connect(hasTls);
  const events: string[] = [];
  const server = http2.createServer().on('stream', (stream: http2.ServerHttp2Stream) => {
    events.push('request');
    stream.respond({}, { endStream: true });
  });
  server.emit('connection', Object.assign(socket, { alpnProtocol: 'h2' }));
  const session = http2
    .connect('http://node', { createConnection: () => client })
    .on('error', () => undefined);
  const request = (): Promise<unknown> => once(session.request().resume(), 'close');
  await request();
  // A TLS socket finishes its writes in a later turn.
  await runTurns();
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  pauseNativeReads(socket, 100);
  const second = request();
  await runTurns();
  events.push('end of the pause');
  vi.advanceTimersByTime(100);
  await second;
  session.destroy();
  expect(events).toEqual(['request', 'end of the pause', 'request']);
});

async function runTurns(): Promise<void> {
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate);
}
