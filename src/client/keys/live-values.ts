/**
 * Decides whether a stored entry counts as a value. These entries count as missing: a lease that marks a key as being
 * loaded, a cached miss, a stale value, and a value with an invalidated tag. The client's own methods and its
 * namespaces share this rule, so they agree on which keys are missing.
 */
import { decodeUtf8, EMPTY_BYTES } from '../../foundation/base/index.js';
import { decodeEntry, EntryKind, hasEnvelope, type StoredEntry } from '../../foundation/cache-codec/index.js';
import type { Call, ReplyReader } from '../calls/call.js';
import { sharedDeadlineIfGiven } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions, ReadOptions } from '../client-options.js';
import { evaluateNow } from '../evaluate-now.js';
import { checkKey, type Key } from '../keys-and-values.js';
import { readCall } from './operations.js';
import { TagCheck } from './tag-check.js';
import type { TagState } from './tags.js';
import { isBytesForm, unreadable, type ValueForm } from '../value-forms.js';
import { keepLent } from '../lent-bytes.js';

export interface EntryState {
  /**
   * - `stale`: The value is past its TTL, but is still stored so that a cache can serve it while reloading it.
   * - `soft`: One of its tags was soft-invalidated.
   * - `missing`: One of its tags was invalidated.
   */
  readonly state: 'fresh' | 'stale' | 'soft' | 'missing';
  /** Time until the value becomes stale. It is negative after that, and Infinity without a TTL. */
  readonly freshMs: number;
}

export function entryStateOf(
  entry: StoredEntry,
  ttlMs: number | null,
  tags: readonly TagState[],
): EntryState {
  if (tags.some(({ state }) => state === 'hard')) return { state: 'missing', freshMs: 0 };
  const freshMs = Math.min((ttlMs ?? Infinity) - entry.staleMs, ...tags.map((tag) => tag.ttlMs));
  const state = freshMs <= 0 ? 'stale' : tags.some(({ state }) => state === 'soft') ? 'soft' : 'fresh';
  return { state, freshMs };
}

/**
 * Turns what a read found into the caller's result. `version` is the key's version, even if the key counts as missing.
 */
export interface LiveReader<T> {
  /**
   * A reader that has this keeps no view of an entry's bytes, so they aren't kept for it. Its `enveloped` is called
   * before the value's tags are checked, and this then corrects the result, because a tag may end the value's life earlier.
   */
  withFreshMs?(result: T, freshMs: number): T;
  missing(version: number): T;
  /**
   * Called for a value without an envelope (the SDK's header with metadata such as tags). `bytes` is a view that is
   * valid only during this call, unless `isOwned` is true.
   */
  bare(bytes: Uint8Array, version: number, freshMs: number, isOwned: boolean): T;
  enveloped(entry: StoredEntry, version: number, freshMs: number): T;
}

/** A result that has to wait for the check of the value's tags. */
export class Deferred<T> {
  constructor(readonly finish: () => Promise<T>) {}
}

type LiveOptions = ReadOptions & { readonly as?: ValueForm | undefined };

/** Builds a read whose promise resolves to the reader's result. Throws INVALID_ARGUMENT. */
export function liveCall<T>(
  deps: ClientDeps,
  key: Key,
  options: LiveOptions | undefined,
  reader: LiveReader<T>,
): Call<T> {
  // The cast is safe because a promise that resolves to another promise takes on its result. `startSoon` runs the tag
  // check outside of the dispatcher's callback.
  return deferredCall(deps, key, options, reader, startSoon) as Call<T>;
}

function startSoon<T>(finish: () => Promise<T>): Promise<T> {
  return Promise.resolve().then(finish);
}

/** Like `liveCall`, but `defer` decides when a value's tags are checked. */
export function deferredCall<T, Later>(
  deps: ClientDeps,
  key: Key,
  options: LiveOptions | undefined,
  reader: LiveReader<T>,
  defer: (finish: () => Promise<T>) => Later,
): Call<T | Later> {
  if (options?.as === 'raw' || !hasKnownTags(deps, key))
    return liveCallWith(key, options, replyReaderOf(deps, options, reader, defer, null));
  const check = new TagCheck(deps, textOf(key), { ...options, ...remainingOf(deps, options) });
  const call = liveCallWith(key, options, replyReaderOf(deps, options, reader, defer, check));
  // A batch builds its calls while it submits them, and no other call may start meanwhile.
  void Promise.resolve().then(() => call.isSettled || check.start());
  return call;
}

/** Whether this client has seen tags on the key's value. Its read then can't use a `sharedReplyReader`. */
export function hasKnownTags({ knownTags }: ClientDeps, key: Key): boolean {
  return !knownTags.isEmpty && knownTags.of(textOf(checkKey(key, 'key'))) !== undefined;
}

function textOf(key: Key): string {
  return typeof key === 'string' ? key : decodeUtf8(key);
}

function remainingOf(deps: ClientDeps, options: LiveOptions | undefined): CallOptions | null {
  return options?.deadline === undefined ? null : sharedDeadlineIfGiven(deps, options);
}

/** Returns a reader for `liveCallWith`. Calls whose only option is `as` can share it. */
export function sharedReplyReader<T>(
  deps: ClientDeps,
  as: ValueForm | undefined,
  reader: LiveReader<T>,
): ReplyReader<T> {
  return replyReaderOf(deps, { as }, reader, startSoon, null) as ReplyReader<T>;
}

export function liveCallWith<T>(key: Key, options: LiveOptions | undefined, read: ReplyReader<T>): Call<T> {
  const call = readCall(key, options, read);
  call.returnsBytes = isBytesForm(options?.as);
  call.withMeta = true;
  return call;
}

/** `started` is the check of the tags that the key's value had when this client last saw it. */
export function replyReaderOf<T, Later>(
  deps: ClientDeps,
  options: LiveOptions | undefined,
  reader: LiveReader<T>,
  defer: (finish: () => Promise<T>) => Later,
  started: TagCheck | null,
): ReplyReader<T | Later> {
  const remaining = remainingOf(deps, options);
  return ({ found, bytes, valueStart, valueEnd, version, ttlMs, isOwned = false }, key = EMPTY_BYTES) => {
    // If the value still has tags, they are noted again below.
    if (started !== null) deps.knownTags.forget(decodeUtf8(key));
    if (!found) return reader.missing(0);
    const stored = bytes.subarray(valueStart, valueEnd);
    if (!hasEnvelope(stored) || options?.as === 'raw')
      return reader.bare(stored, version, ttlMs || Infinity, isOwned);
    const entry = parseEntry(reader.withFreshMs ? stored : keepLent(stored));
    if (entry.kind !== EntryKind.value) return reader.missing(version);
    const early =
      entry.tags.length > 0 && reader.withFreshMs && evaluateNow(() => reader.enveloped(entry, version, 0));
    const resultOf = (tags: readonly TagState[]): T => {
      const { state, freshMs } = entryStateOf(entry, ttlMs || null, tags);
      if (state !== 'fresh') return reader.missing(version);
      return early && reader.withFreshMs
        ? reader.withFreshMs(early(), freshMs)
        : reader.enveloped(entry, version, freshMs);
    };
    if (entry.tags.length === 0) return resultOf([]);
    return defer(async () => {
      const check = started ?? new TagCheck(deps, decodeUtf8(key), { ...options, ...remaining });
      return resultOf(await check.statesOf(entry.tags, version));
    });
  };
}

/** Throws WRONG_TYPE for a corrupt envelope. */
export function parseEntry(bytes: Uint8Array): StoredEntry {
  try {
    return decodeEntry(bytes);
  } catch (cause) {
    throw unreadable(cause);
  }
}

/** Converts the time until a value is stale to the `ttlMs` of a public `Entry`. */
export function ttlOf(freshMs: number): number | null {
  return freshMs === Infinity ? null : Math.max(0, Math.floor(freshMs));
}
