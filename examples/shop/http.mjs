// The little of a web framework that the shop needs.
import { once } from 'node:events';
import { text } from 'node:stream/consumers';

/** Returns the server's address. With port 0 it takes a free one. */
export async function listen(server, port) {
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

/** A body that is missing or broken counts as empty. */
export function readJson(request) {
  return text(request)
    .then(JSON.parse)
    .catch(() => ({}));
}
