/** One port for two protocols: links between nodes, and the control calls that nodes send each other. */
import net from 'node:net';
import { afterEach, expect, test } from 'vitest';
import { createGrpcControlClient } from '../../../../src/adapters/grpc/control-client.js';
import { createGrpcNodeServer } from '../../../../src/adapters/grpc/listeners.js';
import { NodePort } from '../../../../src/adapters/peers/node-port.js';
import type { CloseListener, ControlFailure } from '../../../../src/foundation/ports/index.js';
import { startPeer, stopPeer } from './peers-support.js';

const ANY = '127.0.0.1:0';
const STATUS = { clusterId: 'c', nodeId: 1, ready: true, missing: [], json: '{}' };

const client = createGrpcControlClient();
let closers: (() => Promise<void>)[] = [];

afterEach(async () => {
  for (const close of closers) await close();
  closers = [];
});

function closing(close: CloseListener): () => Promise<void> {
  return () => new Promise((resolve) => close(resolve));
}

function serveCalls(
  port: NodePort,
): Promise<{ readonly address: string; readonly close: () => Promise<void> }> {
  return new Promise((resolve, reject) => {
    createGrpcNodeServer(port).listen(
      ANY,
      (_method, _request, reply) => reply(null, STATUS as never),
      (error, address, close) => {
        if (error !== null) reject(error);
        else resolve({ address, close: closing(close) });
      },
    );
  });
}

function ask(address: string): Promise<ControlFailure | null> {
  return new Promise((resolve) => {
    client.call(address, 'status', {}, 3_000, (failure) => resolve(failure));
  });
}

test('links and control calls share an address; each continues when the other one ends', async () => {
  const port = new NodePort();
  const calls = await serveCalls(port);
  const first = await startPeer(1, { port });
  const second = await startPeer(2);
  closers.push(
    () => stopPeer(first),
    () => stopPeer(second),
  );
  expect(first.address).toBe(calls.address);
  expect(await ask(calls.address)).toBeNull();
  second.network.setAddress(1, first.address);
  const send = (): boolean => second.network.send(1, 'forward', new Uint8Array([1, 2, 3]));
  await expect.poll(send, { timeout: 5_000 }).toBe(true);
  await expect.poll(() => first.frames, { timeout: 5_000 }).toEqual([3]);

  await calls.close();
  expect(await ask(calls.address)).not.toBeNull();
  expect(send()).toBe(true);
  await expect.poll(() => first.frames, { timeout: 5_000 }).toEqual([3, 3]);
});

test('a connection is closed if its protocol is not served, or it sends nothing', async () => {
  const port = new NodePort();
  const calls = await serveCalls(port);
  closers.push(calls.close);
  const endOf = (said: string): Promise<void> =>
    new Promise((resolve) => {
      const socket = net.connect(Number(calls.address.split(':')[1]), '127.0.0.1');
      socket.on('error', () => undefined).on('data', () => undefined);
      socket.on('close', () => resolve());
      socket.write(said);
    });
  // A link before links are served, a false HTTP/2 preface, and fewer than four bytes.
  await Promise.all([
    endOf('\0\0\0\x10 a frame'),
    endOf('PRI * HTTP/3.0, or what this is meant to be'),
    endOf('PR'),
  ]);
  expect(await ask(calls.address)).toBeNull();
});
