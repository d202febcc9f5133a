// Watches a setting, stops, and resumes from the saved position without missing any changes.
import { connect } from 'quorate/client';

const endpoints = (process.env.QUORATE_ENDPOINTS ?? '127.0.0.1:7600').split(',');
const cache = await connect({ endpoints, deadline: '30s' });
const setting = { key: 'example-config:theme' };

const watch = cache.watch(setting);
await watch.ready();
await cache.set(setting.key, 'dark');

let position;
for await (const event of watch) {
  console.log(event.type, event.key); // prints: set example-config:theme
  position = event.position;
  break;
}

await cache.delete(setting.key); // Nobody is watching now.

for await (const event of cache.watch({ ...setting, from: position })) {
  console.log(event.type, event.key); // prints: deleted example-config:theme
  break;
}
await cache.close();
