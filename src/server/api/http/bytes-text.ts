/** Converts bytes to and from the HTTP API's encodings: UTF-8, Base64 and percent-encoding. */
import { ByteWriter, decodeExactUtf8 } from '../../../foundation/base/index.js';

const PERCENT = 0x25;

/**
 * Decodes Base64 in the standard or URL-safe alphabet, with or without padding. Returns null if the text isn't Base64.
 */
export function fromBase64(text: string): Uint8Array | null {
  // `Buffer` would skip invalid characters. `Uint8Array.fromBase64` won't do, because it takes only one alphabet.
  const digits = /^([\w+/-]*)={0,2}$/.exec(text)?.[1];
  if (digits === undefined || digits.length % 4 === 1) return null;
  return new Uint8Array(Buffer.from(digits, 'base64'));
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
