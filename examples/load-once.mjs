// A thousand callers request a row that isn't cached. The database is queried once, and again after an invalidation.
import { connect } from 'quorate/client';

const endpoints = (process.env.QUORATE_ENDPOINTS ?? '127.0.0.1:7600').split(',');
const cache = await connect({ endpoints, deadline: '30s' });
const users = cache.namespace('example-users', { ttl: '10m' });

let queries = 0;
async function selectUser() {
  queries++;
  return { name: 'Ada', born: new Date('1815-12-10') };
}
const getUser = (id) => users.getOrLoad(id, selectUser, { tags: [`user:${id}`] });

const [ada] = await Promise.all(Array.from({ length: 1000 }, () => getUser(7)));
console.log(ada.name, ada.born.getUTCFullYear(), queries); // prints: Ada 1815 1

await cache.invalidateTag('user:7');
await getUser(7);
console.log(queries); // prints: 2

await users.clear();
await cache.close();
