/** Hashes of passwords and tokens, by `node:crypto`. scrypt runs in Node's pool of threads. */
import { createHash, scrypt } from 'node:crypto';
import type { PasswordHasher } from '../../ports/index.js';

const HASH_BYTES = 32;
const BLOCK_SIZE = 8;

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
