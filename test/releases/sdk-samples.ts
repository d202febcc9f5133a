/**
 * What the SDK stores in formats of its own, and how to check that it still means the same. Release archives name these
 * samples, so never change or remove one.
 */
import assert from 'node:assert/strict';

import type { CacheClient, Namespace, NamespaceOptions } from '../../src/roots/sdk.js';

/** `token` is the fencing token of a sample that holds a lease, and otherwise 0. */
export interface WrittenSample {
  readonly name: string;
  readonly key: string;
  readonly token: number;
}

interface Sample {
  write(cache: CacheClient, key: string): Promise<{ readonly token: number } | void>;
  /** May change the sample, so it runs only once. */
  check(cache: CacheClient, key: string, token: number): Promise<void>;
}

const CENTURY = '36500d';
const TEXT = 'compressible '.repeat(500);
const STRUCTURED = {
  date: new Date(0),
  map: new Map([[1, new Set(['a'])]]),
  big: 2n ** 70n,
  bytes: Uint8Array.of(0, 255),
  list: [null, undefined, -0, NaN, 'é'],
};
const PLAIN = { name: 'Ada', scores: [1, 2.5] };

const unexpected = (): never => assert.fail('the stored outcome was not used');

function value(stored: Parameters<CacheClient['set']>[1]): Sample {
  return {
    write: async (cache, key) => void (await cache.set(key, stored)),
    check: async (cache, key) => assert.deepEqual(await cache.get(key), stored),
  };
}

function inNamespace(options: NamespaceOptions<unknown>, stored: unknown): Sample {
  return {
    write: async (cache, name) => void (await cache.namespace(name, options).set('key', stored)),
    check: async (cache, name) => assert.deepEqual(await cache.namespace(name, options).get('key'), stored),
  };
}

function compressed(codec: 'structured' | 'json' | 'msgpack'): Sample {
  const sample = inNamespace({ codec, compressOver: 100 }, { text: TEXT });
  return {
    write: sample.write,
    async check(cache, name) {
      assert.ok((await cache.call<number>('STRLEN', `${name}:key`)) < TEXT.length / 10);
      await sample.check(cache, name, 0);
    },
  };
}

function tagged(cache: CacheClient, name: string): Namespace<unknown> {
  return cache.namespace(name, { ttl: CENTURY, compressOver: 100, tags: [`${name}:a`, `${name}:b`] });
}

const SAMPLES: Readonly<Record<string, Sample>> = {
  string: value('héllo'),
  number: value(1.5),
  digits: value('42'),
  bigint: value(42n),
  boolean: value(true),
  null: value(null),
  bytes: value(Uint8Array.of(0xff, 0x51, 0)),
  structured: value(STRUCTURED),
  json: inNamespace({ codec: 'json' }, PLAIN),
  msgpack: inNamespace({ codec: 'msgpack' }, PLAIN),
  raw: inNamespace({ codec: 'bytes' }, Uint8Array.of(1, 2)),
  custom: inNamespace(
    {
      codec: {
        name: 'hex',
        encode: (text) => Buffer.from(String(text), 'hex'),
        decode: (bytes) => Buffer.from(bytes).toString('hex'),
      },
    },
    'c0ffee',
  ),
  revalidated: inNamespace({ ttl: CENTURY, staleWhileRevalidate: '1h', staleIfError: '1d' }, PLAIN),
  compressed: compressed('structured'),
  'compressed-json': compressed('json'),
  'compressed-msgpack': compressed('msgpack'),
  tagged: {
    write: async (cache, name) => void (await tagged(cache, name).set('key', TEXT)),
    async check(cache, name) {
      assert.equal(await tagged(cache, name).get('key'), TEXT);
      await cache.invalidateTag(`${name}:b`);
      assert.equal(await tagged(cache, name).get('key'), undefined);
    },
  },
  invalidated: {
    async write(cache, name) {
      await tagged(cache, name).set('key', 'old');
      await cache.invalidateTag(`${name}:a`);
    },
    check: async (cache, name) =>
      assert.equal(await tagged(cache, name).getOrLoad('key', () => 'new'), 'new'),
  },
  'softly-invalidated': {
    async write(cache, name) {
      await tagged(cache, name).set('key', 'old');
      await cache.invalidateTag(`${name}:a`, { soft: true });
    },
    async check(cache, name) {
      assert.equal(await tagged(cache, name).get('key'), undefined);
      assert.equal(await tagged(cache, name).getOrLoad('key', () => 'new'), 'old');
    },
  },
  loaded: {
    write: async (cache, name) => void (await cache.namespace(name).getOrLoad('key', () => PLAIN)),
    check: async (cache, name) =>
      assert.deepEqual(await cache.namespace(name).getOrLoad('key', unexpected), PLAIN),
  },
  'cached-miss': {
    write: async (cache, name) =>
      void (await cache.namespace(name).getOrLoad('key', () => undefined, { negativeTtl: CENTURY })),
    check: async (cache, name) =>
      assert.equal(await cache.namespace(name).getOrLoad('key', unexpected), undefined),
  },
  idempotent: {
    write: async (cache, key) => void (await cache.idempotent(key, () => PLAIN, { ttl: CENTURY })),
    check: async (cache, key) => assert.deepEqual(await cache.idempotent(key, unexpected), PLAIN),
  },
  'rate-limit': {
    write: async (cache, key) => void (await cache.rateLimit(key, { limit: 10, window: CENTURY, cost: 3 })),
    check: async (cache, key) =>
      assert.equal((await cache.rateLimit(key, { limit: 10, window: CENTURY })).remaining, 6),
  },
  lock: {
    write: (cache, key) => cache.lock(key, { ttl: CENTURY }),
    async check(cache, key, token) {
      assert.equal(await cache.tryLock(key), undefined);
      await cache.delete(key);
      await cache.withLock(key, (next) => assert.ok(next.token > token, `${next.token} follows ${token}`));
    },
  },
  permit: {
    write: (cache, key) => cache.semaphore(key, { permits: 2, ttl: CENTURY }).acquire(),
    async check(cache, key) {
      const semaphore = cache.semaphore(key, { permits: 2 });
      await semaphore.withPermit(async () => assert.equal(await semaphore.tryAcquire(), undefined));
    },
  },
  leadership: {
    write: (cache, key) => cache.election(key, { ttl: CENTURY }).campaign('ada'),
    async check(cache, key, token) {
      const leader = await cache.election(key).leader();
      assert.equal(leader?.name, 'ada');
      // A restore or an import gives every key a higher version.
      assert.ok(leader.token >= token, `${leader.token} is at least ${token}`);
    },
  },
};

/** The leases stay held after the client is closed. */
export async function writeSdkSamples(cache: CacheClient, prefix: string): Promise<WrittenSample[]> {
  const written: WrittenSample[] = [];
  for (const [name, sample] of Object.entries(SAMPLES)) {
    const key = `${prefix}sdk-${name}`;
    written.push({ name, key, token: (await sample.write(cache, key))?.token ?? 0 });
  }
  return written;
}

export async function checkSdkSamples(cache: CacheClient, written: readonly WrittenSample[]): Promise<void> {
  for (const { name, key, token } of written) {
    try {
      await (SAMPLES[name] ?? assert.fail('it is unknown')).check(cache, key, token);
    } catch (cause) {
      throw new Error(`the sample ${key} failed: ${String(cause)}`, { cause });
    }
  }
}
