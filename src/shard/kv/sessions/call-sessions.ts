/**
 * What a shard stores for the pop of a client's blocking call (docs/design/clients.md#blocking-calls), so that
 * it can undo the pop. Nobody else can. The call's session has up to three replies for it:
 *
 *   sequence                  the pop's result, or nil once it is undone
 *   sequence + 1              the client's claim, which keeps the pop's node from requeueing it
 *   sequence + UNDO_DISTANCE  u32 size of the elements at the result's end | undo record without values
 *
 * Once the session has ended, the shard can't tell whether the client has claimed or requeued the pop, so a copy at the
 * node could duplicate it. The shard therefore keeps the reply for the session's whole life, even if its user is out of
 * room. A pop under a `redeliver` rule isn't stored for the call, because the shard undoes it by itself.
 */
import { ByteWriter, readU32 } from '../../../foundation/base/index.js';
import { hasTaken, KvError, SessionKind, Tag } from '../../protocol/index.js';
import type { PopUndo } from './connection-sessions.js';
import { SessionState, UNDO_DISTANCE, type Session } from './session.js';
import type { Sessions } from './sessions.js';

const SIZE_BYTES = 4;
const REQUEUED = Uint8Array.of(Tag.nullArray);

/** Call this after storing the pop's result. */
export function storeUndo(sessions: Sessions, session: Session, sequence: number, undo: PopUndo): void {
  const w = new ByteWriter(SIZE_BYTES + undo.head.length);
  w.u32(undo.elements.length);
  w.bytes(undo.head);
  sessions.store(session, sequence + UNDO_DISTANCE, w.buffer, 0, w.length, true);
}

/** Call this once the pop is undone. The undo record goes too, because erasure doesn't wait for the key's name in it. */
export function revokePop(sessions: Sessions, session: number, sequence: number): void {
  sessions.revoke(session, sequence, REQUEUED);
  sessions.revoke(session, sequence + UNDO_DISTANCE);
}

/**
 * Returns how to undo the pop, which is valid until the session changes. `none` means that it has taken nothing, or is
 * undone. `unknown` means that the shard no longer has its reply.
 */
export function storedUndoOf(session: Session | undefined, sequence: number): PopUndo | 'none' | 'unknown' {
  if (session?.kind !== SessionKind.client || session.state !== SessionState.open) return 'unknown';
  const reply = replyOf(session, sequence);
  if (reply === null) return 'none';
  if (!hasTaken(reply, 0))
    return reply[0] === Tag.error && reply[1] === KvError.replyDropped ? 'unknown' : 'none';
  const record = replyOf(session, sequence + UNDO_DISTANCE);
  if (record === null || record.length <= SIZE_BYTES) return 'unknown';
  return { head: record.subarray(SIZE_BYTES), elements: reply.subarray(reply.length - readU32(record, 0)) };
}

function replyOf(session: Session, sequence: number): Uint8Array | null {
  const place = session.find(sequence);
  if (place < 0) return null;
  return session.bytesOf(place).subarray(session.replyStart(place), session.replyEnd(place));
}
