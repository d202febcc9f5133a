/** The ops that manage the session of a resumable connection. See encoding/connection-encoding.ts. */
import { ByteWriter, copyBytes } from '../../base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import type { StoredReceipt } from '../sessions/connection-sessions.js';
import {
  ConnectionTag,
  expectEnd,
  keepResult,
  KvError,
  Op,
  putBytes,
  putError,
  putOk,
  putReceiptInfo,
  SHAPE_UNDO,
} from '../../protocol/index.js';
import type { ShardState } from '../state/shard-state.js';
import type { Pausable } from '../../compute/index.js';
import { checkLockOf, undoUnacknowledged } from './pops.js';

export function* runConnectionOp(c: CommandContext, state: ShardState, op: number): Pausable<void> {
  const { reader, out } = c;
  const { connections } = state;
  const tag = new ConnectionTag().read(reader);
  expectEnd(reader);
  if (op === Op.readReceipt) return connections.putResult(tag, out);
  if (op === Op.releaseReceipts) {
    if ((tag.shape & SHAPE_UNDO) === 0) connections.releaseReceipts(tag);
    else {
      const error = connections.check(tag, state.timestampMs, true);
      if (error === KvError.sessionsFull) return putError(out, KvError.notStored);
      if (error === null) yield* undoPops(c, state, tag.session, connections.receiptOf(tag));
    }
    return putOk(out);
  }
  const receipts = connections.fence(tag, state.timestampMs, op === Op.endSession);
  if (typeof receipts === 'number') return putError(out, receipts);
  state.sessions.pops.onHeard(tag.session, c.index);
  const w = new ByteWriter(64);
  w.u64(state.ownership.epoch);
  if (op === Op.endSession) {
    yield* undoPops(c, state, tag.session, receipts);
    connections.release(tag.session, Number.MAX_SAFE_INTEGER);
  } else for (const receipt of receipts) putReceiptInfo(w, receipt);
  putBytes(out, w.view());
}

/** Undoes the pops, latest first. Each is undone only once, because its reply is revoked. */
function* undoPops(
  c: CommandContext,
  state: ShardState,
  session: number,
  receipts: StoredReceipt[],
): Pausable<void> {
  for (const { undo } of receipts) checkLockOf(c, undo?.head);
  for (const { sequence, undo } of receipts.reverse()) {
    if (undo === null) continue;
    const { head, elements } = undo;
    // This does nothing if a `redeliver` rule has recorded the pop already.
    state.sessions.pops.add(
      session,
      sequence,
      copyBytes(head),
      c.index,
      keepResult(elements, 0, elements.length),
    );
    yield* undoUnacknowledged(c, state, session, sequence);
    state.connections.revoke(session, sequence);
  }
}
