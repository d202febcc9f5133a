/**
 * A join token as text: `quorate-join-`, its id, a dot, and its key, both in hexadecimal. The id is public:
 *
 *   8 bytes: id of the cluster secret that the key is derived from, or zeros | u64 end, in ms since 1970 | 8 random bytes
 */
import { ByteReader, ByteWriter, fromHex, toHex } from '../../base/index.js';

export const SECRET_KEY_BYTES = 32;
export const SECRET_ID_BYTES = 8;
export const TOKEN_NONCE_BYTES = 8;
export const TOKEN_ID_BYTES = SECRET_ID_BYTES + 8 + TOKEN_NONCE_BYTES;
export const TOKEN_VALID_MS_MAX = 365 * 86_400_000;
/** The last moment that a date can show. */
const WALL_MS_MAX = 8.64e15;
const TOKEN = /^quorate-join-([0-9a-f]{48})\.([0-9a-f]{64})$/;

export interface JoinToken {
  readonly id: Uint8Array;
  readonly key: Uint8Array;
}

/** `issuer`: null for the token of a cluster that is not founded yet. */
export function encodeTokenId(issuer: Uint8Array | null, expiresMs: number, nonce: Uint8Array): Uint8Array {
  const w = new ByteWriter(TOKEN_ID_BYTES);
  w.bytes(issuer ?? new Uint8Array(SECRET_ID_BYTES));
  w.u64(expiresMs);
  w.bytes(nonce);
  return w.take();
}

export function issuerOf(tokenId: Uint8Array): Uint8Array {
  return tokenId.subarray(0, SECRET_ID_BYTES);
}

export function expiresMsOf(tokenId: Uint8Array): number {
  return readWallMs(new ByteReader(tokenId, SECRET_ID_BYTES));
}

/** Any eight bytes give a time that can be printed. */
export function readWallMs(r: ByteReader): number {
  return Math.max(0, Math.min(WALL_MS_MAX, Number(r.i64())));
}

export function formatJoinToken({ id, key }: JoinToken): string {
  return `quorate-join-${toHex(id)}.${toHex(key)}`;
}

/** Returns null when the text is no token. Blanks around it are ignored. */
export function parseJoinToken(text: string): JoinToken | null {
  const [, id, key] = TOKEN.exec(text.trim()) ?? [];
  return id === undefined || key === undefined ? null : { id: fromHex(id), key: fromHex(key) };
}
