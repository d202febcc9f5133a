/**
 * Tags let one write invalidate many cached entries (docs/decisions/0049-namespaces.md). Each tag has one key, its
 * marker, which holds a random number called the tag's generation. An entry stores the generation that the tag had
 * before the entry's value was loaded. The entry is valid only while the marker still has that generation. The marker's
 * name depends only on the tag, so splits and merges don't affect it.
 *
 * A hard invalidation deletes the marker, and a soft invalidation adds 1 to it. A marker that expires, is evicted, or
 * holds anything but a number also invalidates its entries, which is always safe.
 */
import { encodeUtf8 } from '../../foundation/base/index.js';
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
} from './operations.js';

export const MARKER_PREFIX = 'quorate:tag:';
/**
 * Each soft invalidation adds 1 to the marker. So a marker that is ahead of an entry's generation by less than this
 * counts as soft-invalidated. Any other difference means that the marker was recreated with a new random generation.
 */
const SOFT_STEPS_MAX = 2n ** 20n;
/** The TTL of a marker that a soft invalidation has to create. */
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

/**
 * Returns the tags' current generations, and makes sure that their markers live for at least `ttlMs`. For `isOptional`, see
 * `Call.asOptional`.
 */
export async function takeGenerations(
  deps: ClientDeps,
  tags: readonly string[],
  ttlMs: number,
  options: CallOptions,
  isOptional = false,
): Promise<StoredTag[]> {
  if (tags.length === 0) return [];
  const run = <T>(call: Call<T>): Promise<T> =>
    deps.runner.run('tag', options, () => (isOptional ? call.asOptional() : call));
  // Use twice the required TTL, so that most entries find a marker that doesn't need extending.
  const expiry = ttlMs === Infinity ? {} : { ttl: Math.ceil(2 * ttlMs) };
  const take = async (name: string): Promise<StoredTag> => {
    const marker = encodeUtf8(markerKey(name));
    for (;;) {
      const found = await run(readWithMetaCall(marker, undefined, readString));
      const present = found && generationOf(found.value);
      if (found !== null && present !== null) {
        const isShort = (found.ttlMs ?? Infinity) < ttlMs;
        if (isShort)
          await run(expiry.ttl === undefined ? persistCall(marker) : touchCall(marker, expiry.ttl));
        return { name, generation: present };
      }
      const generation = drawGeneration(deps);
      const { applied } = await run(
        compareAndSetCall(marker, found?.version ?? 0, String(generation), expiry),
      );
      if (applied) return { name, generation };
    }
  };
  return Promise.all(tags.map(take));
}

/** Compares an entry's generation with its marker's. */
export async function checkTag(
  { runner }: ClientDeps,
  marker: string,
  { generation }: StoredTag,
  options: ReadOptions,
): Promise<TagState> {
  const found = await runner.run('tag', options, () => readWithMetaCall(marker, options, readString));
  const present = found && generationOf(found.value);
  if (found === null || present === null) return { state: 'hard', ttlMs: 0 };
  const steps = present - BigInt(generation);
  const state = steps === 0n ? 'valid' : steps > 0n && steps < SOFT_STEPS_MAX ? 'soft' : 'hard';
  return { state, ttlMs: found.ttlMs ?? Infinity };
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
    isSoft ? countCall(marker, 1, UNUSED_MARKER_MS, String(drawGeneration(deps))) : deleteCall(marker);
  await deps.runner.run('invalidateTag', options, write).finally(() => onEnded(marker));
}

/** Returns a new generation, which consists of 62 random bits. */
function drawGeneration({ entropy }: ClientDeps): bigint {
  return (BigInt(entropy.u32() >>> 2) << 32n) + BigInt(entropy.u32());
}

function generationOf(text: string): bigint | null {
  return /^[0-9]{1,19}$/.test(text) && BigInt(text) < 2n ** 63n ? BigInt(text) : null;
}
