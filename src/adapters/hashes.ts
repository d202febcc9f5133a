/** Checksums and hashes from Node.js: CRC-32, SHA-1, and password and token hashes. */
import { createHash, scrypt } from 'node:crypto';
import { crc32 as zlibCrc32 } from 'node:zlib';
import type { Crc32, CreateSha1, PasswordHasher } from '../foundation/ports/index.js';

/** Up to this length, a loop costs less than the call into zlib. Most Raft frames without entries are this short. */
const LOOP_CRC_BYTES_MAX = 128;
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => ~zlibCrc32(Uint8Array.of(byte), 0xffffffff));

/**
 * zlib's CRC-32. An empty array must not reach zlib, which may treat it as the start of a new checksum, and return 0
 * regardless of the seed.
 */
export const crc32: Crc32 = (bytes, seed = 0) => {
  if (bytes.length > LOOP_CRC_BYTES_MAX) return zlibCrc32(bytes, seed);
  let crc = ~seed;
  for (let i = 0; i < bytes.length; i++)
    crc = (crc >>> 8) ^ (CRC_TABLE[(crc ^ (bytes[i] as number)) & 0xff] as number);
  return ~crc >>> 0;
};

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
