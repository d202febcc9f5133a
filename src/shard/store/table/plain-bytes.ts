/** The bytes of a stored string as clients see them, whether or not it is compressed. A cold value must be loaded first. */
import { allocateBytes, copyInto } from '../../../foundation/base/index.js';
import {
  BLOCK_BYTES,
  blockAt,
  blockLengthAt,
  decompressBlockInto,
  plainLengthAt,
} from '../../../foundation/base/compression/index.js';
import { COMPRESSED_STRING_TYPE, type StoredItem } from './item.js';
import { PLAIN_BLOCKS } from './plain-blocks.js';

export type StoredString = Pick<StoredItem, 'type' | 'version' | 'valueBytes' | 'valueStart' | 'valueEnd'>;

/** Reading more than this share of the cache at once would push out the hot values. */
const CACHED_SHARE_MAX = 1 / 8;

/** For a collection, this is the stored length. */
export function plainLengthOf({ type, valueBytes, valueStart, valueEnd }: StoredString): number {
  return type === COMPRESSED_STRING_TYPE ? plainLengthAt(valueBytes, valueStart) : valueEnd - valueStart;
}

/** Copies the string's bytes `[from, to)` to `target[at]`. */
export function copyPlain(
  target: Uint8Array,
  at: number,
  item: StoredString,
  from: number,
  to: number,
): void {
  const { valueBytes, valueStart } = item;
  if (item.type !== COMPRESSED_STRING_TYPE)
    return copyInto(target, at, valueBytes, valueStart + from, valueStart + to);
  const isCached = plainLengthOf(item) <= CACHED_SHARE_MAX * PLAIN_BLOCKS.bytesMax;
  for (let index = Math.floor(from / BLOCK_BYTES); from < to; index++) {
    const offset = from - index * BLOCK_BYTES;
    const count = Math.min(to - from, BLOCK_BYTES - offset);
    if (isCached || count < blockLengthAt(valueBytes, valueStart, index))
      copyInto(target, at, plainBlockOf(item, index), offset, offset + count);
    else decompressBlockInto(target.subarray(at, at + count), blockAt(valueBytes, valueStart, index));
    from += count;
    at += count;
  }
}

/** The string's bytes `[from, to)`, which must exist. They are valid until the item changes or any string is read. */
export function plainRangeOf(item: StoredString, from = 0, to = plainLengthOf(item)): Uint8Array {
  const { valueBytes, valueStart } = item;
  if (item.type !== COMPRESSED_STRING_TYPE || from === to)
    return valueBytes.subarray(valueStart + from, valueStart + to);
  const index = Math.floor(from / BLOCK_BYTES);
  const blockStart = index * BLOCK_BYTES;
  if (to - blockStart <= BLOCK_BYTES)
    return plainBlockOf(item, index).subarray(from - blockStart, to - blockStart);
  const range = allocateBytes(to - from);
  copyPlain(range, 0, item, from, to);
  return range;
}

function plainBlockOf({ version, valueBytes, valueStart }: StoredString, index: number): Uint8Array {
  const stored = blockAt(valueBytes, valueStart, index);
  const id = (Math.imul(version | 0, 0x9e3779b1) ^ (stored.length << 8) ^ index) & 0x3fffffff;
  return PLAIN_BLOCKS.plainOf(id, stored, blockLengthAt(valueBytes, valueStart, index));
}
