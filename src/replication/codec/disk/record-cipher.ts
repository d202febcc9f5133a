/**
 * The format of everything that is encrypted at rest (docs/design/security.md#encryption-at-rest):
 *
 *   8 bytes key id | 16 bytes salt | u32 counter | ciphertext | 16 bytes tag
 *
 * A record is encrypted with a subkey that is derived from the key and the salt. Its nonce is the last 12 bytes of the
 * header.
 *
 * Invariant: no subkey is used twice with one nonce. Salts are random, and a salt from disk is never used to encrypt.
 */
import { concatBytes, EMPTY_BYTES, equalBytes, must, writeU32 } from '../../../foundation/base/index.js';
import {
  CIPHER_NONCE_BYTES,
  CIPHER_TAG_BYTES,
  type Cipher,
  type Entropy,
} from '../../../foundation/ports/index.js';

const ID_BYTES = 8;
const SALT_BYTES = 16;
const COUNTER_AT = ID_BYTES + SALT_BYTES;
const HEADER_BYTES = COUNTER_AT + 4;
const NONCE_AT = HEADER_BYTES - CIPHER_NONCE_BYTES;
export const ENCRYPTION_OVERHEAD_BYTES = HEADER_BYTES + CIPHER_TAG_BYTES;
/** Far below what GCM allows for one key. It includes the overhead, so the counter can't overflow. */
const SUBKEY_BYTES_MAX = 2 ** 32;
const CACHED_SUBKEYS_MAX = 64;

interface Subkey {
  /** The key id and the salt. */
  readonly prefix: Uint8Array;
  readonly key: Uint8Array;
}

export class RecordCipher {
  /** Whether data from before encryption was turned on may still exist. Otherwise, plaintext counts as corrupt. */
  acceptsPlaintext = false;
  /** The id of the key that encrypts, in hexadecimal. It reveals nothing about the key. */
  readonly keyId: string;
  readonly #keys: readonly { readonly id: Uint8Array; readonly secret: Uint8Array }[];
  /** Newest first. */
  readonly #subkeys: Subkey[] = [];
  #encryptingKey: Uint8Array = EMPTY_BYTES;
  private readonly header = new Uint8Array(HEADER_BYTES);
  private readonly nonce = this.header.subarray(NONCE_AT);
  private counter = 0;
  private bytesLeft = 0;

  /** The first of `secrets` encrypts, and all of them decrypt. */
  constructor(
    private readonly cipher: Cipher,
    private readonly entropy: Pick<Entropy, 'bytes'>,
    secrets: readonly Uint8Array[],
  ) {
    this.#keys = secrets.map((secret) => ({
      id: cipher.deriveKey(secret, EMPTY_BYTES, 'quorate key id').slice(0, ID_BYTES),
      secret,
    }));
    this.keyId = must(this.#keys[0], 'first key').id.toHex();
  }

  static keyIdOf(record: Uint8Array): string {
    return record.subarray(0, ID_BYTES).toHex();
  }

  /** `context` names the record's place, and is needed to decrypt it. `into` may overlap `plain`. */
  encrypt(
    context: Uint8Array,
    plain: Uint8Array,
    into: Uint8Array = new Uint8Array(plain.length + ENCRYPTION_OVERHEAD_BYTES),
  ): Uint8Array {
    const length = plain.length + ENCRYPTION_OVERHEAD_BYTES;
    if (this.bytesLeft < length) this.drawSubkey();
    this.bytesLeft -= length;
    writeU32(this.header, COUNTER_AT, this.counter++);
    this.cipher.encrypt(this.#encryptingKey, this.nonce, context, plain, into.subarray(HEADER_BYTES));
    into.set(this.header);
    return into.subarray(0, length);
  }

  /** Returns null unless the record was encrypted with one of the keys for this context, and is unchanged. */
  decrypt(context: Uint8Array, record: Uint8Array): Uint8Array | null {
    const key = record.length < ENCRYPTION_OVERHEAD_BYTES ? null : this.subkeyOf(record);
    const nonce = record.subarray(NONCE_AT, HEADER_BYTES);
    return key && this.cipher.decrypt(key, nonce, context, record.subarray(HEADER_BYTES));
  }

  private drawSubkey(): void {
    this.header.set(concatBytes([must(this.#keys[0], 'first key').id, this.entropy.bytes(SALT_BYTES)]));
    this.#encryptingKey = must(this.subkeyOf(this.header), 'subkey');
    this.counter = 0;
    this.bytesLeft = SUBKEY_BYTES_MAX;
  }

  private subkeyOf(header: Uint8Array): Uint8Array | null {
    for (const { prefix, key } of this.#subkeys) if (equalBytes(header, prefix, 0, COUNTER_AT)) return key;
    const secret = this.#keys.find(({ id }) => equalBytes(header, id, 0, ID_BYTES))?.secret;
    if (secret === undefined) return null;
    const prefix = new Uint8Array(header.subarray(0, COUNTER_AT));
    const key = this.cipher.deriveKey(secret, prefix.subarray(ID_BYTES), 'quorate record');
    if (this.#subkeys.unshift({ prefix, key }) > CACHED_SUBKEYS_MAX) this.#subkeys.pop();
    return key;
  }
}
