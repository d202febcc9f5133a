/** Checksums and hashes from Node.js: CRC-32, SHA-1, and the hashes of passwords and tokens. */
import { createHash, scrypt } from 'node:crypto';
import { crc32 as zlibCrc32 } from 'node:zlib';
import type { Crc32, CreateSha1, PasswordHasher } from '../ports/index.js';

/**
 * zlib's CRC-32: native, several GB/s.
 *
 * For an empty array the seed is returned without asking zlib, which may take such an array for the start of a
 * new sum, and would return 0 whatever the seed.
 */
export const crc32: Crc32 = (bytes, seed = 0) => (bytes.length === 0 ? seed >>> 0 : zlibCrc32(bytes, seed));

/** SHA-1 from `node:crypto`. */
export const createSha1: CreateSha1 = () => createHash('sha1');

const HASH_BYTES = 32;
const BLOCK_SIZE = 8;

/** Hashes of passwords and tokens, by `node:crypto`. scrypt runs in Node's pool of threads. */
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
