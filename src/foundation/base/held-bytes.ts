/** Keeps lent bytes that no longer change, without copying them if possible (buffer-pool.ts). */
import { BUFFERS } from './buffer-pool.js';
import type { Slab } from './bytes.js';

/**
 * Returns the same content, which stays valid until it is passed to `BUFFERS.give`. A small part of a buffer is copied,
 * because its holder is charged only for the part.
 */
export function holdBytes(bytes: Uint8Array): Uint8Array {
  if (2 * bytes.length < bytes.buffer.byteLength) return BUFFERS.copy(bytes);
  BUFFERS.hold(bytes);
  return bytes;
}

/** Returns a copy of `source[start, end)`, which stays valid until it is passed to `BUFFERS.give`. */
export function holdCopy(source: Uint8Array, start: number, end: number, slab: Slab): Uint8Array {
  return BUFFERS.hasSize(end - start) ? BUFFERS.copy(source, start, end) : slab.copy(source, start, end);
}

/** Bytes that are all needed until the same moment, such as the end of a request. */
export class HeldBytes {
  private readonly held: Uint8Array[] = [];

  /** Like `holdBytes`, but the result is valid until `release`. */
  add(bytes: Uint8Array): Uint8Array {
    const held = holdBytes(bytes);
    this.held.push(held);
    return held;
  }

  release(): void {
    for (const bytes of this.held.splice(0)) BUFFERS.give(bytes);
  }
}
