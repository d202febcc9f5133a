/**
 * Hashes and sets, and the base class that they share with sorted sets. All three types hold distinct members that each
 * have a value. In a set, the value is empty. A small collection is packed into one byte string, and a large one is
 * stored in a tree (records.ts). Each member is one record:
 *
 *   packed:   member | value                        in the order in which they were added (table/compact-strings.ts)
 *   tree:     u32 hash | length | member | value    sorted by the member's hash code, so that code can serve as a scan
 *                                                   cursor on every replica
 *   length:   u8 below 255, else u8 255 | u32
 *
 * A hash within Redis' thresholds keeps its insertion order in a tree too (docs/design/data.md#collections).
 * Such a tree is *numbered*: each record ends with a u16 sequence number, and a trailer follows the last member.
 *
 *   trailer:  nine bytes 255 | u16 next sequence number
 *
 * A hash gets another form when a field first gets an expiry (docs/design/data.md#field-expiry). Its fields are
 * then ordered by expiry, so that the expired ones come first, and the ones without an expiry last. It isn't numbered.
 *
 *   packed:      field | value | u64 expiry, or 0
 *   persistent:  u32 hash | length | field | value                 the tree of the fields without an expiry
 *   byField:     u32 hash | length | field | u64 expiry            the two trees of the other fields
 *   byTime:      u64 expiry | u32 hash | length | field | value
 */
import {
  EMPTY_BYTES,
  fieldExpiryOf,
  printScore,
  readU32,
  type ByteWriter,
  type Element,
} from '../../../foundation/base/index.js';
import {
  stringBytesMax,
  StringReader,
  TEXT_HEAD_MIN,
  writeLastString,
  writeString,
} from '../table/compact-strings.js';
import type { StoredItem } from '../table/item.js';
import type { RecordView } from '../table/pages.js';
import {
  expiredFieldCount,
  EXPIRING_HASH_TYPE,
  EXPIRY_BYTES,
  FieldTree,
  readExpiry,
} from '../table/field-expiry.js';
import { stepsForBytes } from '../../compute/index.js';
import { beginRecord, Collection, type CollectionHost, type ValueType } from './collection.js';
import { PACKED_COUNT_MAX, SHORT_PACKED_BYTES_MAX, SHORT_PACKED_COUNT_MAX, type Records } from './records.js';

const HASH_BYTES = 4;
const LONG_LENGTH = 255;
const SEARCH_HEAD_BYTES = 256;
/** Up to this many packed records are searched from the start, even if they are sorted. */
const SCANNED_COUNT_MAX = 64;
export const ABSENT = -1;

/** Redis' defaults for `hash-max-listpack-entries` and `hash-max-listpack-value`. */
const NUMBERED_COUNT_MAX = 512;
const NUMBERED_STRING_BYTES_MAX = 64;
const SEQUENCE_BYTES = 2;
/** At this number, the fields are numbered from 0 again. It is low, because sorting uses the numbers as indexes. */
const SEQUENCE_END = 4 * NUMBERED_COUNT_MAX;
/** The highest hash and an impossible length, so it sorts after all members. */
const TRAILER = new Uint8Array(9).fill(255);

/** Unpacking has its own readers, because the caller may still need the current member or value. */
const unpackedMember = new StringReader();
const unpackedValue = new StringReader();

/** A collection of distinct members. A member's rank is its position in storage. */
export abstract class Members extends Collection {
  /**
   * The current member and its value, as set by the last `read` or `find`. Valid until the next one, or until the
   * collection changes or the command pauses.
   */
  bytes: Uint8Array = EMPTY_BYTES;
  memberStart = 0;
  memberEnd = 0;
  valueBytes: Uint8Array = EMPTY_BYTES;
  valueStart = 0;
  valueEnd = 0;
  /** The current member's hash. Not set if the collection is packed. */
  memberHash = 0;
  protected isNumbered = false;
  /** The rank at which the member would be inserted, after an unsuccessful `find` in a tree. */
  private absentRank = 0;
  /** The hash of the member that the last `find` in a tree looked for. */
  private soughtHash = 0;
  /** The rank in `byHash` at which a scan continues. */
  protected scanRank = 0;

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
    if (this.isPacked && (byHash.count <= SCANNED_COUNT_MAX || !this.isSortedFor(buffer))) {
      rank = byHash.findPacked(buffer, length);
      if (rank < 0) return ABSENT;
    } else {
      rank = this.absentRank = search(byHash, buffer, 0, length);
      if (rank === byHash.count || !byHash.read(rank).startsWith(buffer, 0, length)) return ABSENT;
    }
    this.showEntry(byHash);
    return rank;
  }

  /** Whether a binary search of the packed records finds the member that this record starts with. */
  protected isSortedFor(_record: Uint8Array): boolean {
    return false;
  }

  /**
   * Starts a scan at the first member whose hash is at least this one, or at the very first if `isOrdered`. Returns how
   * often `scanNext` may be called.
   */
  beginScan(hash: number): number {
    this.scanRank = this.isOrdered ? 0 : rankOfHash(this.byHash, hash);
    return this.size - this.scanRank;
  }

  /** Moves to the scan's next member. Returns false if that member has expired. */
  scanNext(): boolean {
    this.readInOrder(this.scanRank++);
    return true;
  }

  override close(): void {
    this.bytes = this.valueBytes = EMPTY_BYTES;
    super.close();
  }

  /** A view of the current member. */
  protected get member(): Uint8Array {
    return this.bytes.subarray(this.memberStart, this.memberEnd);
  }

  /** Starts a record for the member that `find` has just looked for, and writes everything that precedes the value. */
  protected beginEntry(bytes: Uint8Array, start: number, end: number, w = beginRecord()): ByteWriter {
    this.work.spend(stepsForBytes(end - start));
    if (this.isPacked) {
      writeString(w, bytes, start, end);
      return w;
    }
    w.u32(this.soughtHash);
    w.u8(Math.min(end - start, LONG_LENGTH));
    if (end - start >= LONG_LENGTH) w.u32(end - start);
    w.bytes(bytes, start, end);
    return w;
  }

  /** In a large collection, the insertion rank of the member that the last `find` didn't find. */
  protected get rankToInsert(): number {
    return this.absentRank;
  }

  /** Makes a record's member the current one. In a tree, the member's hash is at `offset`. */
  protected showEntry({ bytes, start, end }: RecordView, offset = 0): void {
    this.memberHash = readU32(bytes, start + offset);
    let at = start + offset + HASH_BYTES;
    let length = bytes[at++] as number;
    if (length === LONG_LENGTH) {
      length = readU32(bytes, at);
      at += 4;
    }
    this.bytes = this.valueBytes = bytes;
    this.memberStart = at;
    this.memberEnd = this.valueStart = at + length;
    this.valueEnd = this.isNumbered ? end - SEQUENCE_BYTES : end;
  }
}

export const HASH: ValueType<Hash> = {
  code: 2,
  name: 'hash',
  trees: [true],
  canPack: true,
  create: () => new Hash(HASH),
};

export const EXPIRING_HASH: ValueType<Hash> = {
  code: EXPIRING_HASH_TYPE,
  name: 'hash',
  trees: [true, true, true],
  canPack: true,
  create: () => new Hash(EXPIRING_HASH),
};

/**
 * An incomplete copy of an `EXPIRING_HASH`. Its fields don't expire yet, because a copy has to start over whenever its
 * staging key changes.
 */
export const STAGED_HASH: ValueType<Hash> = {
  code: 7,
  name: 'hash',
  trees: EXPIRING_HASH.trees,
  canPack: true,
  create: () => new Hash(STAGED_HASH),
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
 *
 * Expired fields are hidden, so `size` and ranks don't count them. A field's *index* does.
 */
export class Hash extends Members {
  /** The current field's expiry, or 0 if it has none. */
  fieldExpiryMs = 0;
  expiredCount = 0;
  /** Whether the records have the form of an `EXPIRING_HASH`. */
  private hasExpiries = false;
  /** In that form, the index of the field that `find` last looked for, even if it has expired. */
  private foundIndex = ABSENT;
  /** The rank in `byField` at which a scan continues. */
  private expiringScanRank = 0;
  private nextSequence = 0;
  /** Starts with the ranks of a numbered tree's fields, in insertion order. Computed on demand. */
  private order: Int16Array | null = null;
  private readonly packedMember = new StringReader();
  private readonly packedValue = new StringReader();

  override get encoding(): string {
    if (this.hasExpiries) return this.isPacked ? 'listpackex' : 'hashtable';
    if (this.type === HASH) return this.isOrdered ? 'listpack' : 'hashtable';
    if (!this.isPacked) return 'hashtable';
    return this.hasOnlyIntegers() ? 'intset' : 'listpack';
  }

  override get size(): number {
    if (this.hasExpiries)
      return this.records.count + (this.isPacked ? 0 : this.byTime.count) - this.expiredCount;
    return this.records.count - (this.isNumbered ? 1 : 0);
  }

  override open(host: CollectionHost, item: StoredItem | null): void {
    const code = item?.type;
    this.type =
      code === EXPIRING_HASH_TYPE
        ? EXPIRING_HASH
        : code === STAGED_HASH.code
          ? STAGED_HASH
          : this.initialType;
    this.hasExpiries = this.type.trees.length > 1;
    this.expiredCount = this.hasExpiries && item !== null ? expiredFieldCount(item, host.timestampMs) : 0;
    this.fieldExpiryMs = 0;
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

  override read(rank: number): void {
    if (this.hasExpiries) this.readIndex(rank + this.expiredCount);
    else super.read(rank);
  }

  override find(bytes: Uint8Array, start: number, end: number): number {
    const rank = super.find(bytes, start, end);
    if (!this.hasExpiries) return rank;
    if (this.isPacked) this.foundIndex = rank;
    else this.foundIndex = rank === ABSENT ? this.findExpiring(bytes, start, end) : this.byTime.count + rank;
    this.fieldExpiryMs = 0;
    if (this.foundIndex < this.expiredCount) return ABSENT;
    this.readIndex(this.foundIndex);
    return this.foundIndex - this.expiredCount;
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
      const element =
        this.type === SET
          ? [this.member]
          : [this.member, this.valueBytes.subarray(this.valueStart, this.valueEnd)];
      if (this.fieldExpiryMs !== 0) element.push(printScore(this.fieldExpiryMs));
      yield element;
    }
  }

  override addElement(element: Element): boolean {
    const [field = EMPTY_BYTES, value = EMPTY_BYTES] = element;
    const expiryMs = fieldExpiryOf(element);
    const isValid =
      this.type === SET ? element.length === 1 : element.length >= 2 && Number.isSafeInteger(expiryMs);
    if (!isValid || this.expiredCount > 0 || this.find(field, 0, field.length) !== ABSENT) return false;
    this.set(ABSENT, field, 0, field.length, value, 0, value.length, expiryMs);
    if (this.hasExpiries) this.type = STAGED_HASH;
    return true;
  }

  override onComplete(): void {
    if (this.hasExpiries) this.type = EXPIRING_HASH;
  }

  /**
   * Sets the field `bytes[start, end)`, for which `find` has just returned `rank`. Neither the field nor the value may
   * point into this collection's memory. The expiry must be in the future, or 0 for none.
   */
  set(
    rank: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    value: Uint8Array,
    valueStart: number,
    valueEnd: number,
    expiryMs = 0,
  ): void {
    if (this.hasExpiries || expiryMs !== 0)
      return this.setWithExpiry(bytes, start, end, value, valueStart, valueEnd, expiryMs);
    const isShort = Math.max(end - start, valueEnd - valueStart) <= NUMBERED_STRING_BYTES_MAX;
    if (this.isPacked) {
      const countMax = this.packedCountMaxWith(bytes, start, end, isShort);
      this.isNumbered = isShort && this.type === HASH && (rank !== ABSENT || this.size < NUMBERED_COUNT_MAX);
      this.makeRoom(packedBytesMax(end - start, valueEnd - valueStart), rank, countMax);
      if (this.isPacked) this.isNumbered = false;
      else rank = this.find(bytes, start, end);
    } else if (this.isNumbered) {
      const staysNumbered = isShort && (rank !== ABSENT || this.size < NUMBERED_COUNT_MAX);
      if (!staysNumbered || this.nextSequence === SEQUENCE_END) this.renumber(staysNumbered);
    }
    const w = this.beginEntry(bytes, start, end);
    this.writeValue(w, value, valueStart, valueEnd);
    if (rank === ABSENT) return this.insert(this.isPacked ? this.packedRankOf(w) : this.rankToInsert, w);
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
    if (this.hasExpiries) return this.removeIndex(rank + this.expiredCount);
    this.order = null;
    this.records.remove(rank, rank + 1);
  }

  /** Removes all members. */
  clear(): void {
    this.records.remove(0, this.size);
  }

  /** A packed collection may have as many members as it could in Redis' compact encodings, once it has this one. */
  private packedCountMaxWith(bytes: Uint8Array, start: number, end: number, isShort: boolean): number {
    if (!isShort || this.size < SHORT_PACKED_COUNT_MAX) return SHORT_PACKED_COUNT_MAX;
    const isAllowed =
      this.type === HASH ||
      (this.hasOnlyIntegers() && startsWithInteger(this.beginEntry(bytes, start, end).buffer, 0));
    return isAllowed ? PACKED_COUNT_MAX : SHORT_PACKED_COUNT_MAX;
  }

  /** Where a new record goes in the packed form. */
  private packedRankOf({ buffer, length }: ByteWriter): number {
    return this.isSortedFor(buffer) ? this.records.rankOf(buffer, 0, length) : this.size;
  }

  protected override isSortedFor(record: Uint8Array): boolean {
    return this.type === SET && startsWithInteger(record, 0);
  }

  /** For a packed set that isn't empty. */
  private hasOnlyIntegers(): boolean {
    const { bytes, start } = this.records.peek(this.size - 1);
    return startsWithInteger(bytes, start);
  }

  private writeValue(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
    if (this.isPacked) writeLastString(w, bytes, start, end);
    else w.bytes(bytes, start, end);
  }

  protected override showEntry(record: RecordView, offset = 0): void {
    if (!this.isPacked) return super.showEntry(record, offset);
    const { packedMember: member, packedValue: value } = this;
    const { bytes, start, end } = record;
    value.readLast(bytes, member.read(bytes, start), this.hasExpiries ? end - EXPIRY_BYTES : end);
    this.bytes = member.bytes;
    this.memberStart = member.start;
    this.memberEnd = member.end;
    this.valueBytes = value.bytes;
    this.valueStart = value.start;
    this.valueEnd = value.end;
  }

  protected override addUnpacked(bytes: Uint8Array, start: number, end: number): void {
    const [member, value] = [unpackedMember, unpackedValue];
    const valueEnd = this.hasExpiries ? end - EXPIRY_BYTES : end;
    value.readLast(bytes, member.read(bytes, start), valueEnd);
    super.find(member.bytes, member.start, member.end);
    if (this.hasExpiries) {
      const expiryMs = readExpiry(bytes, valueEnd);
      this.foundIndex = ABSENT;
      return this.setWithExpiry(
        member.bytes,
        member.start,
        member.end,
        value.bytes,
        value.start,
        value.end,
        expiryMs,
      );
    }
    const w = this.beginEntry(member.bytes, member.start, member.end);
    w.bytes(value.bytes, value.start, value.end);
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

  // Field expiry.

  /** Changes the expiry of the field `bytes[start, end)`, which `find` has just found. 0 removes the expiry. */
  setExpiry(bytes: Uint8Array, start: number, end: number, expiryMs: number): void {
    // This still counts as a change. But a command that repeats a field must not copy its value each time.
    if (expiryMs === this.fieldExpiryMs) return this.beforeEdit();
    this.allowExpiries(bytes, start, end);
    this.setWithExpiry(bytes, start, end, this.valueBytes, this.valueStart, this.valueEnd, expiryMs);
  }

  /** Removes the field that expired first. `expiredCount` must not be 0. */
  removeExpired(): void {
    this.removeIndex(0);
  }

  /** A field may move between the two trees that are sorted by hash, so a scan merges them. */
  override beginScan(hash: number): number {
    const count = super.beginScan(hash);
    if (!this.hasExpiries || this.isPacked) return count;
    this.expiringScanRank = rankOfHash(this.byField, hash);
    return count + this.expiredCount - this.expiringScanRank;
  }

  override scanNext(): boolean {
    if (!this.hasExpiries || this.isPacked) return super.scanNext();
    const { records, byField, byTime } = this;
    const index =
      hashAt(records, this.scanRank) <= hashAt(byField, this.expiringScanRank)
        ? byTime.count + this.scanRank++
        : this.indexOfExpiring(byField.peek(this.expiringScanRank++));
    this.readIndex(index);
    return index >= this.expiredCount;
  }

  private get byField(): Records {
    return this.parts[FieldTree.byField] as Records;
  }

  private get byTime(): Records {
    return this.parts[FieldTree.byTime] as Records;
  }

  private readIndex(index: number): void {
    const { records, byTime } = this;
    if (this.isPacked) {
      this.showEntry(records.read(index));
      this.fieldExpiryMs = readExpiry(records.bytes, records.end - EXPIRY_BYTES);
    } else if (index < byTime.count) {
      this.showEntry(byTime.read(index), EXPIRY_BYTES);
      this.fieldExpiryMs = readExpiry(this.bytes, byTime.start);
    } else {
      this.showEntry(records.read(index - byTime.count));
      this.fieldExpiryMs = 0;
    }
  }

  private findExpiring(bytes: Uint8Array, start: number, end: number): number {
    const { byField } = this;
    const { buffer, length } = this.beginEntry(bytes, start, end);
    const rank = search(byField, buffer, 0, length);
    if (rank === byField.count || !byField.peek(rank).startsWith(buffer, 0, length)) return ABSENT;
    return this.indexOfExpiring(byField);
  }

  /** The index of the field that has this record in `byField`. */
  private indexOfExpiring({ bytes, start, end }: RecordView): number {
    const w = beginRecord();
    w.bytes(bytes, end - EXPIRY_BYTES, end);
    w.bytes(bytes, start, end - EXPIRY_BYTES);
    return this.byTime.rankOf(w.buffer, 0, w.length);
  }

  /** It doesn't call `beginRecord`, so the caller may have built a record. */
  private removeIndex(index: number): void {
    const { records, byField, byTime } = this;
    if (index < this.expiredCount) this.expiredCount--;
    const rank = this.isPacked ? index : index - byTime.count;
    if (rank >= 0) return records.remove(rank, rank + 1);
    this.readIndex(index);
    const fieldRank = byField.rankOf(this.bytes, byTime.start + EXPIRY_BYTES, this.memberEnd);
    byField.remove(fieldRank, fieldRank + 1);
    byTime.remove(index, index + 1);
  }

  /** Converts the hash to an `EXPIRING_HASH` unless it is one, and finds the field `bytes[start, end)` again. */
  private allowExpiries(bytes: Uint8Array, start: number, end: number): void {
    if (this.hasExpiries) return;
    const { records } = this;
    // A record's length may need another byte too.
    const bytesMax = records.packedBytes + (EXPIRY_BYTES + 1) * records.count;
    if (this.isPacked && (records.count > SHORT_PACKED_COUNT_MAX || bytesMax > SHORT_PACKED_BYTES_MAX))
      this.unpack();
    this.extendTo(EXPIRING_HASH);
    if (this.isNumbered) this.renumber(false);
    for (let rank = 0; this.isPacked && rank < records.count; rank++) {
      const w = beginRecord();
      w.bytes(records.peek(rank).bytes, records.start, records.end);
      w.u64(0);
      records.replace(rank, w.buffer, 0, w.length);
    }
    this.hasExpiries = true;
    this.find(bytes, start, end);
  }

  /** Like `set`. If `hasExpiries` is already set, the value may point into this hash. */
  private setWithExpiry(
    bytes: Uint8Array,
    start: number,
    end: number,
    value: Uint8Array,
    valueStart: number,
    valueEnd: number,
    expiryMs: number,
  ): void {
    this.allowExpiries(bytes, start, end);
    if (this.isPacked) {
      this.makeRoom(packedBytesMax(end - start, valueEnd - valueStart) + EXPIRY_BYTES, this.foundIndex);
      if (!this.isPacked) this.find(bytes, start, end);
    }
    const w = beginRecord();
    if (!this.isPacked) w.u64(expiryMs);
    const fieldEnd = this.beginEntry(bytes, start, end, w).length;
    this.writeValue(w, value, valueStart, valueEnd);
    if (this.isPacked) return this.putPacked(w, expiryMs);
    if (this.foundIndex !== ABSENT) this.removeIndex(this.foundIndex);
    if (expiryMs === 0) return insertSorted(this.records, w, EXPIRY_BYTES, fieldEnd);
    insertSorted(this.byTime, w, 0, fieldEnd);
    w.length = fieldEnd;
    w.u64(expiryMs);
    insertSorted(this.byField, w, EXPIRY_BYTES, fieldEnd);
  }

  private putPacked(w: ByteWriter, expiryMs: number): void {
    const { records, foundIndex } = this;
    w.u64(expiryMs);
    if (foundIndex >= this.expiredCount && expiryMs === this.fieldExpiryMs)
      return records.replace(foundIndex, w.buffer, 0, w.length);
    if (foundIndex !== ABSENT) this.removeIndex(foundIndex);
    let index = records.count;
    for (; expiryMs !== 0 && index > 0; index--) {
      const { bytes, end } = records.peek(index - 1);
      if ((readExpiry(bytes, end - EXPIRY_BYTES) || Infinity) <= expiryMs) break;
    }
    records.insert(index, w.buffer, 0, w.length);
  }
}

/** The most bytes that a packed record needs for a member and a value of these lengths. */
function packedBytesMax(memberBytes: number, valueBytes: number): number {
  return stringBytesMax(memberBytes) + 1 + valueBytes;
}

function startsWithInteger(bytes: Uint8Array, start: number): boolean {
  return (bytes[start] as number) < TEXT_HEAD_MIN;
}

/**
 * Like `Records.rankOf`, but cheap for a long member that is absent: its first bytes, which include its hash, almost
 * always decide its rank. One change to an expiring field takes up to six searches, and can't pause between them.
 */
function search(records: Records, bytes: Uint8Array, start: number, end: number): number {
  const headEnd = Math.min(end, start + SEARCH_HEAD_BYTES);
  const rank = records.rankOf(bytes, start, headEnd);
  if (headEnd === end || rank === records.count || !records.peek(rank).startsWith(bytes, start, headEnd))
    return rank;
  return records.rankOf(bytes, start, end);
}

/** Inserts the bytes of `w` from `start` on. The bytes before `sortedEnd` decide their rank. */
function insertSorted(
  records: Records,
  { buffer, length }: ByteWriter,
  start: number,
  sortedEnd: number,
): void {
  records.insert(search(records, buffer, start, sortedEnd), buffer, start, length);
}

function rankOfHash(records: Records, hash: number): number {
  if (hash >= 2 ** 32) return records.count;
  const w = beginRecord();
  w.u32(hash);
  return records.rankOf(w.buffer, 0, w.length);
}

function hashAt(records: Records, rank: number): number {
  return rank < records.count ? readU32(records.peek(rank).bytes, records.start) : Infinity;
}

function sequenceOf({ bytes, end }: RecordView): number {
  return ((bytes[end - 2] as number) << 8) | (bytes[end - 1] as number);
}
