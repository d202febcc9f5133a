/** What a program without a key can learn from the node port, and how many resources it can tie up. */
import net from 'node:net';
import { afterEach, expect, test } from 'vitest';
import { parseAddress } from '../../../../src/adapters/tcp/address.js';
import { NodePort } from '../../../../src/adapters/peers/node-port.js';
import { EMPTY_BYTES } from '../../../../src/foundation/base/index.js';
import { OFFER_BYTES } from '../../../../src/replication/codec/index.js';
import type { CloseListener } from '../../../../src/foundation/ports/index.js';
import { silentLogger } from '../../../support/silent-logger.js';
import { authenticatorOf, secretOf, type Server } from './authenticators.js';

const PATIENT = { timeout: 20_000 };
const sockets: net.Socket[] = [];
let close: CloseListener;

afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy();
  await new Promise<void>((resolve) => close(resolve));
});

async function listen(server: Server = {}) {
  const served: net.Socket[] = [];
  const warnings: unknown[] = [];
  const authenticator = authenticatorOf({
    ...server,
    logger: { ...silentLogger, warn: (_, fields) => warnings.push(fields) },
  });
  /** For each connection, how many were open when it was accepted. */
  const held: number[] = [];
  const accepted: net.Socket[] = [];
  const port = new NodePort(
    (serve) => (socket) => {
      sockets.push(socket);
      accepted.push(socket);
      held.push(accepted.filter(({ destroyed }) => !destroyed).length);
      serve(socket);
    },
    () => true,
    authenticator,
  );
  const address = await new Promise<string>((resolve) =>
    port.listen(
      'links',
      '127.0.0.1:0',
      (socket) => served.push(socket),
      (_, bound, closing) => {
        close = closing;
        resolve(bound);
      },
    ),
  );
  authenticator.setCredentials({ address, nodeId: 1, secret: secretOf(1) });
  const connect = (): net.Socket => {
    const socket = net.connect(parseAddress(address)).on('error', () => undefined);
    sockets.push(socket);
    return socket;
  };
  const connectAsNode = (): void => {
    const socket = connect();
    authenticatorOf({ secret: secretOf(1) }, 2).prove(socket, address, () => socket.write('link'));
  };
  return { authenticator, address, served, warnings, held, accepted, connect, connectAsNode };
}

test('unauthenticated peers get at most an offer and zeros, are closed, and cause one log line per reason', async () => {
  const { address, served, warnings, accepted, connect } = await listen();
  // An offer can be recorded, or put together from the node's own.
  let offer: Uint8Array = EMPTY_BYTES;
  authenticatorOf({ secret: secretOf(1) })
    .dial({ address, isFetch: false, isCertified: false }, (bytes) => (offer = bytes))
    .next(EMPTY_BYTES);
  const flood = Buffer.alloc(4 << 20, 0xff);
  const attempts = [
    [],
    [offer.subarray(0, 50)],
    [offer],
    [offer, flood],
    [offer.subarray(0, 4), flood],
    [flood],
  ];
  await Promise.all(
    [...attempts, ...attempts].map((parts) => {
      const socket = connect().resume();
      for (const part of parts) socket.write(part);
      return new Promise((resolve) => socket.once('close', resolve));
    }),
  );
  expect(served).toEqual([]);
  expect(Math.max(...accepted.map(({ bytesWritten }) => bytesWritten))).toBe(OFFER_BYTES + 32);
  expect(Math.max(...accepted.map(({ bytesRead }) => bytesRead))).toBeLessThanOrEqual(256 * 1024);
  expect(warnings).toHaveLength(2);
});

test('a node holds at most 256 unauthenticated connections, and another node can still connect', async () => {
  const { served, held, connect, connectAsNode } = await listen();
  for (let i = 0; i < 300; i++) connect();
  await expect.poll(() => held, PATIENT).toHaveLength(300);
  connectAsNode();
  await expect.poll(() => served, PATIENT).toHaveLength(1);
  expect(Math.max(...held)).toBeLessThanOrEqual(256);
});

test('a node that stops being open closes only the connections that proved nothing', async () => {
  const { authenticator, address, served, connect, connectAsNode } = await listen({ isLocal: true });
  connectAsNode();
  await expect.poll(() => served.length, PATIENT).toBe(1);
  const socket = connect();
  authenticatorOf({ isLocal: true }, 3).prove(socket, address, () => socket.write('link'));
  await expect.poll(() => served.length, PATIENT).toBe(2);
  authenticator.closeUnproven();
  expect(served.map(({ destroyed }) => destroyed)).toEqual([false, true]);
});
