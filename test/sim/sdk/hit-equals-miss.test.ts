/** A hit returns what the miss returned, and an update changes only what its function changed. */
import { deflateRawSync } from 'node:zlib';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { z } from 'zod';
import type { Codec, NamespaceOptions } from '../../../src/client/index.js';
import { encodeEnvelope, INFLATED_BYTES_MAX } from '../../../src/foundation/cache-codec/index.js';
import { playing } from '../worlds/cache-world.js';

const INVALID = { code: 'INVALID_ARGUMENT' };
const WRONG_TYPE = { code: 'WRONG_TYPE' };
const REFUSED = Symbol('refused');

/** Loses types as plain JSON does, reuses its buffer, and never returns the same bytes twice. */
function carelessCodec(): Codec<unknown> {
  const buffer = Buffer.alloc(1 << 16);
  let count = 0;
  return {
    name: 'careless',
    encode: (value) => buffer.subarray(0, buffer.write(JSON.stringify([count++, value]))),
    decode: (bytes) => (JSON.parse(Buffer.from(bytes).toString()) as unknown[])[1],
  };
}

const SCHEMAS = {
  none: undefined,
  any: z.unknown(),
  trims: z.unknown().transform((value) => (typeof value === 'string' ? value.trim() : value)),
  wraps: z.unknown().transform((value) => [value]),
  divides: z.unknown().transform((value) => (typeof value === 'number' ? value / 100 : value)),
  rejectsItsOutput: z.number().transform(String),
};

const VALUES = fc.oneof(
  fc.jsonValue({ maxDepth: 2 }),
  fc.anything({
    ...{ withBigInt: true, withDate: true, withMap: true, withSet: true, withNullPrototype: true },
    ...{ withTypedArray: true, withSparseArray: true, withBoxedValues: true, maxDepth: 2 },
  }),
  fc.uint8Array().map((bytes) => Buffer.from(bytes)),
  fc.constantFrom<unknown>(-0, 1999, '42', ' a ', 'false', { a: undefined }, { b: Buffer.of(0xff, 0x51) }),
);

test(
  'every tier returns what the miss returned, or the value is refused and nothing is stored',
  playing(async (cache, world) => {
    const other = await world.connect();
    let count = 0;
    const choices = fc.record({
      codec: fc.constantFrom('structured', 'json', 'msgpack', 'bytes', 'careless'),
      schema: fc.constantFrom(...(Object.keys(SCHEMAS) as (keyof typeof SCHEMAS)[])),
      options: fc.record(
        {
          near: fc.constant(true),
          compressOver: fc.constant(0),
          tags: fc.constant(['t']),
          staleIfError: fc.constant(1000),
          negativeTtl: fc.constant(60_000),
        },
        { requiredKeys: [] },
      ),
    });
    const property = fc.asyncProperty(choices, VALUES, async ({ codec, schema, options }, value) => {
      fc.pre(value !== undefined);
      const name = `n${count++}`;
      const all = {
        ...options,
        ...{ ttl: '1m', schema: SCHEMAS[schema], codec: codec === 'careless' ? carelessCodec() : codec },
      } as NamespaceOptions<unknown>;
      using rows = cache.namespace(name, all);
      using elsewhere = other.namespace(name, all);
      const outcomeOf = (call: Promise<unknown>): Promise<unknown> =>
        call.catch((error: unknown) => (expect(error).toMatchObject(INVALID), REFUSED));
      const [miss, isSet, updated] = await Promise.all([
        outcomeOf(rows.getOrLoad('loaded', () => value)),
        outcomeOf(rows.set('set', value)).then((outcome) => outcome !== REFUSED),
        outcomeOf(rows.update('updated', () => value)),
      ]);
      expect([isSet, updated]).toStrictEqual([miss !== REFUSED, miss]);
      if (codec === 'structured' && schema === 'none') expect(miss).not.toBe(REFUSED);
      for (const reader of [rows, rows, elsewhere, elsewhere])
        expect(await reader.getMany(['loaded', 'set', 'updated'])).toStrictEqual(
          Array(3).fill(miss === REFUSED ? undefined : miss),
        );
    });
    await fc.assert(property, { numRuns: 400 });
  }),
);

test(
  'a schema may convert a value once, but not again on every read',
  playing(async (cache) => {
    const euros = cache.namespace('euros', { schema: z.number().transform((cents) => cents / 100) });
    await expect(euros.getOrLoad(1, () => 1999)).rejects.toThrow('the schema changes its own output');
    const dates = cache.namespace<unknown>('dates', { codec: carelessCodec(), schema: z.coerce.date() });
    expect([await dates.getOrLoad(1, () => 5), await dates.get(1)]).toEqual([new Date(5), new Date(5)]);
  }),
);

test(
  'the first caller of idempotent gets what later callers get',
  playing(async (cache) => {
    const run = () => cache.idempotent('k', () => ({ receipt: Buffer.of(1) }));
    expect(await run()).toStrictEqual(await run());
  }),
);

test(
  "an update keeps the text of another program's JSON numbers, or writes nothing",
  playing(async (cache) => {
    const rows = cache.namespace<Record<string, unknown>>('rows', { codec: 'json' });
    const numbers = fc.oneof(
      fc.bigInt(2n ** 53n, 2n ** 64n).map(String),
      fc.constantFrom('1.0', '1.10', '1e3', '-0', '-0.0', '1e-400', '0.10000000000000001', '7'),
    );
    const property = fc.asyncProperty(numbers, numbers, fc.boolean(), async (a, b, isClient) => {
      const textOf = (visits: number): string => `{"id":${a},"list":[{"n":${b}}],"visits":${visits}}`;
      await cache.set('rows:1', textOf(11), { as: 'string' });
      const change = (row?: Record<string, unknown>) => ({ ...row, visits: 12 });
      const isDone = await (
        isClient ? cache.update('rows:1', change, { as: 'json' }) : rows.update(1, change)
      ).then(
        () => true,
        (error: unknown) => (expect(error).toMatchObject(WRONG_TYPE), false),
      );
      expect(await cache.get('rows:1', { as: 'string' })).toBe(textOf(isDone ? 12 : 11));
      if (a === b || Number(a) !== Number(b)) expect(isDone).toBe(true);
    });
    await fc.assert(property, { numRuns: 200 });

    for (const ids of ['[1,9007199254740993]', '[9007199254740993,9007199254740992]']) {
      await cache.set('ids', ids, { as: 'string' });
      const shifted = cache.update<number[]>('ids', (list) => list?.slice(1), { as: 'json' });
      await expect(shifted).rejects.toMatchObject(WRONG_TYPE);
      expect(await cache.update('ids', () => [2], { as: 'json' })).toEqual([2]);
    }
  }),
);

test.for(['structured', 'json', 'msgpack'] as const)(
  'an update keeps the properties that its schema drops, or writes nothing, with the codec %s',
  (codec) =>
    playing(async (cache, world) => {
      const item = z.object({ n: z.number() });
      const schema = z.object({ n: z.number(), inner: item.optional(), items: z.array(item) });
      const rows = cache.namespace('rows', { codec, schema });
      const whole = (await world.connect()).namespace('rows', { codec });
      const row = { n: 1, a: 1, inner: { n: 1, b: 2 }, items: [1, 2].map((n) => ({ n, c: n })) };
      type Row = z.infer<typeof schema>;
      const changes: [(row: Row) => Row, keeps: boolean][] = [
        [(old) => ({ ...old, n: 2 }), true],
        [(old) => ({ ...old, inner: { ...old.inner, n: 2 } }), true],
        [({ inner: _inner, ...rest }) => rest, true],
        [(old) => ({ ...old, items: [...old.items, { n: 3 }] }), true],
        [(old) => ({ ...old, items: [] }), true],
        [(old) => ({ ...old, items: old.items.toReversed() }), false],
      ];
      for (const [change, keeps] of changes) {
        await whole.set(1, row);
        const updated = rows.update(1, (old) => old && change(old));
        if (keeps) expect(await updated).toEqual(schema.parse(change(row)));
        else await expect(updated).rejects.toMatchObject(WRONG_TYPE);
        expect(await whole.get(1)).toEqual(keeps ? change(row) : row);
      }
    })(),
);

test(
  "a Redis client's bytes read back and stay plain, even if they start like an envelope",
  playing(async (cache) => {
    const ids = cache.namespace('ids', { codec: 'bytes' });
    const property = fc.asyncProperty(fc.uint8Array({ minLength: 14, maxLength: 14 }), async (rest) => {
      const bytes = Uint8Array.of(0xff, 0x51, ...rest);
      await cache.set('ids:1', bytes, { as: 'raw' });
      const reads = [ids.get(1), cache.get('ids:1'), cache.get('ids:1', { as: 'bytes' }), cache.has('ids:1')];
      expect(await Promise.all(reads)).toEqual([bytes, bytes, bytes, true]);
    });
    await fc.assert(property, { numRuns: 200 });

    await cache.set('plain', Uint8Array.of(0xfe), { as: 'bytes' });
    await cache.update<Uint8Array>('plain', (bytes = new Uint8Array()) => Uint8Array.of(...bytes, 1));
    expect(await cache.get('plain', { as: 'raw' })).toEqual(Uint8Array.of(0xfe, 1));

    await cache.set('damaged', { a: 1 });
    await cache.call('APPEND', 'damaged', 'text');
    await expect(cache.get('damaged')).rejects.toMatchObject(WRONG_TYPE);
  }),
);

test(
  'a value that is too large to inflate is refused, but a namespace that compresses reads one that is stored',
  playing(async (cache) => {
    const reports = cache.namespace<Uint8Array>('reports', { codec: 'bytes', compressOver: '1kb' });
    const large = new Uint8Array(INFLATED_BYTES_MAX + 1);
    await expect(reports.set(1, large)).rejects.toMatchObject(INVALID);
    const stored = encodeEnvelope({ codec: 'bytes', isCompressed: true, payload: deflateRawSync(large) });
    await cache.set('reports:1', stored, { as: 'raw' });
    expect((await reports.get(1))?.length).toBe(large.length);
  }),
);
