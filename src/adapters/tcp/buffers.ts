/** Between Node's `Buffer` and the plain `Uint8Array` that everything else knows; both over the same memory. */

/**
 * `Buffer.slice` shares memory where `Uint8Array.slice` copies: a Buffer that got past the adapters would turn
 * every copy into a view.
 */
export function plainBytes(buffer: Uint8Array): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length);
}

export function toBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** For grpc-js, where a message stays bytes. */
export function asIs(bytes: Buffer): Buffer {
  return bytes;
}

/** A copy keeps its whole slab alive, and each connection may keep one copy. */
const SLAB_BYTES = 4 * 1024;
let slab = new Uint8Array(0);
let slabUsedBytes = 0;

/** Small copies share their memory, since each allocation costs more than a small command. */
export function copyOf(bytes: Uint8Array): Uint8Array {
  if (bytes.length > SLAB_BYTES / 4) return bytes.slice();
  if (slabUsedBytes + bytes.length > slab.length) {
    slab = new Uint8Array(SLAB_BYTES);
    slabUsedBytes = 0;
  }
  slab.set(bytes, slabUsedBytes);
  return slab.subarray(slabUsedBytes, (slabUsedBytes += bytes.length));
}
