/**
 * Encrypts a backup's files with the user's key.
 *
 *   file      16 random bytes | segment…
 *   segment   65,536 bytes in AES-256-GCM (fewer in the last segment) | 16-byte tag
 *   nonce     u64 segment number | u32 flag (1 for the last segment, otherwise 0)
 *
 * scrypt derives a root key from the user's secret and the manifest's salt. HKDF derives each file's key from the root
 * key, the file's random bytes and its name. Swapping one file for another is detected because the key depends on the
 * name. Truncation is detected because the nonce marks the last segment.
 */
import { createCipheriv, createDecipheriv, createHmac, hkdfSync, randomBytes, scryptSync } from 'node:crypto';

import { ChunkReader } from './chunk-reader.js';
import { corrupt } from './errors.js';

export const CIPHER = 'aes-256-gcm';
const KEY_BYTES = 32;
const SALT_BYTES = 16;
const TAG_BYTES = 16;
const SEGMENT_BYTES = 64 * 1024;
const SCRYPT = { N: 2 ** 15, r: 8, p: 1, maxmem: 64 * 1024 * 1024 };

/** What a new backup is encrypted with, so that it doesn't matter how an editor has saved the key file. */
export function plainSecretOf(secret: string): string {
  return secret.trim().replaceAll('\r\n', '\n');
}

export class BackupKey {
  private readonly root: Buffer;

  /** `salt` is hex-encoded. */
  constructor(
    secret: string,
    readonly salt = randomBytes(SALT_BYTES).toString('hex'),
  ) {
    this.root = scryptSync(secret, Buffer.from(salt, 'hex'), KEY_BYTES, SCRYPT);
  }

  /** Returns a manifest's hex-encoded HMAC. */
  sign(text: string): string {
    return createHmac('sha256', this.derive(new Uint8Array(0), 'manifest'))
      .update(text)
      .digest('hex');
  }

  async *encrypt(name: string, chunks: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
    const salt = randomBytes(SALT_BYTES);
    const key = this.derive(salt, name);
    const input = new ChunkReader(chunks);
    try {
      yield salt;
      for (let number = 0, isLast = false; !isLast; number++) {
        const plain = await input.take(SEGMENT_BYTES);
        isLast = await input.isAtEnd();
        const cipher = createCipheriv(CIPHER, key, nonceOf(number, isLast));
        yield Buffer.concat([cipher.update(plain), cipher.final(), cipher.getAuthTag()]);
      }
    } finally {
      await input.close();
    }
  }

  /** Yields only authenticated bytes. */
  async *decrypt(name: string, chunks: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
    const input = new ChunkReader(chunks);
    try {
      const key = this.derive(await input.take(SALT_BYTES), name);
      for (let number = 0, isLast = false; !isLast; number++) {
        const segment = await input.take(SEGMENT_BYTES + TAG_BYTES);
        isLast = await input.isAtEnd();
        const plain = openSegment(key, nonceOf(number, isLast), segment);
        if (plain === null) throw corrupt(name, `is corrupt: segment ${number} failed authentication`);
        yield plain;
      }
    } finally {
      await input.close();
    }
  }

  private derive(salt: Uint8Array, purpose: string): Buffer {
    return Buffer.from(hkdfSync('sha256', this.root, salt, purpose, KEY_BYTES));
  }
}

function openSegment(key: Buffer, nonce: Buffer, segment: Uint8Array): Uint8Array | null {
  if (segment.length < TAG_BYTES) return null;
  const decipher = createDecipheriv(CIPHER, key, nonce).setAuthTag(segment.subarray(-TAG_BYTES));
  const plain = decipher.update(segment.subarray(0, -TAG_BYTES));
  try {
    decipher.final();
    return plain;
  } catch {
    return null; // the tag is wrong
  }
}

function nonceOf(number: number, isLast: boolean): Buffer {
  const nonce = Buffer.alloc(12);
  nonce.writeBigUInt64BE(BigInt(number));
  nonce.writeUInt32BE(isLast ? 1 : 0, 8);
  return nonce;
}
