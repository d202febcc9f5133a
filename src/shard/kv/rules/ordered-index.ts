/**
 * The keys of an `ordered` rule in byte order, in one B+tree per database (docs/design/data.md#range-scans). A
 * record is a key without the rule's prefix.
 *
 * Invariant: a tree has exactly the prefix's stored keys, even expired or orphaned ones, whose hashes are below
 * `indexedTo`. So it is the same on all replicas, and a snapshot needs only:
 *
 *   for each database: u64 indexedTo
 */
import {
  concatBytes,
  EMPTY_BYTES,
  type ByteReader,
  type ByteWriter,
} from '../../../foundation/base/index.js';
import { DATABASE_COUNT } from '../../protocol/index.js';
import { chargeOfRecord, emptyRecordView, Tree, TreeReader, type StoredItem } from '../../store/index.js';
import { stepsForIndexEdit, type WorkBudget } from '../../compute/index.js';
import { comparePrefix } from './rule-encoding.js';
import { END_OF_HASHES } from './rule-usage.js';

/** The keys from `start` up to, but not including, `end`. An empty `end` means that there is no upper bound. */
export interface KeyRange {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

interface DatabaseIndex {
  readonly tree: Tree;
  indexedTo: number;
}

export class OrderedIndex {
  /** The bytes that count against the shard's memory budget. */
  charge = 0;
  private readonly databases = Array.from({ length: DATABASE_COUNT }, () => emptyIndex(0));
  /** What the running request's flushes have removed, oldest first. */
  private readonly saved: DatabaseIndex[] = [];
  private readonly reader = new TreeReader();

  constructor(private readonly prefix: Uint8Array) {}

  get isBuilding(): boolean {
    return this.databases.some(({ indexedTo }) => indexedTo < END_OF_HASHES);
  }

  indexedTo(database: number): number {
    return this.of(database).indexedTo;
  }

  /** Records that `insert` was called for all of the database's keys below this hash. */
  advance(database: number, hash: number): void {
    this.of(database).indexedTo = Math.max(this.indexedTo(database), hash);
  }

  chargeOfKey(keyBytes: number): number {
    return chargeOfRecord(keyBytes - this.prefix.length, true);
  }

  /** Call when a key with the prefix is created (1) or removed (-1). */
  onChange(database: number, item: StoredItem, change: 1 | -1, work: WorkBudget | null): void {
    const { tree, indexedTo } = this.of(database);
    if (item.hash >= indexedTo) return;
    work?.shortenSlice(stepsForIndexEdit(item.keyEnd - item.keyStart));
    if (change > 0) return this.insert(database, item);
    const rank = this.rankOf(tree, item.keyBytes, item.keyStart, item.keyEnd);
    tree.remove(rank, rank + 1);
    this.charge -= this.chargeOfKey(item.keyEnd - item.keyStart);
  }

  insert(database: number, { keyBytes, keyStart, keyEnd }: StoredItem): void {
    const { tree } = this.of(database);
    tree.insert(
      this.rankOf(tree, keyBytes, keyStart, keyEnd),
      keyBytes,
      keyStart + this.prefix.length,
      keyEnd,
    );
    this.charge += this.chargeOfKey(keyEnd - keyStart);
  }

  /** Whether the index has all of the database's keys in the range. */
  covers(database: number, range: KeyRange): boolean {
    const { start, end } = withinPrefix(range, this.prefix);
    return this.indexedTo(database) === END_OF_HASHES && start === range.start && end === range.end;
  }

  /** Yields the keys of a range that the index covers. The index must not change meanwhile. */
  *keysIn(database: number, range: KeyRange, isDescending: boolean): Generator<Uint8Array> {
    const { prefix, reader } = this;
    const { tree } = this.of(database);
    const record = emptyRecordView();
    const bound = isDescending ? range.end : range.start;
    const isPastAll =
      (isDescending && bound.length === 0) || comparePrefix(prefix, bound, 0, bound.length) !== 0;
    reader.reset(tree);
    let rank = isPastAll ? tree.count : this.rankOf(tree, bound, 0, bound.length);
    while (isDescending ? rank > 0 : rank < tree.count) {
      reader.read(isDescending ? --rank : rank++, record);
      const key = concatBytes([prefix, record.bytes.subarray(record.start, record.end)]);
      if (!isInRange(range, key, 0, key.length)) return;
      yield key;
    }
  }

  clear(database: number): void {
    this.replace(database, emptyIndex(END_OF_HASHES));
  }

  /** Call this before `clear`. Returns a function that undoes the `clear`, and is valid until `releaseSaved`. */
  saveForUndo(database: number): () => void {
    const { tree, indexedTo } = this.of(database);
    this.saved.push({ tree: tree.clone(), indexedTo });
    return () => this.replace(database, this.saved.pop() as DatabaseIndex);
  }

  releaseSaved(): void {
    while (this.saved.length > 0) this.saved.pop()?.tree.release();
  }

  /** Frees the trees' pages, which the garbage collector can't do. */
  release(): void {
    this.releaseSaved();
    for (let database = 0; database < DATABASE_COUNT; database++) this.clear(database);
  }

  swap(a: number, b: number): void {
    [this.databases[a], this.databases[b]] = [this.of(b), this.of(a)];
  }

  encode(w: ByteWriter): void {
    for (const { indexedTo } of this.databases) w.u64(indexedTo);
  }

  /** Reads what `encode` wrote. The caller must then call `onChange` for each of the snapshot's keys. */
  load(reader: ByteReader): void {
    for (const index of this.databases) index.indexedTo = reader.u64();
  }

  private replace(database: number, index: DatabaseIndex): void {
    const { tree } = this.of(database);
    this.charge += index.tree.charge - tree.charge;
    tree.release();
    this.databases[database] = index;
  }

  private rankOf(tree: Tree, bytes: Uint8Array, start: number, end: number): number {
    return this.reader.reset(tree).rankOf(bytes, start + this.prefix.length, end);
  }

  private of(database: number): DatabaseIndex {
    return this.databases[database] as DatabaseIndex;
  }
}

function emptyIndex(indexedTo: number): DatabaseIndex {
  return { tree: new Tree(true), indexedTo };
}

/** Whether the key `bytes[start, end)` sorts before `bound`. */
function isBelow(bound: Uint8Array, bytes: Uint8Array, start = 0, end = bytes.length): boolean {
  return comparePrefix(bound, bytes, start, end) > 0;
}

export function isInRange(range: KeyRange, bytes: Uint8Array, start: number, end: number): boolean {
  return (
    !isBelow(range.start, bytes, start, end) &&
    (range.end.length === 0 || isBelow(range.end, bytes, start, end))
  );
}

/** The part of the range whose keys have the prefix. A bound that doesn't change stays the same object. */
export function withinPrefix({ start, end }: KeyRange, prefix: Uint8Array): KeyRange {
  const at = prefix.findLastIndex((byte) => byte < 0xff);
  const above = at < 0 ? EMPTY_BYTES : Uint8Array.of(...prefix.subarray(0, at), (prefix[at] as number) + 1);
  return {
    start: isBelow(prefix, start) ? prefix : start,
    end: at >= 0 && (end.length === 0 || isBelow(end, above)) ? above : end,
  };
}
