/** A web server on a free port, for testing libraries that run inside a web server. */
import { createServer } from 'node:http';
import { once } from 'node:events';

/** Serves requests with `handler`. */
export function serve(handler) {
  const server = createServer(handler).listen(0, '127.0.0.1');
  const listening = once(server, 'listening');
  return {
    async url() {
      if (!server.listening) await listening;
      return `http://127.0.0.1:${server.address().port}/`;
    },
    close() {
      server.close();
      server.closeAllConnections();
    },
  };
}
