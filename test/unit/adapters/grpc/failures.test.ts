/** What a generic gRPC client gets for each reason, and what it retries with the guide's service config. */
import { readFileSync } from 'node:fs';
import net from 'node:net';
import { Client, credentials, Metadata, status, type ServiceError } from '@grpc/grpc-js';
import { describe, expect, it, onTestFinished } from 'vitest';

import { reasonIn } from '../../../../src/adapters/grpc/status-details.js';
import { callFailure, rejectCalls } from '../../../../src/server/api/index.js';
import { ERROR_REASONS, retryAfterMs, type ErrorReason } from '../../../../src/foundation/base/index.js';
import { UNARY_REQUESTS } from '../../../../src/foundation/cache-codec/index.js';
import type { CacheHandler, RpcHandlers } from '../../../../src/foundation/ports/index.js';
import { detailsOf } from '../../../support/clients/grpc-client.js';
import { grpcServer, onlyCache, onlyControl } from '../../../support/clients/rpc-handlers.js';

const REASONS = Object.keys(ERROR_REASONS) as ErrorReason[];
const GET = '/quorate.v1.Cache/Get';

function listen(handlers: RpcHandlers): Promise<string> {
  return new Promise((resolve, reject) => {
    grpcServer({ grpcMessageBytesMax: 1000 }).listen('127.0.0.1:0', handlers, (error, address, close) => {
      if (error) return reject(error);
      onTestFinished(() => new Promise<void>((closed) => close(closed)));
      resolve(address);
    });
  });
}

function callerOf(address: string, serviceConfig = '{}') {
  const client = new Client(address, credentials.createInsecure(), { 'grpc.service_config': serviceConfig });
  onTestFinished(() => client.close());
  const same = (bytes: Buffer): Buffer => bytes;
  return (path: string, request: string | Buffer = ''): Promise<ServiceError> =>
    new Promise((resolve, reject) => {
      client.makeUnaryRequest(path, same, same, Buffer.from(request), (error) =>
        error ? resolve(error) : reject(new Error(`${path} succeeded`)),
      );
    });
}

const cacheWith = (unary: CacheHandler['unary']): RpcHandlers =>
  onlyCache({ ...rejectCalls(callFailure('INTERNAL', '')), unary });

describe('the details of a status', () => {
  it.each([
    GET,
    '/quorate.v1.Cache/Watch',
    '/quorate.v1.Admin/GetCluster',
    '/quorate.v1.Monitor/Events',
    '/quorate.v1.Control/Status',
  ])('follow the error table for %s', async (path) => {
    let reason: ErrorReason = 'INTERNAL';
    const failure = {
      ...callFailure(reason, 'why'),
      get code() {
        return reason;
      },
    };
    const handlers = path.includes('Cache')
      ? onlyCache(rejectCalls(failure))
      : onlyControl((_method, _request, reply) => reply(failure, null));
    const call = callerOf(await listen(handlers));
    for (reason of REASONS) {
      const { grpc, definite, retry } = ERROR_REASONS[reason];
      const error = await call(path);
      expect([error.code, error.details, reasonIn(error.metadata)]).toEqual([status[grpc], 'why', reason]);
      expect(detailsOf(error)).toEqual({
        code: status[grpc],
        message: 'why',
        reason,
        domain: 'quorate',
        metadata: { definite: String(definite), retry },
        retryDelayMs: retry === 'backoff' ? retryAfterMs(reason) : undefined,
      });
    }
  });

  it('are never definite at the end of a pipeline', async () => {
    const call = callerOf(await listen(onlyCache(rejectCalls(callFailure('UNAVAILABLE', '')))));
    expect(detailsOf(await call('/quorate.v1.Cache/Pipeline'))).toMatchObject({
      reason: 'UNAVAILABLE',
      metadata: { definite: 'false' },
    });
  });

  it('name the shard and its leader', async () => {
    const details = { shard: 3, leaderNode: 2, leaderAddress: 'b:7600', mapVersion: 9 };
    const call = callerOf(await listen(onlyCache(rejectCalls({ code: 'NOT_LEADER', message: '', details }))));
    expect(detailsOf(await call(GET))?.metadata).toEqual({
      definite: 'true',
      retry: 'redirect',
      shard: '3',
      leaderNode: '2',
      leaderAddress: 'b:7600',
      mapVersion: '9',
    });
  });

  it.each([
    [GET, Buffer.alloc(1001), 'RESOURCE_EXHAUSTED', 'TOO_LARGE'],
    // The response is too large, after the call has run.
    [GET, Buffer.alloc(0), 'RESOURCE_EXHAUSTED', 'INTERNAL'],
    ['/grpc.health.v1.Health/Check', Buffer.from('\n\x01x'), 'NOT_FOUND', 'INVALID_ARGUMENT'],
    [
      '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo',
      Buffer.from([0xff]),
      'INVALID_ARGUMENT',
      'INVALID_ARGUMENT',
    ],
  ] as const)('are also sent if the listener fails %s (%#)', async (path, request, code, reason) => {
    const handlers = cacheWith((_method, _request, _deadlineMs, reply) => {
      reply(null, new Uint8Array(1001));
      return () => undefined;
    });
    const error = await callerOf(await listen(handlers))(path, request);
    expect(error.code).toBe(status[code]);
    expect(detailsOf(error)).toMatchObject({ code: status[code], message: error.details, reason });
  });

  it.each(['a', ' ', '😀', '\ud800'])('fit in 8 KiB with a long message of %j', async (character) => {
    const failure = callFailure('LOADING', character.repeat(20_000));
    const error = await callerOf(await listen(onlyCache(rejectCalls(failure))))(GET);
    expect(error.details).toMatch(/^.{200,}\.\.\..{200,}$/);
    expect(detailsOf(error)?.message).toBe(error.details);
    const trailer = error.metadata.get('grpc-status-details-bin')[0]?.toString('base64') ?? '';
    expect(encodeURI(error.details).length + trailer.length).toBeLessThan(7500);
  });

  it('have no reason if they are missing or malformed', () => {
    const trailers = new Metadata();
    expect(reasonIn(trailers)).toBeNull();
    trailers.set('grpc-status-details-bin', Buffer.from([0x1a, 0x7f]));
    expect(reasonIn(trailers)).toBeNull();
  });
});

describe("the guide's service config", () => {
  const config = readFileSync('examples/grpc/service-config.json', 'utf8');
  /** Any other method may write. Opening a session stores nothing. */
  const READS = ['Get', 'BatchGet', 'GetShardMap', 'OpenSession'];
  const METHODS = [...Object.keys(UNARY_REQUESTS), 'BatchWrite'];

  it('is the one that the examples use, and names only reads', () => {
    expect(readFileSync('docs/reference/grpc.md', 'utf8')).toContain(`\`\`\`json\n${config}\`\`\``);
    const { methodConfig } = JSON.parse(config) as { methodConfig: { name: unknown[] }[] };
    expect(methodConfig.flatMap(({ name }) => name)).toEqual(
      READS.map((method) => ({ service: 'quorate.v1.Cache', method })),
    );
  });

  it('repeats no write for any reason, and repeats a read only if that can help', async () => {
    const attempts = new Map<string, number>();
    const handlers = cacheWith((method, request, _deadlineMs, reply) => {
      const reason = Buffer.from(request).toString() as ErrorReason;
      const name = `${method} ${reason}`;
      attempts.set(name, (attempts.get(name) ?? 0) + 1);
      reply(callFailure(attempts.get(name) === 1 ? reason : 'INVALID_ARGUMENT', ''), null);
      return () => undefined;
    });
    const call = callerOf(await listen(handlers), config);
    expect(METHODS).toEqual(expect.arrayContaining([...READS, 'Increment', 'Call', 'BatchWrite']));
    for (const method of METHODS) {
      await Promise.all(REASONS.map((reason) => call(`/quorate.v1.Cache/${method}`, reason)));
      const repeated = REASONS.filter((reason) => attempts.get(`${method} ${reason}`) !== 1);
      if (READS.includes(method)) {
        expect(repeated).toEqual(expect.arrayContaining(['SHARD_LEADER_UNKNOWN', 'OVERLOADED']));
        expect(repeated.filter((reason) => ERROR_REASONS[reason].retry === 'never')).toEqual([]);
      } else expect(repeated, method).toEqual([]);
    }
  });

  it.each(METHODS)('repeats %s after a lost connection only if it is a read', async (method) => {
    let attempts = 0;
    const clients: net.Socket[] = [];
    const address = await listen(
      cacheWith((_method, _request, _deadlineMs, reply) => {
        if (++attempts === 1) for (const client of clients) client.destroy();
        else reply(callFailure('INVALID_ARGUMENT', ''), null);
        return () => undefined;
      }),
    );
    const proxy = net.createServer((client) => {
      const node = net.connect(Number(address.split(':')[1]), '127.0.0.1');
      clients.push(client.on('error', () => undefined).on('close', () => node.destroy()));
      client.pipe(node.on('error', () => undefined)).pipe(client);
    });
    onTestFinished(() => void proxy.close());
    await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve));
    const call = callerOf(`127.0.0.1:${(proxy.address() as net.AddressInfo).port}`, config);
    const error = await call(`/quorate.v1.Cache/${method}`);
    // The write has reached the node, yet it gets the same status as many definite reasons do.
    expect([attempts, status[error.code], detailsOf(error)?.reason]).toEqual(
      READS.includes(method) ? [2, 'INVALID_ARGUMENT', 'INVALID_ARGUMENT'] : [1, 'UNAVAILABLE', undefined],
    );
  });
});
