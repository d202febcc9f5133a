/**
 * A shard's table of sessions, for nodes, SDK clients and resumable connections (docs/design/sessions.md). A
 * write that is retried with the same session and sequence number gets its stored reply and changes nothing. The table
 * is replicated state, so everything here depends only on log entries and their timestamps.
 *
 *   unknown --first write--> open --its owner closes it--> closed --too many are closed--> below its owner's floor
 *   any state --the floor passes its grant time--> expired
 *
 * The *floor* is the latest grant time that the shard had seen ten minutes ago. Grant times are only compared with each
 * other, never with the log's time, which only decides when the floor rises.
 *
 * Invariants: the floors never fall. A session that has stored a reply is forgotten only if a floor keeps it from
 * opening again, or if it is settled. A write that finds no room changes nothing.
 */
import { ByteWriter, equalBytes, type ByteReader } from '../../../foundation/base/index.js';
import {
  GRANT_AHEAD_MS_MAX,
  KvError,
  putError,
  SESSION_LIFETIME_MS,
  SessionFieldsSlot,
  SessionKind,
  SLICED_RESULT_BYTES_MAX,
  Tag,
  type SessionGrant,
} from '../../protocol/index.js';
import { Digest } from '../../store/index.js';
import { Session, SessionState, Usage } from './session.js';
import { UnacknowledgedPops } from './unacknowledged-pops.js';

// A shard's capacity for all users together. Nodes have the same capacity again, which users can't take.
export const SESSIONS_MAX = 131_072;
export const STORED_REPLIES_MAX = 524_288;
/** For long replies. Their size isn't known in advance, so the last ones may exceed it. */
export const LONG_REPLY_BYTES_MAX = 64 * 1024 * 1024;
/**
 * A user may hold this fraction of the replies and closed sessions even if the shard's budget is used up. It may hold as much of
 * `LONG_REPLY_BYTES_MAX` even if others' replies exceed that up to `EXCESS_FACTOR`.
 */
const SHARE_MIN = 1 / 64;
const EXCESS_FACTOR = 16;
/** An oldest command passes at most this many times `LONG_REPLY_BYTES_MAX` of other sessions' replies. */
const PASSED_FACTOR = 2;
/** A user that is out of room loses its long replies at this age, except the pops of blocking calls. */
export const LONG_REPLY_STORED_MS = 60_000;
/** A reply up to this length, such as a stream id or an error, needs no room for long replies. */
const ALWAYS_STORED_BYTES_MAX = 128;
/** How many replies an SDK client's session may have in a shard. */
export const SESSION_WINDOW = 1024;
/** The same for a node's session, which serves all of the node's connections. */
export const NODE_SESSION_WINDOW = 16_384;

/** The approximate memory of a session without replies, and of a reply's slot with its share of the unused ones. */
const SESSION_BYTES = 512;
const REPLY_BYTES = 96;

/** The table ticks when log time passes a multiple of this. */
export const TICK_MS = 5_000;
/** A longer gap between two entries may be a step of the clocks, which must not make sessions expire. */
const TICKS_PER_ENTRY_MAX = 6;
const LIFETIME_TICKS = SESSION_LIFETIME_MS / TICK_MS;
/**
 * A session stores each reply in a slot of an array. This is the total number of unused slots that sessions may keep
 * until the next tick. A pipelining client fills and empties its slots in every round trip, so its arrays would
 * otherwise be reallocated each time.
 */
const SPARE_PLACES = 8192;

/** Stored instead of a pop's reply when the pop was undone. */
const NOT_APPLIED = Uint8Array.of(Tag.error, KvError.notApplied);
const REPLIES_FULL = Uint8Array.of(Tag.error, KvError.repliesFull);
const REPLY_DROPPED = Uint8Array.of(Tag.error, KvError.replyDropped);

export class Sessions {
  /** Pops whose replies may not have reached their clients yet. */
  readonly pops = new UnacknowledgedPops();
  /** Duplicate writes since the process started. Not part of the state. */
  duplicates = 0;
  /** The number of replies that are stored for resumable connections. */
  connectionReplies = 0;
  /** The fields of the write that was admitted last. */
  readonly fields = new SessionFieldsSlot();
  /** Sessions granted up to this time have expired. */
  floorMs = 0;
  /** The latest grant time that the shard has seen. */
  private latestMs = 0;
  /** `latestMs` at each of the recent ticks, oldest first. These are the next floors. */
  private nextFloors: number[] = [];
  private tick = 0;
  private readonly byNumber = new Map<number, Session>();
  private readonly ofUsers = new Usage();
  private readonly ofNodes = new Usage();
  /** By `usageKey`. */
  private readonly usages = new Map<number, Usage>();
  /** The closed sessions by `closedKey`, oldest first. */
  private readonly closed = new Map<number, Session[]>();
  private closedCount = 0;
  /** By `closedKey`, the latest grant time among the closed sessions that were forgotten. */
  private readonly ownerFloors = new Map<number, number>();
  /** The sum of all sessions' digests, as two 32-bit lanes (see `Digest`). */
  private sessionsA = 0;
  private sessionsB = 0;
  private readonly digest = new Digest();
  /** The digest of `encodeFloors`, or null if that has changed. It changes rarely, but every entry needs it. */
  private floorsDigest: { readonly a: number; readonly b: number } | null = null;
  /** The current command's session, unless it has been dropped. */
  private current: Session | null = null;
  private isCurrentTaking = false;
  /** The session last found in `byNumber`. The next write usually belongs to the same session. */
  private lastFound: Session | undefined = undefined;
  /** The reply or the elements whose pieces are being read from a snapshot. */
  private restoring: ByteWriter | null = null;

  constructor(
    private readonly longBytesMax = LONG_REPLY_BYTES_MAX,
    private readonly sessionsMax = SESSIONS_MAX,
    /** How far `bytes` may grow within the shard's budget. It must depend only on replicated state. */
    private readonly roomBytes = (): number => Infinity,
  ) {}

  /** The sum of the digests of the floors, all sessions and the unacknowledged pops, in two lanes. */
  sums(): { a: number; b: number } {
    const { pops } = this;
    const { a, b } = (this.floorsDigest ??= this.hashFloors());
    return { a: (a + this.sessionsA + pops.sumA) >>> 0, b: (b + this.sessionsB + pops.sumB) >>> 0 };
  }

  private hashFloors(): { a: number; b: number } {
    const { digest } = this;
    const floors = this.encodeFloors();
    if (floors.length === 0) return { a: 0, b: 0 };
    digest.begin();
    digest.bytes(floors, 0, floors.length);
    digest.end();
    return { a: digest.a, b: digest.b };
  }

  /** The number of open sessions. */
  get count(): number {
    return this.byNumber.size - this.closedCount;
  }

  get longBytes(): number {
    return this.ofUsers.bytes + this.ofNodes.bytes;
  }

  /** The memory of all sessions, stored replies and unacknowledged pops. It is the same on every replica. */
  get bytes(): number {
    const replies = this.ofUsers.replies + this.ofNodes.replies;
    return SESSION_BYTES * this.byNumber.size + REPLY_BYTES * replies + this.longBytes + this.pops.bytes;
  }

  /** What the nodes' session clocks must have reached. A client may have added a little to a recent grant time. */
  get clockMs(): number {
    const pastMs = this.nextFloors.at(-1 - GRANT_AHEAD_MS_MAX / TICK_MS) ?? 0;
    return Math.max(this.floorMs + 1, pastMs + 1, this.latestMs - GRANT_AHEAD_MS_MAX);
  }

  values(): IterableIterator<Session> {
    return this.byNumber.values();
  }

  get(number: number): Session | undefined {
    return this.byNumber.get(number);
  }

  /** Returns the session only if it is the one that was granted, and doesn't just have its number. */
  find(kind: SessionKind, grant: SessionGrant): Session | undefined {
    if (this.lastFound?.session !== grant.session) this.lastFound = this.byNumber.get(grant.session);
    const known = this.lastFound;
    return known?.grantedMs === grant.grantedMs && known.owner === grant.owner && known.kind === kind
      ? known
      : undefined;
  }

  /** Returns the open session, which is added if necessary, or `sessionExpired` or `sessionsFull`. */
  open(kind: SessionKind, grant: SessionGrant, ignoresLimit = false): Session | KvError {
    const known = this.find(kind, grant);
    if (known !== undefined) return known.state === SessionState.open ? known : KvError.sessionExpired;
    const floorMs = this.ownerFloors.get(closedKey(kind, grant.owner, SessionState.closed)) ?? 0;
    if (!this.mayAdd(grant) || grant.grantedMs <= floorMs) return KvError.sessionExpired;
    const held = this.usages.get(usageKey(kind, grant.owner))?.sessions ?? 0;
    const sessionsMax = kind === SessionKind.node ? SESSIONS_MAX : this.sessionsMax;
    // The budget plays no part, because a new client may be the one that drains a full shard.
    const hasRoom = held < sessionsMax - this.totalOf(kind).sessions;
    return ignoresLimit || hasRoom ? this.add(kind, grant) : KvError.sessionsFull;
  }

  /** Whether the session hasn't expired, and no other one has its number. */
  mayAdd({ session, grantedMs }: SessionGrant): boolean {
    return grantedMs > this.floorMs && !this.byNumber.has(session);
  }

  /** Adds a session regardless of the limits. */
  add(kind: SessionKind, { session: number, grantedMs, owner }: SessionGrant): Session {
    const usage = this.usages.get(usageKey(kind, owner)) ?? new Usage();
    const session = new Session(kind, number, grantedMs, owner, usage);
    this.byNumber.set(number, session);
    if (grantedMs > this.latestMs) {
      this.latestMs = grantedMs;
      this.floorsDigest = null;
    }
    session.begin(this.digest);
    this.addTotals(session, 1);
    this.countOpen(session, 1);
    return session;
  }

  // Stored replies.

  /**
   * Returns null if there is room for the reply to this command, or else `sessionsFull` or `repliesFull`. A user gets
   * more only while it holds less than is still free. The session's own replies count twice, so that it leaves room for
   * its user's other sessions. For a client's oldest pending command, only the replies to other such commands count.
   * The rest may be waiting for this command, or for a shard that is down.
   */
  roomError(session: Session, sequence: number, mayBeLong: boolean): KvError | null {
    const { usage, longBytes } = session;
    if (sequence === session.lowest && session.kind !== SessionKind.node) {
      const laterBytes = Math.min(
        usage.bytes - usage.oldestBytes,
        longBytes + PASSED_FACTOR * this.longBytesMax,
      );
      return !mayBeLong || this.hasBytes(session, -laterBytes, longBytes) ? null : KvError.repliesFull;
    }
    if (usage.replies + session.count >= STORED_REPLIES_MAX - this.totalOf(session.kind).replies)
      return KvError.sessionsFull;
    if (usage.replies >= SHARE_MIN * STORED_REPLIES_MAX && this.roomFor(session.kind) <= 0)
      return KvError.sessionsFull;
    return !mayBeLong || this.hasBytes(session, longBytes, 0) ? null : KvError.repliesFull;
  }

  /**
   * The budget doesn't limit a node's replies. They are released on arrival, and a node's write that finds no room fails
   * if a later one of its connection has run.
   */
  private roomFor(kind: SessionKind): number {
    return kind === SessionKind.node ? Infinity : this.roomBytes();
  }

  /** Whether the session's user would have room for a long reply if it held `moreBytes`, and `freedBytes` were free. */
  private hasBytes({ kind, usage }: Session, moreBytes: number, freedBytes: number): boolean {
    const { longBytesMax } = this;
    const total = this.totalOf(kind).bytes - freedBytes;
    const held = usage.bytes + moreBytes;
    if (held >= SHARE_MIN * longBytesMax && held >= this.roomFor(kind) + freedBytes) return false;
    return (
      held < Math.max(longBytesMax - total, SHARE_MIN * longBytesMax) && total < EXCESS_FACTOR * longBytesMax
    );
  }

  /**
   * Stores `bytes[start, end)` as the reply to a command that had room. A long result isn't copied. If the command
   * wasn't expected to have a long reply and there is no room for it, stores only that the command has run.
   */
  store(
    session: Session,
    sequence: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    mayBeLong: boolean,
  ): void {
    // An `acknowledge` can release its own sequence number.
    if (sequence < session.lowest) return;
    if (mayBeLong || end - start <= ALWAYS_STORED_BYTES_MAX || this.hasBytes(session, session.longBytes, 0))
      this.addReply(session, sequence, bytes, start, end, this.tick);
    else this.addReply(session, sequence, REPLY_DROPPED, 0, REPLY_DROPPED.length, 0);
  }

  /**
   * Checks a write of a node or an SDK client, whose session fields are at the reader's position. Returns true if the
   * write must run, in which case the caller passes its reply to `storeAdmitted`. Otherwise its result has been written
   * to `out`. Throws `ShortBytesError`.
   *
   * @param isTaking The write may run only if its whole reply can be stored.
   */
  admit(reader: ByteReader, out: ByteWriter, isNodeSession = false, isTaking = false): boolean {
    this.current = null;
    this.current = this.check(this.fields.read(reader), out, isNodeSession, isTaking);
    this.isCurrentTaking = isTaking;
    return this.current !== null;
  }

  /** Like `admit`, but returns the session to pass to `store`, or null. */
  check(
    fields: SessionFieldsSlot,
    out: ByteWriter,
    isNodeSession: boolean,
    isTaking: boolean,
  ): Session | null {
    const { sequence, lowestPending, previous } = fields;
    if (fields.session === 0 || sequence === 0 || lowestPending > sequence)
      return reject(out, KvError.malformed);
    const session = this.open(isNodeSession ? SessionKind.node : SessionKind.client, fields);
    if (typeof session === 'number') return reject(out, session);
    if (lowestPending > session.lowest) this.release(session, lowestPending);
    if (sequence < session.lowest) return reject(out, KvError.sequenceAcknowledged);
    const place = session.find(sequence);
    if (place >= 0) {
      // A client that continued now could overtake its own elements on their way to another shard.
      if (!isNodeSession && this.pops.bySession.get(session.session)?.undos.has(sequence) === true)
        return reject(out, KvError.locked);
      this.duplicates++;
      session.putReply(place, session.replyEnd(place) - session.replyStart(place), out);
      return null;
    }
    if (previous !== 0 && previous >= session.lowest && !hasRun(session, previous))
      return reject(out, KvError.notApplied);
    if (session.count >= (isNodeSession ? NODE_SESSION_WINDOW : SESSION_WINDOW))
      return reject(out, KvError.sessionsFull);
    // After one rejection, a node's other writes in flight are rejected too, even if there is room again. Otherwise one
    // of them would overtake the rejected write, which then couldn't be resent. The stored rejection is released by the
    // first write that the node sends after it has seen the rejection.
    if (isTaking && session.rejectedSequence !== 0 && session.rejectedSequence >= session.lowest)
      return reject(out, KvError.repliesFull);
    const error = this.roomError(session, sequence, isTaking);
    if (error === KvError.repliesFull && isNodeSession) {
      session.rejectedSequence = sequence;
      this.addReply(session, sequence, REPLIES_FULL, 0, REPLIES_FULL.length, 0);
    }
    return error === null ? session : reject(out, error);
  }

  storeAdmitted(bytes: Uint8Array, start: number, end: number): void {
    const { current, fields } = this;
    // The write itself can drop its session, as the last batch of a slot migration does by raising the floor.
    if (current !== null) this.store(current, fields.sequence, bytes, start, end, this.isCurrentTaking);
  }

  /** Drops the session's replies below this sequence number. */
  release(session: Session, lowestPending: number): void {
    this.addTotals(session, -1);
    session.raiseLowest(lowestPending, this.digest);
    this.addTotals(session, 1);
    session.shrink(SPARE_PLACES / this.count);
  }

  /** Marks a write as undone. A request for its reply gets this short one instead. */
  revoke(number: number, sequence: number, reply: Uint8Array = NOT_APPLIED): void {
    const session = this.byNumber.get(number);
    const place = session?.find(sequence) ?? -1;
    if (session !== undefined && place >= 0) this.replaceReply(session, place, reply);
  }

  raiseLevel(session: Session, level: number): void {
    if (level <= session.level) return;
    this.addTotals(session, -1);
    session.setLevel(level, this.digest);
    this.addTotals(session, 1);
  }

  // Closing and expiry.

  /** Frees the session's replies and its part of its user's quota. Its later writes are rejected. */
  close(session: Session, state: SessionState): void {
    if (session.state !== SessionState.open) return;
    const list = this.addClosed(session, state);
    // Like everything else, the memory for closed sessions is shared by holding less than is free.
    const fittingCount = Math.max((SHARE_MIN * SESSIONS_MAX) / 2, this.roomBytes() / SESSION_BYTES);
    for (let left = 2; left > 0; left--) {
      if (list.length <= Math.min(fittingCount, this.sessionsMax / 2 - this.closedCount)) break;
      const oldest = list.shift();
      if (oldest === undefined) break;
      this.remove(oldest);
      if (state === SessionState.closed) this.raiseOwnerFloor(oldest.kind, oldest);
    }
  }

  /** Like `close`, but forgets no other session. Returns the closed sessions of the same owner, kind and state. */
  addClosed(session: Session, state: SessionState): Session[] {
    const key = closedKey(session.kind, session.owner, state);
    const list = this.closed.get(key) ?? [];
    this.addTotals(session, -1);
    session.close(state, this.digest);
    this.addTotals(session, 1);
    this.countOpen(session, -1);
    this.closedCount++;
    this.closed.set(key, list);
    list.push(session);
    // A snapshot lists the sessions in the order of this map, and so preserves the order of `list`.
    this.byNumber.delete(session.session);
    this.byNumber.set(session.session, session);
    return list;
  }

  /** Keeps the owner's sessions of this kind from opening if they were granted up to `grantedMs`. */
  raiseOwnerFloor(kind: SessionKind, { owner, grantedMs }: SessionGrant): void {
    const key = closedKey(kind, owner, SessionState.closed);
    if (grantedMs > (this.ownerFloors.get(key) ?? this.floorMs)) this.ownerFloors.set(key, grantedMs);
    this.latestMs = Math.max(this.latestMs, grantedMs);
    this.floorsDigest = null;
  }

  /** The owners' floors for one kind of session. */
  ownerFloorsOf(kind: SessionKind): SessionGrant[] {
    return [...this.ownerFloors]
      .map(([key, grantedMs]) => ({ key, session: 0, grantedMs, owner: Math.floor(key / 16) }))
      .filter(({ key, owner }) => key === closedKey(kind, owner, SessionState.closed));
  }

  onTime(beforeMs: number, nowMs: number): void {
    const ticks = Math.floor(nowMs / TICK_MS) - Math.floor(beforeMs / TICK_MS);
    if (ticks === 0 || this.latestMs <= this.floorMs) return;
    this.floorsDigest = null;
    for (let left = Math.min(ticks, TICKS_PER_ENTRY_MAX); left > 0; left--) {
      this.tick++;
      if (this.nextFloors.push(this.latestMs) > LIFETIME_TICKS)
        this.expireUpTo(this.nextFloors.shift() as number);
    }
    for (const session of this.byNumber.values()) {
      if (session.longBytes > 0 && !this.hasBytes(session, 0, 0)) this.dropOldReplies(session);
      session.shrink(0);
    }
  }

  private dropOldReplies(session: Session): void {
    const storedBefore = this.tick - LONG_REPLY_STORED_MS / TICK_MS;
    for (let place = session.firstPlace; place < session.firstPlace + session.count; place++) {
      if (session.isLong(place) && session.storedAt(place) < storedBefore && !session.isOfCallPop(place))
        this.replaceReply(session, place, REPLY_DROPPED);
    }
  }

  /** Raises the floor, and drops the sessions below it. */
  expireUpTo(floorMs: number): void {
    if (floorMs <= this.floorMs) return;
    this.floorMs = floorMs;
    this.floorsDigest = null;
    if (floorMs >= this.latestMs) this.nextFloors = [];
    for (const session of this.byNumber.values()) if (session.grantedMs <= floorMs) this.remove(session);
    for (const [key, grantedMs] of this.ownerFloors) if (grantedMs <= floorMs) this.ownerFloors.delete(key);
    for (const [key, list] of this.closed) {
      const rest = list.filter(({ grantedMs }) => grantedMs > floorMs);
      if (rest.length > 0) this.closed.set(key, rest);
      else this.closed.delete(key);
    }
  }

  /** Expires all known sessions, and the others that were granted up to this time. */
  expireAll(grantedMs: number): void {
    this.expireUpTo(Math.max(grantedMs, this.latestMs));
  }

  private remove(session: Session): void {
    this.byNumber.delete(session.session);
    this.lastFound = undefined;
    if (session === this.current) this.current = null;
    this.addTotals(session, -1);
    if (session.state === SessionState.open) this.countOpen(session, -1);
    else this.closedCount--;
  }

  // Snapshots (session-chunks.ts).

  /** Empty if the shard has never had a session. */
  encodeFloors(): Uint8Array {
    const w = new ByteWriter(64);
    if (this.floorMs + this.latestMs === 0) return w.view();
    for (const number of [this.floorMs, this.latestMs, this.tick, this.nextFloors.length]) w.u64(number);
    for (const number of [...this.nextFloors, ...[...this.ownerFloors].flat()]) w.u64(number);
    return w.view();
  }

  /** @throws ShortBytesError */
  restoreFloors(r: ByteReader): void {
    this.floorsDigest = null;
    [this.floorMs, this.latestMs, this.tick] = [r.u64(), r.u64(), r.u64()];
    for (let left = r.u64(); left > 0; left--) this.nextFloors.push(r.u64());
    while (r.remaining > 0) this.ownerFloors.set(r.u64(), r.u64());
  }

  /** May keep the reply's buffer. Returns false if the reply isn't valid for its session. */
  restoreReply(number: number, sequence: number, reply: Uint8Array, tick: number): boolean {
    const session = this.byNumber.get(number);
    if (session === undefined || session.count >= NODE_SESSION_WINDOW) return false;
    if (sequence < session.lowest || session.find(sequence) >= 0) return false;
    this.addReply(session, sequence, reply, 0, reply.length, tick);
    if (equalBytes(reply, REPLIES_FULL)) session.rejectedSequence = sequence;
    return true;
  }

  /** Adds the next piece of `length` bytes from a snapshot, and passes them to `restore` once they are complete. */
  restorePiece(length: number, piece: Uint8Array, restore: (whole: Uint8Array) => boolean): boolean {
    if (length > 2 * SLICED_RESULT_BYTES_MAX) return false;
    const w = (this.restoring ??= new ByteWriter(length));
    if (w.buffer.length !== length || w.length + piece.length > length) return false;
    w.bytes(piece);
    if (w.length < length) return true;
    this.restoring = null;
    return restore(w.buffer);
  }

  // Totals.

  private addReply(
    session: Session,
    sequence: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    tick: number,
  ): void {
    this.addTotals(session, -1);
    session.store(sequence, bytes, start, end, tick, this.digest);
    this.addTotals(session, 1);
  }

  private replaceReply(session: Session, place: number, reply: Uint8Array): void {
    this.addTotals(session, -1);
    session.replace(place, reply, this.digest);
    this.addTotals(session, 1);
  }

  private totalOf(kind: SessionKind): Usage {
    return kind === SessionKind.node ? this.ofNodes : this.ofUsers;
  }

  private countOpen({ kind, owner, usage }: Session, sign: 1 | -1): void {
    this.totalOf(kind).sessions += sign;
    if ((usage.sessions += sign) === 0) this.usages.delete(usageKey(kind, owner));
    else this.usages.set(usageKey(kind, owner), usage);
  }

  /** A session is taken out of the totals before it changes, and added again afterward. */
  private addTotals(session: Session, sign: 1 | -1): void {
    const { usage } = session;
    const total = this.totalOf(session.kind);
    const replies = Math.imul(sign, session.count);
    const bytes = Math.imul(sign, session.longBytes);
    this.sessionsA = (this.sessionsA + Math.imul(sign, session.sumA)) | 0;
    this.sessionsB = (this.sessionsB + Math.imul(sign, session.sumB)) | 0;
    usage.replies += replies;
    usage.bytes += bytes;
    if (bytes !== 0) usage.oldestBytes += sign * session.oldestBytes;
    total.replies += replies;
    total.bytes += bytes;
    if (session.kind === SessionKind.connection) this.connectionReplies += replies;
  }
}

function hasRun(session: Session, sequence: number): boolean {
  const place = session.find(sequence);
  if (place < 0) return false;
  const bytes = session.bytesOf(place);
  const start = session.replyStart(place);
  return bytes[start] !== Tag.error || bytes[start + 1] !== KvError.notApplied;
}

function reject(out: ByteWriter, error: KvError): null {
  putError(out, error);
  return null;
}

function usageKey(kind: SessionKind, owner: number): number {
  return kind === SessionKind.node ? -1 - owner : owner;
}

/** Each kind has its own floor, so that short-lived SDK clients don't make resumable connections renew their sessions. */
function closedKey(kind: SessionKind, owner: number, state: SessionState): number {
  return 16 * owner + 4 * kind + state;
}
