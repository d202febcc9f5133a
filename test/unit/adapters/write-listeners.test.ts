/** The gRPC and HTTP servers report whether a response reached the operating system, over real sockets. */
import { once } from 'node:events';
import { connect as connectHttp2, constants } from 'node:http2';
import { connect } from 'node:net';
import { afterEach, expect, it } from 'vitest';
import { createHttpListeners } from '../../../src/adapters/http/http-listener.js';
import { InputBudget, MetricsRegistry } from '../../../src/foundation/base/index.js';
import type { CacheHandler, CloseListener, WriteListener } from '../../../src/foundation/ports/index.js';
import { grpcServer, onlyCache } from '../../support/clients/rpc-handlers.js';

/** More than a connection's buffers can hold. */
const LARGE = new Uint8Array(15 * 1024 * 1024);
const closers: CloseListener[] = [];

afterEach(async () => {
  for (const close of closers.splice(0)) await new Promise<void>((closed) => close(closed));
});

function report(): { onWritten: WriteListener; isWritten: Promise<boolean> } {
  let onWritten: WriteListener = () => undefined;
  const isWritten = new Promise<boolean>((resolve) => (onWritten = resolve));
  return { onWritten, isWritten };
}

function bound(
  listen: (done: (error: Error | null, address: string, close: CloseListener) => void) => void,
): Promise<number> {
  return new Promise((resolve, reject) =>
    listen((error, address, close) => {
      if (error !== null) return reject(error);
      closers.push(close);
      resolve(Number(address.split(':')[1]));
    }),
  );
}

it.each(['reads', 'cancels', 'disconnects'])('a gRPC client that %s', async (action) => {
  const { onWritten, isWritten } = report();
  const unary: CacheHandler['unary'] = (_method, _request, _deadlineMs, reply) => {
    reply(null, LARGE, onWritten);
    return () => undefined;
  };
  const server = grpcServer({}, new MetricsRegistry());
  const port = await bound((done) =>
    server.listen('127.0.0.1:0', onlyCache({ unary } as CacheHandler), done),
  );
  const session = connectHttp2(`http://127.0.0.1:${port}`).on('error', () => undefined);
  const call = session.request({
    ':method': 'POST',
    ':path': '/quorate.v1.Cache/Call',
    'content-type': 'application/grpc',
  });
  await once(call.on('error', () => undefined).end(new Uint8Array(5)), 'response');
  if (action === 'reads') call.resume();
  else if (action === 'cancels') call.close(constants.NGHTTP2_CANCEL);
  else session.destroy();
  expect(await isWritten).toBe(action === 'reads');
  session.destroy();
});

it.each([
  ['reads', 'close'],
  ['reads', 'keep-alive'],
  ['disconnects', 'keep-alive'],
])('an HTTP client that %s (connection: %s)', async (action, connection) => {
  const { onWritten, isWritten } = report();
  const input = new InputBudget(1024, () => undefined);
  const listeners = createHttpListeners({
    connectionsMax: 8,
    unsentBytesMax: 2 * LARGE.length,
    input,
    bodyMsMax: 600_000,
  });
  const response = { status: 200, contentType: 'text/plain', body: LARGE, onWritten };
  const port = await bound((done) =>
    listeners.listen('127.0.0.1:0', (_request, reply) => reply(response), done),
  );
  const socket = connect(port, '127.0.0.1').on('error', () => undefined);
  socket.write(`GET / HTTP/1.1\r\nHost: localhost\r\nConnection: ${connection}\r\n\r\n`);
  await once(socket, 'readable');
  if (action === 'reads') socket.resume();
  else socket.destroy();
  expect(await isWritten).toBe(action === 'reads');
  socket.destroy();
});
