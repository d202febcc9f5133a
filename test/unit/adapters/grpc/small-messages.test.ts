/** On the client port, calls whose requests are read before a login accept only small messages. */
import { Client, compressionAlgorithms, credentials, status } from '@grpc/grpc-js';
import { expect, it, onTestFinished } from 'vitest';

import { asIs } from '../../../../src/adapters/tcp/buffers.js';
import { grpcServer, onlyControl } from '../../../support/clients/rpc-handlers.js';

it.each(['identity', 'gzip'] as const)(
  'a large control message with the compression %s is not decoded',
  async (compression) => {
    const handlers = onlyControl((_method, _request, reply) =>
      reply({ code: 'REJECTED', message: 'decoded' }, null),
    );
    let close = (done: () => void): void => done();
    const address = await new Promise<string>((resolve) =>
      grpcServer().listen('127.0.0.1:0', handlers, (_error, bound, closer) => {
        close = closer;
        resolve(bound);
      }),
    );
    const options = {
      'grpc.default_compression_algorithm': compressionAlgorithms[compression],
      'grpc.enable_http_proxy': 0,
    };
    const client = new Client(address, credentials.createInsecure(), options);
    onTestFinished(() => {
      client.close();
      return new Promise<void>(close);
    });
    const code = await new Promise((resolve) => {
      client.makeUnaryRequest('/quorate.v1.Control/Hello', asIs, asIs, Buffer.alloc(100_000), (error) =>
        resolve(error?.code),
      );
    });
    expect(code).toBe(status.RESOURCE_EXHAUSTED);
  },
);
