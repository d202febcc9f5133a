/** Computes a CRC-32 (IEEE 802.3, as in zlib). Pass an earlier result as `seed` to continue it. */
export type Crc32 = (bytes: Uint8Array, seed?: number) => number;

/** An incremental SHA-1 hash, which Redis uses to identify scripts. Don't use it for security. */
export interface Sha1 {
  update(bytes: Uint8Array): Sha1;
  /** Finishes the hash and returns it as 40 lowercase hexadecimal digits. */
  digest(encoding: 'hex'): string;
}

export type CreateSha1 = () => Sha1;

/**
 * Compresses and decompresses LZ4 frames that are compatible with the `lz4` tool. `decompress` throws on malformed
 * input and doesn't verify checksums. Each result is valid until the next call to the same function.
 */
export interface Compressor {
  compress(plain: Uint8Array): Uint8Array;
  /**
   * Compresses each chunk into a frame off the event loop, if that is supported. Chunks must be no larger than
   * `REUSED_RESULT_BYTES_MAX`, and must not be modified until `done` has returned. During `done`, `frameOf` returns a
   * chunk's frame, and counts as a call to `compress`.
   */
  readonly compressInBackground?: (
    chunks: readonly Uint8Array[],
    done: (frameOf: (index: number) => Uint8Array) => void,
  ) => void;
  /**
   * `plainBytes` is the exact length of the result, and determines how much memory is allocated. A frame that holds a
   * different length is rejected.
   */
  decompress(packed: Uint8Array, plainBytes: number): Uint8Array;
}

/** Hashes user passwords and tokens. Results are hexadecimal strings. */
export interface PasswordHasher {
  sha256(bytes: Uint8Array): string;
  /** Runs scrypt off the event loop, with N = 2^`cost`. */
  scrypt(text: string, salt: string, cost: number, done: (hash: string) => void): void;
}

/** A serialization format for values. Both functions throw on input that they can't handle. */
export interface ValueFormat {
  readonly encode: (value: unknown) => Uint8Array;
  readonly decode: (bytes: Uint8Array) => unknown;
}

/** The library-backed serializers and compression that the SDK's namespaces use. */
export interface ValueFormats {
  /** Preserves dates, maps, sets, bigints, byte arrays and cycles. Rejects instances of other classes. */
  readonly structured: ValueFormat;
  readonly msgpack: ValueFormat;
  /** Raw DEFLATE (RFC 1951). `inflate` throws if the input is malformed or the result exceeds `bytesMax`. */
  deflate(bytes: Uint8Array): Uint8Array;
  inflate(bytes: Uint8Array, bytesMax: number): Uint8Array;
  /** Whether two decoded values have the same types and contents. */
  areEqual(a: unknown, b: unknown): boolean;
}

/**
 * Above this uncompressed size, a `Compressor` returns a newly allocated buffer that the caller may keep. A checkpoint's
 * chunk is smaller, even if it ends with the longest string that isn't divided.
 */
export const REUSED_RESULT_BYTES_MAX = 1536 * 1024;

/** AES-256-GCM, with keys of 32 bytes, nonces of 12 and tags of 16. `context` is authenticated, but not encrypted. */
export interface Cipher {
  /** HKDF-SHA-256. */
  deriveKey(secret: Uint8Array, salt: Uint8Array, purpose: string): Uint8Array;
  /** Writes the ciphertext and then the tag to `into`, which may overlap `plain`. */
  encrypt(key: Uint8Array, nonce: Uint8Array, context: Uint8Array, plain: Uint8Array, into: Uint8Array): void;
  /** Returns null if the bytes aren't authentic. */
  decrypt(key: Uint8Array, nonce: Uint8Array, context: Uint8Array, encrypted: Uint8Array): Uint8Array | null;
}

export const CIPHER_KEY_BYTES = 32;
export const CIPHER_NONCE_BYTES = 12;
export const CIPHER_TAG_BYTES = 16;

/** What a node needs for encryption at rest. */
export interface Encryption {
  readonly cipher: Cipher;
  /** Gets at least one master key. The first is the current one. */
  readKeys(done: (error: Error | null, keys: readonly Uint8Array[]) => void): void;
}
