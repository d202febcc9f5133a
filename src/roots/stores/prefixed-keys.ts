/** What the stores for other libraries share: each keeps its keys behind a prefix, and gets times to live as plain numbers. */
import { BatchError, QuorateError, type CacheClient, type ExpiryOptions } from '../../sdk.js';

const PAGE_KEYS = 500;

/** Throws INVALID_ARGUMENT. The usual mistake is a `connect` without `await`. */
export function checkClient(cache: CacheClient): void {
  if (typeof cache?.deletePrefix === 'function') return;
  throw new QuorateError(
    'INVALID_ARGUMENT',
    'cache: this is no client; give the result of `await connect(…)`',
    {
      argument: 'cache',
    },
  );
}

/** Throws INVALID_ARGUMENT for an empty prefix, with which a store would take all keys of the cluster for its own. */
export function checkPrefix(name: string, given: string): void {
  if (typeof given === 'string' && given !== '') return;
  throw new QuorateError('INVALID_ARGUMENT', `${name}: give a string that is not empty`, { argument: name });
}

/** The hosts take 0 for "no end", and allow fractions. A time that has passed becomes the shortest one. */
export function expiryOf(ttlMs: number | undefined): ExpiryOptions {
  return !ttlMs || ttlMs === Infinity ? {} : { ttl: Math.max(1, Math.ceil(ttlMs)) };
}

/** The keys with this prefix, without it, in no order. */
export async function* keysOf(cache: CacheClient, prefix: string): AsyncGenerator<string, void> {
  for await (const key of cache.scan({ prefix, order: 'none' })) yield key.slice(prefix.length);
}

/** The same with their values. A key that is deleted meanwhile, or isn't a string, is left out. */
export async function* entriesOf(cache: CacheClient, prefix: string): AsyncGenerator<[string, string], void> {
  const page: string[] = [];
  async function readPage(): Promise<[string, string][]> {
    const keys = page.splice(0);
    const values = await cache
      .getMany(
        keys.map((key) => prefix + key),
        { as: 'string' },
      )
      .catch(skipCollections);
    return keys.flatMap((key, i) => (typeof values[i] === 'string' ? [[key, values[i]]] : []));
  }
  for await (const key of keysOf(cache, prefix)) if (page.push(key) === PAGE_KEYS) yield* await readPage();
  yield* await readPage();
}

function skipCollections(error: unknown): unknown[] {
  if (!(error instanceof BatchError)) throw error;
  return error.results.map((result) => {
    if (!result.ok && result.error.code !== 'WRONG_TYPE') throw error;
    return result.ok ? result.value : null;
  });
}
