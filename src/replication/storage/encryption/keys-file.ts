/**
 * The KEYS file, which holds a node's data keys. Its two halves are equal, and each is padded to whole sectors:
 *
 *   half     u32 CRC of the record | u32 length | record, encrypted with the master key
 *   record   u8 1 if plaintext may remain, else 0 | 32-byte data key…
 *
 * The CRC tells a corrupt file from a wrong master key.
 */
import { concatBytes, encodeUtf8, equalBytes, readU32, writeU32 } from '../../../foundation/base/index.js';
import { RecordCipher } from '../../codec/index.js';
import { CIPHER_KEY_BYTES, type Crc32 } from '../../../foundation/ports/index.js';

export const KEYS_NAME = 'KEYS';
const CONTEXT = encodeUtf8(KEYS_NAME);
const SECTOR_BYTES = 4096;
const HEAD_BYTES = 8;

export interface DataKeys {
  /** The current key comes first. */
  readonly secrets: readonly Uint8Array[];
  readonly acceptsPlaintext: boolean;
}

export interface KeysFound {
  readonly keyId: string;
  /** Null without the right master key. */
  readonly keys: DataKeys | null;
  readonly hasBothCopies: boolean;
}

export function encodeKeysFile(keys: DataKeys, keyWrapper: RecordCipher, crc32: Crc32): Uint8Array {
  const flag = Uint8Array.of(Number(keys.acceptsPlaintext));
  const record = keyWrapper.encrypt(CONTEXT, concatBytes([flag, ...keys.secrets]));
  const half = new Uint8Array(Math.ceil((HEAD_BYTES + record.length) / SECTOR_BYTES) * SECTOR_BYTES);
  writeU32(half, 0, crc32(record));
  writeU32(half, 4, record.length);
  half.set(record, HEAD_BYTES);
  return concatBytes([half, half]);
}

/** Returns null if both copies are corrupt. */
export function decodeKeysFile(
  file: Uint8Array,
  keyWrapper: RecordCipher | null,
  crc32: Crc32,
): KeysFound | null {
  const [first, second] = [file.subarray(0, file.length >>> 1), file.subarray(file.length >>> 1)];
  const record = recordOf(first, crc32) ?? recordOf(second, crc32);
  if (record === null) return null;
  const plain = keyWrapper?.decrypt(CONTEXT, record) ?? null;
  const secrets: Uint8Array[] = [];
  for (let at = 1; plain !== null && at < plain.length; at += CIPHER_KEY_BYTES)
    secrets.push(plain.subarray(at, at + CIPHER_KEY_BYTES));
  return {
    keyId: RecordCipher.keyIdOf(record),
    keys: plain && { secrets, acceptsPlaintext: plain[0] === 1 },
    hasBothCopies: equalBytes(first, second),
  };
}

function recordOf(half: Uint8Array, crc32: Crc32): Uint8Array | null {
  if (half.length <= HEAD_BYTES) return null;
  const record = half.subarray(HEAD_BYTES, HEAD_BYTES + readU32(half, 4));
  return record.length > 0 && crc32(record) === readU32(half, 0) ? record : null;
}
