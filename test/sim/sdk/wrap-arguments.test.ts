/** Two calls of a method that `wrap` caches share a result only if they can't differ. The model is the method itself. */
import { inspect } from 'node:util';
import { runInNewContext } from 'node:vm';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { playing } from '../worlds/cache-world.js';

class Money {
  constructor(readonly cents: number) {}
}
class Ids extends Array<number> {}
class UtcDate extends Date {}
const [IN, GT] = [Symbol.for('in'), Symbol.for('gt')];
const LOCAL_SYMBOLS = [Symbol('in'), Symbol('in')] as const;
const SHARED = { a: 1 };

const withHoles = (length: number, items = {}): unknown[] => Object.assign(new Array<unknown>(length), items);
const cycle = (): unknown => ((list: unknown[]) => (list.push(list), list))([]);

/** Each row has values that are easily mistaken for each other. */
const PLAIN: readonly (readonly unknown[])[] = [
  [0, -0, 0n, '0', '-0', false, NaN],
  [undefined, null, 'undefined', '', '"', '{', '%7B', '\ud800', '\ufffd'],
  [IN, GT, 'in', '$"in"'],
  [{}, { a: undefined }, Object.create(null), { [IN]: 1 }, { [IN]: 2 }, { [GT]: 1 }, { in: 1 }],
  [{ a: 1, b: 2 }, { b: 2, a: 1 }, { 'a":1,"b': 2 }, JSON.parse('{"__proto__":{"a":1}}'), { a: 1 }, SHARED],
  [[], withHoles(1), withHoles(2), [undefined], withHoles(2, { 1: 1 }), [undefined, 1], { length: 0 }],
  [[1], Object.assign([1], { a: 1 }), withHoles(1, { a: 1 }), Object.assign([1], { [IN]: 1 }), { 0: 1 }],
  [
    [SHARED, SHARED],
    [{ a: 1 }, { a: 1 }],
    [SHARED, '#1'],
  ],
  [new Date(0), new Date(1), new Date(NaN), Object.assign(new Date(0), { a: 1 }), '@0'],
];
const NOT_PLAIN: readonly unknown[] = [
  ...[new Money(1), Ids.of(1), new UtcDate(0), new Map(), Object.create({ a: 1 }), () => 1, cycle()],
  ...LOCAL_SYMBOLS.flatMap((symbol) => [symbol, { [symbol]: 1 }]),
  Object.defineProperty({}, 'a', { value: 1 }),
  Object.defineProperty({}, 'a', { get: () => 1, enumerable: true }),
];

/** Everything that a method can find out about its arguments. */
function observe(...args: unknown[]): string {
  const objects: unknown[] = [];
  const identityOf = (value: unknown): unknown => {
    if (typeof value !== 'object' || value === null) return null;
    if (objects.includes(value)) return objects.indexOf(value);
    objects.push(value);
    return Reflect.ownKeys(value).map((name) => identityOf(Reflect.get(value, name)));
  };
  return inspect(args, { depth: null, showHidden: true }) + JSON.stringify(identityOf(args));
}

const shapes = fc.constantFrom<(value: unknown) => unknown[]>(
  (value) => [value],
  (value) => [value, undefined],
  (value) => [value, value],
  (value) => [[value]],
  (value) => [{ where: { owner: value } }],
  (value) => [{ [IN]: value }],
);
const calls = fc
  .constantFrom(...PLAIN)
  .chain((row) =>
    fc.tuple(
      fc.array(shapes, { minLength: 1, maxLength: 2 }),
      fc.shuffledSubarray([...row], { minLength: 2 }),
      fc.subarray([...NOT_PLAIN], { maxLength: 2 }),
    ),
  );
const options = fc.record({
  near: fc.boolean(),
  codec: fc.constantFrom('structured', 'json', 'msgpack'),
  staleWhileRevalidate: fc.constantFrom(0, 60_000),
});

test(
  'a call gets the result of its own arguments, which is cached for all processes, or is rejected',
  playing(async (cache, world) => {
    const other = await world.connect();
    let runs = 0;
    const property = fc.asyncProperty(calls, options, async ([shapes, plain, notPlain], given) => {
      const name = `run${runs++}`;
      let loads = 0;
      const store = { find: async (...args: unknown[]) => (loads++, observe(...args)) };
      const [a, b] = [cache, other].map((client) =>
        client.wrap(store, { find: { ttl: '1h' } }, { ...given, name }),
      ) as [typeof store, typeof store];
      const lists = shapes.flatMap((shape) => plain.map(shape));
      const expected = lists.map((args) => observe(...args));
      for (const wrapped of [a, b])
        expect(await Promise.all(lists.map((args) => wrapped.find(...args)))).toEqual(expected);
      for (const args of shapes.flatMap((shape) => notPlain.map(shape)))
        await expect(a.find(...args)).rejects.toThrow("the option 'key'");
      expect(loads).toBe(new Set(expected).size);
      for (const client of [cache, other]) client.namespace(name).close();
    });
    await fc.assert(property, { numRuns: 200, endOnFailure: true });
  }),
);

test(
  'a write invalidates each way to spell its call, in all processes, and no other call',
  playing(async (cache, world) => {
    let version = 1;
    const store = { find: async (..._: unknown[]) => version, save: async () => void version++ };
    const [reader, writer] = [cache, await world.connect()].map((client) =>
      client.wrap(
        store,
        { find: {}, save: { invalidates: { find: () => [{ b: 0, a: { [IN]: 1 } }] } } },
        { name: 'rows' },
      ),
    ) as [typeof store, typeof store];
    const a = { [IN]: 1 };
    const same = [[{ a, b: 0 }], [{ b: 0, a }], [{ a, b: -0, c: undefined }], [{ a, b: 0 }, undefined]];
    const others = [[{ b: 1, a }], [{ b: 0, a: { [IN]: 2 } }]];
    const findAll = () => Promise.all([...same, ...others].map((args) => reader.find(...args)));
    await findAll();
    await writer.save();
    expect(await findAll()).toEqual([2, 2, 2, 2, 1, 1]);
  }),
);

test(
  'keys are stable, and differ from the ambiguous keys of release 0.1.0',
  playing(async (cache) => {
    const rows = cache.namespace('rows');
    for (const key of ['find:', 'find:0', 'find:("where":())'])
      await rows.set(key, 'for other arguments', { tags: ['rows:find'] });
    const wrapped = cache.wrap({ find: async (..._: unknown[]) => 'own' }, { find: {} }, { name: 'rows' });
    const foreign: unknown = runInNewContext('({ ids: [1], at: new Date(5) })');
    for (const args of [[], [0], [{ where: {} }], [foreign]]) expect(await wrapped.find(...args)).toBe('own');
    const keys = ['find()', 'find(0)', 'find(("where":()))', 'find(("ids":[1],"at":@5()))'];
    expect(await rows.getMany(keys)).toEqual(keys.map(() => 'own'));
  }),
);

test(
  'methods whose names contain punctuation share no key, and a name is required',
  playing(async (cache) => {
    const store = { a: async () => 1, 'a:b': async () => 2 };
    const wrapped = cache.wrap(
      store,
      { a: { key: () => 'b:c' }, 'a:b': { key: () => 'c' } },
      { name: 'rows' },
    );
    expect([await wrapped.a(), await wrapped['a:b']()]).toEqual([1, 2]);
    for (const options of [undefined, {}, { near: true }])
      expect(() => cache.wrap(store, { a: {} }, options as never)).toThrow(/^name: /);
  }),
);
