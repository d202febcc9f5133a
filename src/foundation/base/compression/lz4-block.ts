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
/** This many random bytes have about 162 different values, and text has fewer than 100. */
const PROBED_BYTES = 256;
const RANDOM_VALUES_MIN = 140;

const hashTable = new Uint32Array(HASH_TABLE_SIZE);
const seenValues = new Uint8Array(256);
const sampleBlock = new Uint8Array(blockBytesMax(SAMPLE_BYTES));

export function blockBytesMax(plainBytes: number): number {
  return lz4js.compressBound(plainBytes);
}

/** Returns the block's length, or 0 if there is no match. `block` must have room for `blockBytesMax`. */
export function compressBlock(plain: Uint8Array, block: Uint8Array): number {
  return lz4js.compressBlock(plain, block, 0, plain.length, hashTable.fill(0));
}

export function isWorthCompressing(plain: Uint8Array): boolean {
  if (plain.length < SAMPLED_BYTES_MIN) return !looksRandom(plain);
  for (let i = 0; i < SAMPLE_COUNT; i++) {
    const start = Math.floor(((i + 0.5) * plain.length) / SAMPLE_COUNT);
    const blockBytes = compressBlock(plain.subarray(start, start + SAMPLE_BYTES), sampleBlock);
    sampleBlock.fill(0, 0, blockBytes);
    if (blockBytes > 0 && blockBytes <= (1 - SAVING_MIN) * SAMPLE_BYTES) return true;
  }
  return false;
}

/** Tells encrypted and compressed bytes from the rest, in far less time than a sample takes. */
function looksRandom(plain: Uint8Array): boolean {
  const step = Math.floor(plain.length / PROBED_BYTES);
  let valueCount = 0;
  seenValues.fill(0);
  for (let i = 0; i < PROBED_BYTES && step > 0; i++) {
    const value = plain[i * step] as number;
    valueCount += 1 - (seenValues[value] as number);
    seenValues[value] = 1;
  }
  return valueCount >= RANDOM_VALUES_MIN;
}

/** Fills `plain` and returns true, but only if the block is valid and holds exactly that many bytes. */
export type FasterDecoder = (block: Uint8Array, plain: Uint8Array) => boolean;

let fasterDecoder: FasterDecoder | null = null;

/** It applies to the whole process. No result depends on it, because lz4js gets every block that it rejects. */
export function setFasterDecoder(decoder: FasterDecoder | null): void {
  fasterDecoder = decoder;
}

/**
 * Fills `plain` from a string's block that was checked when it entered the cluster. Any other block gives the same wrong bytes
 * on every node, which include nothing that `plain` held before.
 */
export function decompressTrustedBlock(block: Uint8Array, plain: Uint8Array): void {
  if (fasterDecoder?.(block, plain) === true) return;
  lz4js.decompressBlock(block, plain.fill(0), 0, block.length, 0);
}

/** The number of bytes that an untrusted block holds, or -1 if it is malformed or holds more than `bytesMax`. */
export function plainLengthOfBlock(block: Uint8Array, bytesMax: number): number {
  try {
    return checkBlock(block, 0, block.length, 0, bytesMax);
  } catch {
    return -1;
  }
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
 * sequences, each with a token, literals and a match distance. Returns the offset after the block's output.
 */
function checkBlock(packed: Uint8Array, from: number, end: number, at: number, plainBytes: number): number {
  while (from < end) {
    const token = packed[from++] as number;
    let literals = token >>> 4;
    for (let continues = literals === 15; continues && from < end; continues = packed[from++] === 255)
      literals += packed[from] as number;
    from += literals;
    at += literals;
    if (at > plainBytes) throw new Error(`LZ4 frame holds more than ${plainBytes} bytes`);
    if (from === end) return at; // the last sequence has no match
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
