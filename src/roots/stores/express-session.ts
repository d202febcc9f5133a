/**
 * The entry `quorate/express-session`: a store for express-session. docs/guides/adapters.md shows its use.
 *
 * A request may still be running when its user logs out. When it ends, it touches or saves the session that it has read. Neither
 * brings the session back: only a session that never was in the store may create its key.
 */
import type { CacheClient, Duration } from '../../sdk.js';
import { checkClient, checkPrefix, entriesOf, keysOf } from './prefixed-keys.js';

export interface SessionStoreOptions {
  /** The cluster has each session as JSON under the prefix and its id. Default `sess:`, as with connect-redis. */
  readonly prefix?: string;
  /** How long a session whose cookie has no end lives after its last request. Default one day. */
  readonly ttl?: Duration;
}

/** What the store reads of a session. */
export interface SessionWithCookie {
  readonly cookie: { readonly expires?: Date | string | null | undefined };
}

/** What the store uses of the class `Store` of express-session. */
export interface BaseStore {
  createSession(request: never, session: never): object;
}

/** The methods that are optional in express-session's types. This store has them all. */
type OptionalMethod = 'all' | 'clear' | 'length' | 'touch';

type Callback<T = void> = (error: unknown, result?: T) => void;

/**
 * Makes a store. `expressSession` is the module itself, whose class `Store` it extends. Callbacks get the client's errors.
 * Throws INVALID_ARGUMENT.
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

  /** The session of a cookie that has ended gets the shortest time. */
  function ttlOf({ cookie }: SessionWithCookie): Duration {
    return cookie?.expires ? Math.max(1, new Date(cookie.expires).getTime() - Date.now()) : ttl;
  }

  function parse(id: string, text: string): object {
    const session = JSON.parse(text) as object;
    storedIds.set(session, id);
    return session;
  }

  class QuorateStore extends (expressSession.Store as abstract new () => BaseStore) {
    /** express-session copies what `get` has returned into the object that it later saves. */
    override createSession(request: never, stored: never): object {
      const session = super.createSession(request, stored);
      const id = storedIds.get(stored);
      if (id !== undefined) storedIds.set(session, id);
      return session;
    }

    get(id: string, callback: Callback<object | null>): void {
      answer(callback, async () => {
        const text = await cache.get(prefix + id, { as: 'string' });
        return text === undefined ? null : parse(id, text);
      });
    }

    set(id: string, session: SessionWithCookie, callback?: Callback): void {
      answer(callback, async () => {
        const write = storedIds.get(session) === id ? 'setIfPresent' : 'set';
        await cache[write](prefix + id, JSON.stringify(session), { ttl: ttlOf(session) });
        storedIds.set(session, id);
      });
    }

    touch(id: string, session: SessionWithCookie, callback?: Callback): void {
      answer(callback, async () => void (await cache.touch(prefix + id, ttlOf(session))));
    }

    destroy(id: string, callback?: Callback): void {
      answer(callback, async () => void (await cache.delete(prefix + id)));
    }

    all(callback: Callback<Record<string, object>>): void {
      answer(callback, async () => {
        const sessions = new Map<string, object>();
        for await (const [id, text] of entriesOf(cache, prefix)) sessions.set(id, parse(id, text));
        return Object.fromEntries(sessions);
      });
    }

    length(callback: Callback<number>): void {
      answer(callback, async () => {
        let count = 0;
        for await (const _id of keysOf(cache, prefix)) count++;
        return count;
      });
    }

    clear(callback?: Callback): void {
      answer(callback, async () => void (await cache.deletePrefix(prefix)));
    }
  }

  // The types of express-session declare the same methods, with the application's own type of a session.
  return new QuorateStore() as never;
}

/** Calls back outside the promise, so that what the callback throws is an uncaught exception, as with any callback. */
function answer<T>(callback: Callback<T> | undefined, work: () => Promise<T>): void {
  work().then(
    (result) => queueMicrotask(() => callback?.(null, result)),
    (error: unknown) => queueMicrotask(() => callback?.(error)),
  );
}
