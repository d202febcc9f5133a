/**
 * Encoding of scripts (docs/decisions/0041-scripts.md): `eval`, and `evalRead` for those that only read.
 *
 *   u64 wallMs | value script | u32 keyCount | u32 argumentCount | value key… | value argument… | [value rules]
 *
 * `value` is u32 length + bytes, for keys too: the Lua engine takes everything from `keyCount` to the last argument as it is.
 * `rules` say what the script's user may do, and are left out if it may do everything. `wallMs` is 0,
 * or the wall clock at the leader when the shard's time is ahead of it (relative-expiry.ts).
 */
import { writeU32, type ByteWriter } from '../../base/index.js';
import { beginCommand, Op, putValue } from './command-encoding.js';
import { COMMAND_HEADER_BYTES, hasSession, SESSION_FIELDS_BYTES } from './session-fields.js';

/** Begins a script. `putValue` follows for each key, and then for each argument. */
export function beginScript(
  w: ByteWriter,
  isRead: boolean,
  keyCount: number,
  argumentCount: number,
  script: Uint8Array,
  start = 0,
  end = script.length,
): void {
  beginCommand(w, isRead ? Op.evalRead : Op.eval);
  w.u64(0);
  putValue(w, script, start, end);
  w.u32(keyCount);
  w.u32(argumentCount);
}

/** Position of `wallMs` in a script with this header. */
function wallAt(bytes: Uint8Array, start: number): number {
  return start + COMMAND_HEADER_BYTES + (hasSession(bytes, start) ? SESSION_FIELDS_BYTES : 0);
}

export function isScript(op: number): boolean {
  return op === Op.eval || op === Op.evalRead;
}

/** Writes the wall clock into the script `bytes[start, end)`, which may be malformed. */
export function setScriptClock(bytes: Uint8Array, start: number, end: number, wallMs: number): void {
  const at = wallAt(bytes, start);
  if (at + 8 > end) return;
  writeU32(bytes, at, Math.floor(wallMs / 2 ** 32));
  writeU32(bytes, at + 4, wallMs % 2 ** 32);
}
