/**
 * Tags let one write invalidate many cached entries (docs/design/clients.md#tags). Each tag has one key, its
 * marker, which holds a random number called the tag's generation. An entry stores the generation that the tag had
 * before the entry's value was loaded. The entry is valid only while the marker still has that generation. The marker's
 * name depends only on the tag, so splits and merges don't affect it.
 *
 * A hard invalidation deletes the marker, and a soft invalidation adds 1 to it. A marker that expires, is evicted, or
 * holds anything but a number also invalidates its entries, which is always safe. So the number also tells the
 * cluster whether it may evict the marker, which it may only if it may evict all of the tag's values
 * (docs/design/memory.md#markers-of-tags).
 */
import {
  encodeUtf8,
  FLAG_WAIT_MS,
  isFlagTtl,
  MARKER_DIGITS,
  MARKER_PREFIX,
  PROTECTED_MARKER_DIGIT,
  QuorateError,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { StoredTag } from '../../foundation/cache-codec/index.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, type CallOptions, type ReadOptions } from '../client-options.js';
import { readName, checkOptions, readFlag } from '../arguments.js';
import type { Call } from '../calls/call.js';
import {
  compareAndSetCall,
  countCall,
  deleteCall,
  persistCall,
  readString,
  readWithMetaCall,
  touchCall,
  transactionCall,
} from './operations.js';

const PROTECTED_FROM = BigInt(PROTECTED_MARKER_DIGIT) * 10n ** BigInt(MARKER_DIGITS - 1);
/**
 * An evictable marker holds its generation minus this, which is a negative number with as many digits. The SDK of 0.1.0
 * can increment it, but replaces it before it stores a value, which might be a protected one.
 */
const EVICTABLE_OFFSET = 2n * PROTECTED_FROM;
/** If a rule caps a marker's TTL, all writers extend it. They would otherwise keep failing each other's comparisons. */
const COMPARED_EXTENSIONS_MAX = 4;
/**
 * Each soft invalidation adds 1 to the marker. So a marker that is ahead of an entry's generation by less than this
 * counts as soft-invalidated. Any other difference means that the marker was recreated with a new random generation.
 */
const SOFT_STEPS_MAX = 2n ** 20n;
/** A soft invalidation can't increment a missing marker, so it briefly creates one that holds no generation. */
const UNUSED_MARKER = String(-(2 ** 40));
const UNUSED_MARKER_MS = 1000;

/** The options of `cache.invalidateTag`. */
export interface InvalidateOptions extends CallOptions {
  /**
   * Lets `getOrLoad` keep returning the old values while it reloads them. Default false, which hides the old values
   * immediately.
   */
  readonly soft?: boolean;
}

export interface TagState {
  readonly state: 'valid' | 'soft' | 'hard';
  /** The marker's TTL, or Infinity if it has none. */
  readonly ttlMs: number;
}

export interface Marker {
  readonly generation: bigint;
  /** Infinity if the marker doesn't expire. */
  readonly ttlMs: number;
}

export function markerKey(tag: string): string {
  return MARKER_PREFIX + tag;
}

/**
 * Returns the key prefix that a near cache watches to see changes to this marker. A user may lack permission to watch
 * all markers, so the prefix is narrower where possible. For example, in a namespace with the prefix `shop:eu:`:
 *
 *   tag            result
 *   shop:eu:sale   quorate:tag:shop:eu:   the tag starts with the namespace's prefix, so that prefix is kept
 *   user:7:cart    quorate:tag:user:      any other tag is kept up to and including its first colon
 *   sale           quorate:tag:           the tag has no colon, so all markers are watched
 */
export function markerScopeOf(marker: string, namespacePrefix: string): string {
  const own = MARKER_PREFIX + namespacePrefix;
  if (marker.startsWith(own)) return own;
  return marker.slice(0, marker.indexOf(':', MARKER_PREFIX.length) + 1) || MARKER_PREFIX;
}

/** The value that is about to be stored with some tags. */
export interface TaggedValue {
  /** The whole key. */
  readonly key: string;
  /** How long the markers must live. */
  readonly ttlMs: number;
}

export interface TakenMarkers {
  readonly tags: StoredTag[];
  /** None of the markers expires before this time, unless a rule caps its TTL. */
  readonly lastUntil: MonoMs;
  /** When they were asked for, on the client's `ageClock`. */
  readonly takenAt: number;
}

/**
 * Returns the tags' current generations, and makes sure that their markers last as long as the value. For `isOptional`,
 * see `Call.asOptional`.
 */
export async function takeGenerations(
  deps: ClientDeps,
  tags: readonly string[],
  value: TaggedValue,
  options: CallOptions,
  isOptional = false,
): Promise<StoredTag[]> {
  if (tags.length === 0) return [];
  return (await takeMarkers(deps, tags, value, value.ttlMs, options, isOptional)).tags;
}

/**
 * Like `takeGenerations`, for a value that may never be stored: the markers only have to last for `forMs`. An evictable
 * marker gets the value's lifetime anyway. It can't fill the cluster, and extending it later would count as a use, so
 * LFU would keep it longer than its value.
 */
export async function takeMarkers(
  deps: ClientDeps,
  tags: readonly string[],
  value: TaggedValue,
  forMs: number,
  options: CallOptions,
  isOptional: boolean,
): Promise<TakenMarkers> {
  const askedAt = deps.clock.monoMs();
  const takenAt = deps.ageClock.nowMs();
  let shortestMs = Infinity;
  const run = <T>(call: Call<T>): Promise<T> =>
    deps.runner.run('tag', options, () => (isOptional ? call.asOptional() : call));
  const take = async (name: string): Promise<StoredTag> => {
    const key = encodeUtf8(markerKey(name));
    for (let attempt = 0; ; attempt++) {
      const found = await run(readWithMetaCall(key, undefined, readString));
      const version = found?.version ?? 0;
      const { number, generation, present, isShort, expiry } = markerNeededFor(deps, value, forMs, found);
      if (number !== present) {
        const write = compareAndSetCall(key, version, String(number), isShort ? expiry : { keepTtl: true });
        if (!(await run(write)).applied) continue;
      } else if (isShort) {
        const extend = expiry.ttl === undefined ? persistCall(key) : touchCall(key, expiry.ttl);
        // The comparison keeps this from shortening a TTL that another writer has just extended.
        const unchanged = attempt < COMPARED_EXTENSIONS_MAX ? [{ key, version }] : [];
        if (!(await run(transactionCall(unchanged, [extend]))).applied) continue;
      }
      shortestMs = Math.min(shortestMs, (isShort ? expiry.ttl : found?.ttlMs) ?? Infinity);
      return { name, generation };
    }
  };
  const taken = await Promise.all(tags.map(take));
  return { tags: taken, lastUntil: askedAt + shortestMs, takenAt };
}

/** What a marker has to hold for a value. If `isShort`, it also needs `expiry`. `present` is the number that it holds now. */
export function markerNeededFor(
  deps: ClientDeps,
  value: TaggedValue,
  forMs: number,
  found: { readonly value: string; readonly ttlMs?: number | null } | null,
): {
  number: bigint;
  generation: bigint;
  present: bigint | null;
  isShort: boolean;
  expiry: { ttl?: number };
} {
  const present = found && numberOf(found.value);
  const number = numberFor(deps, value, present);
  // Removing a sweep's flag tells it that the tag is in use.
  const isFlagged = present !== null && isFlagTtl(found?.ttlMs ?? 0);
  const neededMs = isFlagged ? Infinity : number < 0n ? Math.max(value.ttlMs, forMs) : forMs;
  const isShort = present === null || (found?.ttlMs ?? Infinity) < neededMs;
  // Use twice the required TTL, so that most entries find a marker that doesn't need extending.
  const expiry = neededMs === Infinity ? {} : { ttl: Math.ceil(2 * neededMs) };
  return { number, generation: generationOf(number), present, isShort, expiry };
}

/** Whether a sweep could overlook a value that is stored with these markers now. */
export function isTooLateFor({ ageClock }: ClientDeps, { tags, takenAt }: TakenMarkers): boolean {
  return tags.length > 0 && ageClock.nowMs() - takenAt > FLAG_WAIT_MS / 2;
}

/** Takes the markers of a value again after its write was slow. Rejects with INCOMPLETE if the value may be lost. */
export async function confirmMarkers(
  deps: ClientDeps,
  { tags }: TakenMarkers,
  value: TaggedValue,
): Promise<void> {
  const lost = (cause?: unknown): QuorateError =>
    new QuorateError(
      'INCOMPLETE',
      'the value was stored, but that took so long that one of its tags may have been removed meanwhile',
      {},
      { cause },
    );
  const names = tags.map(({ name }) => name);
  const current = await takeGenerations(deps, names, value, {}).catch((error: unknown) => {
    throw lost(error);
  });
  for (const [i, { generation }] of current.entries()) {
    const marker = { generation: BigInt(generation), ttlMs: value.ttlMs };
    if (tagStateOf(marker, tags[i] as StoredTag).state === 'hard') throw lost();
  }
}

/** Returns null if the marker is missing, or holds no generation. */
export async function readMarker(
  { runner }: ClientDeps,
  marker: string,
  options: ReadOptions,
): Promise<Marker | null> {
  const found = await runner.run('tag', options, () => readWithMetaCall(marker, options, readString));
  const generation = found && generationIn(found.value);
  const ttlMs = found?.ttlMs ?? Infinity;
  return generation === null ? null : { generation, ttlMs: isFlagTtl(ttlMs) ? Infinity : ttlMs };
}

/** Returns null if a marker with this text holds no generation. */
export function generationIn(text: string): bigint | null {
  const number = numberOf(text);
  return number === null ? null : generationOf(number);
}

export async function checkTag(
  deps: ClientDeps,
  marker: string,
  tag: StoredTag,
  options: ReadOptions,
): Promise<TagState> {
  return tagStateOf(await readMarker(deps, marker, options), tag);
}

/** Compares an entry's generation with its marker's. */
export function tagStateOf(marker: Marker | null, { generation }: StoredTag): TagState {
  if (marker === null) return { state: 'hard', ttlMs: 0 };
  const steps = marker.generation - BigInt(generation);
  const state = steps === 0n ? 'valid' : steps > 0n && steps < SOFT_STEPS_MAX ? 'soft' : 'hard';
  return { state, ttlMs: marker.ttlMs };
}

/**
 * Invalidates a tag by deleting or incrementing its marker. `onEnded` is called with the marker when that write
 * finishes, whether or not it succeeded.
 */
export async function invalidateTag(
  deps: ClientDeps,
  tag: string,
  options: InvalidateOptions | undefined,
  onEnded: (marker: string) => void,
): Promise<void> {
  const marker = markerKey(readName('tag', tag));
  checkOptions(options, [...CALL_OPTIONS, 'soft']);
  const isSoft = readFlag('soft', options?.soft, false);
  const write = (): Call<unknown> =>
    isSoft ? countCall(marker, 1, UNUSED_MARKER_MS, UNUSED_MARKER) : deleteCall(marker);
  await deps.runner.run('invalidateTag', options, write).finally(() => onEnded(marker));
}

/**
 * Returns the number that a marker has to hold for this value, given the one that it holds. Only a negative number is
 * ever changed, because the SDK of 0.1.0 may have stored values under any other.
 */
function numberFor({ dispatcher, entropy }: ClientDeps, value: TaggedValue, present: bigint | null): bigint {
  const keys = dispatcher.routes.evictedPrefixes.findLast(({ prefix }) => value.key.startsWith(prefix));
  const isProtected = keys !== undefined && !(value.ttlMs === Infinity ? keys.withoutTtl : keys.withTtl);
  if (present !== null) return isProtected ? generationOf(present) : present;
  const random = (BigInt(entropy.u32() >>> 2) << 32n) + BigInt(entropy.u32());
  if (keys === undefined) return random;
  // 59 bits leave room for any number of soft invalidations below the next first digit.
  const generation = PROTECTED_FROM + (random >> 3n);
  return isProtected ? generation : generation - EVICTABLE_OFFSET;
}

/** Entries store this, so protecting a marker keeps its values valid. */
function generationOf(number: bigint): bigint {
  return number < 0n ? number + EVICTABLE_OFFSET : number;
}

/** Returns null if a marker with this text holds no generation. */
function numberOf(text: string): bigint | null {
  if (!/^(?:[0-9]{1,19}|-[56][0-9]{18})$/.test(text)) return null;
  const number = BigInt(text);
  return number < 2n ** 63n ? number : null;
}
