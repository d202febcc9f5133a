/** What `adapters/grpc/internals.ts` assumes about grpc-js and Node.js. If an upgrade breaks this test, fix that file. */
import { once } from 'node:events';
import http2 from 'node:http2';
import net from 'node:net';
import { Readable } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { Server, ServerCredentials, ServerInterceptingCall, type ServerInterceptor } from '@grpc/grpc-js';
import { expect, it, onTestFinished } from 'vitest';

import {
  countHeaderGarbage,
  detachStreamHandler,
  RequestReader,
} from '../../../../src/adapters/grpc/internals.js';
import { asIs } from '../../../../src/adapters/tcp/buffers.js';
import { grpcHeaders } from '../../../support/clients/raw-http2.js';

it('streams reach us before grpc-js, and their bytes bypass it with flow control', async () => {
  let interceptedCount = 0;
  const intercept: ServerInterceptor = (_method, call) => {
    interceptedCount++;
    return new ServerInterceptingCall(call, { start: () => undefined });
  };
  const server = new Server({ 'grpc.enable_channelz': 0, interceptors: [intercept] });
  server.register('/test/Call', () => undefined, asIs, asIs, 'bidi');
  const injector = server.createConnectionInjector(ServerCredentials.createInsecure());
  const inside = detachStreamHandler(server);
  expect(inside.http2.listenerCount('stream')).toBe(0);

  const listener = net.createServer((socket) => injector.injectConnection(socket)).listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const client = http2.connect(`http://127.0.0.1:${(listener.address() as net.AddressInfo).port}`);
  onTestFinished(() => {
    client.destroy();
    listener.close();
    server.forceShutdown();
  });
  let receivedBytes = 0;
  const started = new Promise<[http2.ServerHttp2Stream, RequestReader, number]>((resolve) =>
    inside.http2.once('stream', (stream: http2.ServerHttp2Stream, headers) => {
      inside.handleStream(stream, headers);
      const reader = new RequestReader(stream);
      reader.start((bytes) => (receivedBytes += bytes.length));
      resolve([stream, reader, interceptedCount]);
    }),
  );
  // grpc-js would read these bytes as the length of an oversized message, and end the call.
  const request = client.request(grpcHeaders('/test/Call')).on('error', () => undefined);
  request.end(Buffer.alloc(1_000_000, 0xff));
  const [stream, reader, countAtOnce] = await started;
  expect(countAtOnce).toBe(1);

  while (receivedBytes < 65_535) await new Promise((resolve) => client.ping(resolve));
  for (let i = 0; i < 5; i++) await new Promise((resolve) => client.ping(resolve));
  expect([receivedBytes, stream.readableLength]).toEqual([65_535, 0]);
  reader.setPaused(false);
  await once(stream, 'end');
  expect([receivedBytes, stream.headersSent]).toEqual([1_000_000, false]);
});

it('all chunks that arrived before the reader started are delivered, in order', () => {
  const stream = new Readable({ read: () => undefined });
  for (const chunk of ['a', 'b', 'c']) stream.push(chunk);
  let received = '';
  new RequestReader(stream as http2.ServerHttp2Stream).start((bytes) => (received += bytes.toString()));
  stream.push(Buffer.from('d'));
  expect(received).toBe('abcd');
});

it('many large headers cause a full garbage collection', async () => {
  let isCollected = false;
  const registry = new FinalizationRegistry(() => (isCollected = true));
  registry.register({}, null);
  for (let i = 0; i < 200 && !isCollected; i++) {
    countHeaderGarbage(8 * 1024 * 1024);
    await nextTurn();
  }
  expect({ isCollected, registry }).toMatchObject({ isCollected: true });
});
