/** The cryptography of connections between nodes. Each use of a key has a label of its own, so that no result fits another use. */
import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createHmac,
  createPublicKey,
  diffieHellman,
  generateKeyPairSync,
  hkdfSync,
} from 'node:crypto';
import { SECRET_KEY_BYTES, NAME_DIGEST_BYTES, SECRET_ID_BYTES } from '../../codec/index.js';

export const MAC_BYTES = 32;
export const PUBLIC_KEY_BYTES = 32;
export const TAG_BYTES = 16;
/** Each key encrypts one message, so the nonce needn't change. */
const NONCE = new Uint8Array(12);

export function mac(key: Uint8Array, label: string, ...parts: readonly Uint8Array[]): Uint8Array {
  const hmac = createHmac('sha256', key).update(`quorate ${label}\n`);
  for (const part of parts) hmac.update(part);
  return hmac.digest();
}

export function secretIdOf(secretKey: Uint8Array): Uint8Array {
  return mac(secretKey, 'secret id').subarray(0, SECRET_ID_BYTES);
}

export function tokenKeyOf(secretKey: Uint8Array, tokenId: Uint8Array): Uint8Array {
  return mac(secretKey, 'join token', tokenId);
}

export function digestOf(name: string): Uint8Array {
  return createHash('sha256').update(name).digest().subarray(0, NAME_DIGEST_BYTES);
}

/** One side of an X25519 exchange, for one message with AES-256-GCM. `salt` ties it to its handshake. */
export class KeyExchange {
  private readonly pair = generateKeyPairSync('x25519');
  readonly publicKey = this.pair.publicKey
    .export({ type: 'spki', format: 'der' })
    .subarray(-PUBLIC_KEY_BYTES);

  /** Returns null when the other side's public key can't be used. */
  encrypt(theirs: Uint8Array, salt: Uint8Array, message: Uint8Array): Uint8Array | null {
    try {
      const cipher = createCipheriv('aes-256-gcm', this.sharedKey(theirs, salt), NONCE);
      return Buffer.concat([cipher.update(message), cipher.final(), cipher.getAuthTag()]);
    } catch {
      return null;
    }
  }

  /** Returns null when the message was not encrypted for this side. */
  decrypt(theirs: Uint8Array, salt: Uint8Array, encrypted: Uint8Array): Uint8Array | null {
    try {
      const cipher = createDecipheriv('aes-256-gcm', this.sharedKey(theirs, salt), NONCE);
      cipher.setAuthTag(encrypted.subarray(-TAG_BYTES));
      return Buffer.concat([cipher.update(encrypted.subarray(0, -TAG_BYTES)), cipher.final()]);
    } catch {
      return null;
    }
  }

  private sharedKey(theirs: Uint8Array, salt: Uint8Array): Uint8Array {
    const x = Buffer.from(theirs).toString('base64url');
    const publicKey = createPublicKey({ key: { kty: 'OKP', crv: 'X25519', x }, format: 'jwk' });
    const shared = diffieHellman({ privateKey: this.pair.privateKey, publicKey });
    return new Uint8Array(hkdfSync('sha256', shared, salt, 'quorate cluster secret', SECRET_KEY_BYTES));
  }
}
