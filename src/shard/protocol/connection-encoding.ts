/**
 * The requests of resumable connections (docs/design/sessions.md#resumable-connections). With
 * `HeaderFlag.connectionSession`, a request's session fields are a *tag*:
 *
 *   tag:  u64 session | u16 sequence - previous, or 0 | u48 grantedMs | u32 owner | u16 attempt | u16 round
 *         | u48 sequence | u16 sequence - lowestPending | u32 shape
 *
 * A `resolve` with a tag returns the stored reply of the command `sequence`, or `notApplied`. It stores nothing, because
 * its round keeps that command from running later.
 *
 * The operand of the following ops is a tag too:
 *
 *   fence:            rejects earlier attempts from now on, and drops the stored replies below `lowestPending`
 *                     result: bytes that contain u64 ownership epoch | (u64 sequence | u32 size | u32 shape | slots)…
 *   readReply:        result: that of the command `sequence`
 *   releaseReplies:   drops the stored replies below `lowestPending`, and see `SHAPE_UNDO`. Result: OK
 *   endSession:       undoes the pops from `lowestPending` on, and closes the session. Result: like `fence`
 *
 * A `decide` with `PartFlag.replies` has (tag | value result)… in place of its part.
 */
import { ByteReader, type ByteWriter, type MapVersion, type SlotRange } from '../../foundation/base/index.js';
import {
  COMMAND_HEADER_BYTES,
  HeaderFlag,
  malformed,
  SESSION_FIELDS_BYTES,
  type SessionGrant,
} from './command-encoding.js';

/** The limit on a connection's unacknowledged commands. */
export const CONNECTION_WINDOW = 1024;
export const ATTEMPT_MAX = 0xffff;
export const ROUND_MAX = 0xffff;
export const COMMAND_NUMBER_MAX = 2 ** 48 - 1;
/** A bit of `ConnectionTag.shape`: the request is one try of a blocking command, so an empty result isn't final. */
export const SHAPE_TRY = 1 << 29;
/** Another bit: an unacknowledged command has failed, perhaps without a stored reply, and must not run after this one. */
export const SHAPE_AFTER_FAILURE = 1 << 28;
/** For `releaseReplies`: if the command `sequence` is a pop that has run, undo it. */
export const SHAPE_UNDO = 1 << 27;

/** Identifies one attempt at a command. Objects are reused, to avoid an allocation per command. */
export class ConnectionTag implements SessionGrant {
  session = 0;
  grantedMs = 0;
  owner = 0;
  attempt = 0;
  /** Counts from 1 in each attempt. A shard that has seen a round rejects the commands of earlier rounds. */
  round = 1;
  /** The command's number in its connection. */
  sequence = 0;
  /** The client has the replies to all commands below this number. */
  lowestPending = 0;
  /** An earlier command that must have run in this shard, or 0. It is at least `lowestPending`. */
  previous = 0;
  /** Stored with the reply. It lets a front end check that the result fits a resent command. */
  shape = 0;

  /** @throws ShortBytesError */
  read(r: ByteReader): this {
    this.session = r.u64();
    const gap = r.u16();
    this.grantedMs = r.u16() * 2 ** 32 + r.u32();
    this.owner = r.u32();
    this.attempt = r.u16();
    this.round = r.u16();
    this.sequence = r.u16() * 2 ** 32 + r.u32();
    const behind = r.u16();
    this.lowestPending = this.sequence - behind;
    this.previous = gap === 0 ? 0 : this.sequence - gap;
    this.shape = r.u32();
    if (this.session === 0 || this.attempt === 0 || this.lowestPending < 1 || behind >= CONNECTION_WINDOW)
      throw malformed('tag of a connection');
    return this;
  }

  write(w: ByteWriter): void {
    w.u64(this.session);
    w.u16(this.previous === 0 ? 0 : this.sequence - this.previous);
    w.u16(Math.floor(this.grantedMs / 2 ** 32));
    w.u32(this.grantedMs >>> 0);
    w.u32(this.owner);
    w.u16(this.attempt);
    w.u16(this.round);
    w.u16(Math.floor(this.sequence / 2 ** 32));
    w.u32(this.sequence >>> 0);
    w.u16(this.sequence - this.lowestPending);
    w.u32(this.shape);
  }

  /** Appends a copy of the request `bytes[start, end)` with this tag. The original must have no session. */
  appendRequest(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
    const flagsAt = w.length + 1;
    w.reserve(end - start + SESSION_FIELDS_BYTES);
    w.bytes(bytes, start, start + COMMAND_HEADER_BYTES);
    (w.buffer[flagsAt] as number) |= HeaderFlag.session | HeaderFlag.connectionSession;
    this.write(w);
    w.bytes(bytes, start + COMMAND_HEADER_BYTES, end);
  }
}

export function hasTag(bytes: Uint8Array, commandStart: number): boolean {
  const kinds = HeaderFlag.nodeSession | HeaderFlag.connectionSession;
  return ((bytes[commandStart + 1] as number) & kinds) === HeaderFlag.connectionSession;
}

/**
 * Describes a stored reply. It has slots only with `SHAPE_AFTER_FAILURE`: those that its shard owned, or all slots for a
 * cross-shard request.
 */
export interface StoredReplyInfo extends SlotRange {
  readonly sequence: number;
  readonly bytes: number;
  readonly shape: number;
}

export function putStoredReplyInfo(w: ByteWriter, info: StoredReplyInfo): void {
  w.u64(info.sequence);
  w.u32(info.bytes);
  w.u32(info.shape);
  w.u16(info.firstSlot);
  w.u16(info.lastSlot);
}

/** Reads the result of a `fence` that succeeded. */
export function readFenceResult(result: Uint8Array): { epoch: MapVersion; replies: StoredReplyInfo[] } {
  const r = new ByteReader(result, 5);
  const epoch = r.u64();
  const replies: StoredReplyInfo[] = [];
  while (r.remaining > 0)
    replies.push({
      sequence: r.u64(),
      bytes: r.u32(),
      shape: r.u32(),
      firstSlot: r.u16(),
      lastSlot: r.u16(),
    });
  return { epoch, replies };
}

/**
 * Says which requests of a session a shard accepts. `level` is the latest attempt times 65,536, plus its latest round. The
 * round is 0 until the attempt has begun, after which its number can't be used to resume the session again.
 */
export interface Fence extends SessionGrant {
  readonly level: number;
}

export function putFences(w: ByteWriter, fences: readonly Fence[]): void {
  w.u32(fences.length);
  for (const { session, grantedMs, owner, level } of fences) {
    w.u64(session);
    w.u64(grantedMs);
    w.u32(owner);
    w.u32(level);
  }
}

/** @throws ShortBytesError */
export function readFences(r: ByteReader): Fence[] {
  const fences: Fence[] = [];
  for (let left = r.u32(); left > 0; left--)
    fences.push({ session: r.u64(), grantedMs: r.u64(), owner: r.u32(), level: r.u32() });
  return fences;
}
