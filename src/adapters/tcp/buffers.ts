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
