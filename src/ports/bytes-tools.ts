/** CRC-32 of the bytes (IEEE 802.3, as in zlib), continued from `seed`. */
export type Crc32 = (bytes: Uint8Array, seed?: number) => number;

/** An incremental SHA-1 hash. Redis names scripts by it; don't use it where security matters. */
export interface Sha1 {
  update(bytes: Uint8Array): Sha1;
  /** Ends the hash, and returns 40 lowercase hexadecimal digits. */
  digest(encoding: 'hex'): string;
}

export type CreateSha1 = () => Sha1;

/**
 * LZ4 frames, as the `lz4` tool reads them. `decompress` throws on malformed input, and does not verify
 * checksums. Each result is valid until the next call of the same function.
 */
export interface Compressor {
  compress(plain: Uint8Array): Uint8Array;
  /**
   * Compresses each chunk to a frame off the event loop, where that is possible. A chunk has at most
   * `REUSED_RESULT_BYTES_MAX` bytes, and must not change until `done` is called.
   */
  readonly compressInBackground?: (
    chunks: readonly Uint8Array[],
    done: (frames: Uint8Array[]) => void,
  ) => void;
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

/** A way to write values as bytes. Both functions throw for what they can't handle. */
export interface ValueFormat {
  readonly encode: (value: unknown) => Uint8Array;
  readonly decode: (bytes: Uint8Array) => unknown;
}

/** What the SDK's namespaces get from libraries. */
export interface ValueFormats {
  /** Keeps dates, maps, sets, bigints, bytes and cycles, and refuses instances of other classes. */
  readonly structured: ValueFormat;
  readonly msgpack: ValueFormat;
  /** Raw DEFLATE (RFC 1951). `inflate` throws for malformed input, and for a result of more than 256 MiB. */
  deflate(bytes: Uint8Array): Uint8Array;
  inflate(bytes: Uint8Array): Uint8Array;
}

/** For more plain bytes than this a `Compressor` returns memory of its own, which the caller may keep. */
export const REUSED_RESULT_BYTES_MAX = 1024 * 1024;
