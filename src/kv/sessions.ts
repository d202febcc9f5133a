/**
 * Sessions make each write apply at most once. A write that comes again with the same session and sequence gets the
 * reply that it got before, and changes nothing. Sessions are part of the replicated state: everything here follows from
 * the entries and their timestamps.
 *
 *   none --first write, before it expires--> open --it expires, by the log's time--> ended --next sweep (every 5 s)--> none
 *
 * After a shard lost its majority (`recovered` in internal-commands.ts) all sessions that were granted before are
 * refused. This is recorded as a session with the number 0, which no client can have, and which lives as long as any
 * refused session could.
 *
 * Invariants: apart from that, a session is never dropped before it expires. An ended session accepts no writes, even
 * before the sweep drops it. The numbers of sessions and replies are bounded, and a write beyond them changes nothing.
 */
import { ByteWriter, type ByteReader } from '../base/index.js';
import { SessionFieldsSlot, type SessionGrant } from './encoding/command-encoding.js';
import { KvError, putError, Tag } from './encoding/result.js';
import { Digest } from './table/hashing.js';

/** The most sessions of a shard, including ended ones that are not dropped yet. */
export const SESSIONS_MAX = 16_384;
/** The most replies of all sessions together. */
export const KEPT_REPLIES_MAX = 131_072;
/** A longer lifetime is refused, so that every session is dropped in the end, whatever clients ask for. */
export const SESSION_LIFETIME_MS_MAX = 3_600_000;
/** A session may be granted at most this far ahead of the log's time. */
const SESSION_AHEAD_MS_MAX = 60_000;
/** Number of the session that records which sessions are refused. */
const REFUSAL = 0;
/** Ended sessions are dropped when the log's time passes a multiple of this. */
const SWEEP_MS = 5_000;
/**
 * Until the next sweep, sessions share this many unused slots for replies. A pipelining client fills and empties its window in
 * every round trip, and would otherwise have its arrays allocated again each time.
 */
const SPARE_PLACES = 8192;

export class Sessions {
  /** Sum of the digests of all sessions, in two lanes. */
  sumA = 0;
  sumB = 0;
  /** Repeated writes since the program started; not part of the state. */
  duplicates = 0;
  private readonly byNumber = new Map<number, Session>();
  private kept = 0;
  /** Sessions granted up to this time can't be opened. */
  private refusedUpToMs = 0;
  private readonly digest = new Digest();
  private readonly fields = new SessionFieldsSlot();
  /** The session of the present command. */
  private current: Session | null = null;
  /** The session that was last found in `byNumber`. The next write usually has the same. */
  private lastFound: Session | undefined = undefined;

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
   * Checks a write whose session's fields are at the reader's position. Returns true when it must run, and its reply
   * be kept (`keep`). Returns false when `out` has its reply already, and nothing must be changed. Throws
   * `ShortBytesError`.
   */
  admit(reader: ByteReader, timestampMs: number, out: ByteWriter): boolean {
    const fields = this.fields.read(reader);
    this.current = null;
    const refusal = this.open(timestampMs);
    const session = this.current as Session | null;
    if (refusal !== null || session === null) {
      putError(out, refusal ?? KvError.malformed);
      return false;
    }
    if (fields.lowestUnanswered > session.lowest) {
      const { sumA, sumB } = session;
      this.kept -= session.raiseLowest(fields.lowestUnanswered, this.digest);
      this.addSums(session, sumA, sumB);
      session.shrink(SPARE_PLACES / this.byNumber.size);
    }
    if (fields.sequence < session.lowest) {
      putError(out, KvError.sequenceAnswered);
      return false;
    }
    const place = session.find(fields.sequence);
    if (place >= 0) {
      this.duplicates++;
      out.bytes(session.bytes, session.replyStart(place), session.replyEnd(place));
      return false;
    }
    if (session.count < SESSION_WINDOW && this.kept < KEPT_REPLIES_MAX) return true;
    putError(out, KvError.sessionsFull);
    return false;
  }

  /** Keeps `bytes[start, end)` as the reply of the write that was admitted last. */
  keep(bytes: Uint8Array, start: number, end: number): void {
    const session = this.current as Session;
    const { sumA, sumB } = session;
    session.keep(this.fields.sequence, bytes, start, end, this.digest);
    this.kept++;
    this.addSums(session, sumA, sumB);
  }

  /** Drops ended sessions, every few seconds of the log's time. */
  onTime(beforeMs: number, nowMs: number): void {
    if (this.byNumber.size === 0 || Math.floor(beforeMs / SWEEP_MS) === Math.floor(nowMs / SWEEP_MS)) return;
    for (const session of this.byNumber.values()) {
      session.shrink(0);
      if (session.endMs > nowMs) continue;
      this.byNumber.delete(session.session);
      this.lastFound = undefined;
      this.kept -= session.count;
      this.sumA = (this.sumA - session.sumA) | 0;
      this.sumB = (this.sumB - session.sumB) | 0;
    }
  }

  /** Drops all sessions, and refuses every one that was granted up to this time. */
  refuseUpTo(grantedMs: number): void {
    this.byNumber.clear();
    this.lastFound = undefined;
    this.kept = this.sumA = this.sumB = 0;
    this.restore(REFUSAL, grantedMs, SESSION_LIFETIME_MS_MAX, 0);
  }

  /** Adds a session from a snapshot. Returns null when there is one with this number, or there are too many. */
  restore(session: number, grantedMs: number, lifetimeMs: number, lowest: number): Session | null {
    if (this.byNumber.has(session) || this.byNumber.size >= SESSIONS_MAX) return null;
    if (session === REFUSAL) this.refusedUpToMs = grantedMs;
    const opened = this.add(session, grantedMs, lifetimeMs);
    const { sumA, sumB } = opened;
    opened.raiseLowest(lowest, this.digest);
    this.addSums(opened, sumA, sumB);
    return opened;
  }

  /**
   * Adds the session's next reply. Returns false when the sequence isn't above the last one, or there are too many.
   */
  restoreReply(session: Session, sequence: number, bytes: Uint8Array, start: number, end: number): boolean {
    const last =
      session.count === 0 ? session.lowest - 1 : session.sequenceAt(session.firstPlace + session.count - 1);
    if (sequence <= last || session.count >= SESSION_WINDOW) return false;
    const { sumA, sumB } = session;
    session.keep(sequence, bytes, start, end, this.digest);
    this.kept++;
    this.addSums(session, sumA, sumB);
    return true;
  }

  /**
   * Sets `current` to the session of the fields, which it creates if necessary. Returns an error when there is none.
   */
  private open(timestampMs: number): KvError | null {
    const { session, grantedMs, lifetimeMs, sequence, lowestUnanswered, endMs } = this.fields;
    if (session === 0 || sequence === 0 || lowestUnanswered > sequence) return KvError.malformed;
    if (endMs <= timestampMs) return KvError.sessionExpired;
    if (this.lastFound?.session !== session) this.lastFound = this.byNumber.get(session);
    const known = this.lastFound;
    if (known !== undefined) {
      // Two clients drew the same number: the second one needs another session.
      if (known.grantedMs !== grantedMs || known.lifetimeMs !== lifetimeMs) return KvError.sessionExpired;
      this.current = known;
      return null;
    }
    if (lifetimeMs > SESSION_LIFETIME_MS_MAX || grantedMs > timestampMs + SESSION_AHEAD_MS_MAX) {
      return KvError.sessionExpired;
    }
    if (grantedMs <= this.refusedUpToMs) return KvError.sessionExpired;
    if (this.byNumber.size >= SESSIONS_MAX) return KvError.sessionsFull;
    this.current = this.add(session, grantedMs, lifetimeMs);
    return null;
  }

  private add(number: number, grantedMs: number, lifetimeMs: number): Session {
    const session = new Session(number, grantedMs, lifetimeMs);
    this.byNumber.set(number, session);
    session.begin(this.digest);
    this.addSums(session, 0, 0);
    return session;
  }

  private addSums(session: Session, beforeA: number, beforeB: number): void {
    this.sumA = (this.sumA + session.sumA - beforeA) | 0;
    this.sumB = (this.sumB + session.sumB - beforeB) | 0;
  }
}

/** The most replies kept for one session in one shard. */
export const SESSION_WINDOW = 1024;
/** The session keeps no longer reply, and only remembers that there was one. */
const KEPT_REPLY_BYTES_MAX = 31;

/** A slot: u8 length | reply. */
const PLACE_BYTES = 1 + KEPT_REPLY_BYTES_MAX;
const PLACES_MIN = 4;
/** Kept instead of a reply that is too long. */
const NOT_KEPT = Uint8Array.of(Tag.error, KvError.replyNotKept);

/**
 * The replies to a session's writes that a shard keeps, in ascending order of their sequences, from the lowest that
 * the client still waits for. They are in parallel arrays, and each reply has a slot of fixed size, so that keeping
 * one allocates nothing. Writes nearly always arrive in the order of their sequences.
 *
 * Invariants: at most `SESSION_WINDOW` replies; none below `lowest`; `lowest` never goes back.
 */
class Session implements SessionGrant {
  /** The client has the answers to writes with a lower sequence: these are never applied again. */
  lowest = 0;
  /** Sum of the digests of the session's fields and of its replies, in two lanes. */
  sumA = 0;
  sumB = 0;
  /** Number of replies: those of `sequences[first, first + count)`. */
  count = 0;
  private first = 0;
  /** The digest's lanes after `session` and `grantedMs`, with which all of this session's digests begin. */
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

  /** Raises `lowest`, and drops the replies below it; returns how many. */
  raiseLowest(lowest: number, digest: Digest): number {
    if (lowest <= this.lowest) return 0;
    this.addHead(digest, -1);
    this.lowest = lowest;
    this.addHead(digest, 1);
    let dropped = 0;
    while (dropped < this.count && (this.sequences[this.first + dropped] as number) < lowest) {
      const at = 2 * (this.first + dropped++);
      this.sumA = (this.sumA - (this.sums[at] as number)) | 0;
      this.sumB = (this.sumB - (this.sums[at + 1] as number)) | 0;
    }
    this.first += dropped;
    this.count -= dropped;
    if (this.count === 0) this.first = 0;
    return dropped;
  }

  /** Frees memory if most slots are unused, and there are more than `placesKept`. */
  shrink(placesKept: number): void {
    const placesMin = Math.max(4 * PLACES_MIN, placesKept);
    let places = this.sequences.length;
    while (places > placesMin && this.count * 8 <= places) places /= 4;
    if (places !== this.sequences.length) this.move(places);
  }

  /** Slot of the reply to this sequence; -1: none. */
  find(sequence: number): number {
    const at = this.firstFrom(sequence);
    return at < this.first + this.count && this.sequences[at] === sequence ? at : -1;
  }

  /** Holds all replies: the one in a slot is `bytes[replyStart(slot), replyEnd(slot))`. */
  get bytes(): Uint8Array {
    return this.places;
  }
  replyStart(place: number): number {
    return place * PLACE_BYTES + 1;
  }
  replyEnd(place: number): number {
    return place * PLACE_BYTES + 1 + (this.places[place * PLACE_BYTES] as number);
  }
  sequenceAt(place: number): number {
    return this.sequences[place] as number;
  }
  get firstPlace(): number {
    return this.first;
  }

  /**
   * Keeps the reply `bytes[start, end)`. There must be none for this sequence yet, and fewer than `SESSION_WINDOW`.
   */
  keep(sequence: number, bytes: Uint8Array, start: number, end: number, digest: Digest): void {
    if (end - start > KEPT_REPLY_BYTES_MAX) {
      this.keep(sequence, NOT_KEPT, 0, NOT_KEPT.length, digest);
      return;
    }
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
    let at = place * PLACE_BYTES;
    const { places } = this;
    places[at++] = end - start;
    for (let i = start; i < end; i++) places[at++] = bytes[i] as number;
    this.beginDigest(digest);
    digest.integer(sequence);
    digest.bytes(bytes, start, end);
    digest.end();
    this.sums[2 * place] = digest.a;
    this.sums[2 * place + 1] = digest.b;
    this.sumA = (this.sumA + digest.a) | 0;
    this.sumB = (this.sumB + digest.b) | 0;
  }

  /** Memory of the arrays, in bytes. */
  get heldBytes(): number {
    return this.sequences.length * (8 + 8 + PLACE_BYTES);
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

  /** The first slot whose sequence is not below this one. */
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
// All sessions are copied when the snapshot begins, since they go on changing.

export const CHUNK_SESSIONS = 3;
/** A chunk ends after the session that makes it this long. */
const CHUNK_BYTES = 64 * 1024;

export function encodeSessions(sessions: Sessions): Uint8Array[] {
  const chunks: Uint8Array[] = [];
  const w = new ByteWriter(256);
  for (const session of sessions.values()) {
    if (w.length === 0) w.u8(CHUNK_SESSIONS);
    w.u64(session.session);
    w.u64(session.grantedMs);
    w.u32(session.lifetimeMs);
    w.u64(session.lowest);
    w.u16(session.count);
    for (let place = session.firstPlace; place < session.firstPlace + session.count; place++) {
      w.u64(session.sequenceAt(place));
      const start = session.replyStart(place);
      const end = session.replyEnd(place);
      w.u8(end - start);
      w.bytes(session.bytes, start, end);
    }
    if (w.length < CHUNK_BYTES) continue;
    chunks.push(w.take());
    w.reset();
  }
  if (w.length > 0) chunks.push(w.take());
  return chunks;
}

/** Reads one session at the reader's position; returns false when this shard could not have it. */
export function readSession(reader: ByteReader, into: Sessions): boolean {
  const session = into.restore(reader.u64(), reader.u64(), reader.u32(), reader.u64());
  if (session === null) return false;
  for (let left = reader.u16(); left > 0; left--) {
    const sequence = reader.u64();
    const length = reader.u8();
    const start = reader.position;
    reader.skip(length);
    if (length > KEPT_REPLY_BYTES_MAX) return false;
    if (!into.restoreReply(session, sequence, reader.buffer, start, reader.position)) return false;
  }
  return true;
}
