/** One session's record in a shard, with its stored replies. The table of sessions is in sessions.ts. */
import {
  copyInto,
  EMPTY_BYTES,
  LONG_RESULT_BYTES,
  readU32,
  writeU32,
  type ByteWriter,
} from '../../../foundation/base/index.js';
import {
  keepResult,
  RESULT_BYTES_MAX,
  SEQUENCE_MAX,
  SessionKind,
  type SessionGrant,
} from '../../protocol/index.js';
import type { Digest } from '../../store/index.js';

/**
 * The longest reply that fits into a slot. A longer reply is called a long reply, and is stored in a separate buffer.
 */
export const SHORT_REPLY_BYTES_MAX = 31;

/**
 * How far above a pop's sequence number its undo record is stored (call-sessions.ts). No write has such a number, so a
 * client can't forge a record.
 */
export const UNDO_DISTANCE = SEQUENCE_MAX + 1;

/**
 * The size of a reply's slot. A short reply is stored as `u8 length | reply`. A long reply is stored as `u8 LONG | u32
 * offset | u32 length | u32 tick when it was stored`.
 */
const PLACE_BYTES = 1 + SHORT_REPLY_BYTES_MAX;
const LONG = 255;
/** Replaces `LONG` for a reply above `LONG_RESULT_BYTES`, which keeps the buffer that it was written in. */
const SEPARATE = 254;
/**
 * The size that a session's long-reply buffer may keep while unused, in bytes per spare slot (see `shrink`). A
 * larger buffer is shrunk as soon as most of it is unused.
 */
const LONG_SPARE_BYTES_PER_PLACE = 128;
const PLACES_MIN = 4;
const NO_SEQUENCES = new Float64Array(0);
const NO_SUMS = new Int32Array(0);

/** What one user holds in a shard, or all users together. */
export class Usage {
  sessions = 0;
  replies = 0;
  /** Bytes of long replies. */
  bytes = 0;
  /** For one user, the part of `bytes` that answers the oldest pending command of a session. */
  oldestBytes = 0;
}

/** A closed session is `settled` if its node knows that none of its writes is still on its way. */
export const SessionState = { open: 0, closed: 1, settled: 2 } as const;
export type SessionState = (typeof SessionState)[keyof typeof SessionState];

/**
 * The replies that a shard stores for one session, sorted by sequence number, starting at the lowest sequence number
 * that the client is still waiting for. They are stored in parallel arrays with a fixed-size slot per reply, so storing
 * a reply allocates nothing. Long replies are appended to a single buffer. Writes nearly always arrive in sequence
 * order.
 *
 * Invariants: no reply is below `lowest`, `lowest` and `level` never decrease, and a closed session has no replies.
 */
export class Session implements SessionGrant {
  /** The last write whose stored reply is `repliesFull`, or 0. It is derived from the replies. */
  rejectedSequence = 0;
  /**
   * The client no longer waits for replies to writes with a sequence number below this value. Those writes are never
   * applied again.
   */
  lowest = 0;
  /** See `Fence.level`. It is 0 unless the session belongs to a resumable connection. */
  level = 0;
  state: SessionState = SessionState.open;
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
  /** The digest's lanes after hashing the session's identity. All of this session's digests start from here. */
  private prefixA = 0;
  private prefixB = 0;
  private sequences = NO_SEQUENCES;
  private sums = NO_SUMS;
  private places: Uint8Array = EMPTY_BYTES;

  constructor(
    readonly kind: SessionKind,
    readonly session: number,
    readonly grantedMs: number,
    readonly owner: number,
    /** What its owner holds in this shard. */
    readonly usage: Usage,
  ) {}

  /** Must be called first: adds the session's fields to the sums. */
  begin(digest: Digest): void {
    digest.begin();
    digest.integer(this.session);
    digest.integer(this.grantedMs);
    digest.integer(4 * this.owner + this.kind);
    this.prefixA = digest.a;
    this.prefixB = digest.b;
    this.addHead(digest, 1);
  }

  /** Raises `lowest`, and drops the replies below it and their undo records. */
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
    if (this.kind === SessionKind.client) this.dropUndoRecords();
    if (this.count === 0) this.first = 0;
  }

  private dropUndoRecords(): void {
    const start = this.firstFrom(UNDO_DISTANCE);
    const end = this.firstFrom(UNDO_DISTANCE + this.lowest);
    if (start === end) return;
    for (let place = start; place < end; place++) this.clear(place);
    this.moveTail(end, start);
    this.count -= end - start;
  }

  /** Moves the slots from `from` on, so that they begin at `to`. */
  private moveTail(from: number, to: number): void {
    const behind = this.first + this.count;
    if (from === behind) return;
    this.sequences.copyWithin(to, from, behind);
    this.sums.copyWithin(2 * to, 2 * from, 2 * behind);
    this.places.copyWithin(to * PLACE_BYTES, from * PLACE_BYTES, behind * PLACE_BYTES);
  }

  setLevel(level: number, digest: Digest): void {
    this.addHead(digest, -1);
    this.level = level;
    this.addHead(digest, 1);
  }

  /** Drops all replies, and frees their memory. */
  close(state: SessionState, digest: Digest): void {
    this.raiseLowest(Number.MAX_SAFE_INTEGER, digest);
    this.addHead(digest, -1);
    this.state = state;
    this.addHead(digest, 1);
    this.sequences = NO_SEQUENCES;
    this.sums = NO_SUMS;
    this.places = this.long = EMPTY_BYTES;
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
  /** Whether the slot has the result or the undo record of a blocking call's pop (call-sessions.ts). */
  isOfCallPop(place: number): boolean {
    if (this.kind !== SessionKind.client) return false;
    return this.find((this.sequenceAt(place) % UNDO_DISTANCE) + UNDO_DISTANCE) >= 0;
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
  /** The table's tick when the reply in this slot was stored. Only valid for a long reply. */
  storedAt(place: number): number {
    return readU32(this.places, place * PLACE_BYTES + 9);
  }
  sequenceAt(place: number): number {
    return this.sequences[place] as number;
  }
  /** The size of the reply to the oldest pending command if that is stored and long, or else 0. */
  get oldestBytes(): number {
    const { first } = this;
    const isStored = this.count > 0 && this.sequences[first] === this.lowest && this.isLong(first);
    return isStored ? this.replyEnd(first) - this.replyStart(first) : 0;
  }
  get firstPlace(): number {
    return this.first;
  }

  /** Appends the first `length` bytes of the reply in a slot. A separate buffer is shared instead of copied. */
  putReply(place: number, length: number, out: ByteWriter): void {
    const start = this.replyStart(place);
    if (this.isSeparate(place) && out.length === 0) [out.buffer, out.length] = [this.bytesOf(place), length];
    else out.bytes(this.bytesOf(place), start, start + length);
  }

  /** Stores the reply `bytes[start, end)`. The session must not have a reply for this sequence yet. */
  store(sequence: number, bytes: Uint8Array, start: number, end: number, tick: number, digest: Digest): void {
    const length = end - start;
    const isPacked = length > SHORT_REPLY_BYTES_MAX && length <= LONG_RESULT_BYTES;
    if (isPacked && this.longEnd + length > this.long.length) this.moveLong(length);
    if (this.first + this.count === this.sequences.length) this.makeRoom();
    const place = this.firstFrom(sequence);
    this.moveTail(place, place + 1);
    this.count++;
    this.sequences[place] = sequence;
    this.fill(place, bytes, start, end, tick, digest);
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
    tick: number,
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
      writeU32(places, at + 9, tick);
      if (isSeparate)
        (this.separate ??= new Map<number, Uint8Array>()).set(
          this.sequenceAt(place),
          keepResult(bytes, start, end),
        );
      else {
        copyInto(this.long, this.longEnd, bytes, start, end);
        this.longEnd += length;
        this.packedBytes += length;
      }
      this.longBytes += length;
      digest.integer(tick);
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
    digest.integer(4 * this.level + this.state);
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
    this.move(Math.max(PLACES_MIN, this.count * 2 > places ? 2 * places : places));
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
