/** Converts bytes to and from the HTTP API's encodings: UTF-8, Base64 and percent-encoding. */
import { ByteWriter, decodeExactUtf8, encodeUtf8 } from '../../../foundation/base/index.js';

const DIGITS = encodeUtf8('ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/');
const PERCENT = 0x25;

/** Each character's value, or -1 if it isn't a Base64 digit. */
const VALUES = new Int8Array(128).fill(-1);
DIGITS.forEach((digit, value) => (VALUES[digit] = value));
VALUES['-'.charCodeAt(0)] = 62;
VALUES['_'.charCodeAt(0)] = 63;

/**
 * Decodes Base64 in the standard or URL-safe alphabet, with or without padding. Returns null if the text isn't Base64.
 */
export function fromBase64(text: string): Uint8Array | null {
  const length = text.length - (text.endsWith('==') ? 2 : text.endsWith('=') ? 1 : 0);
  if (length % 4 === 1) return null;
  const bytes = new Uint8Array(Math.floor((length * 3) / 4));
  for (let from = 0, to = 0, bits = 0; from < length; from++) {
    const value = VALUES[text.charCodeAt(from)] ?? -1;
    if (value < 0) return null;
    bits = (bits << 6) | value;
    if (from % 4 > 0) bytes[to++] = bits >> (6 - 2 * (from % 4));
  }
  return bytes;
}

/** Decodes percent-encoding. Returns null if a percent sign is not followed by two hexadecimal digits. */
export function fromPercentEncoding(text: string): Uint8Array | null {
  const w = new ByteWriter(text.length + 1);
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at);
    if (code !== PERCENT) {
      w.u8(code & 0xff);
      continue;
    }
    const digits = text.slice(at + 1, at + 3);
    if (!/^[0-9a-f]{2}$/i.test(digits)) return null;
    w.u8(parseInt(digits, 16));
    at += 2;
  }
  return w.take();
}

/**
 * Returns an object with one field. It is `key` or `value` if the bytes are UTF-8, and otherwise `keyBase64` or
 * `valueBase64`.
 */
export function bytesField(name: 'key' | 'value', bytes: Uint8Array): Record<string, string> {
  const text = decodeExactUtf8(bytes);
  return text !== null ? { [name]: text } : { [`${name}Base64`]: bytes.toBase64() };
}
