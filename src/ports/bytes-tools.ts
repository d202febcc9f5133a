/** CRC-32 of the bytes (IEEE 802.3, as in zlib), continued from `seed`. */
export type Crc32 = (bytes: Uint8Array, seed?: number) => number;

/**
 * LZ4 frames, as the `lz4` tool reads them. `decompress` throws on malformed input, and does not verify
 * checksums. Each result is valid until the next call of the same function.
 */
export interface Compressor {
  compress(plain: Uint8Array): Uint8Array;
  /**
   * `plainBytes`: the exact length of the result. A frame with another length is refused before memory is
   * allocated.
   */
  decompress(packed: Uint8Array, plainBytes: number): Uint8Array;
}

/** Hashes of users' passwords and tokens, in hexadecimal digits. */
export interface PasswordHasher {
  sha256(bytes: Uint8Array): string;
  /** Runs off the event loop. Its N is two to the power of `cost`. */
  scrypt(text: string, salt: string, cost: number, done: (hash: string) => void): void;
}
