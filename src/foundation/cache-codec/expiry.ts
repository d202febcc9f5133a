/**
 * Encodes the protobuf `Expiry` message, which wraps a oneof so that a TTL of 0 is distinct from no TTL. It is used by
 * unary calls and by batched operations.
 */
import { assert } from '../base/index.js';
import {
  messageType,
  putVarint,
  varintBytes,
  WireType,
  type Draft,
  type MessageType,
  type WireReader,
  type WireWriter,
} from '../base/protobuf/index.js';

/**
 * `ttl` is in milliseconds from now, and `at` is in milliseconds since the epoch. The numbers are the oneof's field
 * numbers, and the command encoding uses them too.
 */
export const CacheExpiryKind = { none: 0, ttl: 1, at: 2 } as const;
export type CacheExpiryKind = (typeof CacheExpiryKind)[keyof typeof CacheExpiryKind];

/** When a key expires. `ms` is 0 if the kind is `none`. */
export interface Expiry {
  readonly kind: CacheExpiryKind;
  readonly ms: number;
}

export const NO_EXPIRY: Expiry = Object.freeze({ kind: CacheExpiryKind.none, ms: 0 });

/** Returns the encoded length of an expiry field whose tag takes one byte, or 0 for `none`. */
export function expiryFieldBytes(kind: CacheExpiryKind, ms: number): number {
  return kind === CacheExpiryKind.none ? 0 : 3 + varintBytes(ms); // two tags and a length
}

/** Writes the field at `at`, where there must be enough space. The oneof's field number equals the kind. */
export function putExpiryField(
  target: Uint8Array,
  at: number,
  tag: number,
  kind: CacheExpiryKind,
  ms: number,
): number {
  if (kind === CacheExpiryKind.none) return at;
  if (!(Number.isSafeInteger(ms) && ms >= 0)) assert(false, `${ms} is not a valid expiration time`);
  target[at] = tag;
  target[at + 1] = 1 + varintBytes(ms);
  target[at + 2] = kind * 8 + WireType.varint;
  return putVarint(target, at + 3, ms); // write 0 too, because it differs from no expiry
}

/** The fields that `readExpiry` fills in. If the oneof is set more than once, the last value wins. */
export interface ExpirySlots {
  expiryKind: CacheExpiryKind;
  expiryMs: number;
}

const TTL_TAG = CacheExpiryKind.ttl * 8 + WireType.varint;
const AT_TAG = CacheExpiryKind.at * 8 + WireType.varint;

/** Reads an `Expiry` message whose field tag has already been read. */
export function readExpiry(r: WireReader, into: ExpirySlots): void {
  const outerEnd = r.enter();
  while (!r.atEnd) {
    const tag = r.tag();
    if (tag === TTL_TAG || tag === AT_TAG) {
      into.expiryMs = r.uint64();
      into.expiryKind = tag === TTL_TAG ? CacheExpiryKind.ttl : CacheExpiryKind.at;
    } else r.skipUnknown(tag, CacheExpiryKind.at);
  }
  r.leave(outerEnd);
}

export const EXPIRY: MessageType<Expiry> = messageType({
  create: (): Expiry => ({ ...NO_EXPIRY }),
  readField(expiry: Draft<Expiry>, r: WireReader, tag: number) {
    if (tag !== TTL_TAG && tag !== AT_TAG) return r.skipUnknown(tag, CacheExpiryKind.at);
    expiry.ms = r.uint64();
    expiry.kind = tag === TTL_TAG ? CacheExpiryKind.ttl : CacheExpiryKind.at;
  },
  writeFields(w: WireWriter, { kind = CacheExpiryKind.none, ms = 0 }: Partial<Expiry>) {
    if (kind !== CacheExpiryKind.none) w.tag(kind, WireType.varint).uint64(ms);
  },
});
