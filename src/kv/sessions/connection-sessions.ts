/**
 * The sessions of resumable connections in one shard (docs/decisions/0142-resumable-connections.md). Each has a fence,
 * which rejects the requests of nodes that the client has left, and the receipts that the client hasn't acknowledged. They
 * have limits of their own, so they can't crowd out the sessions of nodes and SDK clients.
 *
 *   receipt:  result | [undo record without values | u32 size of the elements] | u32 size of the result | u32 shape | slots
 *
 * Invariants: a fence is never lowered, and is dropped only when its session has expired or is rejected after a recovery.
 */
import { ALL_SLOTS, ByteReader, NO_SLOTS, type ByteWriter, type SlotRange } from '../../base/index.js';
import {
  ATTEMPT_MAX,
  CONNECTION_LIFETIME_MS,
  KvError,
  putError,
  readKeysApart,
  ROUND_MAX,
  SHAPE_AFTER_FAILURE,
  SHAPE_TRY,
  Tag,
  type ConnectionGrant,
  type ConnectionTag,
  type Fence,
  type ReceiptInfo,
} from '../../protocol/index.js';
import { REJECTION, SESSION_AHEAD_MS_MAX, SESSION_SHARE_BYTES, Sessions, type Session } from './sessions.js';
import { isStranded, type UnacknowledgedPops } from './unacknowledged-pops.js';

const CONNECTION_SESSIONS_MAX = 65_536;
export const USER_SESSIONS_MAX = 16_384;
/** Resuming may exceed the two limits above by this factor, because it needs a fence in every shard. */
const RESUMING_FACTOR = 2;
/** Beyond this many receipts in total, a session may have only `RECEIPTS_SHARE`. */
const RECEIPTS_MAX = 524_288;
const RECEIPTS_SHARE = 4;
/** The memory for long receipts, as a multiple of that for other sessions. A client is further away than a node. */
const LONG_BYTES_FACTOR = 4;
const TRAILER_BYTES = 12;
const FIRST_LEVEL = levelOf(1, 1);
const ENDED_LEVEL = levelOf(ATTEMPT_MAX, ROUND_MAX);

/** How to undo a pop. See `UndoPieces`. */
export interface PopUndo {
  readonly head: Uint8Array;
  readonly elements: Uint8Array;
}

export interface StoredReceipt extends ReceiptInfo {
  /** Valid until the session changes. */
  readonly undo: PopUndo | null;
}

export class ConnectionSessions extends Sessions {
  protected override readonly restoredMax = Infinity;
  private readonly fences = new Map<number, Fence>();
  private readonly countsByOwner = new Map<number, number>();

  /** `recordedPops` has the shard's pops under a `redeliver` rule. */
  constructor(
    longBytesMax: number,
    private readonly userSessionsMax: number,
    private readonly recordedPops: UnacknowledgedPops,
  ) {
    super(LONG_BYTES_FACTOR * longBytesMax);
  }

  has(session: number): boolean {
    return this.fences.has(session);
  }

  // Commands.

  /** Returns null if the tag's attempt is the current one, and then rejects its earlier rounds from now on. */
  check(tag: ConnectionTag, nowMs: number, isLookup = false): KvError | null {
    const fence = this.fenceOf(tag, nowMs, isLookup ? RESUMING_FACTOR : 1);
    if (typeof fence === 'number') return fence;
    if (levelOf(tag.attempt, ROUND_MAX) < fence.level || fence.level === ENDED_LEVEL) return KvError.fenced;
    if (levelOf(tag.attempt, tag.round) > fence.level) this.raiseFence(tag, levelOf(tag.attempt, tag.round));
    return tag.sequence < this.acknowledge(tag).lowest ? KvError.fenced : null;
  }

  /** Whether there is room for the reply of a command that has passed `check`. */
  hasRoom(tag: ConnectionTag, mayBeLong: boolean): boolean {
    const session = this.byNumber.get(tag.session) as Session;
    const hasSlot = this.keptReplies < RECEIPTS_MAX || session.count < RECEIPTS_SHARE;
    return hasSlot && (!mayBeLong || this.hasRoomForLong(session));
  }

  private hasRoomForLong({ longBytes }: Session): boolean {
    return this.longBytes < (longBytes < SESSION_SHARE_BYTES ? 2 : 1) * this.longBytesMax;
  }

  /** Whether a command that has passed `check` is from an earlier round, or the one before it hasn't run. */
  isOutOfOrder({ session: number, attempt, round, previous }: ConnectionTag): boolean {
    if (levelOf(attempt, round) < (this.fences.get(number) as Fence).level) return true;
    const session = this.byNumber.get(number) as Session;
    return previous >= session.lowest && session.find(previous) < 0;
  }

  /** Returns the stored reply of the tag's command, if any. */
  receiptOf({ session: number, sequence }: ConnectionTag): StoredReceipt[] {
    const session = this.byNumber.get(number);
    const place = session?.find(sequence) ?? -1;
    return place < 0 ? [] : [receiptAt(session as Session, place)];
  }

  hasReceipt({ session, sequence }: ConnectionTag): boolean {
    return (this.byNumber.get(session)?.find(sequence) ?? -1) >= 0;
  }

  /**
   * Stores the rest of `w` from `start` as the receipt of a command that has passed `check`, unless the gateway will try
   * the command again. A long result keeps its buffer.
   */
  addReceipt(
    tag: ConnectionTag,
    w: ByteWriter,
    start: number,
    slots: SlotRange,
    nowMs: number,
    undo: PopUndo | null = null,
  ): void {
    const end = w.length;
    const session = this.byNumber.get(tag.session) as Session;
    if (!isFinal(w.buffer, start, end, (tag.shape & SHAPE_TRY) !== 0)) return;
    if (tag.sequence < session.lowest || session.find(tag.sequence) >= 0) return;
    if (undo !== null) {
      w.bytes(undo.head);
      w.u32(undo.elements.length);
    }
    w.u32(end - start);
    w.u32(tag.shape & ~(SHAPE_TRY | SHAPE_AFTER_FAILURE));
    const { firstSlot, lastSlot } = (tag.shape & SHAPE_AFTER_FAILURE) === 0 ? NO_SLOTS : slots;
    w.u16(firstSlot);
    w.u16(lastSlot);
    this.addReply(session, tag.sequence, w.buffer, start, w.length, nowMs);
    w.length = end;
  }

  /** Writes the result of the command's receipt. */
  putResult(tag: ConnectionTag, out: ByteWriter): void {
    const session = this.isSame(tag) ? this.byNumber.get(tag.session) : undefined;
    const place = session?.find(tag.sequence) ?? -1;
    if (session === undefined || place < 0) return putError(out, KvError.fenced);
    const { bytes: length } = receiptAt(session, place);
    const [bytes, start] = [session.bytesOf(place), session.replyStart(place)];
    if (bytes[start] === Tag.error && bytes[start + 1] === KvError.notApplied)
      putError(out, KvError.notResent);
    else if (session.isSeparate(place) && out.length === 0) [out.buffer, out.length] = [bytes, length];
    else out.bytes(bytes, start, start + length);
  }

  /** Drops the receipts that the client has acknowledged. */
  releaseReceipts(tag: ConnectionTag): void {
    if (this.isSame(tag)) this.acknowledge(tag);
  }

  private acknowledge({ session: number, grantedMs, lowestPending }: ConnectionTag): Session {
    const session = this.byNumber.get(number) ?? this.add(number, grantedMs, CONNECTION_LIFETIME_MS);
    if (lowestPending <= session.lowest) return session;
    this.raiseLowest(session, lowestPending);
    const pops = this.recordedPops.bySession.get(number);
    if (pops === undefined) return session;
    for (const [sequence, undo] of pops.undos)
      if (sequence < lowestPending && !isStranded(undo)) this.recordedPops.remove(number, sequence);
    return session;
  }

  // Resuming.

  /** Begins the tag's attempt, or rejects all attempts if `isEnd` is set. Returns the receipts that remain. */
  fence(tag: ConnectionTag, nowMs: number, isEnd: boolean): StoredReceipt[] | KvError {
    const fence = this.fenceOf(tag, nowMs, RESUMING_FACTOR);
    if (typeof fence === 'number') return fence;
    const isOld =
      levelOf(tag.attempt, 0) < fence.level ||
      tag.lowestPending < (this.byNumber.get(tag.session)?.lowest ?? 0);
    if (isOld && !isEnd) return KvError.connectionEnded;
    this.raiseFence(tag, isEnd ? ENDED_LEVEL : levelOf(tag.attempt, 1));
    if (!this.byNumber.has(tag.session)) return [];
    const session = this.acknowledge(tag);
    return Array.from({ length: session.count }, (_, at) => receiptAt(session, session.firstPlace + at));
  }

  /** The fences that a shard needs if it takes over keys of this one. Session 0 stands for a recovery. */
  get raisedFences(): Fence[] {
    const fences = this.allFences.filter(({ level }) => level >= levelOf(2, 0));
    const grantedMs = this.byNumber.get(REJECTION)?.grantedMs;
    return grantedMs === undefined
      ? fences
      : [...fences, { session: REJECTION, grantedMs, owner: 0, level: 0 }];
  }

  /** Adds another shard's fences. Their latest attempts may have yet to begin in this shard. */
  inherit(fences: readonly Fence[]): void {
    for (const fence of fences)
      if (fence.session === REJECTION) this.raiseCutoff(fence.grantedMs);
      else if (fence.level === ENDED_LEVEL) this.raiseFence(fence, ENDED_LEVEL);
      else if (fence.level >= levelOf(2, 0)) this.raiseFence(fence, levelOf(fence.level >>> 16, 0));
  }

  // Fences.

  get allFences(): Fence[] {
    return [...this.fences.values()];
  }

  /** Adds the fence, or raises its level. */
  raiseFence(grant: ConnectionGrant, level: number): Fence {
    const known = this.fences.get(grant.session);
    if (known !== undefined && known.level >= level) return known;
    const { session, grantedMs, owner } = known ?? grant;
    const fence = { session, grantedMs, owner, level };
    if (known !== undefined) this.countFence(known, -1);
    this.fences.set(session, fence);
    this.countFence(fence, 1);
    return fence;
  }

  /** Returns the session's fence, and adds one if the limits, times `factor`, allow it. */
  private fenceOf(tag: ConnectionTag, nowMs: number, factor: number): Fence | KvError {
    const { grantedMs, owner } = tag;
    const isLive = grantedMs + CONNECTION_LIFETIME_MS > nowMs && grantedMs > this.rejectedUpToMs;
    if (!isLive || grantedMs > nowMs + SESSION_AHEAD_MS_MAX) return KvError.connectionEnded;
    const fence = this.fences.get(tag.session);
    if (fence !== undefined)
      return fence.owner === owner && fence.grantedMs === grantedMs ? fence : KvError.connectionEnded;
    const isFull =
      this.fences.size >= factor * CONNECTION_SESSIONS_MAX ||
      (this.countsByOwner.get(owner) ?? 0) >= factor * this.userSessionsMax;
    return isFull ? KvError.sessionsFull : this.raiseFence(tag, FIRST_LEVEL);
  }

  private isSame({ session, owner, grantedMs }: ConnectionGrant): boolean {
    const fence = this.fences.get(session);
    return fence?.owner === owner && fence.grantedMs === grantedMs;
  }

  private countFence({ session, grantedMs, owner, level }: Fence, sign: 1 | -1): void {
    const { digest, countsByOwner } = this;
    const count = (countsByOwner.get(owner) ?? 0) + sign;
    if (count === 0) countsByOwner.delete(owner);
    else countsByOwner.set(owner, count);
    digest.begin();
    for (const field of [session, grantedMs, owner, level]) digest.integer(field);
    digest.end();
    this.sessionsA = (this.sessionsA + sign * digest.a) | 0;
    this.sessionsB = (this.sessionsB + sign * digest.b) | 0;
  }

  protected override sweep(nowMs: number): void {
    super.sweep(nowMs);
    for (const fence of this.fences.values()) {
      if (fence.grantedMs + CONNECTION_LIFETIME_MS > nowMs) continue;
      this.fences.delete(fence.session);
      this.countFence(fence, -1);
    }
  }

  override rejectUpTo(grantedMs: number): void {
    for (const fence of this.fences.values()) grantedMs = Math.max(grantedMs, fence.grantedMs);
    this.fences.clear();
    this.countsByOwner.clear();
    super.rejectUpTo(grantedMs);
  }
}

/** See `Fence`. */
function levelOf(attempt: number, round: number): number {
  return attempt * (ROUND_MAX + 1) + round;
}

/** A receipt that was dropped or revoked is only an error. It fits a command of any shape, which is given as 0. */
function receiptAt(session: Session, place: number): StoredReceipt {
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
function isFinal(bytes: Uint8Array, start: number, end: number, isTry: boolean): boolean {
  const tag = bytes[start];
  if (tag === Tag.nil || tag === Tag.nullArray) return !isTry;
  if (tag !== Tag.error) return tag !== Tag.failed;
  const error = bytes[start + 1];
  if (error === KvError.locked || error === KvError.tooLargeAcrossShards) return false;
  if (error === KvError.shardBusy || error === KvError.transactionsFull) return !isTry;
  return readKeysApart(bytes, start, end) === null;
}
