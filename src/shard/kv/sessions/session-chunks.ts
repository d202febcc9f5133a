/**
 * The encoding of sessions in a shard's snapshot:
 *
 *   u8 32 | u64 floorMs | u64 latestMs | u64 tick | u64 count | u64 next floor… | (u64 key | u64 owner's floor)…
 *
 * then chunks with the sessions and their short replies:
 *
 *   u8 3 | (u8 kind | u64 session | u64 grantedMs | u32 owner | u64 level | u8 state | u64 lowest | u16 replies
 *           | (u64 sequence | u8 length | reply)…)…
 *
 * and then chunks with the rest:
 *
 *   u8 21 | (u8 0 (long reply) | u64 session | u64 sequence | u64 tick | value reply
 *            or u8 1 (unacknowledged pop) | u64 session | u64 sequence | u64 heardAt | value undo
 *            or u8 2 (next piece of a reply) | u64 session | u64 sequence | u64 tick | u32 length | value piece
 *            or u8 3 (next piece of a long pop's elements) | the same fields, with heardAt)…
 *
 * All sessions are copied when the snapshot starts, because they keep changing. The exceptions are a reply above
 * `LONG_RESULT_BYTES` and a long pop's elements, which never change. Their pieces are encoded when they are needed.
 */
import {
  ByteWriter,
  concatBytes,
  copyBytes,
  LONG_RESULT_BYTES,
  type ByteReader,
} from '../../../foundation/base/index.js';
import { putValue, SessionKind } from '../../protocol/index.js';
import { SessionState, SHORT_REPLY_BYTES_MAX, type Session } from './session.js';
import type { Sessions } from './sessions.js';

const CHUNK_SESSIONS = 3;
const CHUNK_STORED = 21;
const CHUNK_FLOORS = 32;
export const SESSION_CHUNKS: readonly number[] = [CHUNK_FLOORS, CHUNK_SESSIONS, CHUNK_STORED];
const Stored = { longReply: 0, unacknowledgedPop: 1, replyPiece: 2, popPiece: 3 } as const;
/** A chunk ends after the session or record that makes it this long. */
const CHUNK_BYTES = 64 * 1024;

/** Returns the chunks. A function stands for a chunk that it encodes. */
export function encodeSessions(sessions: Sessions): (Uint8Array | (() => Uint8Array))[] {
  const floors = sessions.encodeFloors();
  const chunks = floors.length === 0 ? [] : [concatBytes([Uint8Array.of(CHUNK_FLOORS), floors])];
  const pieces: (() => Uint8Array)[] = [];
  const w = new ByteWriter(256);
  const endChunk = (bytesMin: number): void => {
    if (w.length < bytesMin) return;
    chunks.push(w.take());
    w.reset();
  };
  const putStored = (
    kind: number,
    session: number,
    sequence: number,
    at: number,
    bytes: Uint8Array,
  ): void => {
    if (w.length === 0) w.u8(CHUNK_STORED);
    w.u8(kind);
    w.u64(session);
    w.u64(sequence);
    w.u64(at);
    putValue(w, bytes);
    endChunk(CHUNK_BYTES);
  };
  const addPieces = (kind: number, head: readonly number[], bytes: Uint8Array): void => {
    for (let at = 0; at < bytes.length; at += LONG_RESULT_BYTES)
      pieces.push(() => encodePiece(kind, head, bytes, at));
  };
  for (const session of sessions.values()) {
    if (w.length === 0) w.u8(CHUNK_SESSIONS);
    putSession(w, session);
    endChunk(CHUNK_BYTES);
  }
  endChunk(1);
  for (const session of sessions.values()) {
    for (let place = session.firstPlace; place < session.firstPlace + session.count; place++) {
      if (!session.isLong(place)) continue;
      const reply = session.bytesOf(place).subarray(session.replyStart(place), session.replyEnd(place));
      const head = [session.session, session.sequenceAt(place), session.storedAt(place)] as const;
      if (!session.isSeparate(place)) putStored(Stored.longReply, ...head, reply);
      else addPieces(Stored.replyPiece, head, reply);
    }
  }
  for (const [session, { heardAt, undos, longElements }] of sessions.pops.bySession) {
    for (const [sequence, undo] of undos)
      putStored(Stored.unacknowledgedPop, session, sequence, heardAt, undo);
    for (const [sequence, elements] of longElements)
      addPieces(Stored.popPiece, [session, sequence, heardAt], elements);
  }
  endChunk(1);
  return [...chunks, ...pieces];
}

function encodePiece(kind: number, head: readonly number[], whole: Uint8Array, at: number): Uint8Array {
  const w = new ByteWriter(LONG_RESULT_BYTES + 64);
  w.u8(CHUNK_STORED);
  w.u8(kind);
  for (const number of head) w.u64(number);
  w.u32(whole.length);
  putValue(w, whole, at, Math.min(whole.length, at + LONG_RESULT_BYTES));
  return w.view();
}

function putSession(w: ByteWriter, session: Session): void {
  const { firstPlace, count } = session;
  w.u8(session.kind);
  w.u64(session.session);
  w.u64(session.grantedMs);
  w.u32(session.owner);
  w.u64(session.level);
  w.u8(session.state);
  w.u64(session.lowest);
  let shortCount = 0;
  for (let place = firstPlace; place < firstPlace + count; place++) if (!session.isLong(place)) shortCount++;
  w.u16(shortCount);
  for (let place = firstPlace; place < firstPlace + count; place++) {
    if (session.isLong(place)) continue;
    w.u64(session.sequenceAt(place));
    const start = session.replyStart(place);
    const end = session.replyEnd(place);
    w.u8(end - start);
    w.bytes(session.bytesOf(place), start, end);
  }
}

/** Reads a chunk whose kind is in `SESSION_CHUNKS`. Returns false if it isn't valid. Throws `ShortBytesError`. */
export function readSessions(reader: ByteReader, chunk: number, into: Sessions): boolean {
  if (chunk === CHUNK_FLOORS) into.restoreFloors(reader);
  while (reader.remaining > 0)
    if (!(chunk === CHUNK_SESSIONS ? readSession(reader, into) : readStored(reader, into))) return false;
  return true;
}

function readSession(reader: ByteReader, into: Sessions): boolean {
  const kind = reader.u8() as SessionKind;
  const grant = { session: reader.u64(), grantedMs: reader.u64(), owner: reader.u32() };
  const [level, state] = [reader.u64(), reader.u8() as SessionState];
  if (kind > SessionKind.connection || state > SessionState.settled || !into.mayAdd(grant)) return false;
  const session = into.add(kind, grant);
  into.raiseLevel(session, level);
  into.release(session, reader.u64());
  if (state !== SessionState.open) into.addClosed(session, state);
  for (let left = reader.u16(); left > 0; left--) {
    const sequence = reader.u64();
    const reply = reader.view(reader.u8());
    if (reply.length > SHORT_REPLY_BYTES_MAX || !into.restoreReply(session.session, sequence, reply, 0))
      return false;
  }
  return true;
}

function readStored(reader: ByteReader, into: Sessions): boolean {
  const kind = reader.u8();
  const session = reader.u64();
  const sequence = reader.u64();
  const at = reader.u64();
  if (kind === Stored.replyPiece || kind === Stored.popPiece)
    return into.restorePiece(reader.u32(), reader.view(reader.u32()), (whole) =>
      kind === Stored.popPiece
        ? into.pops.addElements(session, sequence, whole)
        : into.restoreReply(session, sequence, whole, at),
    );
  const bytes = reader.view(reader.u32());
  if (kind === Stored.unacknowledgedPop) return into.pops.add(session, sequence, copyBytes(bytes), at);
  return kind === Stored.longReply && into.restoreReply(session, sequence, copyBytes(bytes), at);
}
