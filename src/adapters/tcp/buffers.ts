/** Converts, without copying, between Node's `Buffer` and the plain `Uint8Array` that the rest of the code uses. */

/**
 * Returns a plain `Uint8Array` view. A `Buffer` must not get past the adapters, because `Buffer.slice` shares memory,
 * and the rest of the code expects `slice` to copy.
 */
export function plainBytes(buffer: Uint8Array): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length);
}

export function toBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** An identity codec for grpc-js, so that messages stay raw bytes. */
export function asIs(bytes: Buffer): Buffer {
  return bytes;
}
