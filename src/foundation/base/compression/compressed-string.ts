/**
 * The form in which a large string is sent, logged and stored (docs/design/data.md#compressed-strings):
 *
 *   u32 plain length | u32 end of each block, counted from the first block's start | block…
 *
 * Each block holds `BLOCK_BYTES` of the string, or its rest, and doesn't refer to the others. It is an LZ4 block, unless
 * it has the length of its plain bytes. Then it is those bytes.
 */
import { copyInto, readU32, Scratch, type ByteWriter } from '../bytes.js';
import { isLeaseValue, isResultValue } from '../lease-values.js';
import { piecedLength, rangeOfPieced, type Pieced } from '../pieces.js';
import {
  blockBytesMax,
  compressBlock,
  decompressTrustedBlock,
  isWorthCompressing,
  plainLengthOfBlock,
} from './lz4-block.js';

/** The farthest that an LZ4 match can reach. */
export const BLOCK_BYTES = 64 * 1024;
/** A shorter string stays plain. It would save little, and most are read too often for that. */
export const COMPRESSED_BYTES_MIN = 1024;
/** With this as the minimum, which is only for tests, even a string that doesn't shrink is compressed. */
export const COMPRESS_ALL = 1;
/** A longer string stays plain, because some commands decompress a string without pausing. */
export const COMPRESSED_BYTES_MAX = 16 * 1024 * 1024;
/** A string stays plain unless it shrinks by this share. */
const SAVING_MIN = 1 / 8;
const WORD_BYTES = 4;

const block = new Uint8Array(blockBytesMax(BLOCK_BYTES));
/** LZ4 needs a block's plain bytes in one piece. */
const plainBlock = new Scratch(BLOCK_BYTES);

/**
 * A quick guess whether `compress` will succeed. It is false for the values whose first bytes a shard must see. One of
 * them is the result of an `idempotent` call, which may hold secrets that its compressed size would help to guess.
 */
export function mayCompress(plain: Uint8Array, bytesMin = COMPRESSED_BYTES_MIN): boolean {
  const { length } = plain;
  if (length < bytesMin || length > COMPRESSED_BYTES_MAX) return false;
  if (mustStayPlain(plain)) return false;
  return bytesMin === COMPRESS_ALL || isWorthCompressing(plain);
}

/** `plain` is a string or its first block. */
export function mustStayPlain(plain: Uint8Array): boolean {
  return isLeaseValue(plain, 0, plain.length) || isResultValue(plain, 0, plain.length);
}

/**
 * Appends the compressed form of a string that passed `mayCompress`, and yields each block's plain length. Returns false,
 * and leaves `w` as it was, if that saves too little.
 */
export function* compress(
  w: ByteWriter,
  plain: Pieced,
  bytesMin = COMPRESSED_BYTES_MIN,
): Generator<number, boolean> {
  const start = w.length;
  const plainLength = piecedLength(plain);
  const blockCount = blockCountOf(plainLength);
  const blocksAt = start + WORD_BYTES * (1 + blockCount);
  const endMax = bytesMin === COMPRESS_ALL ? Infinity : start + (1 - SAVING_MIN) * plainLength;
  w.u32(plainLength);
  w.reserve(WORD_BYTES * blockCount);
  w.length = blocksAt;
  for (let i = 0; i < blockCount && w.length <= endMax; i++) {
    const piece = rangeOfPieced(plain, i * BLOCK_BYTES, (i + 1) * BLOCK_BYTES, plainBlock);
    const length = compressBlock(piece, block);
    if (length > 0 && length < piece.length) w.bytes(block, 0, length);
    else w.bytes(piece);
    block.fill(0, 0, length);
    w.putU32(start + WORD_BYTES * (1 + i), w.length - blocksAt);
    yield piece.length;
  }
  if (w.length <= endMax) return true;
  w.length = start;
  return false;
}

export function blockCountOf(plainLength: number): number {
  return Math.ceil(plainLength / BLOCK_BYTES);
}

/** The next functions take the compressed string that begins at `bytes[start]`. */
export function plainLengthAt(bytes: Uint8Array, start: number): number {
  return readU32(bytes, start);
}

/** The plain length of one block. */
export function blockLengthAt(bytes: Uint8Array, start: number, index: number): number {
  return Math.min(BLOCK_BYTES, plainLengthAt(bytes, start) - index * BLOCK_BYTES);
}

/** A view of one block, as it is stored. */
export function blockAt(bytes: Uint8Array, start: number, index: number): Uint8Array {
  const blocksAt = start + WORD_BYTES * (1 + blockCountOf(plainLengthAt(bytes, start)));
  const from = index === 0 ? 0 : readU32(bytes, start + WORD_BYTES * index);
  return bytes.subarray(blocksAt + from, blocksAt + readU32(bytes, start + WORD_BYTES * (1 + index)));
}

/**
 * Whether the lengths in `bytes[start, end)` fit together. If so, the functions above stay within those bytes. It doesn't
 * read the blocks.
 */
export function hasCompressedShape(bytes: Uint8Array, start: number, end: number): boolean {
  const plainLength = end - start > WORD_BYTES ? plainLengthAt(bytes, start) : 0;
  const blockCount = blockCountOf(plainLength);
  const blocksAt = start + WORD_BYTES * (1 + blockCount);
  if (plainLength === 0 || plainLength > COMPRESSED_BYTES_MAX || blocksAt > end) return false;
  let from = 0;
  for (let i = 0; i < blockCount; i++) {
    const to = readU32(bytes, start + WORD_BYTES * (1 + i));
    if (to <= from || to - from > blockLengthAt(bytes, start, i)) return false;
    from = to;
  }
  return blocksAt + from === end;
}

/** Whether a block from a client is LZ4 that holds exactly its part of the string. The string's shape must be right. */
export function isValidBlockAt(bytes: Uint8Array, start: number, index: number): boolean {
  const stored = blockAt(bytes, start, index);
  const plainLength = blockLengthAt(bytes, start, index);
  return stored.length === plainLength || plainLengthOfBlock(stored, plainLength) === plainLength;
}

/** Whether `bytes[start, end)` has the right shape, and only valid blocks. */
export function isValidCompressed(bytes: Uint8Array, start: number, end: number): boolean {
  if (!hasCompressedShape(bytes, start, end)) return false;
  const blockCount = blockCountOf(plainLengthAt(bytes, start));
  for (let i = 0; i < blockCount; i++) if (!isValidBlockAt(bytes, start, i)) return false;
  return true;
}

/** Fills `plain`, which has the block's plain length. */
export function decompressBlockInto(plain: Uint8Array, stored: Uint8Array): void {
  if (stored.length === plain.length) copyInto(plain, 0, stored, 0, stored.length);
  else decompressTrustedBlock(stored, plain);
}

/** Writes the whole string to `plain`, which has its length. */
export function decompressInto(plain: Uint8Array, bytes: Uint8Array, start: number): Uint8Array {
  for (let i = 0, at = 0; at < plain.length; i++, at += BLOCK_BYTES)
    decompressBlockInto(plain.subarray(at, at + BLOCK_BYTES), blockAt(bytes, start, i));
  return plain;
}
