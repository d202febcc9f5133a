/** The SDK's features and adapters, each beside the code that an application would write for Redis. */
import { promisify } from 'node:util';

import type { Redis } from 'ioredis';

import type * as ExpressSession from '../../../src/roots/stores/express-session.js';
import type * as Keyv from '../../../src/roots/stores/keyv.js';
import type * as Unstorage from '../../../src/roots/stores/unstorage.js';
import { fillerOf } from '../load/filler.js';
import type { Case, Prepare } from './case.js';
import { KeySet, newKey, objectOf, times } from './data.js';

const OBJECTS = { unit: 'B', sizes: [200, 20_000], callers: [32] };
const UNSIZED = { unit: '', sizes: [1], callers: [32] };
const TTL_SECONDS = 600;
const TTL = { ttl: 1000 * TTL_SECONDS };
const REPLACE_SCRIPT = `return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('SET', KEYS[1], ARGV[2]) or 0`;

async function getJson(redis: Redis, key: string): Promise<unknown> {
  return JSON.parse((await redis.get(key)) ?? 'null');
}

function setJson(redis: Redis, key: string, value: unknown): Promise<unknown> {
  return redis.set(key, JSON.stringify(value), 'EX', TTL_SECONDS);
}

const readJson: Prepare = async ({ redis }, size) => {
  const value = objectOf(size);
  const keys = await new KeySet(size).fill((key) => setJson(redis, key, value));
  return () => getJson(redis, keys.any());
};

const writeJson: Prepare = ({ redis }, size) => {
  const [keys, value] = [new KeySet(size), objectOf(size)];
  return () => setJson(redis, keys.any(), value);
};

function readObjects(options: { tags?: string[] }): Prepare {
  return async ({ sdk }, size) => {
    const [objects, value] = [sdk.namespace('objects'), objectOf(size)];
    const keys = await new KeySet(size).fill((key) => objects.set(key, value, { ...TTL, ...options }));
    return () => objects.get(keys.any());
  };
}

/** The callers of a watch: each writes a key, and waits until it is told of that change. */
class Notifications {
  private readonly waiting = new Map<string, (isTold: true) => void>();

  async after(write: (key: string) => Promise<unknown>): Promise<unknown> {
    const key = newKey();
    const told = new Promise((resolve) => this.waiting.set(key, resolve));
    await write(key);
    return told;
  }

  tell(key: string): void {
    this.waiting.get(key)?.(true);
    this.waiting.delete(key);
  }
}

export const SDK_CASES: readonly Case[] = [
  { name: 'get object', ...OBJECTS, redis: readJson, quorate: { sdk: readObjects({}) } },
  { name: 'get tagged', ...OBJECTS, redis: readJson, quorate: { sdk: readObjects({ tags: ['tag'] }) } },
  {
    name: 'set object',
    ...OBJECTS,
    redis: writeJson,
    quorate: {
      sdk({ sdk }, size) {
        const [objects, keys, value] = [sdk.namespace('objects'), new KeySet(size), objectOf(size)];
        return () => objects.set(keys.any(), value, TTL).then(() => true);
      },
    },
  },
  {
    name: 'getOrLoad miss',
    ...OBJECTS,
    redis({ redis }, size) {
      const value = objectOf(size);
      return async (key = newKey()) => (await getJson(redis, key)) ?? setJson(redis, key, value);
    },
    quorate: {
      sdk({ sdk }, size) {
        const [objects, value] = [sdk.namespace('objects'), objectOf(size)];
        return () => objects.getOrLoad(newKey(), () => value, TTL);
      },
    },
  },
  {
    name: 'getOrLoadMany hits',
    unit: 'keys',
    sizes: [10, 500],
    callers: [8],
    async redis({ redis }, size) {
      const keys = await new KeySet().fill((key) => setJson(redis, key, objectOf(200)));
      return async () => (await redis.mget(keys.some(size))).map((text) => JSON.parse(text as string));
    },
    quorate: {
      async sdk({ sdk }, size) {
        const objects = sdk.namespace('objects');
        const keys = await new KeySet().fill((key) => objects.set(key, objectOf(200), TTL));
        return () => objects.getOrLoadMany(keys.some(size), () => Promise.reject(new Error('a miss')), TTL);
      },
    },
  },
  {
    name: 'update',
    ...UNSIZED,
    async redis({ redis }) {
      const keys = await new KeySet().fill((key) => redis.set(key, 0));
      return async (key = keys.any()) => {
        const old = Number(await redis.get(key));
        return redis.eval(REPLACE_SCRIPT, 1, key, old, old + 1);
      };
    },
    quorate: {
      async sdk({ sdk }) {
        const keys = await new KeySet().fill((key) => sdk.set(key, 0));
        return () => sdk.update<number>(keys.any(), (old = 0) => old + 1);
      },
    },
  },
  {
    name: 'hash.getAll',
    unit: 'fields',
    sizes: [20, 2000],
    callers: [32, 8],
    async redis({ redis }, size) {
      await redis.hset('hash', fieldsOf(size));
      return () => redis.hgetall('hash');
    },
    quorate: {
      async sdk({ sdk }, size) {
        await sdk.hash('hash').set(fieldsOf(size));
        return () => sdk.hash('hash').getAll();
      },
    },
  },
  {
    name: 'watch',
    unit: 'B',
    sizes: [100, 20_000],
    callers: [32],
    async redis({ redis, opened }, size) {
      const [notifications, value] = [new Notifications(), fillerOf(size)];
      const subscriber = opened.adopt(redis.duplicate(), (each) => each.disconnect());
      await subscriber.on('pmessage', (_pattern, key) => notifications.tell(key)).psubscribe('new:*');
      return () =>
        notifications.after((key) => Promise.all([redis.set(key, value), redis.publish(key, value)]));
    },
    quorate: {
      async sdk({ sdk, opened }, size) {
        const [notifications, value] = [new Notifications(), fillerOf(size)];
        const watch = opened.use(sdk.watch({ prefix: 'new:' }));
        await watch.ready();
        void (async () => {
          for await (const event of watch) if ('key' in event) notifications.tell(String(event.key));
        })();
        return () => notifications.after((key) => sdk.set(key, value));
      },
    },
  },
  {
    name: 'Keyv get',
    ...OBJECTS,
    redis: readJson,
    quorate: {
      async adapter(clients, size) {
        const store = new (await clients.entry<typeof Keyv>('keyv')).KeyvQuorate(clients.sdk);
        const text = JSON.stringify(objectOf(size));
        const keys = await new KeySet(size).fill((key) => store.set(key, text, TTL.ttl));
        return async () => JSON.parse((await store.get(keys.any())) ?? 'null');
      },
    },
  },
  {
    name: 'unstorage set',
    ...OBJECTS,
    redis: writeJson,
    quorate: {
      async adapter(clients, size) {
        const { quorateDriver } = await clients.entry<typeof Unstorage>('unstorage');
        const driver = quorateDriver(clients.sdk, { ttl: TTL_SECONDS });
        const [keys, value] = [new KeySet(size), objectOf(size)];
        return () => driver.setItem(keys.any(), JSON.stringify(value)).then(() => true);
      },
    },
  },
  {
    name: 'session request',
    ...OBJECTS,
    async redis({ redis }, size) {
      const session = sessionOf(size);
      const keys = await new KeySet(size).fill((key) => setJson(redis, key, session));
      return async (key = keys.any()) => (await getJson(redis, key)) && redis.expire(key, TTL_SECONDS);
    },
    quorate: {
      async adapter(clients, size) {
        const { createSessionStore } = await clients.entry<typeof ExpressSession>('express-session');
        const store = createSessionStore({ Store: SessionStore }, clients.sdk);
        const call = (method: 'get' | 'set' | 'touch', ...args: unknown[]): Promise<unknown> =>
          Reflect.apply(promisify(Reflect.get(store, method)), store, args);
        const session = sessionOf(size);
        const keys = await new KeySet(size).fill((key) => call('set', key, session));
        return async (key = keys.any()) => {
          const found = await call('get', key);
          await call('touch', key, found);
          return found;
        };
      },
    },
  },
];

function fieldsOf(count: number): Record<string, string> {
  return Object.fromEntries(times(count, (i) => [`field:${i}`, fillerOf(50)]));
}

function sessionOf(bytes: number): object {
  return { cookie: { expires: null }, cart: objectOf(bytes) };
}

/** Stands in for express-session's base class, which the timed calls don't use. */
class SessionStore {
  createSession(): object {
    return {};
  }
}
