/**
 * Reads when a stored hash's fields expire, without opening it (docs/design/data.md#field-expiry). The records
 * are described in types/members.ts. All functions accept items of any type.
 */
import { ByteWriter, EMPTY_BYTES, readU32, shiftExpiry } from '../../../foundation/base/index.js';
import { NO_BLOCK } from './blocks.js';
import { StringReader } from './compact-strings.js';
import type { StoredItem } from './item.js';
import { emptyRecordView } from './pages.js';
import { TreeReader, type Tree } from './tree.js';

/** `Item.type` of a hash in which a field has, or has had, an expiry. */
export const EXPIRING_HASH_TYPE = 6;
export const EXPIRY_BYTES = 8;
/** The trees of such a hash. */
export const FieldTree = { persistent: 0, byField: 1, byTime: 2 } as const;

/** 2^53 divided by the golden ratio. Its multiples stay far apart, modulo 2^53. */
const VERSION_STRIDE = 5_566_755_282_872_655n;

const reader = new TreeReader();
const record = emptyRecordView();
const field = new StringReader();
const sought = new ByteWriter(EXPIRY_BYTES);
/** The result of `seek`. `nextMs` is 0 if no other field has an expiry. */
const position = { expiredCount: 0, nextMs: 0 };

export function readExpiry(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at) * 2 ** 32 + readU32(bytes, at + 4);
}

function expiryAt(tree: Tree | undefined, rank: number): number {
  if (tree === undefined || tree.root === NO_BLOCK || rank === tree.count) return 0;
  reader.reset(tree).read(rank < 0 ? tree.count + rank : rank, record);
  const { bytes, start } = record;
  record.bytes = EMPTY_BYTES;
  return readExpiry(bytes, start);
}

/** The end of the packed record whose length is at `at`. */
function packedEndOf(bytes: Uint8Array, at: number): number {
  const first = bytes[at] as number;
  return at + (first < 128 ? 1 + first : 2 + (((first & 127) << 8) | (bytes[at + 1] as number)));
}

function shiftExpiryAt(w: ByteWriter, at: number, shiftMs: number): void {
  const expiryMs = shiftExpiry(readExpiry(w.buffer, at), shiftMs);
  w.putU32(at, Math.floor(expiryMs / 2 ** 32));
  w.putU32(at + 4, expiryMs >>> 0);
}

/** Moves the fields' expiries in the packed hash that the writer has from `start` on. */
export function shiftPackedFields(w: ByteWriter, start: number, shiftMs: number): void {
  for (let at = start; at < w.length;) {
    at = packedEndOf(w.buffer, at);
    shiftExpiryAt(w, at - EXPIRY_BYTES, shiftMs);
  }
}

/** Moves the expiry in the record of a `FieldTree` that the writer has from `start` on. */
export function shiftTreeField(w: ByteWriter, start: number, tree: number, shiftMs: number): void {
  if (tree === FieldTree.byTime) shiftExpiryAt(w, start, shiftMs);
  else if (tree === FieldTree.byField) shiftExpiryAt(w, w.length - EXPIRY_BYTES, shiftMs);
}

/** Finds the first field that outlives `timeMs`. */
function seek(
  { type, forest, valueBytes, valueStart, valueEnd }: StoredItem,
  timeMs: number,
): typeof position {
  position.expiredCount = position.nextMs = 0;
  if (type !== EXPIRING_HASH_TYPE) return position;
  if (forest !== null) {
    const tree = forest.trees[FieldTree.byTime];
    position.nextMs = expiryAt(tree, 0);
    if (position.nextMs === 0 || position.nextMs > timeMs) return position;
    sought.reset();
    sought.u64(Math.floor(timeMs) + 1);
    position.expiredCount = reader.rankOf(sought.buffer, 0, EXPIRY_BYTES);
    position.nextMs = expiryAt(tree, position.expiredCount);
    return position;
  }
  for (let at = valueStart; at < valueEnd; position.expiredCount++) {
    at = packedEndOf(valueBytes, at);
    const expiryMs = readExpiry(valueBytes, at - EXPIRY_BYTES);
    if (expiryMs !== 0 && expiryMs <= timeMs) continue;
    position.nextMs = expiryMs;
    break;
  }
  return position;
}

/** The earlier of two expiries, where 0 means never. */
function earlierOf(aMs: number, bMs: number): number {
  return aMs === 0 || (bMs !== 0 && bMs < aMs) ? bMs : aMs;
}

/** The number of fields that have expired at `timeMs`, but are still stored. */
export function expiredFieldCount(item: StoredItem, timeMs: number): number {
  return seek(item, timeMs).expiredCount;
}

/** Visits the first `count` fields, until `visit` returns false. At least that many must have expired. */
export function visitExpiredFields(
  { forest, valueBytes, valueStart }: StoredItem,
  count: number,
  visit: (bytes: Uint8Array, start: number, end: number) => boolean,
): void {
  if (forest === null) {
    for (let i = 0, at = valueStart; i < count; i++, at = packedEndOf(valueBytes, at)) {
      field.read(valueBytes, at + ((valueBytes[at] as number) < 128 ? 1 : 2));
      if (!visit(field.bytes, field.start, field.end)) break;
    }
    field.bytes = EMPTY_BYTES;
    return;
  }
  reader.reset(forest.trees[FieldTree.byTime] as Tree);
  for (let rank = 0; rank < count; rank++) {
    reader.read(rank, record);
    const { bytes } = record;
    const at = record.start + EXPIRY_BYTES + 4;
    const length = bytes[at] as number;
    const start = at + (length < 255 ? 1 : 5);
    if (!visit(bytes, start, start + (length < 255 ? length : readU32(bytes, at + 1)))) break;
  }
  record.bytes = EMPTY_BYTES;
}

/**
 * The key's expiry, or the first field expiry after `timeMs` if that is earlier. 0 means never. If the leader's clock
 * has passed this time, a read waits for the log's time, so that an expired field never returns.
 */
export function nextExpiryMsOf(item: StoredItem, timeMs: number): number {
  return earlierOf(item.expiryMs, seek(item, timeMs).nextMs);
}

/** When the item first has something to reap. 0 means never. */
export function dueMsOf(item: StoredItem): number {
  return item.type === EXPIRING_HASH_TYPE ? nextExpiryMsOf(item, 0) : item.expiryMs;
}

export function isDue(item: StoredItem, timeMs: number): boolean {
  return (dueMsOf(item) || Infinity) <= timeMs;
}

/** When the key ceases to exist, because it or its last field expires. 0 means never. */
export function endMsOf(item: StoredItem): number {
  const { type, expiryMs, forest } = item;
  if (type !== EXPIRING_HASH_TYPE) return expiryMs;
  if (forest === null) return earlierOf(expiryMs, readExpiry(item.valueBytes, item.valueEnd - EXPIRY_BYTES));
  if (forest.trees[FieldTree.persistent]?.count !== 0) return expiryMs;
  return earlierOf(expiryMs, expiryAt(forest.trees[FieldTree.byTime], -1));
}

/**
 * The number that WATCH compares. Unlike the item's version, it changes as soon as a field expires. Reaping changes it
 * again, so EXEC also fails if fields that had expired before the WATCH are reaped after it.
 */
export function watchedVersionOf(item: StoredItem, timeMs: number): number {
  const count = expiredFieldCount(item, timeMs);
  if (count === 0) return item.version;
  return Number(BigInt.asUintN(53, BigInt(item.version) + BigInt(count) * VERSION_STRIDE));
}
