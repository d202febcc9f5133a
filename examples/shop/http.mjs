// Minimal HTTP helpers for the shop.
import { once } from 'node:events';
import { text } from 'node:stream/consumers';

/** Returns the server's address. Port 0 selects a free port. */
export async function listen(server, port) {
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

/** A missing or invalid body counts as an empty object. */
export function readJson(request) {
  return text(request)
    .then(JSON.parse)
    .catch(() => ({}));
}
