/**
 * Hashes and sets, and the base class that they share with sorted sets. All three types hold distinct members that each
 * have a value. In a set, the value is empty. A small collection is packed into one byte string, and a large one is
 * stored in a tree (records.ts). Each member is one record:
 *
 *   packed:   length | member | value               in the order in which they were added
 *   tree:     u32 hash | length | member | value    sorted by the member's hash code, so that code can serve as a scan
 *                                                   cursor on every replica
 *   length:   u8 below 255, else u8 255 | u32
 */
import { EMPTY_BYTES, readU32, type ByteWriter, type Element } from '../../base/index.js';
import { INT64_TEXT_BYTES_MAX, parseInt64 } from '../encoding/arguments.js';
import type { RecordView } from '../table/pages.js';
import { stepsForBytes } from '../work-budget.js';
import { beginRecord, Collection, type ValueType } from './collection.js';
import type { Records } from './records.js';

const HASH_BYTES = 4;
const LONG_LENGTH = 255;
export const ABSENT = -1;

/** A collection of distinct members. A member's rank is its position in storage, which has no meaningful order. */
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
  /** The rank at which the member would be inserted, after an unsuccessful `find` in a tree. */
  private absentRank = 0;

  /** The records that are sorted by hash, once the collection is large. */
  protected abstract get byHash(): Records;

  /** Moves to the member with this rank, which must be less than `size`. */
  read(rank: number): void {
    this.showEntry(this.byHash.read(rank));
  }

  /** Moves to the member `bytes[start, end)` and returns its rank, or returns `ABSENT`. */
  find(bytes: Uint8Array, start: number, end: number): number {
    const { byHash } = this;
    const { buffer, length } = this.beginEntry(bytes, start, end);
    let rank = 0;
    if (this.isPacked) {
      while (rank < byHash.count && !byHash.read(rank).startsWith(buffer, 0, length)) rank++;
      if (rank === byHash.count) return ABSENT;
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

  /** Starts a record and writes everything that precedes the value. */
  protected beginEntry(bytes: Uint8Array, start: number, end: number): ByteWriter {
    const w = beginRecord();
    this.work.spend(stepsForBytes(end - start));
    if (!this.isPacked) w.u32(this.hash(bytes, start, end));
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
    this.valueEnd = end;
  }
}

export const HASH: ValueType<Hash> = {
  code: 2,
  name: 'hash',
  trees: [true],
  canPack: true,
  create: () => new Hash(HASH),
};

export class Hash extends Members {
  override get encoding(): string {
    return this.isPacked ? 'listpack' : 'hashtable';
  }

  protected override get byHash(): Records {
    return this.records;
  }

  override *elementsFrom(index: number): Generator<Element, void> {
    for (let rank = index; rank < this.size; rank++) {
      this.read(rank);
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
    const { records } = this;
    let at = rank;
    if (rank !== ABSENT) records.remove(rank, rank + 1);
    else at = this.isPacked ? this.packedRankOf(bytes, start, end) : this.rankToInsert;
    if (this.isPacked) {
      this.makeRoom((end - start < LONG_LENGTH ? 1 : 5) + end - start + valueEnd - valueStart);
      if (!this.isPacked) {
        this.find(bytes, start, end);
        at = this.rankToInsert;
      }
    }
    const w = this.beginEntry(bytes, start, end);
    w.bytes(value, valueStart, valueEnd);
    records.insert(at, w.buffer, 0, w.length);
  }

  removeAt(rank: number): void {
    this.records.remove(rank, rank + 1);
  }

  /** Removes all members. */
  clear(): void {
    this.records.remove(0, this.size);
  }

  /** Where a new member goes in the packed form. */
  protected packedRankOf(_bytes: Uint8Array, _start: number, _end: number): number {
    return this.size;
  }

  protected override addUnpacked(bytes: Uint8Array, start: number, end: number): void {
    this.showEntry({ bytes, start, end }, false);
    const w = this.beginEntry(bytes, this.memberStart, this.memberEnd);
    w.bytes(bytes, this.valueStart, end);
    this.records.insert(this.records.rankOf(w.buffer, 0, w.length), w.buffer, 0, w.length);
  }
}

export const SET: ValueType<MemberSet> = {
  code: 3,
  name: 'set',
  trees: [true],
  canPack: true,
  create: () => new MemberSet(SET),
};

/** A hash without values. While it is packed, its integers come first and are sorted, as in Redis' sets of integers. */
export class MemberSet extends Hash {
  override get encoding(): string {
    return this.isPacked && this.integerAt(this.size - 1) !== null ? 'intset' : 'hashtable';
  }

  /** Returns whether the member is new. `bytes` must not point into this set's memory. */
  add(bytes: Uint8Array, start: number, end: number): boolean {
    if (this.find(bytes, start, end) !== ABSENT) return false;
    this.set(ABSENT, bytes, start, end, EMPTY_BYTES, 0, 0);
    return true;
  }

  protected override packedRankOf(bytes: Uint8Array, start: number, end: number): number {
    const added = end - start > INT64_TEXT_BYTES_MAX ? null : parseInt64(bytes, start, end);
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
}
