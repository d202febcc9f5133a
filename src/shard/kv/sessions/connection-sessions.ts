/**
 * What a shard does for resumable connections, on top of its table of sessions
 * (docs/design/sessions.md#resumable-connections). Such a session has a fence, which rejects the requests of nodes that
 * the client has left. Its stored replies also say what a resent command needs to know:
 *
 *   result | [undo record without values | u32 size of the elements] | u32 size of the result | u32 shape | slots
 */
import {
  ALL_SLOTS,
  ByteReader,
  NO_SLOTS,
  type ByteWriter,
  type SlotRange,
} from '../../../foundation/base/index.js';
import {
  ATTEMPT_MAX,
  KvError,
  putError,
  readKeysApart,
  ROUND_MAX,
  SessionKind,
  SHAPE_AFTER_FAILURE,
  SHAPE_TRY,
  Tag,
  type ConnectionTag,
  type Fence,
  type StoredReplyInfo,
} from '../../protocol/index.js';
import { SessionState, type Session } from './session.js';
import type { Sessions } from './sessions.js';
import { isStranded } from './unacknowledged-pops.js';

const KIND = SessionKind.connection;
const TRAILER_BYTES = 12;
const RESUMED_LEVEL = levelOf(2, 0);
const ENDED_LEVEL = levelOf(ATTEMPT_MAX, ROUND_MAX);
/** The owner of the fence that stands for the shard's floor. */
const ALL_OWNERS = 0xffffffff;

/** How to undo a pop. See `UndoPieces`. */
export interface PopUndo {
  readonly head: Uint8Array;
  readonly elements: Uint8Array;
}

export interface StoredReplyWithUndo extends StoredReplyInfo {
  /** Valid until the session changes. */
  readonly undo: PopUndo | null;
}

export class ConnectionSessions {
  constructor(private readonly sessions: Sessions) {}

  get storedReplies(): number {
    return this.sessions.connectionReplies;
  }

  // Commands.

  /**
   * Returns null if the tag's attempt is the current one, and then rejects its earlier rounds from now on. A lookup needs
   * no room, because only a node's failure leads to one.
   */
  check(tag: ConnectionTag, isLookup = false): KvError | null {
    const { sessions } = this;
    const session = sessions.find(KIND, tag) ?? sessions.open(KIND, tag, isLookup);
    if (typeof session === 'number')
      return session === KvError.sessionsFull ? session : KvError.connectionEnded;
    if (levelOf(tag.attempt, ROUND_MAX) < session.level || session.level === ENDED_LEVEL)
      return KvError.fenced;
    sessions.raiseLevel(session, levelOf(tag.attempt, tag.round));
    this.acknowledge(session, tag.lowestPending);
    // Every command of a closed session is below `lowest`.
    return tag.sequence < session.lowest ? KvError.fenced : null;
  }

  /** Whether there is room for the reply of a command that has passed `check`. */
  hasRoom(tag: ConnectionTag, mayBeLong: boolean): boolean {
    return (
      this.sessions.roomError(this.sessions.find(KIND, tag) as Session, tag.sequence, mayBeLong) === null
    );
  }

  /** Whether a command that has passed `check` is from an earlier round, or the one before it hasn't run. */
  isOutOfOrder(tag: ConnectionTag): boolean {
    const session = this.sessions.find(KIND, tag) as Session;
    if (levelOf(tag.attempt, tag.round) < session.level) return true;
    return tag.previous >= session.lowest && session.find(tag.previous) < 0;
  }

  /** Returns the stored reply of the tag's command, if any. */
  storedReplyOf(tag: ConnectionTag): StoredReplyWithUndo[] {
    const session = this.sessions.find(KIND, tag);
    const place = session?.find(tag.sequence) ?? -1;
    return place < 0 ? [] : [storedReplyAt(session as Session, place)];
  }

  hasStoredReply(tag: ConnectionTag): boolean {
    return (this.sessions.find(KIND, tag)?.find(tag.sequence) ?? -1) >= 0;
  }

  /**
   * Stores the rest of `w` from `start` as the reply to a command that has passed `hasRoom` with the same `mayBeLong`,
   * unless the gateway will try the command again. A long result keeps its buffer.
   */
  storeReply(
    tag: ConnectionTag,
    w: ByteWriter,
    start: number,
    slots: SlotRange,
    mayBeLong: boolean,
    undo: PopUndo | null = null,
  ): void {
    const end = w.length;
    const session = this.sessions.find(KIND, tag) as Session;
    if (!isFinal(w.buffer, start, end, (tag.shape & SHAPE_TRY) !== 0) || session.find(tag.sequence) >= 0)
      return;
    if (undo !== null) {
      w.bytes(undo.head);
      w.u32(undo.elements.length);
    }
    w.u32(end - start);
    w.u32(tag.shape & ~(SHAPE_TRY | SHAPE_AFTER_FAILURE));
    const { firstSlot, lastSlot } = (tag.shape & SHAPE_AFTER_FAILURE) === 0 ? NO_SLOTS : slots;
    w.u16(firstSlot);
    w.u16(lastSlot);
    this.sessions.store(session, tag.sequence, w.buffer, start, w.length, mayBeLong);
    w.length = end;
  }

  /** Writes the result of the command's stored reply. */
  putResult(tag: ConnectionTag, out: ByteWriter): void {
    const session = this.sessions.find(KIND, tag);
    const place = session?.find(tag.sequence) ?? -1;
    if (session === undefined || place < 0) return putError(out, KvError.fenced);
    const [bytes, start] = [session.bytesOf(place), session.replyStart(place)];
    if (bytes[start] === Tag.error && bytes[start + 1] === KvError.notApplied)
      putError(out, KvError.notResent);
    else session.putReply(place, storedReplyAt(session, place).bytes, out);
  }

  /** Drops the replies that the client has acknowledged. */
  releaseReplies(tag: ConnectionTag): void {
    const session = this.sessions.find(KIND, tag);
    if (session !== undefined) this.acknowledge(session, tag.lowestPending);
  }

  /** Drops the replies below `lowestPending`, and confirms that those of pops were delivered. */
  acknowledge(session: Session, lowestPending: number): void {
    if (lowestPending <= session.lowest) return;
    const { pops } = this.sessions;
    this.sessions.release(session, lowestPending);
    const recorded = pops.bySession.get(session.session);
    if (recorded === undefined) return;
    for (const [sequence, undo] of recorded.undos)
      if (sequence < lowestPending && !isStranded(undo)) pops.remove(session.session, sequence);
  }

  // Resuming and ending.

  /** Begins the tag's attempt, or rejects all attempts if `isEnd` is set. Returns the replies that remain. */
  fence(tag: ConnectionTag, isEnd: boolean): StoredReplyWithUndo[] | KvError {
    const { sessions } = this;
    const known = sessions.find(KIND, tag);
    // The session may have had replies here, so an empty list could make a command run twice.
    if (known === undefined && !sessions.mayAdd(tag)) return KvError.connectionEnded;
    const session = known ?? (isEnd ? sessions.add(KIND, tag) : sessions.open(KIND, tag));
    // Below its owner's floor, the session was closed or has never run here. The floor rejects all attempts.
    if (typeof session === 'number') return session === KvError.sessionsFull ? session : [];
    const isOld = levelOf(tag.attempt, 0) < session.level || tag.lowestPending < session.lowest;
    if (isOld && !isEnd) return KvError.connectionEnded;
    sessions.raiseLevel(session, isEnd ? ENDED_LEVEL : levelOf(tag.attempt, 1));
    this.acknowledge(session, tag.lowestPending);
    return Array.from({ length: session.count }, (_, at) => storedReplyAt(session, session.firstPlace + at));
  }

  /** Closes a session that `fence` has ended. */
  close(tag: ConnectionTag): void {
    this.sessions.close(this.sessions.find(KIND, tag) as Session, SessionState.closed);
  }

  /** What a shard needs to reject the same requests if it takes over keys of this one. Session 0 stands for a floor. */
  get raisedFences(): Fence[] {
    const { sessions } = this;
    const floors = sessions.ownerFloorsOf(KIND);
    if (sessions.floorMs > 0) floors.push({ session: 0, grantedMs: sessions.floorMs, owner: ALL_OWNERS });
    const fences = floors.map(({ grantedMs, owner }) => ({ session: 0, grantedMs, owner, level: 0 }));
    for (const { kind, session, grantedMs, owner, level, state } of sessions.values()) {
      if (kind !== KIND || (state !== SessionState.closed && level < RESUMED_LEVEL)) continue;
      fences.push({ session, grantedMs, owner, level: state === SessionState.open ? level : ENDED_LEVEL });
    }
    return fences;
  }

  /** Adds another shard's fences. Their latest attempts may have yet to begin or end in this shard. */
  inherit(fences: readonly Fence[]): void {
    const { sessions } = this;
    for (const fence of fences) {
      if (fence.session !== 0) this.inheritLevel(fence);
      else if (fence.owner === ALL_OWNERS) sessions.expireUpTo(fence.grantedMs);
      else sessions.raiseOwnerFloor(KIND, fence);
    }
  }

  private inheritLevel(fence: Fence): void {
    const { sessions } = this;
    const { level } = fence;
    const known = sessions.find(KIND, fence);
    const session = known ?? sessions.open(KIND, fence, true);
    // A floor rejects the session already.
    if (typeof session === 'number') return;
    sessions.raiseLevel(session, level === ENDED_LEVEL ? level : levelOf(level >>> 16, 0));
    if (known === undefined && level === ENDED_LEVEL) sessions.close(session, SessionState.closed);
  }
}

/** See `Fence`. */
function levelOf(attempt: number, round: number): number {
  return attempt * (ROUND_MAX + 1) + round;
}

/** A stored reply that was dropped or revoked is only an error. It fits a command of any shape, which is given as 0. */
function storedReplyAt(session: Session, place: number): StoredReplyWithUndo {
  const sequence = session.sequenceAt(place);
  const stored = session.bytesOf(place).subarray(session.replyStart(place), session.replyEnd(place));
  const trailerAt = stored.length - TRAILER_BYTES;
  if (trailerAt < 0) return { sequence, bytes: stored.length, shape: 0, ...ALL_SLOTS, undo: null };
  const r = new ByteReader(stored, trailerAt);
  const info = { sequence, bytes: r.u32(), shape: r.u32(), firstSlot: r.u16(), lastSlot: r.u16() };
  if (info.bytes === trailerAt) return { ...info, undo: null };
  const elements = stored.subarray(info.bytes - new ByteReader(stored, trailerAt - 4).u32(), info.bytes);
  return { ...info, undo: { head: stored.subarray(info.bytes, trailerAt - 4), elements } };
}

/** False for the results after which the gateway sends a command again. They mean that nothing was applied. */
export function isFinal(bytes: Uint8Array, start: number, end: number, isTry: boolean): boolean {
  const tag = bytes[start];
  if (tag === Tag.nil || tag === Tag.nullArray) return !isTry;
  if (tag !== Tag.error) return tag !== Tag.failed;
  const error = bytes[start + 1];
  if (error === KvError.locked || error === KvError.tooLargeAcrossShards) return false;
  if (error === KvError.shardBusy || error === KvError.transactionsFull) return !isTry;
  return readKeysApart(bytes, start, end) === null;
}
