/**
 * The conditions of a request, as in RFC 9110, section 13. Nothing here has a modification date, so the conditions on
 * dates are ignored, as that section requires.
 */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';
import type { HttpRequest, HttpResponse } from '../../../foundation/ports/index.js';
import { invalidArgument } from './request-values.js';
import { failureResponse } from './responses.js';

/** A list of entity tags, which may have empty members. A tag may contain commas. */
const TAG_LIST = /^[ \t,]*(?:(?:W\/)?"[!#-~\x80-\xff]*"(?:[ \t]*,[ \t,]*|$))*$/;
const TAG = /(?:W\/)?"[^"]*"/g;

export const NOT_MODIFIED: HttpResponse = { status: 304, contentType: '', body: EMPTY_BYTES };

/** The tags of a header, `*` for any tag, or null if the request doesn't have the header. */
type Tags = readonly string[] | '*' | null;

export class Preconditions {
  readonly match: Tags;
  readonly noneMatch: Tags;
  private readonly isRead: boolean;

  /** Throws if a header is malformed, because ignoring it would make the request unconditional. */
  constructor(request: Pick<HttpRequest, 'method' | 'header'>) {
    this.isRead = request.method === 'GET' || request.method === 'HEAD';
    const noneMatch = request.header('if-none-match');
    this.match = tagsOf('If-Match', request.header('if-match'));
    // For a read, this header only saves a transfer, so the read goes ahead without it.
    this.noneMatch = this.isRead && !isWellFormed(noneMatch) ? null : tagsOf('If-None-Match', noneMatch);
  }

  /**
   * Returns the response for a condition that isn't met, or null if the request may proceed. `etag` is null if the
   * resource doesn't exist, and '' if it has no ETag. `subject` names the resource in the error.
   */
  unmet(subject: string, etag: string | null): HttpResponse | null {
    const { match, noneMatch } = this;
    const failed = (state: string): HttpResponse =>
      failureResponse({ code: 'CONDITION_FAILED', message: `${subject} ${state}` });
    if (etag === null) return match === null ? null : failed('does not exist');
    // A weak tag never satisfies If-Match, but it does count in If-None-Match.
    if (match !== null && match !== '*' && !match.includes(etag))
      return failed(etag === '' ? 'has no ETag for If-Match' : 'has another version than If-Match requires');
    if (noneMatch !== '*' && !noneMatch?.some((tag) => tag === etag || tag === `W/${etag}`)) return null;
    if (this.isRead) return NOT_MODIFIED;
    return failed(noneMatch === '*' ? 'exists' : 'has a version that If-None-Match excludes');
  }
}

function isWellFormed(value: string): boolean {
  return value === '*' || TAG_LIST.test(value);
}

function tagsOf(header: string, value: string): Tags {
  if (!isWellFormed(value))
    throw invalidArgument(`${header}: expected *, or ETags with their double quotes, such as "17"`);
  if (value === '') return null;
  return value === '*' ? value : (value.match(TAG) ?? []);
}
