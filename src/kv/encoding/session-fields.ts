/**
 * The fields of a client's session in the header of a command. They identify the session and the write, so that a
 * write that is sent again is applied once.
 *
 *   u64 session | u64 grantedMs | u32 lifetimeMs | u64 sequence | u64 lowestUnanswered
 *
 * They follow the first four bytes of a command if its flags say so (`HeaderFlag.session`). Encoders leave them
 * blank, and `putSessionFields` fills them in.
 */
import type { ByteReader, ByteWriter } from '../../base/index.js';

/** Bits of the flags in a command's header. All others are malformed. */
export const HeaderFlag = { withVersion: 2, session: 4 } as const;
export const SESSION_FIELDS_BYTES = 36;
/** Length of a command's header, without the session's fields. */
export const COMMAND_HEADER_BYTES = 4;

/** The position of the operands of the command that begins at `start`. */
export function operandsAt(bytes: Uint8Array, start: number): number {
  return start + COMMAND_HEADER_BYTES + (hasSession(bytes, start) ? SESSION_FIELDS_BYTES : 0);
}

/** Identifies a session by all three fields. It ends `lifetimeMs` after `grantedMs`, by the time of a shard's log. */
export interface SessionGrant {
  /** A safe integer; never 0. */
  readonly session: number;
  /** Milliseconds since the epoch. */
  readonly grantedMs: number;
  readonly lifetimeMs: number;
}

export interface SessionFields extends SessionGrant {
  /** Number of this write among the session's; from 1 on. */
  readonly sequence: number;
  /** Below this sequence the client waits for no more answers from this shard. At most `sequence`. */
  readonly lowestUnanswered: number;
}

/** Decoded fields. One object is reused, so that none is created for each command. */
export class SessionFieldsSlot implements SessionFields {
  session = 0;
  grantedMs = 0;
  lifetimeMs = 0;
  sequence = 0;
  lowestUnanswered = 0;

  get endMs(): number {
    return this.grantedMs + this.lifetimeMs;
  }

  /** Reads the fields at the reader's position. Throws `ShortBytesError` when there are too few bytes. */
  read(reader: ByteReader): this {
    this.session = reader.u64();
    this.grantedMs = reader.u64();
    this.lifetimeMs = reader.u32();
    this.sequence = reader.u64();
    this.lowestUnanswered = reader.u64();
    return this;
  }
}

/** Fills in the fields of a command that begins at `commandStart` and was encoded with `HeaderFlag.session`. */
export function putSessionFields(w: ByteWriter, commandStart: number, fields: SessionFields): void {
  const end = w.length;
  w.length = commandStart + COMMAND_HEADER_BYTES;
  w.u64(fields.session);
  w.u64(fields.grantedMs);
  w.u32(fields.lifetimeMs);
  w.u64(fields.sequence);
  w.u64(fields.lowestUnanswered);
  w.length = end;
}

/** Appends the command `bytes[start, end)`, which has no session, and adds these fields. */
export function appendWithSession(
  w: ByteWriter,
  bytes: Uint8Array,
  start: number,
  end: number,
  fields: SessionFields,
): void {
  const commandStart = w.length;
  w.reserve(end - start + SESSION_FIELDS_BYTES);
  w.bytes(bytes, start, start + COMMAND_HEADER_BYTES);
  w.buffer[commandStart + 1] = (bytes[start + 1] as number) | HeaderFlag.session;
  w.length += SESSION_FIELDS_BYTES;
  w.bytes(bytes, start + COMMAND_HEADER_BYTES, end);
  putSessionFields(w, commandStart, fields);
}

/** Appends the command `bytes[start, end)` without its session's fields. */
export function appendWithoutSession(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  const commandStart = w.length;
  w.bytes(bytes, start, start + COMMAND_HEADER_BYTES);
  w.buffer[commandStart + 1] = (bytes[start + 1] as number) & ~HeaderFlag.session;
  w.bytes(bytes, start + COMMAND_HEADER_BYTES + SESSION_FIELDS_BYTES, end);
}

/** Whether the command that begins at `commandStart` has the fields of a session. Reads its first four bytes. */
export function hasSession(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.session) !== 0;
}
