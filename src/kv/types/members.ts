/**
 * Hashes and sets, and the base class that they share with sorted sets. All three types hold distinct members that each
 * have a value. In a set, the value is empty. A small collection is packed into one byte string, and a large one is
 * stored in a tree (records.ts). Each member is one record:
 *
 *   packed:   length | member | value               in the order in which they were added
 *   tree:     u32 hash | length | member | value    sorted by the member's hash code, so that code can serve as a scan
 *                                                   cursor on every replica
 *   length:   u8 below 255, else u8 255 | u32
 *
 * A hash within Redis' thresholds keeps its insertion order in a tree too (docs/decisions/0139-cheap-collections.md).
 * Such a tree is *numbered*: each record ends with a u16 sequence number, and a trailer follows the last member.
 *
 *   trailer:  nine bytes 255 | u16 next sequence number
 */
import { EMPTY_BYTES, readU32, type ByteWriter, type Element } from '../../base/index.js';
import { INT64_TEXT_BYTES_MAX, parseInt64 } from '../encoding/arguments.js';
import type { StoredItem } from '../table/item.js';
import type { RecordView } from '../table/pages.js';
import { stepsForBytes } from '../work-budget.js';
import { beginRecord, Collection, type CollectionHost, type ValueType } from './collection.js';
import type { Records } from './records.js';

const HASH_BYTES = 4;
const LONG_LENGTH = 255;
export const ABSENT = -1;

/** Redis' defaults for `hash-max-listpack-entries` and `hash-max-listpack-value`. */
const NUMBERED_COUNT_MAX = 512;
const NUMBERED_STRING_BYTES_MAX = 64;
const SEQUENCE_BYTES = 2;
/** At this number, the fields are numbered from 0 again. It is low, because sorting uses the numbers as indexes. */
const SEQUENCE_END = 4 * NUMBERED_COUNT_MAX;
/** The highest hash and an impossible length, so it sorts after all members. */
const TRAILER = new Uint8Array(9).fill(255);

/** A collection of distinct members. A member's rank is its position in storage. */
export abstract class Members extends Collection {
  /**
   * The current member and its value, as set by the last `read` or `find`. Valid until the collection changes or the
   * command pauses.
   */
  bytes: Uint8Array = EMPTY_BYTES;
  memberStart = 0;
  memberEnd = 0;
  valueStart = 0;
  valueEnd = 0;
  /** The current member's hash. Not set if the collection is packed. */
  memberHash = 0;
  protected isNumbered = false;
  /** The rank at which the member would be inserted, after an unsuccessful `find` in a tree. */
  private absentRank = 0;
  /** The hash of the member that the last `find` in a tree looked for. */
  private soughtHash = 0;

  /** The records that are sorted by hash, once the collection is large. */
  protected abstract get byHash(): Records;

  /** Moves to the member with this rank, which must be less than `size`. */
  read(rank: number): void {
    this.showEntry(this.byHash.read(rank));
  }

  /** Whether the members have an order that doesn't depend on their hashes. Such a collection is small. */
  get isOrdered(): boolean {
    return this.isPacked || this.isNumbered;
  }

  /** Like `read`, but in the order in which clients see the members. */
  readInOrder(position: number): void {
    this.read(position);
  }

  /** Moves to the member `bytes[start, end)` and returns its rank, or returns `ABSENT`. */
  find(bytes: Uint8Array, start: number, end: number): number {
    const { byHash } = this;
    if (!this.isPacked) this.soughtHash = this.hash(bytes, start, end);
    const { buffer, length } = this.beginEntry(bytes, start, end);
    let rank = 0;
    if (this.isPacked) {
      rank = byHash.findPacked(buffer, length);
      if (rank < 0) return ABSENT;
    } else {
      rank = this.absentRank = byHash.rankOf(buffer, 0, length);
      if (rank === byHash.count || !byHash.read(rank).startsWith(buffer, 0, length)) return ABSENT;
    }
    this.showEntry(byHash);
    return rank;
  }

  /** In a large collection, the rank of the first member whose hash is at least this one. */
  rankOfHash(hash: number): number {
    const w = beginRecord();
    w.u32(hash);
    return this.byHash.rankOf(w.buffer, 0, w.length);
  }

  override close(): void {
    this.bytes = EMPTY_BYTES;
    super.close();
  }

  /** A view of the current member. */
  protected get member(): Uint8Array {
    return this.bytes.subarray(this.memberStart, this.memberEnd);
  }

  /** Starts a record for the member that `find` has just looked for, and writes everything that precedes the value. */
  protected beginEntry(bytes: Uint8Array, start: number, end: number): ByteWriter {
    const w = beginRecord();
    this.work.spend(stepsForBytes(end - start));
    if (!this.isPacked) w.u32(this.soughtHash);
    w.u8(Math.min(end - start, LONG_LENGTH));
    if (end - start >= LONG_LENGTH) w.u32(end - start);
    w.bytes(bytes, start, end);
    return w;
  }

  /** In a large collection, the insertion rank of the member that the last `find` didn't find. */
  protected get rankToInsert(): number {
    return this.absentRank;
  }

  protected showEntry({ bytes, start, end }: RecordView, hasHash = !this.isPacked): void {
    let at = start;
    if (hasHash) {
      this.memberHash = readU32(bytes, at);
      at += HASH_BYTES;
    }
    let length = bytes[at++] as number;
    if (length === LONG_LENGTH) {
      length = readU32(bytes, at);
      at += 4;
    }
    this.bytes = bytes;
    this.memberStart = at;
    this.memberEnd = this.valueStart = at + length;
    this.valueEnd = hasHash && this.isNumbered ? end - SEQUENCE_BYTES : end;
  }
}

export const HASH: ValueType<Hash> = {
  code: 2,
  name: 'hash',
  trees: [true],
  canPack: true,
  create: () => new Hash(HASH),
};

export const SET: ValueType<Hash> = {
  code: 3,
  name: 'set',
  trees: [true],
  canPack: true,
  create: () => new Hash(SET),
};

/**
 * A hash, or a set, which is a hash without values. While a set is packed, its integers come first and are sorted, as in
 * Redis' sets of integers.
 */
export class Hash extends Members {
  private nextSequence = 0;
  /** Starts with the ranks of a numbered tree's fields, in insertion order. Computed on demand. */
  private order: Int16Array | null = null;

  override get encoding(): string {
    if (this.type === HASH) return this.isOrdered ? 'listpack' : 'hashtable';
    return this.isPacked && this.integerAt(this.size - 1) !== null ? 'intset' : 'hashtable';
  }

  override get size(): number {
    return this.records.count - (this.isNumbered ? 1 : 0);
  }

  override open(host: CollectionHost, item: StoredItem | null): void {
    super.open(host, item);
    const { count } = this.records;
    this.isNumbered = false;
    this.nextSequence = 0;
    this.order = null;
    if (this.isPacked || this.type !== HASH || count === 0 || count > NUMBERED_COUNT_MAX + 1) return;
    const last = this.records.peek(count - 1);
    this.isNumbered = last.startsWith(TRAILER, 0, TRAILER.length);
    if (this.isNumbered) this.nextSequence = sequenceOf(last);
  }

  override readInOrder(position: number): void {
    this.read(this.isNumbered ? this.rankAt(position) : position);
  }

  protected override get byHash(): Records {
    return this.records;
  }

  override *elementsFrom(index: number): Generator<Element, void> {
    for (let position = index; position < this.size; position++) {
      this.readInOrder(position);
      yield this.type === SET
        ? [this.member]
        : [this.member, this.bytes.subarray(this.valueStart, this.valueEnd)];
    }
  }

  override addElement(element: Element): boolean {
    const [field = EMPTY_BYTES, value = EMPTY_BYTES] = element;
    if (element.length !== (this.type === SET ? 1 : 2) || this.find(field, 0, field.length) !== ABSENT)
      return false;
    this.set(ABSENT, field, 0, field.length, value, 0, value.length);
    return true;
  }

  /**
   * Sets the field `bytes[start, end)`, for which `find` has just returned `rank`. Neither the field nor the value may
   * point into this collection's memory.
   */
  set(
    rank: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    value: Uint8Array,
    valueStart: number,
    valueEnd: number,
  ): void {
    const isShort = Math.max(end - start, valueEnd - valueStart) <= NUMBERED_STRING_BYTES_MAX;
    if (this.isPacked) {
      this.isNumbered = isShort && this.type === HASH;
      this.makeRoom((end - start < LONG_LENGTH ? 1 : 5) + end - start + valueEnd - valueStart, rank);
      if (this.isPacked) this.isNumbered = false;
      else rank = this.find(bytes, start, end);
    } else if (this.isNumbered) {
      const staysNumbered = isShort && (rank !== ABSENT || this.size < NUMBERED_COUNT_MAX);
      if (!staysNumbered || this.nextSequence === SEQUENCE_END) this.renumber(staysNumbered);
    }
    const w = this.beginEntry(bytes, start, end);
    w.bytes(value, valueStart, valueEnd);
    if (rank === ABSENT)
      return this.insert(this.isPacked ? this.packedRankOf(bytes, start, end) : this.rankToInsert, w);
    if (this.isNumbered) w.u16(sequenceOf(this.records.peek(rank)));
    this.records.replace(rank, w.buffer, 0, w.length);
  }

  /** Adds a member to a set, and returns whether it is new. `bytes` must not point into this set's memory. */
  add(bytes: Uint8Array, start: number, end: number): boolean {
    if (this.find(bytes, start, end) !== ABSENT) return false;
    this.set(ABSENT, bytes, start, end, EMPTY_BYTES, 0, 0);
    return true;
  }

  removeAt(rank: number): void {
    this.order = null;
    this.records.remove(rank, rank + 1);
  }

  /** Removes all members. */
  clear(): void {
    this.records.remove(0, this.size);
  }

  /** Where a new member goes in the packed form. */
  private packedRankOf(bytes: Uint8Array, start: number, end: number): number {
    const mayBeInteger = this.type === SET && end - start <= INT64_TEXT_BYTES_MAX;
    const added = mayBeInteger ? parseInt64(bytes, start, end) : null;
    if (added === null) return this.size;
    let low = 0;
    for (let high = this.size; low < high;) {
      const middle = (low + high) >>> 1;
      if ((this.integerAt(middle) ?? Infinity) < added) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  private integerAt(rank: number): number | bigint | null {
    this.read(rank);
    return parseInt64(this.bytes, this.memberStart, this.memberEnd);
  }

  protected override addUnpacked(bytes: Uint8Array, start: number, end: number): void {
    this.showEntry({ bytes, start, end }, false);
    const { memberStart, memberEnd } = this;
    this.find(bytes, memberStart, memberEnd);
    const w = this.beginEntry(bytes, memberStart, memberEnd);
    w.bytes(bytes, memberEnd, end);
    this.insert(this.rankToInsert, w);
  }

  private insert(rank: number, w: ByteWriter): void {
    if (this.isNumbered) w.u16(this.nextSequence);
    this.records.insert(rank, w.buffer, 0, w.length);
    if (this.isNumbered) this.writeTrailer(this.nextSequence + 1);
  }

  private writeTrailer(nextSequence: number): void {
    const { records } = this;
    const w = beginRecord();
    w.bytes(TRAILER);
    w.u16(nextSequence);
    if (this.nextSequence === 0) records.insert(records.count, w.buffer, 0, w.length);
    else records.replace(records.count - 1, w.buffer, 0, w.length);
    this.nextSequence = nextSequence;
    this.order = null;
  }

  /** In a numbered tree, the rank of the field with this position in insertion order. */
  private rankAt(position: number): number {
    if (this.order === null) {
      const order = (this.order = new Int16Array(this.nextSequence).fill(ABSENT));
      for (let rank = 0, { size } = this; rank < size; rank++)
        order[sequenceOf(this.records.peek(rank))] = rank;
      let count = 0;
      for (const rank of order) if (rank !== ABSENT) order[count++] = rank;
      this.work.spend(order.length >>> 1);
    }
    return this.order[position] as number;
  }

  /** Numbers the fields from 0, or removes their numbers. Their ranks stay the same. */
  private renumber(staysNumbered: boolean): void {
    const { records, size } = this;
    for (let position = 0; position < size; position++) {
      const rank = staysNumbered ? this.rankAt(position) : position;
      const { bytes, start, end } = records.read(rank);
      const w = beginRecord();
      w.bytes(bytes, start, end - SEQUENCE_BYTES);
      if (staysNumbered) w.u16(position);
      records.replace(rank, w.buffer, 0, w.length);
    }
    this.isNumbered = staysNumbered;
    if (staysNumbered) this.writeTrailer(size);
    else records.remove(size, size + 1);
  }
}

function sequenceOf({ bytes, end }: RecordView): number {
  return ((bytes[end - 2] as number) << 8) | (bytes[end - 1] as number);
}
