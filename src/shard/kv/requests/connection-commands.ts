/**
 * The ops that resume, release and close sessions. See shard/protocol/connection-encoding.ts and command-encoding.ts.
 */
import { ByteWriter } from '../../../foundation/base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import type { StoredReplyWithUndo } from '../sessions/connection-sessions.js';
import {
  ConnectionTag,
  expectEnd,
  malformed,
  Op,
  putBytes,
  putError,
  putOk,
  putStoredReplyInfo,
  SHAPE_UNDO,
  SessionKind,
} from '../../protocol/index.js';
import { SessionState } from '../sessions/session.js';
import type { ShardState } from '../state/shard-state.js';
import type { Pausable } from '../../compute/index.js';
import { checkLockOf, undoStored } from './pops.js';

export function* runConnectionOp(c: CommandContext, state: ShardState, op: number): Pausable<void> {
  const { reader, out } = c;
  const { connections } = state;
  const tag = new ConnectionTag().read(reader);
  expectEnd(reader);
  if (op === Op.readReply) return connections.putResult(tag, out);
  if (op === Op.releaseReplies) {
    if ((tag.shape & SHAPE_UNDO) === 0) connections.releaseReplies(tag);
    else if (connections.check(tag, true) === null)
      yield* undoPops(c, state, tag.session, connections.storedReplyOf(tag));
    return putOk(out);
  }
  const replies = connections.fence(tag, op === Op.endSession);
  if (typeof replies === 'number') return putError(out, replies);
  state.sessions.pops.onHeard(tag.session, c.entry.index);
  const w = new ByteWriter(64);
  w.u64(state.ownership.epoch);
  if (op === Op.endSession) {
    yield* undoPops(c, state, tag.session, replies);
    connections.close(tag);
  } else for (const reply of replies) putStoredReplyInfo(w, reply);
  putBytes(out, w.view());
}

/** Undoes the pops, latest first. Each is undone only once, because its reply is revoked. */
function* undoPops(
  c: CommandContext,
  state: ShardState,
  session: number,
  replies: StoredReplyWithUndo[],
): Pausable<void> {
  for (const { undo } of replies) checkLockOf(c, undo?.head);
  for (const { sequence, undo } of replies.reverse()) {
    if (undo === null) continue;
    yield* undoStored(c, state, session, sequence, undo);
    state.sessions.revoke(session, sequence);
  }
}

export function runCloseSessions(
  { reader, out }: CommandContext,
  { sessions, connections }: ShardState,
): void {
  const closed = [];
  while (reader.remaining > 0) {
    const kind = reader.u8() as SessionKind;
    const grant = { session: reader.u64(), grantedMs: reader.u64(), owner: reader.u32() };
    if (kind > SessionKind.connection || grant.session === 0) throw malformed('a session');
    closed.push({ kind, grant, state: reader.u8() === 1 ? SessionState.settled : SessionState.closed });
  }
  for (const { kind, grant, state } of closed) {
    // An unknown session's first write may still arrive.
    const session = sessions.mayAdd(grant) ? sessions.add(kind, grant) : sessions.find(kind, grant);
    if (session === undefined) continue;
    if (kind === SessionKind.connection) connections.acknowledge(session, Number.MAX_SAFE_INTEGER);
    sessions.close(session, state);
  }
  putOk(out);
}

export function runExpireSessions({ reader, out }: CommandContext, { sessions }: ShardState): void {
  const floorMs = reader.u64();
  expectEnd(reader);
  sessions.expireUpTo(floorMs);
  putOk(out);
}
