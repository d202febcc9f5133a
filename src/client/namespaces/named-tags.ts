/**
 * A read that names a tag can't use a value that was stored without it, because nothing shows whether the tag has been
 * invalidated since. The value that replaces it keeps its tags too. Otherwise two releases that name different tags
 * would replace each other's values forever.
 *
 * Such a value is still present, so a write that depends on the present value never takes it for absent.
 */
import { QuorateError } from '../../foundation/base/index.js';
import type { Lookup } from './lookup.js';
import { TAGS_MAX } from './namespace-options.js';
import { NO_VALUE, type StoredTag } from './value-coder.js';

/** Enough for all tags of two releases. */
const STORED_TAGS_MAX = 2 * TAGS_MAX;
/** A tag takes this much in an envelope beside its name, and each character of the name up to 3 bytes. */
const TAG_BYTES = 16;
/** What `TAGS_MAX` tags with the longest names take, which keeps an envelope within `ENVELOPE_BYTES_MAX`. */
const STORED_TAG_BYTES_MAX = TAGS_MAX * (TAG_BYTES + 3 * 256);

export function hasTags(stored: readonly StoredTag[], named: readonly string[]): boolean {
  for (let i = 0; i < named.length; i++) {
    let at = 0;
    while (at < stored.length && (stored[at] as StoredTag).name !== named[i]) at++;
    if (at === stored.length) return false;
  }
  return true;
}

/** Returns what a read that names these tags sees. */
export function naming(seen: Lookup, named: readonly string[]): Lookup {
  if (seen.state === 'missing' || seen.state === 'loading' || hasTags(seen.tags, named)) return seen;
  return {
    ...seen,
    state: 'missing',
    value: NO_VALUE,
    freshMs: 0,
    bytes: 0,
    live: null,
    lacksTag: true,
    hidesValue: seen.live !== null,
  };
}

/** For a write that is based on a read which couldn't return the key's value. */
export function valueLacksTag(): QuorateError {
  return new QuorateError(
    'WRONG_TYPE',
    "the key has a value that was stored without one of the namespace's tags, so it may be outdated; nothing was written. " +
      'Replace the value with set() or getOrLoad(), delete it, or use a namespace without that tag',
  );
}

/** Returns the tags for the value that replaces `seen`: its own, and as many of the old ones as it must and can keep. */
export function withKeptTags(own: readonly string[], seen: Lookup): readonly string[] {
  if (seen.lacksTag !== true) return own;
  let bytes = 0;
  return [...new Set([...own, ...seen.tags.map(({ name }) => name)])].filter(
    (name, i) => (bytes += TAG_BYTES + 3 * name.length) <= STORED_TAG_BYTES_MAX && i < STORED_TAGS_MAX,
  );
}
