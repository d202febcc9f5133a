/**
 * The values that a chaos run writes. The history stores small values verbatim, but only the length and hash of large
 * values. Values of several MiB wouldn't all fit in memory, and the checker only compares values for equality.
 */
import { createCipheriv, createHash } from 'node:crypto';

/**
 * The size of the largest value, except with `--values`. With its headers, such a value exceeds `COPIED_FRAME_BYTES_MAX`, so it tests the path
 * on which nodes send a frame without copying it. Larger values wouldn't cross a run's slowest links before their
 * deadline.
 */
export const VALUE_BYTES_MAX = 2 * 1024 * 1024;
/** Longer values are recorded by their hash. */
const WHOLE_CHARACTERS_MAX = 256;
/** Values are generated in blocks. Each is the Base64 of `BLOCK_CIPHER_BYTES` bytes, or 48 counter values of AES. */
const BLOCK_BYTES = 1024;
const BLOCK_CIPHER_BYTES = 768;
const AES_BYTES = 16;

/**
 * Returns the value that is unique to `name`, from the offset `from` to the length `bytes`. It is a cipher's key stream,
 * so any piece differs from every other value, and from the value's other blocks. For half of the names, each block
 * repeats its first half, because nodes store data differently if it can be compressed.
 */
export function largeValue(name: string, bytes: number, from = 0): string {
  const firstBlock = Math.floor(from / BLOCK_BYTES);
  const blocks = Math.ceil(bytes / BLOCK_BYTES) - firstBlock;
  const key = createHash('sha256').update(name).digest();
  const counter = Buffer.alloc(AES_BYTES);
  counter.writeUInt32BE((firstBlock * BLOCK_CIPHER_BYTES) / AES_BYTES, AES_BYTES - 4);
  const stream = createCipheriv('aes-256-ctr', key, counter).update(
    Buffer.alloc(blocks * BLOCK_CIPHER_BYTES),
  );
  const half = BLOCK_CIPHER_BYTES / 2;
  if (key.readUInt8(0) % 2 === 0)
    for (let at = 0; at < stream.length; at += BLOCK_CIPHER_BYTES)
      stream.copyWithin(at + half, at, at + half);
  const skipped = firstBlock * BLOCK_BYTES;
  return stream.toString('base64').slice(from - skipped, bytes - skipped);
}

/** Returns the value in the form that the history stores. */
export function recordedValue(value: string): string {
  if (value.length <= WHOLE_CHARACTERS_MAX) return value;
  const hash = createHash('sha256').update(value).digest('hex').slice(0, 24);
  return `${value.length} bytes ${hash}`;
}
