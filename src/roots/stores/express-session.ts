/**
 * `quorate/express-session`: a store for express-session. See docs/guides/adapters.md for examples.
 *
 * A request may still be running when its user logs out. When that request finishes, it touches or saves the session
 * that it read. Neither operation brings the session back, because a session that came from the store is written only
 * if its key still exists. Sessions are never compressed, because a compressed size could reveal something about a secret.
 */
import { isLackOfMemory, stayingPlain } from '../../foundation/base/index.js';
import { QuorateError, type CacheClient, type Duration } from '../sdk.js';
import { checkClient, checkPrefix, entriesOf, keysOf } from './prefixed-keys.js';

export interface SessionStoreOptions {
  /** Each session is stored as JSON under this prefix plus its id. Default: `sess:`, the same as connect-redis. */
  readonly prefix?: string;
  /** How long a session lives after its last request, if its cookie has no expiry. Default: one day. */
  readonly ttl?: Duration;
}

/** The part of a session that the store reads. */
export interface SessionWithCookie {
  readonly cookie: { readonly expires?: Date | string | null | undefined };
}

/** The part of express-session's `Store` class that this store uses. */
export interface BaseStore {
  createSession(request: never, session: never): object;
}

/** The methods that are optional in express-session's types. This store implements all of them. */
type OptionalMethod = 'all' | 'clear' | 'length' | 'touch';

type Callback<T = void> = (error: unknown, result?: T) => void;

/**
 * Creates a store. `expressSession` is the module itself, whose `Store` class the store extends. Client errors are
 * passed to the callbacks. Throws INVALID_ARGUMENT for an invalid client or prefix.
 */
export function createSessionStore<Store extends BaseStore>(
  expressSession: { readonly Store: abstract new () => Store },
  cache: CacheClient,
  { prefix = 'sess:', ttl = '1d' }: SessionStoreOptions = {},
): Store & Required<Pick<Store, OptionalMethod & keyof Store>> {
  checkClient(cache);
  checkPrefix('prefix', prefix);
  /** The id under which a session object was read or written. */
  const storedIds = new WeakMap<object, string>();

  /** Returns null if the session's cookie has expired. */
  function ttlOf({ cookie }: SessionWithCookie): Duration | null {
    if (!cookie?.expires) return ttl;
    const leftMs = new Date(cookie.expires).getTime() - Date.now();
    return leftMs <= 0 ? null : leftMs;
  }

  function parse(id: string, text: string): SessionWithCookie {
    const session = JSON.parse(text) as SessionWithCookie;
    storedIds.set(session, id);
    return session;
  }

  async function read(id: string): Promise<object | null> {
    const entry = await cache.getEntry(prefix + id, { as: 'string' });
    if (entry === undefined) return null;
    const session = parse(id, entry.value);
    // Some stores renew only the key's TTL. Saving the session with its outdated cookie would end it.
    if (entry.ttlMs !== null && ttlOf(session) === null)
      Object.assign(session.cookie, { expires: new Date(Date.now() + entry.ttlMs).toISOString() });
    return session;
  }

  /** Replaces only the cookie, whose expiry a later `set` of this session will use. */
  async function renew(key: string, cookie: string, lifetime: Duration): Promise<void> {
    const entry = await cache.getEntry(key, { as: 'string' });
    if (entry === undefined) return;
    const text = JSON.stringify({ ...JSON.parse(entry.value), ...JSON.parse(cookie) });
    try {
      // If another request has written the session since the read, its write simply counts as the later one.
      if (text !== entry.value)
        return void (await cache.compareAndSet(key, entry.version, text, stayingPlain({ ttl: lifetime })));
    } catch (error) {
      // A full cluster rejects an overwrite, but never a new TTL.
      if (!QuorateError.is(error) || !isLackOfMemory(error.code)) throw error;
    }
    await cache.touch(key, lifetime);
  }

  class QuorateStore extends (expressSession.Store as abstract new () => BaseStore) {
    /**
     * express-session calls this to copy the result of `get` into a new session object, which it saves later. The copy
     * needs its own entry in `storedIds`.
     */
    override createSession(request: never, stored: never): object {
      const session = super.createSession(request, stored);
      const id = storedIds.get(stored);
      if (id !== undefined) storedIds.set(session, id);
      return session;
    }

    get(id: string, callback: Callback<object | null>): void {
      reply(callback, () => read(id));
    }

    set(id: string, session: SessionWithCookie, callback?: Callback): void {
      reply(callback, async () => {
        const write = storedIds.get(session) === id ? 'setIfPresent' : 'set';
        const lifetime = ttlOf(session);
        if (lifetime === null) return void (await cache.delete(prefix + id));
        await cache[write](prefix + id, JSON.stringify(session), stayingPlain({ ttl: lifetime }));
        storedIds.set(session, id);
      });
    }

    touch(id: string, session: SessionWithCookie, callback?: Callback): void {
      reply(callback, async () => {
        const lifetime = ttlOf(session);
        if (lifetime === null) await cache.delete(prefix + id);
        else await renew(prefix + id, JSON.stringify({ cookie: session.cookie }), lifetime);
      });
    }

    destroy(id: string, callback?: Callback): void {
      reply(callback, async () => void (await cache.delete(prefix + id)));
    }

    all(callback: Callback<Record<string, object>>): void {
      reply(callback, async () => {
        const sessions = new Map<string, object>();
        for await (const [id, text] of entriesOf(cache, prefix, { as: 'string' }))
          sessions.set(id, parse(id, text));
        return Object.fromEntries(sessions);
      });
    }

    length(callback: Callback<number>): void {
      reply(callback, async () => {
        let count = 0;
        for await (const _id of keysOf(cache, prefix)) count++;
        return count;
      });
    }

    clear(callback?: Callback): void {
      reply(callback, async () => void (await cache.deletePrefix(prefix)));
    }
  }

  // express-session's types declare the same methods, but with the application's own session type.
  return new QuorateStore() as never;
}

/**
 * Runs the callback outside the promise chain, so that anything it throws is an uncaught exception, as with any
 * callback.
 */
function reply<T>(callback: Callback<T> | undefined, work: () => Promise<T>): void {
  work().then(
    (result) => queueMicrotask(() => callback?.(null, result)),
    (error: unknown) => queueMicrotask(() => callback?.(error)),
  );
}
