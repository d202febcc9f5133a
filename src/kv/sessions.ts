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
import type { ByteReader, ByteWriter } from '../base/index.js';
import { Digest } from './table/hashing.js';
import { KvError, putError } from './encoding/result.js';
import { Session, SESSION_WINDOW } from './sessions/session.js';
import { SessionFieldsSlot } from './encoding/command-encoding.js';

/** The most sessions of a shard, including ended ones that are not dropped yet. */
export const SESSIONS_MAX = 16_384;
/** The most replies of all sessions together. */
export const KEPT_REPLIES_MAX = 131_072;
/** A longer lifetime is refused, so that every session is dropped in the end, whatever clients ask for. */
export const SESSION_LIFETIME_MS_MAX = 3_600_000;
/** A session may be granted at most this far ahead of the log's time. */
export const SESSION_AHEAD_MS_MAX = 60_000;
/** Number of the session that records which sessions are refused. */
const REFUSAL = 0;
/** Ended sessions are dropped when the log's time passes a multiple of this. */
const SWEEP_MS = 5_000;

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
    const { sumA, sumB } = session;
    this.kept -= session.raiseLowest(fields.lowestUnanswered, this.digest);
    this.addSums(session, sumA, sumB);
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
      if (session.endMs > nowMs) continue;
      this.byNumber.delete(session.session);
      this.kept -= session.count;
      this.sumA = (this.sumA - session.sumA) | 0;
      this.sumB = (this.sumB - session.sumB) | 0;
    }
  }

  /** Drops all sessions, and refuses every one that was granted up to this time. */
  refuseUpTo(grantedMs: number): void {
    this.byNumber.clear();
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
    const known = this.byNumber.get(session);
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
