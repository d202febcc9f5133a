/**
 * Sessions ensure that each write is applied at most once. A write that is retried with the same session and sequence
 * number gets its original reply and changes nothing. Sessions are part of the replicated state, so everything here
 * depends only on log entries and their timestamps.
 *
 *   none --first write before expiry--> open --expires in log time--> expired --next sweep (every 5 s)--> none
 *
 * After a shard recovers from a lost quorum (`recovered` in internal-commands.ts), it rejects all sessions granted
 * before the recovery. The cutoff time is stored as the start time of a special session with the number 0, which no
 * client can use. Session 0 is kept until all rejected sessions would have expired.
 *
 * Replies are stored in full. Long replies share a fixed amount of memory. While that memory is full, a write that
 * removes and returns data is rejected before it runs (docs/decisions/0012-sessions.md).
 *
 * Invariants: except in a recovery, a session is never dropped before it expires. An expired session accepts no writes,
 * even before the sweep drops it. The numbers of sessions and replies are limited, and a write that would exceed a
 * limit changes nothing.
 */
import {
  ByteWriter,
  copyBytes,
  copyInto,
  EMPTY_BYTES,
  equalBytes,
  readU32,
  writeU32,
  type ByteReader,
} from '../../base/index.js';
import {
  KvError,
  LONG_RESULT_BYTES,
  putError,
  putValue,
  RESULT_BYTES_MAX,
  SessionFieldsSlot,
  SLICED_RESULT_BYTES_MAX,
  Tag,
  type SessionGrant,
} from '../../protocol/index.js';
import { UnacknowledgedPops } from './unacknowledged-pops.js';
import { Digest } from '../../store/index.js';

/** Maximum number of sessions per shard, including expired sessions that haven't been dropped yet. */
export const SESSIONS_MAX = 16_384;
/** Maximum number of stored replies across all sessions. */
export const KEPT_REPLIES_MAX = 131_072;
/**
 * Sessions that belong to nodes may exceed the two limits above by this factor. Nodes need sessions for pops and
 * scripts, so SDK clients must never be able to use up all of the capacity.
 */
const NODES_FACTOR = 2;
/** Memory limit for long replies. The last reply admitted may exceed it. */
export const LONG_REPLY_BYTES_MAX = 16 * 1024 * 1024;
/**
 * While the memory for long replies is full, a session that holds fewer bytes than this may still store more. This
 * applies until the long replies of all sessions reach twice the memory limit (four times for a node's session). That
 * way, inactive sessions that have filled the memory don't block active ones.
 */
export const SESSION_SHARE_BYTES = 64 * 1024;
/** While the memory for long replies is full, long replies are dropped once they reach this age. */
export const LONG_REPLY_KEPT_MS = 60_000;
/** A reply up to this length, such as a stream id or an error, is kept even if the memory for long replies is full. */
const ALWAYS_KEPT_BYTES_MAX = 128;
/** Longer lifetimes are rejected, so that every session is eventually dropped, whatever clients request. */
export const SESSION_LIFETIME_MS_MAX = 3_600_000;
/** A session's start time (`grantedMs`) may be at most this far ahead of the log's time. */
export const SESSION_AHEAD_MS_MAX = 60_000;
/** The number of the special session that records which sessions are rejected after a recovery. */
export const REJECTION = 0;
/** Expired sessions are dropped when log time passes a multiple of this. */
export const SWEEP_MS = 5_000;
/**
 * A session stores each reply in a slot of an array. This is the total number of unused slots that sessions may keep
 * until the next sweep. A pipelining client fills and empties its slots in every round trip, so its arrays would
 * otherwise be reallocated each time.
 */
const SPARE_PLACES = 8192;

export class Sessions {
  /** Pops whose replies may not have reached their clients yet. */
  readonly pops = new UnacknowledgedPops();
  /** Bytes of all long replies. */
  longBytes = 0;
  /** The sum of all sessions' digests, as two 32-bit lanes (see `Digest`). */
  protected sessionsA = 0;
  protected sessionsB = 0;
  /** Duplicate writes since the process started. Not part of the state. */
  duplicates = 0;
  protected readonly byNumber = new Map<number, Session>();
  protected readonly restoredMax: number = NODES_FACTOR * SESSIONS_MAX;
  private kept = 0;
  /** Sessions granted up to this time can't be opened. */
  protected rejectedUpToMs = 0;
  protected readonly digest = new Digest();
  /** The fields of the write that was admitted last. */
  readonly fields = new SessionFieldsSlot();
  /** The current command's session, unless it has been dropped. */
  private current: Session | null = null;
  private isNodeSession = false;
  private timestampMs = 0;
  /** The session last found in `byNumber`. The next write usually belongs to the same session. */
  private lastFound: Session | undefined = undefined;
  /** The reply or the elements whose pieces are being read from a snapshot. */
  private restoring: ByteWriter | null = null;

  constructor(protected readonly longBytesMax = LONG_REPLY_BYTES_MAX) {}

  /** Sum of the digests of all sessions and unacknowledged pops, in two lanes. */
  get sumA(): number {
    return (this.sessionsA + this.pops.sumA) | 0;
  }

  get sumB(): number {
    return (this.sessionsB + this.pops.sumB) | 0;
  }

  get count(): number {
    return this.byNumber.size;
  }

  get keptReplies(): number {
    return this.kept;
  }

  values(): IterableIterator<Session> {
    return this.byNumber.values();
  }

  /**
   * Checks a write whose session fields are at the reader's position. Returns true if the write must run, in which case
   * the caller passes its reply to `keep`. Returns false if the reply has already been written to `out` and the write
   * must not run. Throws `ShortBytesError`.
   *
   * @param isNodeSession See `HeaderFlag.nodeSession`.
   * @param isTaking The write may run only if its whole reply can be kept.
   */
  admit(
    reader: ByteReader,
    timestampMs: number,
    out: ByteWriter,
    isNodeSession = false,
    isTaking = false,
  ): boolean {
    const fields = this.fields.read(reader);
    this.isNodeSession = isNodeSession;
    this.timestampMs = timestampMs;
    this.current = null;
    const rejection = this.open(timestampMs);
    const session = this.current as Session | null;
    if (rejection !== null || session === null) {
      putError(out, rejection ?? KvError.malformed);
      // Append a timestamp for the node to use for its next session, since the node's clock may be far from log time.
      if (isNodeSession && rejection === KvError.sessionExpired)
        out.u64(Math.max(timestampMs, this.rejectedUpToMs + 1));
      return false;
    }
    if (fields.lowestPending > session.lowest) {
      this.raiseLowest(session, fields.lowestPending);
    }
    if (fields.sequence < session.lowest) {
      putError(out, KvError.sequenceAcknowledged);
      return false;
    }
    const place = session.find(fields.sequence);
    if (place >= 0) {
      this.duplicates++;
      if (session.isSeparate(place) && out.length === 0) {
        out.buffer = session.bytesOf(place);
        out.length = out.buffer.length;
      } else out.bytes(session.bytesOf(place), session.replyStart(place), session.replyEnd(place));
      return false;
    }
    const window = isNodeSession ? NODE_SESSION_WINDOW : SESSION_WINDOW;
    if (session.count >= window || this.kept >= this.limitOf(KEPT_REPLIES_MAX)) {
      putError(out, KvError.sessionsFull);
      return false;
    }
    // After one rejection, a node's other writes in flight are rejected too, even if there is room again. Otherwise one
    // of them would overtake the rejected write, which then couldn't be resent. The stored rejection is released by the
    // first write that the node sends after it has seen the rejection.
    const isBehindRejected = session.rejectedSequence !== 0 && session.rejectedSequence >= session.lowest;
    if (!isTaking || (!isBehindRejected && this.hasRoomFor(session))) return true;
    if (isNodeSession && !isBehindRejected) {
      session.rejectedSequence = fields.sequence;
      this.addReply(session, fields.sequence, REPLIES_FULL, 0, REPLIES_FULL.length, 0);
    }
    putError(out, KvError.repliesFull);
    return false;
  }

  /** Keeps `bytes[start, end)` as the reply of the write that was admitted last. A long result isn't copied. */
  keep(bytes: Uint8Array, start: number, end: number): void {
    const session = this.current;
    // The write itself can drop its session, as the last batch of a slot migration does by advancing the log's time.
    if (session === null) return;
    const { sequence } = this.fields;
    // An `acknowledge` can release its own sequence number.
    if (sequence < session.lowest) return;
    if (end - start <= ALWAYS_KEPT_BYTES_MAX || this.hasRoomFor(session))
      this.addReply(session, sequence, bytes, start, end, this.timestampMs);
    else this.addReply(session, sequence, NOT_KEPT, 0, NOT_KEPT.length, 0);
  }

  /** Drops the session's replies below this sequence, as its next write would. */
  release(number: number, lowestPending: number): void {
    const session = this.byNumber.get(number);
    if (session !== undefined && number !== REJECTION) this.raiseLowest(session, lowestPending);
  }

  /** Whether the session's replies up to this sequence have been dropped. */
  isReleased(number: number, sequence: number): boolean {
    return (this.byNumber.get(number)?.lowest ?? Infinity) > sequence;
  }

  /** Marks a write as undone. A node that requests its reply gets `notApplied`. */
  revoke(number: number, sequence: number): void {
    const session = this.byNumber.get(number);
    const place = session?.find(sequence) ?? -1;
    if (session !== undefined && place >= 0) this.replaceReply(session, place, NOT_APPLIED);
  }

  /** Every few seconds of log time, drops expired sessions, and old long replies if their memory is full. */
  onTime(beforeMs: number, nowMs: number): void {
    if (Math.floor(beforeMs / SWEEP_MS) !== Math.floor(nowMs / SWEEP_MS)) this.sweep(nowMs);
  }

  protected sweep(nowMs: number): void {
    const isFull = this.longBytes >= this.longBytesMax;
    for (const session of this.byNumber.values()) {
      if (isFull) this.dropLongReplies(session, nowMs - LONG_REPLY_KEPT_MS);
      session.shrink(0);
      if (session.endMs > nowMs) continue;
      this.byNumber.delete(session.session);
      this.lastFound = undefined;
      if (session === this.current) this.current = null;
      this.addTotals(session, -1);
    }
  }

  private dropLongReplies(session: Session, keptUpToMs: number): void {
    for (let place = session.firstPlace; place < session.firstPlace + session.count; place++) {
      if (session.isLong(place) && session.keptAtMs(place) <= keptUpToMs)
        this.replaceReply(session, place, NOT_KEPT);
    }
  }

  /**
   * Drops all sessions, and rejects any session granted up to this time. A dropped session must not reopen without its
   * replies, so the time is raised if a node with a fast clock granted one later.
   */
  rejectUpTo(grantedMs: number): void {
    for (const session of this.byNumber.values()) grantedMs = Math.max(grantedMs, session.grantedMs);
    this.byNumber.clear();
    this.lastFound = undefined;
    this.current = null;
    this.kept = this.longBytes = this.sessionsA = this.sessionsB = 0;
    this.raiseCutoff(grantedMs);
  }

  protected raiseCutoff(grantedMs: number): void {
    const former = this.byNumber.get(REJECTION);
    if (former !== undefined && former.grantedMs >= grantedMs) return;
    if (former !== undefined) this.addTotals(former, -1);
    this.byNumber.delete(REJECTION);
    this.restore(REJECTION, grantedMs, SESSION_LIFETIME_MS_MAX, 0);
  }

  /** Adds a session from a snapshot. Returns null if the number is already in use or there are too many sessions. */
  restore(session: number, grantedMs: number, lifetimeMs: number, lowest: number): Session | null {
    if (this.byNumber.has(session) || this.byNumber.size >= this.restoredMax) return null;
    if (session === REJECTION) this.rejectedUpToMs = grantedMs;
    const opened = this.add(session, grantedMs, lifetimeMs);
    this.raiseLowest(opened, lowest);
    return opened;
  }

  /** Adds a reply from a snapshot, and may keep its buffer. Returns false if the reply isn't valid for its session. */
  restoreReply(number: number, sequence: number, reply: Uint8Array, keptAtMs: number): boolean {
    const session = this.byNumber.get(number);
    if (session === undefined || session.count >= NODE_SESSION_WINDOW) return false;
    if (sequence < session.lowest || session.find(sequence) >= 0) return false;
    this.addReply(session, sequence, reply, 0, reply.length, keptAtMs);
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

  private limitOf(limitForClients: number): number {
    return this.isNodeSession ? NODES_FACTOR * limitForClients : limitForClients;
  }

  private hasRoomFor(session: Session): boolean {
    if (this.longBytes < this.longBytesMax) return true;
    // A client can't release its later replies until its oldest pending write has run.
    const isOldest = !this.isNodeSession && this.fields.sequence === session.lowest;
    if (isOldest && this.longBytes - session.longBytes < this.longBytesMax) return true;
    return session.longBytes < SESSION_SHARE_BYTES && this.longBytes < this.limitOf(2 * this.longBytesMax);
  }

  /**
   * Sets `current` to the session named in `fields`, creating it if necessary. Returns an error if that isn't possible.
   */
  private open(timestampMs: number): KvError | null {
    const { session, grantedMs, lifetimeMs, sequence, lowestPending, endMs } = this.fields;
    if (session === 0 || sequence === 0 || lowestPending > sequence) return KvError.malformed;
    if (endMs <= timestampMs) return KvError.sessionExpired;
    if (this.lastFound?.session !== session) this.lastFound = this.byNumber.get(session);
    const known = this.lastFound;
    if (known !== undefined) {
      // Two clients picked the same random number, so the second client needs a new session.
      if (known.grantedMs !== grantedMs || known.lifetimeMs !== lifetimeMs) return KvError.sessionExpired;
      this.current = known;
      return null;
    }
    if (lifetimeMs > SESSION_LIFETIME_MS_MAX || grantedMs > timestampMs + SESSION_AHEAD_MS_MAX) {
      return KvError.sessionExpired;
    }
    if (grantedMs <= this.rejectedUpToMs) return KvError.sessionExpired;
    if (this.byNumber.size >= this.limitOf(SESSIONS_MAX)) return KvError.sessionsFull;
    this.current = this.add(session, grantedMs, lifetimeMs);
    return null;
  }

  protected add(number: number, grantedMs: number, lifetimeMs: number): Session {
    const session = new Session(number, grantedMs, lifetimeMs);
    this.byNumber.set(number, session);
    session.begin(this.digest);
    this.addTotals(session, 1);
    return session;
  }

  protected raiseLowest(session: Session, lowest: number): void {
    this.addTotals(session, -1);
    session.raiseLowest(lowest, this.digest);
    this.addTotals(session, 1);
    session.shrink(SPARE_PLACES / this.byNumber.size);
  }

  protected addReply(
    session: Session,
    sequence: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
  ): void {
    this.addTotals(session, -1);
    session.keep(sequence, bytes, start, end, nowMs, this.digest);
    this.addTotals(session, 1);
  }

  private replaceReply(session: Session, place: number, reply: Uint8Array): void {
    this.addTotals(session, -1);
    session.replace(place, reply, this.digest);
    this.addTotals(session, 1);
  }

  /** A session is taken out of the totals before it changes, and added again afterwards. */
  private addTotals(session: Session, sign: 1 | -1): void {
    this.sessionsA = (this.sessionsA + Math.imul(sign, session.sumA)) | 0;
    this.sessionsB = (this.sessionsB + Math.imul(sign, session.sumB)) | 0;
    this.kept += Math.imul(sign, session.count);
    this.longBytes += Math.imul(sign, session.longBytes);
  }
}

/** Maximum number of replies kept per session and shard. */
export const SESSION_WINDOW = 1024;
/** The same limit for a node's session, which serves all of the node's connections. */
export const NODE_SESSION_WINDOW = 16_384;
/**
 * The longest reply that fits into a slot. A longer reply is called a long reply, and is stored in a separate buffer.
 */
const SHORT_REPLY_BYTES_MAX = 31;

/**
 * The size of a reply's slot. A short reply is stored as `u8 length | reply`. A long reply is stored as `u8 LONG | u32
 * offset | u32 length | u64 time when it was kept`.
 */
const PLACE_BYTES = 1 + SHORT_REPLY_BYTES_MAX;
const LONG = 255;
/** Replaces `LONG` for a reply above `LONG_RESULT_BYTES`, which keeps the buffer that it was written in. */
const SEPARATE = 254;
const TWO_32 = 4294967296;
/**
 * The size that a session's long-reply buffer may keep while unused, in bytes per spare slot (see `SPARE_PLACES`). A
 * larger buffer is shrunk as soon as most of it is unused.
 */
const LONG_SPARE_BYTES_PER_PLACE = 128;
const PLACES_MIN = 4;
/** Kept instead of a pop's reply when the pop was undone. */
const NOT_APPLIED = Uint8Array.of(Tag.error, KvError.notApplied);
/** Kept instead of a long reply that exceeds the memory limit. */
const REPLIES_FULL = Uint8Array.of(Tag.error, KvError.repliesFull);
const NOT_KEPT = Uint8Array.of(Tag.error, KvError.replyNotKept);

/**
 * The replies that a shard keeps for one session, sorted by sequence number, starting at the lowest sequence number
 * that the client is still waiting for. They are stored in parallel arrays with a fixed-size slot per reply, so keeping
 * a reply allocates nothing. Long replies are appended to a single buffer. Writes nearly always arrive in sequence
 * order.
 *
 * Invariants: there are at most `NODE_SESSION_WINDOW` replies, none is below `lowest`, and `lowest` never decreases.
 */
export class Session implements SessionGrant {
  /** The last write whose stored reply is `repliesFull`, or 0. It is derived from the replies. */
  rejectedSequence = 0;
  /**
   * The client no longer waits for replies to writes with a sequence number below this value. Those writes are never
   * applied again.
   */
  lowest = 0;
  /** Sum of the digests of the session's fields and of its replies, in two lanes. */
  sumA = 0;
  sumB = 0;
  /** Number of replies. Their sequence numbers are `sequences[first, first + count)`. */
  count = 0;
  /** Bytes of the long replies. `packedBytes` of them are in `long[0, longEnd)`, with gaps. */
  longBytes = 0;
  private packedBytes = 0;
  /** The other long replies, by sequence number. */
  private separate: Map<number, Uint8Array> | null = null;
  private long: Uint8Array = EMPTY_BYTES;
  private longEnd = 0;
  private first = 0;
  /** The digest's lanes after hashing `session` and `grantedMs`. All of this session's digests start from here. */
  private prefixA = 0;
  private prefixB = 0;
  private sequences = new Float64Array(PLACES_MIN);
  private sums = new Int32Array(2 * PLACES_MIN);
  private places = new Uint8Array(PLACE_BYTES * PLACES_MIN);

  constructor(
    readonly session: number,
    readonly grantedMs: number,
    readonly lifetimeMs: number,
  ) {}

  get endMs(): number {
    return this.grantedMs + this.lifetimeMs;
  }

  /** Must be called first: adds the session's fields to the sums. */
  begin(digest: Digest): void {
    digest.begin();
    digest.integer(this.session);
    digest.integer(this.grantedMs);
    this.prefixA = digest.a;
    this.prefixB = digest.b;
    this.addHead(digest, 1);
  }

  /** Raises `lowest`, and drops the replies below it. */
  raiseLowest(lowest: number, digest: Digest): void {
    if (lowest <= this.lowest) return;
    this.addHead(digest, -1);
    this.lowest = lowest;
    this.addHead(digest, 1);
    let dropped = 0;
    while (dropped < this.count && (this.sequences[this.first + dropped] as number) < lowest) {
      this.clear(this.first + dropped++);
    }
    this.first += dropped;
    this.count -= dropped;
    if (this.count === 0) this.first = 0;
  }

  /** Frees memory if most slots are unused and the session has more than `placesKept` slots. */
  shrink(placesKept: number): void {
    const placesMin = Math.max(4 * PLACES_MIN, placesKept);
    let places = this.sequences.length;
    while (places > placesMin && this.count * 8 <= places) places /= 4;
    if (places !== this.sequences.length) this.move(places);
    if (this.long.length > Math.max(8 * this.packedBytes, LONG_SPARE_BYTES_PER_PLACE * placesKept))
      this.moveLong(0);
  }

  /** Returns the slot of the reply with this sequence number, or -1. */
  find(sequence: number): number {
    const at = this.firstFrom(sequence);
    return at < this.first + this.count && this.sequences[at] === sequence ? at : -1;
  }

  isLong(place: number): boolean {
    return (this.places[place * PLACE_BYTES] as number) >= SEPARATE;
  }
  /** Whether the reply has a buffer of its own, which never changes. */
  isSeparate(place: number): boolean {
    return this.places[place * PLACE_BYTES] === SEPARATE;
  }
  /** The reply in a slot is `bytesOf(slot)[replyStart(slot), replyEnd(slot))`. */
  bytesOf(place: number): Uint8Array {
    if (this.isSeparate(place)) return this.separate?.get(this.sequenceAt(place)) as Uint8Array;
    return this.isLong(place) ? this.long : this.places;
  }
  replyStart(place: number): number {
    const at = place * PLACE_BYTES + 1;
    return this.isLong(place) ? readU32(this.places, at) : at;
  }
  replyEnd(place: number): number {
    const at = place * PLACE_BYTES;
    return (
      this.replyStart(place) +
      (this.isLong(place) ? readU32(this.places, at + 5) : (this.places[at] as number))
    );
  }
  /** When the reply in this slot was kept. Only valid for a long reply. */
  keptAtMs(place: number): number {
    const at = place * PLACE_BYTES + 9;
    return readU32(this.places, at) * TWO_32 + readU32(this.places, at + 4);
  }
  sequenceAt(place: number): number {
    return this.sequences[place] as number;
  }
  get firstPlace(): number {
    return this.first;
  }

  /** Keeps the reply `bytes[start, end)`. The session must not have a reply for this sequence yet. */
  keep(sequence: number, bytes: Uint8Array, start: number, end: number, nowMs: number, digest: Digest): void {
    const length = end - start;
    const isPacked = length > SHORT_REPLY_BYTES_MAX && length <= LONG_RESULT_BYTES;
    if (isPacked && this.longEnd + length > this.long.length) this.moveLong(length);
    if (this.first + this.count === this.sequences.length) this.makeRoom();
    const place = this.firstFrom(sequence);
    const behind = this.first + this.count;
    if (place < behind) {
      this.sequences.copyWithin(place + 1, place, behind);
      this.sums.copyWithin(2 * place + 2, 2 * place, 2 * behind);
      this.places.copyWithin((place + 1) * PLACE_BYTES, place * PLACE_BYTES, behind * PLACE_BYTES);
    }
    this.count++;
    this.sequences[place] = sequence;
    this.fill(place, bytes, start, end, nowMs, digest);
  }

  /** `reply` must be short. */
  replace(place: number, reply: Uint8Array, digest: Digest): void {
    this.clear(place);
    this.fill(place, reply, 0, reply.length, 0, digest);
  }

  private fill(
    place: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    nowMs: number,
    digest: Digest,
  ): void {
    const { places } = this;
    const length = end - start;
    let at = place * PLACE_BYTES;
    this.beginDigest(digest);
    digest.integer(this.sequences[place] as number);
    if (length <= SHORT_REPLY_BYTES_MAX) {
      places[at++] = length;
      for (let i = start; i < end; i++) places[at++] = bytes[i] as number;
    } else {
      const isSeparate = length > LONG_RESULT_BYTES;
      places[at] = isSeparate ? SEPARATE : LONG;
      writeU32(places, at + 1, isSeparate ? 0 : this.longEnd);
      writeU32(places, at + 5, length);
      writeU32(places, at + 9, Math.floor(nowMs / TWO_32));
      writeU32(places, at + 13, nowMs >>> 0);
      if (isSeparate)
        (this.separate ??= new Map<number, Uint8Array>()).set(
          this.sequenceAt(place),
          bytes.subarray(start, end),
        );
      else {
        copyInto(this.long, this.longEnd, bytes, start, end);
        this.longEnd += length;
        this.packedBytes += length;
      }
      this.longBytes += length;
      digest.integer(nowMs);
    }
    // Hashing can't pause, so it leaves out the end of a very long reply.
    digest.bytes(bytes, start, Math.min(end, start + RESULT_BYTES_MAX));
    digest.end();
    this.sums[2 * place] = digest.a;
    this.sums[2 * place + 1] = digest.b;
    this.sumA = (this.sumA + digest.a) | 0;
    this.sumB = (this.sumB + digest.b) | 0;
  }

  /** Memory of the arrays, in bytes. */
  get heldBytes(): number {
    return this.sequences.length * (8 + 8 + PLACE_BYTES) + this.long.length;
  }

  /** Takes the slot's reply out of the sums. */
  private clear(place: number): void {
    this.sumA = (this.sumA - (this.sums[2 * place] as number)) | 0;
    this.sumB = (this.sumB - (this.sums[2 * place + 1] as number)) | 0;
    if (this.longBytes === 0 || !this.isLong(place)) return;
    const length = readU32(this.places, place * PLACE_BYTES + 5);
    this.longBytes -= length;
    if (this.isSeparate(place)) this.separate?.delete(this.sequenceAt(place));
    else this.packedBytes -= length;
    if (this.packedBytes === 0) this.longEnd = 0;
  }

  /** Copies the long replies to a new buffer without gaps, with space for `moreBytes`. */
  private moveLong(moreBytes: number): void {
    const long = new Uint8Array(2 * this.packedBytes + moreBytes);
    let end = 0;
    for (let place = this.first; end < this.packedBytes; place++) {
      if (!this.isLong(place) || this.isSeparate(place)) continue;
      const from = this.replyStart(place);
      const to = this.replyEnd(place);
      copyInto(long, end, this.long, from, to);
      writeU32(this.places, place * PLACE_BYTES + 1, end);
      end += to - from;
    }
    this.long = long;
    this.longEnd = end;
  }

  private beginDigest(digest: Digest): void {
    digest.a = this.prefixA;
    digest.b = this.prefixB;
  }

  private addHead(digest: Digest, sign: 1 | -1): void {
    this.beginDigest(digest);
    digest.integer(this.lifetimeMs);
    digest.integer(this.lowest);
    digest.end();
    this.sumA = (this.sumA + sign * digest.a) | 0;
    this.sumB = (this.sumB + sign * digest.b) | 0;
  }

  /** The first slot whose sequence number is at least `sequence`. */
  private firstFrom(sequence: number): number {
    let low = this.first;
    let high = this.first + this.count;
    if (high > low && (this.sequences[high - 1] as number) < sequence) return high;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.sequences[middle] as number) < sequence) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Moves the replies to the front if half of the slots are unused, else doubles the arrays. */
  private makeRoom(): void {
    const places = this.sequences.length;
    this.move(this.count * 2 > places ? 2 * places : places);
  }

  private move(places: number): void {
    const { sequences, sums, places: replies, first, count } = this;
    if (places !== sequences.length) {
      this.sequences = new Float64Array(places);
      this.sums = new Int32Array(2 * places);
      this.places = new Uint8Array(PLACE_BYTES * places);
    }
    this.sequences.set(sequences.subarray(first, first + count));
    this.sums.set(sums.subarray(2 * first, 2 * (first + count)));
    this.places.set(replies.subarray(PLACE_BYTES * first, PLACE_BYTES * (first + count)));
    this.first = 0;
  }
}

// Encoding of sessions in a shard's snapshot, as chunks of
//
//   u8 3 (sessions) | (u64 session | u64 grantedMs | u32 lifetimeMs | u64 lowest | u16 replies
//                      | (u64 sequence | u8 length | reply)…)…
//
// with the short replies, followed by chunks of
//
//   u8 21 (kept) | (u8 0 (long reply) | u64 session | u64 sequence | u64 keptAtMs | value reply
//                  or u8 1 (unacknowledged pop) | u64 session | u64 sequence | u64 heardAt | value undo
//                  or u8 2 (next piece of a reply) | u64 session | u64 sequence | u64 keptAtMs | u32 length | value piece
//                  or u8 3 (next piece of a long pop's elements) | the same fields, with heardAt)…
//
// All sessions are copied when the snapshot starts, because they keep changing. The exceptions are a reply above
// `LONG_RESULT_BYTES` and a long pop's elements, which never change. Their pieces are encoded when they are needed.

export const CHUNK_SESSIONS = 3;
export const CHUNK_KEPT = 21;
const Kept = { longReply: 0, unacknowledgedPop: 1, replyPiece: 2, popPiece: 3 } as const;
/** A chunk ends after the session or record that makes it this long. */
const CHUNK_BYTES = 64 * 1024;

/** Returns the chunks. A function stands for a chunk that it encodes. */
export function encodeSessions(sessions: Sessions): (Uint8Array | (() => Uint8Array))[] {
  const chunks: Uint8Array[] = [];
  const pieces: (() => Uint8Array)[] = [];
  const w = new ByteWriter(256);
  const endChunk = (bytesMin: number): void => {
    if (w.length < bytesMin) return;
    chunks.push(w.take());
    w.reset();
  };
  const putKept = (kind: number, session: number, sequence: number, at: number, bytes: Uint8Array): void => {
    if (w.length === 0) w.u8(CHUNK_KEPT);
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
      const head = [session.session, session.sequenceAt(place), session.keptAtMs(place)] as const;
      if (!session.isSeparate(place)) putKept(Kept.longReply, ...head, reply);
      else addPieces(Kept.replyPiece, head, reply);
    }
  }
  for (const [session, { heardAt, undos, longElements }] of sessions.pops.bySession) {
    for (const [sequence, undo] of undos) putKept(Kept.unacknowledgedPop, session, sequence, heardAt, undo);
    for (const [sequence, elements] of longElements)
      addPieces(Kept.popPiece, [session, sequence, heardAt], elements);
  }
  endChunk(1);
  return [...chunks, ...pieces];
}

function encodePiece(kind: number, head: readonly number[], whole: Uint8Array, at: number): Uint8Array {
  const w = new ByteWriter(LONG_RESULT_BYTES + 64);
  w.u8(CHUNK_KEPT);
  w.u8(kind);
  for (const number of head) w.u64(number);
  w.u32(whole.length);
  putValue(w, whole, at, Math.min(whole.length, at + LONG_RESULT_BYTES));
  return w.view();
}

function putSession(w: ByteWriter, session: Session): void {
  const { firstPlace, count } = session;
  w.u64(session.session);
  w.u64(session.grantedMs);
  w.u32(session.lifetimeMs);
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

/** Reads one session at the reader's position. Returns false if the session isn't valid for this shard. */
export function readSession(reader: ByteReader, into: Sessions): boolean {
  const session = into.restore(reader.u64(), reader.u64(), reader.u32(), reader.u64());
  if (session === null) return false;
  for (let left = reader.u16(); left > 0; left--) {
    const sequence = reader.u64();
    const reply = reader.view(reader.u8());
    if (reply.length > SHORT_REPLY_BYTES_MAX || !into.restoreReply(session.session, sequence, reply, 0))
      return false;
  }
  return true;
}

/** Like `readSession`, for one record of a `CHUNK_KEPT` chunk. */
export function readKept(reader: ByteReader, into: Sessions): boolean {
  const kind = reader.u8();
  const session = reader.u64();
  const sequence = reader.u64();
  const at = reader.u64();
  if (kind === Kept.replyPiece || kind === Kept.popPiece)
    return into.restorePiece(reader.u32(), reader.view(reader.u32()), (whole) =>
      kind === Kept.popPiece
        ? into.pops.addElements(session, sequence, whole)
        : into.restoreReply(session, sequence, whole, at),
    );
  const bytes = reader.view(reader.u32());
  if (kind === Kept.unacknowledgedPop) return into.pops.add(session, sequence, copyBytes(bytes), at);
  return kind === Kept.longReply && into.restoreReply(session, sequence, copyBytes(bytes), at);
}
