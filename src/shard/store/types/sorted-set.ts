/**
 * Sorted sets. A small set is packed into one sequence of `score | member` records in ascending order. A larger set has
 * two trees. The first holds the same records, and the second maps members to their scores (members.ts).
 *
 * A score is stored as a big-endian double with its sign bit flipped. If it is negative, all other bits are flipped
 * too. The bytes then sort in numeric order. Negative zero is stored as zero.
 */
import {
  equalBytes,
  parseScore,
  printScore,
  readU32,
  type ByteWriter,
  type Element,
} from '../../../foundation/base/index.js';
import { compareRecord } from '../table/tree.js';
import { stepsForBytes, type Pausable } from '../../compute/index.js';
import { beginRecord, type ValueType } from './collection.js';
import { ABSENT, Members } from './members.js';
import type { Records } from './records.js';

const SCORE_BYTES = 8;
/** Removing one member from the second tree costs about as much as copying this many members. */
const COPIES_PER_REMOVAL = 8;

const double = new DataView(new ArrayBuffer(SCORE_BYTES));

function putScore(w: ByteWriter, score: number): void {
  double.setFloat64(0, score === 0 ? 0 : score);
  const mask = score < 0 ? -1 : 0;
  w.u32(double.getInt32(0) ^ (mask | 0x80000000));
  w.u32(double.getInt32(4) ^ mask);
}

function readScore(bytes: Uint8Array, at: number): number {
  const mask = (bytes[at] as number) < 128 ? -1 : 0;
  double.setInt32(0, readU32(bytes, at) ^ (mask | 0x80000000));
  double.setInt32(4, readU32(bytes, at + 4) ^ mask);
  return double.getFloat64(0);
}

function beginOrdered(score: number, bytes: Uint8Array, start: number, end: number): ByteWriter {
  const w = beginRecord();
  putScore(w, score);
  w.bytes(bytes, start, end);
  return w;
}

export const SORTED_SET: ValueType<SortedSet> = {
  code: 4,
  name: 'zset',
  trees: [true, true],
  canPack: true,
  create: () => new SortedSet(SORTED_SET),
};

/**
 * A member has two kinds of position. Its index is its position in score order, which is what ZRANK returns. Its rank
 * is its position in the order that ZSCAN uses, as in the base class `Members`.
 */
export class SortedSet extends Members {
  override get encoding(): string {
    return this.isPacked ? 'listpack' : 'skiplist';
  }

  protected override get byHash(): Records {
    return this.parts[1] as Records;
  }

  override *elementsFrom(index: number): Generator<Element, void> {
    for (let i = index; i < this.size; i++) {
      this.at(i);
      yield [this.member, printScore(this.score)];
    }
  }

  override addElement(element: Element): boolean {
    const [member] = element;
    const score = parseScore(element[1]);
    if (member === undefined || element.length > 2 || Number.isNaN(score)) return false;
    if (this.find(member, 0, member.length) !== ABSENT) return false;
    this.set(ABSENT, score, member, 0, member.length);
    return true;
  }

  /** The current member's score. */
  get score(): number {
    return readScore(this.bytes, this.valueStart);
  }

  /** Moves to the member at `index`, which must be less than `size`. */
  at(index: number): void {
    const { bytes, start, end } = this.records.read(index);
    this.bytes = bytes;
    this.valueStart = start;
    this.valueEnd = this.memberStart = start + SCORE_BYTES;
    this.memberEnd = end;
  }

  override read(rank: number): void {
    if (this.isPacked) this.at(rank);
    else super.read(rank);
  }

  override find(bytes: Uint8Array, start: number, end: number): number {
    if (!this.isPacked) return super.find(bytes, start, end);
    for (let index = 0; index < this.size; index++) {
      this.at(index);
      if (this.memberEnd - this.memberStart !== end - start) continue;
      this.work.spend(stepsForBytes(end - start));
      if (equalBytes(this.bytes, bytes, this.memberStart, this.memberEnd, start, end)) return index;
    }
    return ABSENT;
  }

  /** The number of members that sort before the given member. With `isAfter`, an equal member is counted too. */
  indexOf(score: number, bytes: Uint8Array, start: number, end: number, isAfter = false): number {
    const w = beginOrdered(score, bytes, start, end);
    if (isAfter) w.u8(0);
    return this.records.rankOf(w.buffer, 0, w.length);
  }

  /** The number of members with a lower score. With `isAfter`, members with an equal score are counted too. */
  indexOfScore(score: number, isAfter: boolean): number {
    const w = beginRecord();
    putScore(w, score);
    // Incrementing the bytes gives the next higher score. This can't overflow, because even infinity isn't all ones.
    for (let at = SCORE_BYTES - 1, carries = isAfter; carries; at--)
      carries = (w.buffer[at] = ((w.buffer[at] as number) + 1) & 0xff) === 0;
    return this.records.rankOf(w.buffer, 0, w.length);
  }

  /**
   * Sets the score of the member `bytes[start, end)`, for which `find` has just returned `rank`. `bytes` must not point
   * into this set's memory.
   */
  set(rank: number, score: number, bytes: Uint8Array, start: number, end: number): void {
    if (rank !== ABSENT) this.removeOrdered(rank, bytes, start, end);
    const wasPacked = this.isPacked;
    this.makeRoom(SCORE_BYTES + end - start);
    const { buffer, length } = beginOrdered(score, bytes, start, end);
    this.records.insert(this.records.rankOf(buffer, 0, length), buffer, 0, length);
    if (!this.isPacked)
      this.setHashed(wasPacked ? this.find(bytes, start, end) : rank, score, bytes, start, end);
  }

  /**
   * Removes the member `bytes[start, end)`, which `find` has just found at `rank`. `bytes` must not point into this
   * set's memory.
   */
  remove(rank: number, bytes: Uint8Array, start: number, end: number): void {
    this.removeOrdered(rank, bytes, start, end);
    if (!this.isPacked) this.byHash.remove(rank, rank + 1);
  }

  private removeOrdered(rank: number, bytes: Uint8Array, start: number, end: number): void {
    const index = this.isPacked ? rank : this.indexOf(this.score, bytes, start, end);
    this.records.remove(index, index + 1);
  }

  /**
   * Removes the members at the indexes in `[from, to)`. For a large range, returns a generator that finishes the work.
   */
  removeRange(from: number, to: number): Pausable<void> | void {
    if (to - from === this.size && !this.isPacked) this.byHash.remove(0, this.size);
    else if (to - from === 1 && !this.isPacked) this.removeHashed(from);
    else if (from < to && !this.isPacked) return this.removeMany(from, to);
    this.records.remove(from, to);
  }

  private *removeMany(from: number, to: number): Pausable<void> {
    const { byHash, records } = this;
    if ((to - from) * COPIES_PER_REMOVAL > this.size) {
      const [first, last] = [this.copyOf(from), this.copyOf(to - 1)];
      yield* this.retain(byHash, () => {
        this.showEntry(byHash);
        const { buffer, length } = beginOrdered(this.score, this.bytes, this.memberStart, this.memberEnd);
        this.work.spend(length >>> 2);
        return compareRecord(first, buffer, 0, length) > 0 || compareRecord(last, buffer, 0, length) < 0;
      });
    } else {
      for (let index = from; index < to; index++) {
        this.removeHashed(index);
        if (this.shouldPause()) yield;
      }
    }
    records.remove(from, to);
  }

  private copyOf(index: number): { bytes: Uint8Array; start: number; end: number } {
    const { bytes, start, end } = this.records.read(index);
    return { bytes: bytes.slice(start, end), start: 0, end: end - start };
  }

  private removeHashed(index: number): void {
    this.at(index);
    const rank = this.find(this.bytes, this.memberStart, this.memberEnd);
    this.byHash.remove(rank, rank + 1);
  }

  /** Sets a member's score in the second tree, where `find` has just returned `rank` for it. */
  private setHashed(rank: number, score: number, bytes: Uint8Array, start: number, end: number): void {
    const w = this.beginEntry(bytes, start, end);
    putScore(w, score);
    if (rank === ABSENT) this.byHash.insert(this.rankToInsert, w.buffer, 0, w.length);
    else this.byHash.replace(rank, w.buffer, 0, w.length);
  }

  protected override addUnpacked(bytes: Uint8Array, start: number, end: number): void {
    super.addUnpacked(bytes, start, end);
    const memberStart = start + SCORE_BYTES;
    this.setHashed(this.find(bytes, memberStart, end), readScore(bytes, start), bytes, memberStart, end);
  }
}
