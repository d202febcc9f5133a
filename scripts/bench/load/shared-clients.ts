/** One client of each system, as a Node.js application would use it: all callers share it, and none waits for another. */
import http from 'node:http';

import type { MethodDefinition } from '@grpc/proto-loader';

import type { CacheClient as SdkClient } from '../../../src/roots/sdk.js';
import { openSocket } from './open-socket.js';

export interface SharedClient {
  /** Resolves with null or undefined if the key is missing. */
  get(key: string): Promise<unknown>;
  set(key: string, value: Buffer): Promise<unknown>;
  close(): unknown;
}

/** `file` is the `client` entry point of the build under test. */
export async function connectSdk(file: string, endpoints: readonly string[]): Promise<SharedClient> {
  const sdk = (await import(file)) as {
    connect(options: { endpoints: readonly string[] }): Promise<SdkClient>;
  };
  const cache = await sdk.connect({ endpoints });
  // Store the same bytes as the Redis client does, without an envelope.
  const asBytes = { as: 'bytes' } as const;
  return {
    get: (key) => cache.get(key, asBytes),
    set: (key, bytes) => cache.set(key, bytes, asBytes),
    close: () => cache.close(),
  };
}

export async function connectIoredis(address: string, enableAutoPipelining = true): Promise<SharedClient> {
  const { Redis } = await import('ioredis');
  const redis = new Redis(`redis://${address}`, { enableAutoPipelining });
  return {
    get: (key) => redis.getBuffer(key),
    set: (key, bytes) => redis.set(key, bytes),
    close: () => redis.quit(),
  };
}

/** Quorate's HTTP API, with a kept-alive connection for each request in flight. */
export function connectHttp(address: string): SharedClient {
  const agent = new http.Agent({ keepAlive: true });
  const send = (method: 'GET' | 'PUT', key: string, value?: Buffer): Promise<Buffer | null> =>
    new Promise((resolve, reject) => {
      const url = `http://${address}/v1/keys/${encodeURIComponent(key)}`;
      const request = http.request(url, { method, agent }, (response) => {
        const chunks: Buffer[] = [];
        response.on('data', (chunk: Buffer) => chunks.push(chunk)).on('error', reject);
        response.on('end', () => {
          const body = Buffer.concat(chunks);
          if (response.statusCode === 200) resolve(body);
          else if (response.statusCode === 404 && method === 'GET') resolve(null);
          else reject(new Error(`status ${response.statusCode}: ${body.toString('utf8', 0, 200)}`));
        });
      });
      request.on('error', reject).end(value);
    });
  return {
    get: (key) => send('GET', key),
    set: (key, bytes) => send('PUT', key, bytes),
    close: () => agent.destroy(),
  };
}

/** One connection, which sends the commands of each event loop iteration together. Values must not contain line breaks. */
export function connectMemcached(address: string): SharedClient {
  const socket = openSocket(address, '');
  const waiting: { resolve(value: string | null): void; reject(error: Error): void }[] = [];
  let unsent = '';
  let partialLine = '';
  let value: string | null = null;
  let isValueNext = false;
  socket.on('data', (chunk) => {
    const lines = (partialLine + chunk.toString('latin1')).split('\r\n');
    partialLine = lines.pop() ?? '';
    for (const line of lines) {
      if (isValueNext) {
        value = line;
        isValueNext = false;
      } else if (line.startsWith('VALUE ')) isValueNext = true;
      else {
        if (line === 'END' || line === 'STORED') waiting.shift()?.resolve(value);
        else waiting.shift()?.reject(new Error(line));
        value = null;
      }
    }
  });
  const flush = (): void => {
    socket.write(unsent, 'latin1');
    unsent = '';
  };
  const send = (command: string): Promise<string | null> => {
    if (unsent === '') setImmediate(flush);
    unsent += command;
    return new Promise((resolve, reject) => waiting.push({ resolve, reject }));
  };
  return {
    get: (key) => send(`get ${key}\r\n`),
    set: (key, bytes) => send(`set ${key} 0 0 ${bytes.length}\r\n${bytes.toString('latin1')}\r\n`),
    close: () => socket.destroy(),
  };
}

/** The fields of etcd's messages that are used here. */
const ETCD_MESSAGES = {
  Request: { fields: { key: { id: 1, type: 'bytes' }, value: { id: 2, type: 'bytes' } } },
  Response: { fields: { found: { id: 2, type: 'bytes' } } },
};

/** Unary calls on one grpc-js channel. Reads are linearizable, which is etcd's default. */
export async function connectEtcd(address: string): Promise<SharedClient> {
  const [grpc, { fromJSON }] = await Promise.all([import('@grpc/grpc-js'), import('@grpc/proto-loader')]);
  const method = { requestType: 'Request', responseType: 'Response', comment: '' };
  const service = { methods: { Range: method, Put: method } };
  const definition = fromJSON({ nested: { etcdserverpb: { nested: { ...ETCD_MESSAGES, KV: service } } } });
  const methods = definition['etcdserverpb.KV'] as Record<'Range' | 'Put', MethodDefinition<object, Found>>;
  const client = new grpc.Client(address, grpc.credentials.createInsecure());
  const call = (name: 'Range' | 'Put', request: object): Promise<unknown> =>
    new Promise((resolve, reject) => {
      const { path, requestSerialize, responseDeserialize } = methods[name];
      client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, (error, response) =>
        error ? reject(error) : resolve(response?.found),
      );
    });
  return {
    get: (key) => call('Range', { key: Buffer.from(key) }),
    set: (key, value) => call('Put', { key: Buffer.from(key), value }),
    close: () => client.close(),
  };
}

interface Found {
  readonly found?: Buffer;
}
