/**
 * Finds the parts of a shard's state that may hold values that clients can no longer read. A checkpoint would contain
 * those values, so erasure waits until they are gone (docs/design/security.md#erasure). The state isn't changed.
 */
import { readU32 } from '../../../foundation/base/index.js';
import { ARRAY_HEAD_BYTES, KvError, Tag } from '../../protocol/index.js';
import type { Session } from '../sessions/session.js';
import type { ShardState } from './shard-state.js';

/**
 * Why values are still retained. `searching` means that the caller must ask again. `agingReply` and `expiredWatch`
 * ask for another entry, because only entries advance a shard's time.
 */
export type Retention =
  | 'searching'
  | 'expiredKeys'
  | 'slotMigration'
  | 'transaction'
  | 'pop'
  | 'reply'
  | 'watch'
  | 'agingReply'
  | 'expiredWatch';

/** Returns null once everything that was retained at the start is gone. Call it only between entries. */
export type RetentionCheck = (nowMs: number) => Retention | null;

type Check = (state: ShardState, nowMs: number) => Retention | null;

/** One search reads a few hundred items. */
const SEARCHES_MAX = 32;
const AGING_MS = 15_000;
const INT_BYTES = 9;
/** The offset of the RESP type in a script's reply, and the types for an integer, a null and a boolean. */
const RESP_TYPE_AT = 5;
const RESP_TYPES_WITHOUT_VALUE = ':_#';

/** `stateNow` is a function because a snapshot may replace the state. */
export function watchRetainedValues(stateNow: () => ShardState, sinceMs: number): RetentionCheck {
  const checks = [...checksFor(stateNow(), sinceMs)];
  return (nowMs) => {
    for (let check = checks.at(-1); check !== undefined; check = checks.at(-1)) {
      const retention = check(stateNow(), nowMs);
      if (retention !== null) return retention;
      checks.pop();
    }
    return null;
  };
}

/** The checks run in reverse order. They must not capture `first`, which would keep a replaced state in memory. */
function* checksFor(first: ShardState, sinceMs: number): Iterable<Check> {
  let agedMs = sinceMs;
  for (const session of first.sessions.values()) {
    const { session: number } = session;
    const sequence = lastReplyWithValue(session);
    if (sequence === 0) continue;
    yield ({ sessions }, nowMs) => {
      if ((sessions.get(number)?.lowest ?? Infinity) > sequence) return null;
      if (Math.abs(nowMs - agedMs) < AGING_MS) return 'reply';
      agedMs = nowMs;
      return 'agingReply';
    };
  }
  for (const [session, { undos }] of first.sessions.pops.bySession) {
    const sequences = [...undos.keys()];
    yield ({ sessions: { pops } }) =>
      sequences.some((sequence) => pops.bySession.get(session)?.undos.has(sequence)) ? 'pop' : null;
  }
  // A marker has the name of its key, which may have been deleted.
  for (const { id } of first.watches.all()) {
    yield ({ watches }, nowMs) => {
      const marker = watches.withId(id);
      return marker === undefined ? null : nowMs > marker.expiresMs ? 'expiredWatch' : 'watch';
    };
  }
  // A prepared part may belong to a committed transaction, whose deletions this shard has yet to apply.
  for (const key of first.transactions.prepared.keys())
    yield ({ transactions }) => (transactions.prepared.has(key) ? 'transaction' : null);
  // The cold tier rounds expiry times up to a whole second.
  const expiredMs = Math.max(sinceMs, first.timestampMs) + (first.databases.tier === null ? 0 : 1000);
  yield ({ databases }) => {
    // `nextDueMs` is a lower bound that only a search raises, and followers don't search otherwise.
    for (let left = SEARCHES_MAX; databases.nextDueMs <= expiredMs; left--) {
      if (left === 0) return 'searching';
      if (databases.due(expiredMs, 1).length > 0) return 'expiredKeys';
    }
    return null;
  };
  yield ({ ownership, slotMigration }) =>
    ownership.next !== null || slotMigration.mayHaveOrphans ? 'slotMigration' : null;
}

/** Returns the reply's sequence number, or 0 if there is no such reply. */
function lastReplyWithValue(session: Session): number {
  for (let place = session.firstPlace + session.count - 1; place >= session.firstPlace; place--)
    if (mayHaveValue(session.bytesOf(place), session.replyStart(place))) return session.sequenceAt(place);
  return 0;
}

/** False for a result that consists only of statuses, integers and fixed errors. */
function mayHaveValue(bytes: Uint8Array, start: number): boolean {
  if (bytes[start] === Tag.error) return bytes[start + 1] === KvError.other;
  if (bytes[start] === Tag.reply)
    return !RESP_TYPES_WITHOUT_VALUE.includes(String.fromCharCode(bytes[start + RESP_TYPE_AT] as number));
  for (let at = start, left = 1; left > 0; left--) {
    const tag = bytes[at];
    if (tag === Tag.array) {
      left += readU32(bytes, at + 1);
      at += ARRAY_HEAD_BYTES;
    } else if (tag === Tag.int) at += INT_BYTES;
    else if (tag === Tag.ok || tag === Tag.nil || tag === Tag.nullArray) at++;
    else return true;
  }
  return false;
}
