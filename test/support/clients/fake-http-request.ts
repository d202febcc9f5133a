/** A fake HTTP request that needs no socket. By default, it is a GET with no headers. */
import type { HttpRequest } from '../../../src/foundation/ports/index.js';

export function fakeHttpRequest(
  given: Pick<HttpRequest, 'path' | 'caller'> & Partial<HttpRequest>,
  headers: Readonly<Record<string, string>> = {},
): HttpRequest {
  return {
    method: 'GET',
    query: '',
    header: (name) => headers[name] ?? '',
    setResponseHeader: () => undefined,
    readBody: (_bytesMax, done) => done(new Uint8Array(0)),
    openStream: () => ({ write: () => true, end: () => undefined, abort: () => undefined }),
    onAbandoned: () => undefined,
    ...given,
  };
}
