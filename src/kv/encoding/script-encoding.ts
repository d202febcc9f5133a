/**
 * Encoding of scripts (docs/decisions/0041-scripts.md):
 *
 *   eval, evalRead:  u64 wallMs | script | u32 keyCount | u32 argumentCount | value key… | value argument… | [value rules]
 *   storeScript:     script
 *   script:          20 bytes SHA-1 digest | u8 hasText | [value text]
 *
 * `value` is u32 length + bytes, for keys too. Without its text, a script must be stored in the shard, or come with its text
 * elsewhere in the same transaction. `rules` say what the script's user may do, and are left out if it may do everything.
 * `wallMs` is 0, or the leader's wall clock when the shard's time is ahead of it (relative-expiry.ts).
 */
import { readU32, type ByteReader, type ByteWriter } from '../../base/index.js';
import { beginCommand, Op, putValue } from './command-encoding.js';

const DIGEST_BYTES = 20;
const WALL_CLOCK_BYTES = 8;

export interface Script {
  /** The SHA-1 digest of the text, as 20 characters that are bytes. A shard uses it as a name, and doesn't verify it. */
  readonly digest: string;
  readonly text: Uint8Array;
}

/** Begins a script. `putValue` follows for each key, and then for each argument. */
export function beginScript(
  w: ByteWriter,
  isRead: boolean,
  keyCount: number,
  argumentCount: number,
  script: Script,
  withText = true,
): void {
  beginCommand(w, isRead ? Op.evalRead : Op.eval);
  w.u64(0);
  putScript(w, script, withText);
  w.u32(keyCount);
  w.u32(argumentCount);
}

/** Without the text, the command only renews a script that is stored already. */
export function encodeStoreScript(w: ByteWriter, script: Script, withText: boolean): void {
  beginCommand(w, Op.storeScript);
  putScript(w, script, withText);
}

function putScript(w: ByteWriter, { digest, text }: Script, withText: boolean): void {
  putDigest(w, digest);
  w.u8(withText ? 1 : 0);
  if (withText) putValue(w, text);
}

export function putDigest(w: ByteWriter, digest: string): void {
  for (let i = 0; i < DIGEST_BYTES; i++) w.u8(digest.charCodeAt(i));
}

const digestCodes = new Array<number>(DIGEST_BYTES).fill(0);

/** Reads a digest, as in `Script`. Throws `ShortBytesError`. */
export function readDigest(reader: ByteReader): string {
  for (let i = 0; i < DIGEST_BYTES; i++) digestCodes[i] = reader.u8();
  return String.fromCharCode(...digestCodes);
}

export function isScript(op: number): boolean {
  return op === Op.eval || op === Op.evalRead;
}

/** The position of `keyCount` in a script whose operands are `bytes[at, end)`. It may be past `end` if they are malformed. */
export function keyCountOfScriptAt(bytes: Uint8Array, at: number, end: number): number {
  const textAt = at + WALL_CLOCK_BYTES + DIGEST_BYTES + 1;
  if (textAt + 4 > end || bytes[textAt - 1] === 0) return textAt;
  return textAt + 4 + readU32(bytes, textAt);
}
