/** In every batch method, each key behaves as it would alone. The model is the method for one key, on twin keys. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import {
  BatchError,
  type ItemResult,
  type LifetimeOptions,
  type Namespace,
  type StandardSchema,
} from '../../../src/client/index.js';
import { gate, playing } from '../worlds/cache-world.js';

const schema: StandardSchema<unknown> = {
  '~standard': {
    validate: (value) => {
      if (value === 'breaks the schema') throw new TypeError('a bug in the schema');
      return value === 'invalid' ? { issues: [{ message: 'invalid' }] } : { value };
    },
  },
};

const items = fc.array(
  fc.record({
    key: fc.constantFrom('usual', 'usual', 'usual', 'usual', 'malformed', 'long'),
    before: fc.constantFrom('missing', 'missing', 'cached', 'stale', 'invalid', 'list'),
    value: fc.constantFrom<unknown>('row', 7, null, undefined, 'invalid', 'breaks the schema', new WeakMap()),
    choice: fc.constantFrom<LifetimeOptions | 'skip'>(
      {},
      {},
      { ttl: '1m' },
      { ttl: -1 },
      { tags: ['t'] },
      'skip',
    ),
  }),
  { minLength: 1, maxLength: 6 },
);
const options = fc.record({
  schema: fc.constantFrom(schema, undefined),
  codec: fc.constantFrom('structured', 'json'),
  near: fc.boolean(),
  onUnreadable: fc.constantFrom('throw', 'miss'),
  negativeTtl: fc.constantFrom(0, 60_000),
  staleIfError: fc.constantFrom(0, 60_000),
  staleWhileRevalidate: fc.constantFrom(0, 60_000),
});
const methods = fc.constantFrom('get', 'set', 'delete', 'getOrLoad', 'getOrLoad', 'getOrLoad');

/** Versions differ between twins. An application's own error becomes the cause of a key's error. */
function summaryOf(result: { ok: true; value: unknown } | { ok: false; error: unknown }): unknown {
  if (result.ok) return (result.value as { version?: number } | null)?.version ? 'written' : result.value;
  const { code, cause } = result.error as { code?: string; cause?: unknown };
  const isOwn = [result.error, cause].some((error) => String(error) === 'TypeError: a bug in the schema');
  return { failed: isOwn && code !== 'WRONG_TYPE' ? 'own' : code };
}

function alone(call: Promise<unknown>): Promise<unknown> {
  return call.then(
    (value) => summaryOf({ ok: true, value }),
    (error: unknown) => summaryOf({ ok: false, error }),
  );
}

async function resultsOf(call: Promise<unknown[]>): Promise<readonly ItemResult<unknown>[]> {
  try {
    return (await call).map((value) => ({ ok: true, value }));
  } catch (error) {
    if (error instanceof BatchError) return error.results;
    throw error;
  }
}

test(
  'a batch gives each key the result, and leaves it in the state, of a call for that key alone',
  playing(async (cache, world) => {
    let runs = 0;
    const property = fc.asyncProperty(
      items,
      options,
      methods,
      fc.boolean(),
      async (list, given, method, isOfClient) => {
        const { schema, ...rest } = given;
        const open = async (name: string) => {
          const rows = cache.namespace<unknown>(name, { ...rest, ...(schema && { schema }), ttl: '1h' });
          for (const [i, { before }] of list.entries()) {
            if (before === 'cached') await rows.set(i, 'old');
            if (before === 'stale') await rows.set(i, 'old', { ttl: 20 });
            if (before === 'invalid') await cache.set(`${name}:${i}`, 'invalid');
            if (before === 'list') await cache.list(`${name}:${i}`).pushLeft(['element']);
          }
          const keys = list.map(({ key }, i) => {
            const own = { usual: `${i}`, malformed: `${i}\ud800`, long: `${i}`.repeat(70_000) }[key];
            return isOfClient ? `${name}:${own}` : own;
          });
          const state = async (): Promise<unknown[]> => {
            const minutes = (i: number) => rows.ttl(i).then((ms) => ms && Math.round(ms / 60_000));
            return Promise.all(list.flatMap((_, i) => [alone(rows.get(i)), alone(minutes(i))]));
          };
          return { rows, keys, state, api: (isOfClient ? cache : rows) as Namespace<unknown> };
        };
        const [one, many] = [await open(`one${runs}`), await open(`many${runs++}`)];
        await world.sleep(30);

        const expected = await Promise.all(
          list.map(({ value, choice }, i) => {
            const key = one.keys[i] as string;
            if (method === 'set') return alone(one.api.set(key, value));
            if (method !== 'getOrLoad') return alone(one.api[method](key));
            return alone(
              one.api.getOrLoad(
                key,
                ({ skip, setOptions }) => (choice === 'skip' ? skip() : setOptions(choice), value),
              ),
            );
          }),
        );
        const { api, keys } = many;
        const batch = (): Promise<unknown[]> => {
          if (method === 'set') return api.setMany(list.map(({ value }, i) => [keys[i] as string, value]));
          if (method !== 'getOrLoad') return api[`${method}Many`](keys);
          return api.getOrLoadMany(keys, ({ keys: asked, skip, setOptions }) => {
            const entryOf = (key: string): [string, unknown] => {
              const { value, choice } = list[keys.indexOf(key)] as (typeof list)[0];
              if (choice === 'skip') skip(key);
              else setOptions(key, choice);
              return [key, value];
            };
            return new Map(asked.map(entryOf));
          });
        };
        expect((await resultsOf(batch())).map(summaryOf)).toEqual(expected);
        await world.sleep(400);
        expect(await many.state()).toEqual(await one.state());
        for (const { rows } of [one, many]) rows.close();
      },
    );
    await fc.assert(property, { numRuns: 250, endOnFailure: true });
  }),
);

test(
  "another caller's failing loader fails only the key that it loads",
  playing(async (cache, world) => {
    const cause = new Error('the database is down');
    void cache.getOrLoad('a', () => world.sleep(300).then(() => Promise.reject(cause))).catch(String);
    await world.sleep(100);
    const results = await resultsOf(cache.getOrLoadMany(['a', 'b'], () => new Map([['b', 'row']])));
    expect(results).toMatchObject([{ error: { code: 'UNAVAILABLE', cause } }, { value: 'row' }]);
  }),
);

test(
  'a row that is rejected, or slow to validate, affects neither the other keys nor the breaker',
  playing(async (cache, world) => {
    const slow = gate();
    const validate = async (value: unknown) => {
      if (value === 'slow') await slow.promise;
      return schema['~standard'].validate(value);
    };
    const rows = cache.namespace('rows', {
      schema: { '~standard': { validate } },
      loaderBreaker: { failures: 1 },
    });
    const failed: string[] = [];
    cache.on('load', ({ key, error }) => error !== undefined && failed.push(key));
    const keys = ['invalid', 'slow', 'valid'];
    const call = resultsOf(rows.getOrLoadMany(keys, () => new Map(keys.map((key) => [key, key]))));
    await world.sleep(200);
    expect(await rows.getMany(keys)).toEqual([undefined, undefined, 'valid']);
    slow.open();
    expect((await call).map(({ ok }) => ok)).toEqual([false, true, true]);
    expect([failed, rows.stats().loadErrors, await rows.getOrLoad(1, () => 1)]).toEqual([['invalid'], 0, 1]);
  }),
);
