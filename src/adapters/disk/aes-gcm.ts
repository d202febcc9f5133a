/** Implements the `Cipher` port with `node:crypto`. */
import { createCipheriv, createDecipheriv, hkdfSync } from 'node:crypto';

import { CIPHER_KEY_BYTES, CIPHER_TAG_BYTES, type Cipher } from '../../foundation/ports/index.js';

const ALGORITHM = 'aes-256-gcm';

export const aesGcm: Cipher = {
  deriveKey: (secret, salt, purpose) =>
    new Uint8Array(hkdfSync('sha256', secret, salt, purpose, CIPHER_KEY_BYTES)),

  encrypt(key, nonce, context, plain, into) {
    const cipher = createCipheriv(ALGORITHM, key, nonce).setAAD(context);
    into.set(cipher.update(plain));
    cipher.final();
    into.set(cipher.getAuthTag(), plain.length);
  },

  decrypt(key, nonce, context, encrypted) {
    const length = encrypted.length - CIPHER_TAG_BYTES;
    if (length < 0) return null;
    const decipher = createDecipheriv(ALGORITHM, key, nonce).setAAD(context);
    const plain = decipher.setAuthTag(encrypted.subarray(length)).update(encrypted.subarray(0, length));
    try {
      decipher.final();
    } catch {
      return null; // the tag is wrong
    }
    return new Uint8Array(plain.buffer, plain.byteOffset, length);
  },
};
