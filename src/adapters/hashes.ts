/** Checksums and hashes from Node.js: CRC-32, SHA-1, and password and token hashes. */
import { createHash, scrypt } from 'node:crypto';
import { crc32 as zlibCrc32 } from 'node:zlib';
import type { Crc32, CreateSha1, PasswordHasher } from '../ports/index.js';

/**
 * zlib's native CRC-32, which runs at several GB/s.
 *
 * For an empty array, this returns the seed without calling zlib. zlib may treat an empty array as the start of a new
 * checksum, and return 0 regardless of the seed.
 */
export const crc32: Crc32 = (bytes, seed = 0) => (bytes.length === 0 ? seed >>> 0 : zlibCrc32(bytes, seed));

/** SHA-1 from `node:crypto`. */
export const createSha1: CreateSha1 = () => createHash('sha1');

const HASH_BYTES = 32;
const BLOCK_SIZE = 8;

/** Hashes passwords and tokens with `node:crypto`. scrypt runs in Node's thread pool. */
export const passwordHasher: PasswordHasher = {
  sha256: (bytes) => createHash('sha256').update(bytes).digest('hex'),
  scrypt(text, salt, cost, done) {
    const N = 2 ** cost;
    scrypt(
      text,
      salt,
      HASH_BYTES,
      { N, r: BLOCK_SIZE, p: 1, maxmem: 256 * N * BLOCK_SIZE },
      (error, hash) => {
        if (error !== null) throw error;
        done(hash.toString('hex'));
      },
    );
  },
};
