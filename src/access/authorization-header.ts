/** Reads the header `authorization` of HTTP and gRPC: `Bearer TOKEN`, or `Basic` with USER:PASSWORD in Base64. */
import { ByteWriter, decodeUtf8, encodeUtf8 } from '../base/index.js';
import type { Credentials } from './access-control.js';
import { DEFAULT_USER } from './user-table.js';

const BASE64 = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
const COLON = 0x3a;

/** Null if the header has neither form. */
export function credentialsOf(header: string): Credentials | null {
  const token = /^bearer +(\S{1,4096})$/i.exec(header)?.[1];
  if (token !== undefined) return { user: DEFAULT_USER, secret: encodeUtf8(token) };
  const bytes = decodeBase64(/^basic +([a-z0-9+/]{1,4096})={0,2}$/i.exec(header)?.[1] ?? '');
  const colon = bytes.indexOf(COLON);
  if (colon < 0) return null;
  return { user: decodeUtf8(bytes, 0, colon) || DEFAULT_USER, secret: bytes.subarray(colon + 1) };
}

function decodeBase64(text: string): Uint8Array {
  const w = new ByteWriter(text.length);
  let bits = 0;
  let bitCount = 0;
  for (const character of text) {
    bits = (bits << 6) | BASE64.indexOf(character);
    bitCount += 6;
    if (bitCount < 8) continue;
    bitCount -= 8;
    w.u8((bits >> bitCount) & 0xff);
  }
  return w.take();
}
