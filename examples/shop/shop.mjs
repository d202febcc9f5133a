// What the shop does with Quorate. Each web server runs this, and they share nothing but the cluster and the database.
import { randomUUID } from 'node:crypto';

/** A page may show the old price for this long after a change. */
export const MAX_STALE_MS = 250;
export const ORDERS_PER_HOUR = 5;

/** An answer that is no failure of the shop. */
export class Refusal extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export async function openShop(cache, database) {
  // Sessions have no near cache: a logout holds at once, at every web server.
  const sessions = cache.namespace('shop-session', { ttl: '30m' });
  // Products have one. A watch keeps it right, and it is not used while that is in doubt.
  const products = cache.namespace('shop-product', { ttl: '10m', near: true, maxStale: MAX_STALE_MS });
  // The stand-in database begins anew at each start, so rows that an earlier run has cached are wrong.
  await products.clear();

  /** Runs `work` while no other process changes the product. The token lets the database refuse a holder that stood still. */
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

    /** Of all processes that miss the row, one asks the database. The stock is not cached: only `buy` needs it. */
    async product(id) {
      const load = async () => {
        const { name, cents } = found(await database.select(id));
        return { name, cents };
      };
      return products.getOrLoad(id, load);
    },

    async setPrice(user, id, cents) {
      if (user !== 'admin') throw new Refusal(403, 'log in as admin first');
      if (!Number.isSafeInteger(cents) || cents < 1) throw new Refusal(400, 'give the price as ?cents=499');
      await withProduct(id, (_row, token) => database.update(id, { cents }, token));
      // First the database, then the cache. A loader that has read the old price can't store it after this delete.
      await products.delete(id);
      return { cents };
    },

    async buy(user, id) {
      if (user === null) throw new Refusal(401, 'log in first');
      const { allowed } = await cache.rateLimit(`shop-orders:${user}`, {
        limit: ORDERS_PER_HOUR,
        window: '1h',
      });
      if (!allowed) throw new Refusal(429, `at most ${ORDERS_PER_HOUR} orders an hour`);
      return withProduct(id, async ({ stock, cents }, token) => {
        if (stock === 0) throw new Refusal(409, 'sold out');
        await database.update(id, { stock: stock - 1 }, token);
        return { unit: stock, cents };
      });
    },
  };
}

function found(row) {
  if (row === null) throw new Refusal(404, 'there is no such product');
  return row;
}
