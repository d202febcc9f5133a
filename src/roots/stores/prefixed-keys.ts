/**
 * Helpers shared by Quorate's stores for Keyv, unstorage and express-session. Each store keeps its keys under a prefix,
 * and receives TTLs as plain numbers.
 */
import { isUtf8 } from 'node:buffer';

import { BatchError, QuorateError, type CacheClient, type FormOptions, type Value } from '../sdk.js';

const PAGE_KEYS = 500;
/** Programs use TTLs such as `Number.MAX_SAFE_INTEGER` to mean forever. This is about 30,000 years. */
const FOREVER_MS = 1e15;

/** Throws INVALID_ARGUMENT if `cache` isn't a client. The usual mistake is calling `connect` without `await`. */
export function checkClient(cache: CacheClient): void {
  if (typeof cache?.deletePrefix === 'function') return;
  throw new QuorateError(
    'INVALID_ARGUMENT',
    'cache: expected a client; pass the result of `await connect(…)`',
    {
      argument: 'cache',
    },
  );
}

/**
 * Throws INVALID_ARGUMENT for an empty prefix, which would make the store treat every key in the cluster as its own.
 */
export function checkPrefix(name: string, given: string): void {
  if (typeof given === 'string' && given !== '') return;
  throw new QuorateError('INVALID_ARGUMENT', `${name}: expected a non-empty string`, { argument: name });
}

/**
 * Stores a value with a TTL from Keyv or unstorage, which use 0 for "never expires" and allow fractions. With a negative
 * TTL, the value has already expired.
 */
export async function store(
  cache: CacheClient,
  key: string,
  value: Value,
  ttlMs: number | undefined,
  form?: FormOptions,
): Promise<void> {
  if (!ttlMs || ttlMs >= FOREVER_MS) await cache.set(key, value, form);
  else if (ttlMs < 0) await cache.delete(key);
  else await cache.set(key, value, { ...form, ttl: Math.ceil(ttlMs) });
}

/** Yields the keys with this prefix in no particular order, with the prefix removed. */
export async function* keysOf(cache: CacheClient, prefix: string): AsyncGenerator<string, void> {
  // A key that isn't text can't have been written through a store.
  for await (const key of cache.scan({ prefix, order: 'none', as: 'bytes' }))
    if (isUtf8(key)) yield Buffer.from(key).toString().slice(prefix.length);
}

/**
 * Like `keysOf`, but with values. Skips collections, and keys that are deleted during the scan.
 */
export async function* entriesOf(
  cache: CacheClient,
  prefix: string,
  form?: FormOptions,
): AsyncGenerator<[string, string], void> {
  const page: string[] = [];
  async function readPage(): Promise<[string, string][]> {
    const keys = page.splice(0);
    const values = await cache
      .getMany(
        keys.map((key) => prefix + key),
        form,
      )
      .catch(skipCollections);
    return keys.flatMap((key, i) => (values[i] === undefined ? [] : [[key, values[i] as string]]));
  }
  for await (const key of keysOf(cache, prefix)) if (page.push(key) === PAGE_KEYS) yield* await readPage();
  yield* await readPage();
}

function skipCollections(error: unknown): unknown[] {
  if (!(error instanceof BatchError)) throw error;
  return error.results.map((result) => {
    if (!result.ok && result.error.code !== 'WRONG_TYPE') throw error;
    return result.ok ? result.value : undefined;
  });
}
