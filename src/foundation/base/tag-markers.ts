/**
 * The keys and values by which the server recognizes the markers of the SDK's tags
 * (docs/design/memory.md#markers-of-tags). This affects what is evicted, so changing it needs a new cluster version.
 */
import { encodeUtf8 } from './utf8.js';
import { concatBytes } from './bytes.js';
import { MalformedMessage, WireReader } from './protobuf/wire-reader.js';

export const MARKER_PREFIX = 'quorate:tag:';
/**
 * A marker holds a decimal number. If it has 19 digits, a minus sign says that all values with the tag may be evicted,
 * and a first digit of 6 that some are protected. Any other marker is an ordinary key.
 */
export const MARKER_DIGITS = 19;
export const PROTECTED_MARKER_DIGIT = 6;

/**
 * The TTL with which a sweep flags a marker whose values seem to be gone (client/tag-sweep.ts). What is missing
 * from it tells how long ago that was.
 */
export const FLAG_TTL_MS = 1000 * 365 * 86_400_000;
/** A sweep waits this long for the values whose writers read a marker just before it was flagged. */
export const FLAG_WAIT_MS = 30_000;

export function isFlagTtl(ttlMs: number): boolean {
  return ttlMs > FLAG_TTL_MS / 2 && ttlMs !== Infinity;
}

/** The limit on an envelope without its payload. The SDK's limits on tags and codec names keep it below this size. */
export const ENVELOPE_BYTES_MAX = 16 * 1024;

const PREFIX_BYTES = encodeUtf8(MARKER_PREFIX);
const ZERO = 0x30;
const MINUS = 0x2d;

export function isMarkerKey(bytes: Uint8Array, start: number, end: number): boolean {
  if (end - start <= PREFIX_BYTES.length) return false;
  for (let i = 0; i < PREFIX_BYTES.length; i++) if (bytes[start + i] !== PREFIX_BYTES[i]) return false;
  return true;
}

/** What a marker's value says about the values with its tag, or null if it says nothing. */
export function markerKindOf(
  bytes: Uint8Array,
  start: number,
  end: number,
): 'evictableTag' | 'protectedTag' | null {
  if (end - start === MARKER_DIGITS + 1) return bytes[start] === MINUS ? 'evictableTag' : null;
  return end - start === MARKER_DIGITS && bytes[start] === ZERO + PROTECTED_MARKER_DIGIT
    ? 'protectedTag'
    : null;
}

/** The protobuf tags of `StoredEntry.tags` and `StoredTag.name` (proto/quorate/v1/cache.proto). */
const ENTRY_TAGS = 0x2a;
const TAG_NAME = 0x0a;

/** The keys of the markers of a stored value's tags. If its envelope is damaged, these are the tags before the damage. */
export function markersOfValue(bytes: Uint8Array, start: number, end: number): Uint8Array[] {
  const markers: Uint8Array[] = [];
  if (end - start < 2 || bytes[start] !== 0xff || bytes[start + 1] !== 0x51) return markers;
  const r = new WireReader().reset(bytes, start + 2, Math.min(end, start + ENVELOPE_BYTES_MAX));
  try {
    while (!r.atEnd) {
      const field = r.tag();
      if (field >>> 3 > ENTRY_TAGS >>> 3) break;
      if (field !== ENTRY_TAGS) r.skip(field);
      else {
        const tag = new WireReader().reset(r.view());
        if (tag.tag() === TAG_NAME) markers.push(concatBytes([PREFIX_BYTES, tag.view()]));
      }
    }
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
  }
  return markers;
}

/** Whether the cluster may evict the keys with this prefix that have a TTL, and those that don't. */
export interface EvictedPrefix {
  readonly prefix: string;
  readonly withTtl: boolean;
  readonly withoutTtl: boolean;
}
