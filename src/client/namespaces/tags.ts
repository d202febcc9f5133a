/**
 * Tags (docs/decisions/0049-namespaces.md). In each shard that has entries with a tag, a key of its own, the marker, holds a random
 * number: the tag's generation. An entry remembers the generation from before its value was loaded, and counts only while the
 * marker still has it.
 *
 * A hard invalidation deletes the markers, and a soft one adds 1 to them. A marker that expires or is evicted invalidates its
 * entries, which is never wrong. So does one that holds anything else than a number.
 */
import { encodeUtf8, type Slot } from '../../base/index.js';
import type { ClientDeps } from '../client-deps.js';
import type { CallOptions, ReadOptions } from '../client-options.js';
import { checkOptions, readFlag } from '../arguments.js';
import { inOneCluster, shardSlots } from '../keys/all-shards.js';
import { hashTagOf } from '../keys-and-values.js';
import { CALL_OPTIONS } from '../keys/key-operations.js';
import { sharedDeadline } from '../calls/multi-step.js';
import type { Call } from '../calls/call.js';
import {
  compareAndSetCall,
  countCall,
  deleteCall,
  persistCall,
  readString,
  readWithMetaCall,
  touchCall,
} from '../keys/operations.js';
import { readName } from './namespace-options.js';
import type { StoredTag } from './value-coder.js';

export const MARKER_PREFIX = 'quorate:tag:';
/** A generation that is higher by less than this came from soft invalidations. Any other was drawn anew. */
const SOFT_STEPS_MAX = 2n ** 20n;
/** For the marker that a soft invalidation makes where there was none. */
const UNUSED_MARKER_MS = 1000;

export interface InvalidateOptions extends CallOptions {
  /** `getOrLoad` goes on returning the old values while it loads new ones. Default false: nobody gets them any more. */
  readonly soft?: boolean;
}

export interface TagState {
  readonly state: 'valid' | 'soft' | 'hard';
  /** The marker's time to live; Infinity without one. */
  readonly ttlMs: number;
}

/** A key of the client's own, in the shard that begins at this slot. */
export function ownKey(prefix: string, name: string, firstSlot: Slot): string {
  return prefix + name.replace(/[%{}]/g, encodeURIComponent) + hashTagOf(firstSlot);
}

/** The first slot of the key's shard. The shard map must be known. */
export function firstSlotOf({ dispatcher: { routes } }: ClientDeps, key: Uint8Array): Slot {
  const shard = routes.shardOfKey(key);
  return routes.shards.find(({ id }) => id === shard)?.firstSlot ?? 0;
}

export function markerKey(tag: string, firstSlot: Slot): string {
  return ownKey(MARKER_PREFIX, tag, firstSlot);
}

/**
 * The prefix under which a user most likely has the right to watch this marker: that of the namespace if the tag begins with it,
 * else the tag up to its first colon, else that of all markers.
 */
export function markerScopeOf(marker: string, namespacePrefix: string): string {
  const own = MARKER_PREFIX + namespacePrefix;
  if (marker.startsWith(own)) return own;
  return marker.slice(0, marker.indexOf(':', MARKER_PREFIX.length) + 1) || MARKER_PREFIX;
}

/** The present generations of the tags in the key's shard. Their markers live at least `ttlMs` from now on. */
export async function takeGenerations(
  deps: ClientDeps,
  key: Uint8Array,
  tags: readonly string[],
  ttlMs: number,
  options: CallOptions,
): Promise<StoredTag[]> {
  if (tags.length === 0) return [];
  await shardSlots(deps, options);
  const slot = firstSlotOf(deps, key);
  const run = <T>(call: Call<T>): Promise<T> => deps.runner.run('tag', options, () => call.asOptional());
  // Twice as long as needed, so that most entries find a marker that needs no write.
  const expiry = ttlMs === Infinity ? {} : { ttl: Math.ceil(2 * ttlMs) };
  const take = async (name: string): Promise<StoredTag> => {
    const marker = encodeUtf8(markerKey(name, slot));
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

/** Compares the generation that an entry has with that of its marker. */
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

/** One write in each shard. `onEnded` gets each marker once its write has ended, however it did. */
export async function invalidateTag(
  deps: ClientDeps,
  tag: string,
  options: InvalidateOptions | undefined,
  onEnded: (marker: string) => void,
): Promise<void> {
  readName('tag', tag);
  checkOptions(options, [...CALL_OPTIONS, 'soft']);
  const isSoft = readFlag('soft', options?.soft, false);
  const write = (marker: string): Call<unknown> =>
    isSoft ? countCall(marker, 1, UNUSED_MARKER_MS, String(drawGeneration(deps))) : deleteCall(marker);
  const call = sharedDeadline(deps, options);
  await inOneCluster(deps, call, async (slots) => {
    const markers = slots.map((slot) => markerKey(tag, slot));
    try {
      await deps.runner.runMany('invalidateTag', call, () => ({
        keys: markers,
        callOf: (index) => write(markers[index] as string),
      }));
    } finally {
      markers.forEach(onEnded);
    }
  });
}

/** 62 random bits. */
function drawGeneration({ entropy }: ClientDeps): bigint {
  return (BigInt(entropy.u32() >>> 2) << 32n) + BigInt(entropy.u32());
}

function generationOf(text: string): bigint | null {
  return /^[0-9]{1,19}$/.test(text) && BigInt(text) < 2n ** 63n ? BigInt(text) : null;
}
