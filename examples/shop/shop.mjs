// All of the shop's Quorate code. Each web server runs this, and the servers share only the cluster and the database.
import { randomUUID } from 'node:crypto';

/** A page may show the old price for this long after a change. */
export const MAX_STALE_MS = 250;
export const ORDERS_PER_HOUR = 5;

/** An expected error with an HTTP status, such as a sold-out product. */
export class HttpError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export async function openShop(cache, database) {
  // Sessions have no near cache, so a logout takes effect immediately on every web server.
  const sessions = cache.namespace('shop-session', { ttl: '30m' });
  // Products have a near cache. A watch keeps it current, and reads bypass it whenever it might be too stale.
  const products = cache.namespace('shop-product', { ttl: '10m', near: true, maxStale: MAX_STALE_MS });
  // The stand-in database resets on every start, so rows cached by an earlier run are out of date.
  await products.clear();

  /** Runs `work` under the product's lock. The fencing token lets the database reject a holder that was paused. */
  function withProduct(id, work) {
    return cache.withLock(`shop-lock:${id}`, async ({ token }) =>
      work(found(await database.select(id, token)), token),
    );
  }

  return {
    async logIn(user) {
      const sessionId = randomUUID();
      await sessions.set(sessionId, { user });
      return sessionId;
    },

    logOut: (sessionId) => sessions.delete(sessionId),

    async userOf(sessionId) {
      const session = sessionId && (await sessions.get(sessionId));
      return session?.user ?? null;
    },

    /** On a miss, only one process queries the database. The stock isn't cached, because only `buy` needs it. */
    async product(id) {
      // A missing row is a result, not an error: other processes that wait for this loader would only see that it failed.
      const load = async () => {
        const row = await database.select(id);
        return row === null ? undefined : { name: row.name, cents: row.cents };
      };
      return found((await products.getOrLoad(id, load)) ?? null);
    },

    async setPrice(user, id, cents) {
      if (user !== 'admin') throw new HttpError(403, 'log in as admin first');
      if (!Number.isSafeInteger(cents) || cents < 1) throw new HttpError(400, 'pass the price as ?cents=499');
      await withProduct(id, (_row, token) => database.update(id, { cents }, token));
      // Write the database first, then delete the key. A loader that read the old price can't store it after this delete.
      await products.delete(id);
      return { cents };
    },

    async buy(user, id) {
      if (user === null) throw new HttpError(401, 'log in first');
      const { allowed } = await cache.rateLimit(`shop-orders:${user}`, {
        limit: ORDERS_PER_HOUR,
        window: '1h',
      });
      if (!allowed) throw new HttpError(429, `at most ${ORDERS_PER_HOUR} orders an hour`);
      return withProduct(id, async ({ stock, cents }, token) => {
        if (stock === 0) throw new HttpError(409, 'sold out');
        await database.update(id, { stock: stock - 1 }, token);
        return { unit: stock, cents };
      });
    },
  };
}

function found(row) {
  if (row === null) throw new HttpError(404, 'there is no such product');
  return row;
}
