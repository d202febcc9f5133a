/** Strings, for which each interface has calls of its own, and what only a Redis connection can do. */
import { once } from 'node:events';
import { connect } from 'node:net';

import type { Redis } from 'ioredis';

import { fillerOf } from '../load/filler.js';
import type { Case, Operation, Prepare } from './case.js';
import type { Clients } from './clients.js';
import { KeySet, times } from './data.js';

const VALUE = fillerOf(100);
const AS_BYTES = { as: 'bytes' } as const;

/** The same work on Redis, on a node's Redis port, and through the proxy. */
function onConnections(
  prepare: (client: Redis, size: number, clients: Clients) => Operation | Promise<Operation>,
  others: Case['quorate'] = {},
): Pick<Case, 'redis' | 'quorate'> {
  const on =
    (via: 'redis' | 'resp' | 'proxy'): Prepare =>
    (clients, size) =>
      prepare(clients[via], size, clients);
  return { redis: on('redis'), quorate: { resp: on('resp'), proxy: on('proxy'), ...others } };
}

function filled(client: Redis, bytes: number): Promise<KeySet> {
  const value = fillerOf(bytes);
  return new KeySet(bytes).fill((key) => client.set(key, value));
}

function reading(read: (clients: Clients, key: string) => Promise<unknown>): Prepare {
  return async (clients, size) => {
    const keys = await filled(clients.resp, size);
    return () => read(clients, keys.any());
  };
}

function writing(write: (clients: Clients, key: string, value: Buffer) => Promise<unknown>): Prepare {
  return (clients, size) => {
    const [keys, value] = [new KeySet(size), Buffer.from(fillerOf(size))];
    return () => write(clients, keys.any(), value);
  };
}

function inBatches(run: (clients: Clients, keys: string[]) => Promise<unknown>): Prepare {
  return async (clients, size) => {
    const keys = await filled(clients.resp, VALUE.length);
    return () => run(clients, keys.some(size));
  };
}

const GET = onConnections(
  async (client, size) => {
    const keys = await filled(client, size);
    return () => client.getBuffer(keys.any());
  },
  {
    sdk: reading(({ sdk }, key) => sdk.get(key, AS_BYTES)),
    grpc: reading((clients, key) => clients.grpc('Get', { key: Buffer.from(key) })),
    http: reading((clients, key) => clients.http('GET', `/v1/keys/${key}`)),
  },
);

const SET = onConnections(
  (client, size, clients) => writing((_, key, value) => client.set(key, value))(clients, size),
  {
    sdk: writing(({ sdk }, key, value) => sdk.set(key, value, AS_BYTES)),
    grpc: writing((clients, key, value) => clients.grpc('Set', { key: Buffer.from(key), value })),
    http: writing((clients, key, value) => clients.http('PUT', `/v1/keys/${key}`, value)),
  },
);

export const STRING_CASES: readonly Case[] = [
  { name: 'GET', unit: 'B', sizes: [100, 200_000], callers: [32, 8], ...GET },
  { name: 'SET', unit: 'B', sizes: [100, 200_000], callers: [32, 8], ...SET },
  { name: 'GET alone', unit: 'B', sizes: [100], callers: [1], ...GET },
  { name: 'SET alone', unit: 'B', sizes: [100], callers: [1], ...SET },
  {
    name: 'MGET',
    unit: 'keys',
    sizes: [10, 500],
    callers: [8],
    ...onConnections(
      async (client, size) => {
        const keys = await filled(client, VALUE.length);
        return () => client.mget(keys.some(size));
      },
      {
        sdk: inBatches(({ sdk }, keys) => sdk.getMany(keys)),
        grpc: inBatches((clients, keys) =>
          clients.grpc('BatchGet', { keys: keys.map((key) => Buffer.from(key)) }),
        ),
      },
    ),
  },
  {
    name: 'MSET',
    unit: 'keys',
    sizes: [10, 500],
    callers: [8],
    ...onConnections(
      (client, size) => {
        const keys = new KeySet();
        return () => client.mset(keys.some(size).flatMap((key) => [key, VALUE]));
      },
      { sdk: inBatches(({ sdk }, keys) => sdk.setMany(keys.map((key) => [key, VALUE]))) },
    ),
  },
  {
    name: 'MULTI',
    unit: 'commands',
    sizes: [5, 100],
    callers: [32, 8],
    ...onConnections((client, size) => {
      const keys = new KeySet();
      return () => client.multi(keys.some(size).map((key) => ['incr', key])).exec();
    }),
  },
  {
    name: 'SCAN',
    unit: 'keys',
    sizes: [100, 20_000],
    callers: [1],
    ...onConnections(
      async (client, size) => {
        await fillForScan(client, size);
        return () => client.scanStream({ match: 'key:1*', count: 1000 }).toArray();
      },
      {
        sdk: async ({ resp, sdk }, size) => {
          await fillForScan(resp, size);
          return () => Array.fromAsync(sdk.scan({ prefix: 'key:1' }));
        },
      },
    ),
  },
  {
    name: 'PUBLISH',
    unit: 'subscribers',
    sizes: [1, 20],
    callers: [16],
    ...onConnections(async (client, size, { opened }) => {
      const subscribers = times(size, () => opened.adopt(client.duplicate(), (each) => each.disconnect()));
      const channel = `channel:${client.options.port}`;
      await Promise.all(subscribers.map((subscriber) => subscriber.subscribe(channel)));
      return () => client.publish(channel, VALUE);
    }),
  },
  {
    name: 'connect',
    unit: '',
    sizes: [1],
    callers: [8],
    ...onConnections(({ options }) => async () => {
      const socket = connect(options.port as number, '127.0.0.1');
      socket.write('GET key\r\n');
      return once(socket, 'data').finally(() => socket.resetAndDestroy());
    }),
  },
];

function fillForScan(client: Redis, count: number): Promise<unknown> {
  return Promise.all(times(count, (i) => client.set(`key:${i}`, 'x')));
}
