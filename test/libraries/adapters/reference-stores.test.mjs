/**
 * Runs seeded random calls through each framework twice, with its own in-memory store and with Quorate's adapter. Every
 * call must return the same. The cluster is simulated, so that time can pass.
 */
import { promisify } from 'node:util';
import { createCache } from 'cache-manager';
import session from 'express-session';
import Keyv from 'keyv';
import Keyv6 from 'keyv-6';
import { createStorage } from 'unstorage';
import { afterEach, expect, it, vi } from 'vitest';

import { createSessionStore } from '../../../src/roots/stores/express-session.js';
import { KeyvQuorate } from '../../../src/roots/stores/keyv.js';
import { quorateDriver } from '../../../src/roots/stores/unstorage.js';
import { CacheWorld } from '../../sim/worlds/cache-world.js';
import { TEST_SEED } from '../../support/runner/test-seed.js';

const STEPS = 400;
/** Calls start at multiples of this time, and TTLs end halfway between them. */
const STEP_MS = 100;
const TTLS_MS = [150, 650, 2050, -50];
const KEYS = ['a', 'b', 'a:b', 'a:b:c', 'ab', '{a}*', 'ü😀', '7', '__proto__'];
const VALUES = [
  '',
  'text',
  '007',
  '1e3',
  '\ufeffmarked',
  'half \ud83d',
  '"quoted"',
  0,
  1.5,
  2 ** 60,
  false,
  null,
  [1, [null]],
  { list: ['ü'] },
];
const BYTES = [Buffer.alloc(0), Buffer.from([255, 0x51, 1]), Buffer.from([0, 200])];

afterEach(() => void vi.restoreAllMocks());

/** `callsOf(prng)` returns named functions. Each draws its arguments, and returns a call to make on both stores. */
async function compare(name, storesOf, callsOf) {
  const world = new CacheWorld({ shards: 2, seed: TEST_SEED });
  const prng = world.prng.stream(name);
  const [reference, adapter] = storesOf(await world.play(() => world.connect()));
  const now = vi.spyOn(Date, 'now');
  const calls = Object.entries(callsOf(prng));
  for (let step = 0; step < STEPS; step++) {
    await world.play(() => world.sleep(STEP_MS - (world.loop.now() % STEP_MS)));
    now.mockReturnValue(1_800_000_000_000 + Math.round(world.loop.now() / STEP_MS) * STEP_MS);
    const [method, draw] = prng.pick(calls);
    // Otherwise the stores would be empty most of the time.
    if (method === 'clear' && prng.chance(0.8)) continue;
    const call = draw();
    const expected = await call(reference);
    expect(await world.play(() => call(adapter)), `${method} in step ${step}`).toEqual(expected);
  }
}

const some = (prng, draw) => Array.from({ length: prng.below(4) }, draw);
const withArguments = (method, draw) => () => {
  const given = draw();
  return async (store) => store[method](...given);
};
const callsFrom = (draws) =>
  Object.fromEntries(Object.entries(draws).map(([method, draw]) => [method, withArguments(method, draw)]));
const byKey = ([a], [b]) => (a < b ? -1 : 1);

it('express-session', () =>
  compare(
    'sessions',
    (cache) => [new session.MemoryStore(), createSessionStore(session, cache)],
    (prng) => {
      const call = async (store, method, ...given) =>
        (await promisify(store[method]).call(store, ...given)) ?? null;
      const id = () => prng.pick(KEYS.slice(-3));
      const maxAge = () => prng.pick([...TTLS_MS, 650, 650, null]);
      const plain = (method, draw) => () => {
        const given = draw();
        return (store) => call(store, method, ...given);
      };
      /** What the middleware does for a request whose handler runs `handle`. */
      const request = (handle) => () => {
        const given = { id: id(), value: prng.pick(VALUES), maxAge: maxAge() };
        return async (store) => {
          const loaded = await call(store, 'load', given.id);
          if (loaded === null) return null;
          const seen = JSON.stringify(loaded);
          await handle(loaded, given);
          await call(store, 'touch', given.id, loaded.touch());
          return seen;
        };
      };
      return {
        set: () => {
          const [key, data] = [
            id(),
            { cookie: new session.Cookie({ maxAge: maxAge() }), value: prng.pick(VALUES) },
          ];
          return (store) => call(store, 'set', key, { ...data });
        },
        read: request(() => undefined),
        save: request((loaded, { value }) => call(Object.assign(loaded, { value }), 'save')),
        changeCookie: request((loaded, given) => void (loaded.cookie.maxAge = given.maxAge)),
        get: plain('get', () => [id()]),
        destroy: plain('destroy', () => [prng.pick(KEYS)]),
        all: () => async (store) => Object.entries(await call(store, 'all')).sort(byKey),
        length: plain('length', () => []),
        clear: plain('clear', () => []),
      };
    },
  ));

function keyvCalls(prng, others = BYTES) {
  const key = () => prng.pick(KEYS);
  const entry = () => ({
    key: key(),
    value: prng.pick([...VALUES, ...others]),
    ttl: prng.pick([...TTLS_MS, undefined, 0, 150.5, 2 ** 53]),
  });
  const keys = () => [some(prng, key)];
  /** A `Map` keeps an expired key until it is read, and would report deleting it. */
  const deleting = (method, draw) => () => {
    const given = draw();
    return async (keyv) => (await keyv.get(given), keyv[method](given));
  };
  return {
    ...callsFrom({
      set: () => Object.values(entry()),
      setMany: () => [some(prng, entry)],
      get: () => [key()],
      getMany: keys,
      getRaw: () => [key()],
      getManyRaw: keys,
      has: () => [key()],
      hasMany: keys,
      clear: () => [],
    }),
    setAndHas: () => {
      const { key, value, ttl } = entry();
      return async (keyv) => (
        await Promise.all([keyv.set(key, value, ttl), keyv.has('other')]),
        keyv.has(key)
      );
    },
    delete: deleting('delete', key),
    deleteMany: deleting('deleteMany', () => some(prng, key)),
    iterator: () => async (keyv) => (await Array.fromAsync(keyv.iterator())).sort(byKey),
  };
}

const keyvsOf = (cache, options) =>
  [new Map(), new KeyvQuorate(cache)].map((store) => new Keyv({ store, throwOnErrors: true, ...options }));

it.each([
  ['its defaults', {}],
  ['a namespace and a TTL', { namespace: 'people', useKeyPrefix: false, ttl: 950 }],
  // The SDK's own encoding returns a `Buffer` as a `Uint8Array`.
  ['no serialization', { serialize: undefined, deserialize: undefined }, [Uint8Array.of(255), new Date(0)]],
])('Keyv with %s', (name, options, others) =>
  compare(
    name,
    (cache) => keyvsOf(cache, options),
    (prng) => keyvCalls(prng, others),
  ),
);

it('Keyv 6', () =>
  compare(
    'six',
    (cache) => [new Map(), new KeyvQuorate(cache)].map((store) => new Keyv6({ store, namespace: 'people' })),
    keyvCalls,
  ));

it('cache-manager', () =>
  compare(
    'manager',
    (cache) => keyvsOf(cache, {}).map((keyv) => createCache({ stores: [keyv] })),
    (prng) => {
      const [key, value, ttl] = [KEYS, VALUES, [...TTLS_MS, undefined]].map((list) => () => prng.pick(list));
      return callsFrom({
        set: () => [key(), value(), ttl()],
        mset: () => [some(prng, () => ({ key: key(), value: value(), ttl: ttl() }))],
        wrap: () => [
          key(),
          (
            (result) => () =>
              result
          )(value()),
          ttl(),
        ],
        get: () => [key()],
        mget: () => [some(prng, key)],
        ttl: () => [key()],
        del: () => [key()],
        mdel: () => [some(prng, key)],
        clear: () => [],
      });
    },
  ));

it('unstorage', () =>
  compare(
    'storage',
    (cache) => [createStorage(), createStorage({ driver: quorateDriver(cache) })],
    (prng) => {
      const [key, value] = [KEYS, [...VALUES, undefined]].map((list) => () => prng.pick(list));
      const base = () => prng.pick([undefined, 'a', 'a:b', 'none']);
      return {
        ...callsFrom({
          setItem: () => [key(), value()],
          setItems: () => [some(prng, () => ({ key: key(), value: value() }))],
          setItemRaw: () => [key(), prng.pick(BYTES.slice(1))],
          setMeta: () => [key(), { owner: value() }],
          getItem: () => [key()],
          getItems: () => [some(prng, key)],
          getMeta: () => [key()],
          hasItem: () => [key()],
          removeItem: () => [key(), { removeMeta: prng.chance(0.5) }],
          removeMeta: () => [key()],
          clear: () => [base()],
        }),
        raw: () => {
          const given = [key(), prng.pick(BYTES)];
          return async (storage) => {
            await storage.setItemRaw(...given);
            const found = await storage.getItemRaw(given[0]);
            // Raw bytes that are valid text can't be told from an ordinary item.
            await storage.removeItem(given[0]);
            return found;
          };
        },
        getKeys: () => {
          const given = [base(), { maxDepth: prng.pick([undefined, 0, 1]) }];
          return async (storage) => (await storage.getKeys(...given)).sort();
        },
      };
    },
  ));
