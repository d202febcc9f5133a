/** Answers a `Range` header, as in RFC 9110, section 14. */
import type { HttpRequest, HttpResponse } from '../../../foundation/ports/index.js';
import { failureResponse } from './responses.js';

const ONE_RANGE = /^bytes=[ \t,]*(?:(\d+)-(\d*)|-(\d+))[ \t,]*$/i;

/**
 * Cuts a response down to the requested range. HTTP allows a server to send the whole body instead, which it does for
 * several ranges, a malformed range, or an empty body.
 */
export function rangeOf(
  request: Pick<HttpRequest, 'header'>,
  whole: HttpResponse & { readonly body: Uint8Array; readonly headers: { readonly etag: string } },
): HttpResponse {
  const { body, headers } = whole;
  const { length } = body;
  const [range, from, to, suffix] = ONE_RANGE.exec(request.header('range')) ?? [];
  if (range === undefined || length === 0 || !['', headers.etag].includes(request.header('if-range')))
    return whole;
  const first = suffix === undefined ? Number(from) : Math.max(0, length - Number(suffix));
  const wantedLast = Number(to || Infinity);
  if (wantedLast < first) return whole;
  if (first >= length)
    return failureResponse(
      { code: 'RANGE_NOT_SATISFIABLE', message: `the range has none of the value's ${length} bytes` },
      { ...headers, 'content-range': `bytes */${length}` },
    );
  const last = Math.min(wantedLast, length - 1);
  return {
    ...whole,
    status: 206,
    body: body.subarray(first, last + 1),
    headers: { ...headers, 'content-range': `bytes ${first}-${last}/${length}` },
  };
}
