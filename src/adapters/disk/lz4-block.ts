/**
 * LZ4 blocks, from one existing buffer into another. lz4js is slower than the native libraries, but those return a new
 * buffer for each block (docs/design/memory.md#large-buffers).
 */
import * as lz4js from 'lz4js';

export const HASH_TABLE_SIZE = 1 << 16;
/** lz4js is slowest on bytes that barely compress, so samples of this size decide whether it runs. */
const SAMPLE_BYTES = 4096;
const SAMPLE_COUNT = 3;
const SAMPLED_BYTES_MIN = 64 * 1024;
const SAVING_MIN = 1 / 16;

const hashTable = new Uint32Array(HASH_TABLE_SIZE);
const sampleBlock = new Uint8Array(blockBytesMax(SAMPLE_BYTES));

export function blockBytesMax(plainBytes: number): number {
  return lz4js.compressBound(plainBytes);
}

/** Returns the block's length, or 0 if there is no match. `block` must have room for `blockBytesMax`. */
export function compressBlock(plain: Uint8Array, block: Uint8Array): number {
  return lz4js.compressBlock(plain, block, 0, plain.length, hashTable.fill(0));
}

export function isWorthCompressing(plain: Uint8Array): boolean {
  if (plain.length < SAMPLED_BYTES_MIN) return true;
  for (let i = 0; i < SAMPLE_COUNT; i++) {
    const start = Math.floor(((i + 0.5) * plain.length) / SAMPLE_COUNT);
    const blockBytes = compressBlock(plain.subarray(start, start + SAMPLE_BYTES), sampleBlock);
    if (blockBytes > 0 && blockBytes <= (1 - SAVING_MIN) * SAMPLE_BYTES) return true;
  }
  return false;
}

/** Decompresses the untrusted block `packed[from, end)` into `plain` at offset `at`, and returns the offset after it. */
export function decompressBlock(
  packed: Uint8Array,
  from: number,
  end: number,
  plain: Uint8Array,
  at: number,
): number {
  checkBlock(packed, from, end, at, plain.length);
  return lz4js.decompressBlock(packed, plain, from, end - from, at);
}

/**
 * Throws unless the block `packed[from, end)`, decompressed to offset `at`, stays within its input and output. lz4js
 * does no bounds checks, and would spend seconds on a block that claims to hold a gigabyte. A block is a list of
 * sequences, each with a token, literals and a match distance.
 */
function checkBlock(packed: Uint8Array, from: number, end: number, at: number, plainBytes: number): void {
  while (from < end) {
    const token = packed[from++] as number;
    let literals = token >>> 4;
    for (let continues = literals === 15; continues && from < end; continues = packed[from++] === 255)
      literals += packed[from] as number;
    from += literals;
    at += literals;
    if (at > plainBytes) throw new Error(`LZ4 frame holds more than ${plainBytes} bytes`);
    if (from === end) return; // the last sequence has no match
    if (from + 2 > end) break;
    const distance = (packed[from++] as number) | ((packed[from++] as number) << 8);
    if (distance === 0 || distance > at)
      throw new Error(`LZ4 block has an invalid match ${distance} bytes before ${at}`);
    at += (token & 15) + 4;
    for (let continues = (token & 15) === 15; continues && from < end; continues = packed[from++] === 255)
      at += packed[from] as number;
  }
  throw new Error('LZ4 block is truncated');
}
