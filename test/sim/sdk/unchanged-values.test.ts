/** The SDK rejects data that it can't store or return unchanged, and keeps what a failed decode has removed. */
import { expect, test } from 'vitest';

import type { QuorateError } from '../../../src/foundation/base/index.js';
import { keysOf } from '../../../src/roots/stores/prefixed-keys.js';
import { all, playing } from '../worlds/cache-world.js';

const HALF = 'a\ud800';
const BINARY = Uint8Array.of(0x6e, 0x3a, 0xff);
const BINARY_JSON = { base64: 'bjr/' };

const errorOf = (call: () => unknown): Promise<QuorateError | undefined> =>
  Promise.resolve()
    .then(call)
    .then(
      () => undefined,
      (error: QuorateError) => error,
    );

async function expectCode(code: string, calls: readonly (() => unknown)[]): Promise<void> {
  for (const call of calls) expect((await errorOf(call))?.code, String(call)).toBe(code);
}

test(
  'a string with an unpaired surrogate is rejected wherever it would become UTF-8',
  playing(async (cache) => {
    await expectCode('INVALID_ARGUMENT', [
      () => cache.set(HALF, 'v'),
      () => cache.set(HALF.padEnd(100), 'v'),
      () => cache.set('k', HALF, { as: 'string' }),
      () =>
        cache.setMany([
          ['valid', 'v'],
          [HALF, 'v'],
        ]),
      () => cache.getMany([HALF]),
      () => cache.deleteMany([HALF]),
      () => cache.deletePrefix(HALF),
      () => all(cache.scan({ prefix: HALF })),
      () => cache.watch({ prefix: HALF }),
      () => cache.tryLock(HALF),
      () => cache.rateLimit(HALF, { limit: 1, window: '1s' }),
      () => cache.transaction((each) => each.set(HALF, 'v')),
      () => cache.call('SET', 'k', HALF),
      () => cache.list(HALF),
      () => cache.list('k').pushRight([HALF]),
      () => cache.hash('k').set({ [HALF]: 'v' }),
      () => cache.hash('k').get(HALF),
      () => cache.unorderedSet('k').add([HALF]),
      () => cache.sortedSet('k').add([{ member: HALF, score: 1 }]),
      () => cache.stream('k').createGroup(HALF),
    ]);
    // An invalid item of a batch fails only its own key.
    expect(await all(cache.scan())).toEqual(['valid']);
    const list = cache.list('k', { as: 'json' });
    await list.pushRight([HALF, { [HALF]: '😀\ufffd' }]);
    expect(await list.range()).toEqual([HALF, { [HALF]: '😀\ufffd' }]);
  }),
);

test(
  'a value that would read back as another value is rejected',
  playing(async (cache) => {
    const json = cache.list('k', { as: 'json' });
    await expectCode('INVALID_ARGUMENT', [
      () => json.pushRight([{ a: NaN }]),
      () => json.pushRight([[undefined]]),
      () => json.pushRight([{ a: new Map() }]),
      () => json.pushRight([{ a: BINARY }]),
      () => cache.set('k', { at: new Date(0) }, { as: 'json' }),
      () => cache.list('k').pushRight([1 as never]),
      () => cache.list('k').pushRight([BINARY as never]),
      () => cache.list('k', { as: 'bytes' }).pushRight(['a' as never]),
    ]);
  }),
);

test(
  'bytes that are not UTF-8 never read as a string',
  playing(async (cache) => {
    await cache.set(BINARY, BINARY);
    await cache.set('n:json', Uint8Array.of(0x22, 0xff, 0x22), { as: 'bytes' });
    await cache.call('HSET', 'fields', BINARY, 'v');
    await cache.call('SADD', 'members', BINARY);
    await cache.call('XADD', 'repeats', '1-0', 'f', 1, 'f', 2);
    await expectCode('WRONG_TYPE', [
      () => cache.get(BINARY, { as: 'string' }),
      () => cache.get('n:json', { as: 'json' }),
      () => cache.update('n:json', (value) => value, { as: 'string' }),
      () => all(cache.scan()),
      () => cache.hash('fields', { as: 'bytes' }).getAll(),
      () => all(cache.hash('fields').scan()),
      () => cache.unorderedSet('members').members(),
      () => cache.stream('repeats').range(),
    ]);
    expect([await all(cache.namespace('n').scan()), await all(keysOf(cache, 'n:'))]).toEqual([
      ['json'],
      ['json'],
    ]);
  }),
);

test(
  'a watch reports a binary key under a name that no other key has',
  playing(async (cache) => {
    const watch = cache.watch({ as: 'string' });
    await watch.ready();
    await cache.set(BINARY, BINARY, { as: 'bytes' });
    const { value: event } = await watch[Symbol.asyncIterator]().next();
    expect(event).toMatchObject({ key: 'n:\udcff', value: undefined });
    watch.close();
  }),
);

test(
  'the error for a reply that cannot be decoded has everything that the command removed',
  playing(async (cache) => {
    await cache.call('RPUSH', 'list', 'a', BINARY, 'c');
    await cache.call('RPUSH', 'json', '{"id":1}', BINARY);
    await cache.call('SADD', 'set', BINARY);
    await cache.call('ZADD', 'zset', 1.5, BINARY);
    await cache.call('SET', 'string', BINARY);
    const removals: [() => unknown, unknown][] = [
      [() => cache.list('list').popLeft({ count: 3 }), ['a', BINARY_JSON, 'c']],
      [() => cache.list('json', { as: 'json' }).popLeft({ count: 2 }), ['{"id":1}', BINARY_JSON]],
      [() => cache.unorderedSet('set').pop(), BINARY_JSON],
      [() => cache.sortedSet('zset').popMin(), [[BINARY_JSON, '1.5']]],
      [() => cache.call('GETDEL', 'string'), BINARY_JSON],
    ];
    for (const [remove, reply] of removals)
      expect(await errorOf(remove)).toMatchObject({
        code: 'INCOMPLETE',
        details: { reply: JSON.stringify(reply) },
      });
  }),
);
