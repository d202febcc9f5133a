/**
 * Allocates the keys and values of pending calls from shared slabs, because a buffer of its own costs more than the rest
 * of a small call. A view keeps its whole slab in memory and exposes other calls' bytes through `buffer`. So these bytes
 * must not be kept after their call, or be handed to the application. A slab's bytes are never reused.
 */
const SLAB_BYTES = 8 * 1024;
export const SHARED_BYTES_MAX = SLAB_BYTES / 8;

let slab = new ArrayBuffer(SLAB_BYTES);
let usedBytes = 0;

export function allocateForCall(count: number): Uint8Array {
  if (count > SHARED_BYTES_MAX) return new Uint8Array(count);
  if (usedBytes + count > SLAB_BYTES) {
    slab = new ArrayBuffer(SLAB_BYTES);
    usedBytes = 0;
  }
  usedBytes += count;
  return new Uint8Array(slab, usedBytes - count, count);
}

export function copyForCall(source: Uint8Array): Uint8Array {
  // This constructor doesn't fill its memory with zeros first.
  if (source.length > SHARED_BYTES_MAX) return new Uint8Array(source);
  const copy = allocateForCall(source.length);
  copy.set(source);
  return copy;
}
