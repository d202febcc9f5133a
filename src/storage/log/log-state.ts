/** What the log store keeps in memory about the records on disk. Recovery rebuilds all of it after a crash. */
import { assert, type GroupId, type LogIndex, type ReplicaId, type Term } from '../../base/index.js';
import type { TermRun } from '../../raft/index.js';
import type { CheckpointPointer } from '../api.js';

export const NOTHING_UNWRITTEN = Number.POSITIVE_INFINITY;

/**
 * The state that the log store keeps in memory for one group: the range of its log, its checkpoints, and what isn't
 * written yet. `LevelLogStore` changes it.
 *
 * Invariants: truncatedIndex <= lastIndex; sizes.length = lastIndex - truncatedIndex.
 */
export class GroupLog {
  truncatedIndex: LogIndex = 0;
  truncatedTerm: Term = 0;
  lastIndex: LogIndex = 0;
  /** The term and vote that were saved last since the start; 0 before that. */
  savedTerm: Term = 0;
  savedVote: ReplicaId = 0;
  sizes = new EntrySizes();
  /** The records of the two newest checkpoints, in no order. */
  readonly checkpoints: (CheckpointPointer | null)[] = [null, null];
  /** The first log index that the open batch, and the batch in flight, write or delete. */
  openFrom = NOTHING_UNWRITTEN;
  inFlightFrom = NOTHING_UNWRITTEN;

  constructor(
    readonly group: GroupId,
    /** Recovery sets it when it finds the record. */
    public replica: ReplicaId,
  ) {}

  /** Entries below this index can be read from the store. */
  get writtenEnd(): LogIndex {
    return Math.min(this.openFrom, this.inFlightFrom, this.lastIndex + 1);
  }

  /** The index after the entries from `lo` on that have `bytes` together, or after the last one. At least one entry counts. */
  endOfBytes(lo: LogIndex, bytes: number): LogIndex {
    const { sizes, truncatedIndex, lastIndex } = this;
    const bytesLeft = sizes.bytesBehind(lo - 1 - truncatedIndex) - bytes;
    let last = lo;
    while (last < lastIndex && sizes.bytesBehind(last - truncatedIndex) > bytesLeft) last++;
    return last + 1;
  }

  newestCheckpoint(): CheckpointPointer | null {
    const [a, b] = this.checkpoints;
    if (!a || !b) return a ?? b ?? null;
    return a.index > b.index ? a : b;
  }

  /** Newest first. Without a checkpoint that ends before the log begins: entries after it are missing. */
  usableCheckpoints(): CheckpointPointer[] {
    return this.checkpoints
      .filter((pointer) => pointer !== null)
      .filter((pointer) => pointer.index >= this.truncatedIndex)
      .sort((a, b) => b.index - a.index);
  }

  /** The slot for a new checkpoint: that of the same index, an empty one, or that of the older one. */
  slotFor(checkpoint: CheckpointPointer): number {
    const [a, b] = this.checkpoints;
    if (a?.index === checkpoint.index) return 0;
    if (b?.index === checkpoint.index) return 1;
    if (!a) return 0;
    if (!b) return 1;
    return a.index < b.index ? 0 : 1;
  }
}

/** Terms of the entries after `truncated`, up to `last`. */
export function termRunsOf(
  truncated: LogIndex,
  last: LogIndex,
  termAt: (index: LogIndex) => Term,
): TermRun[] {
  const runs: TermRun[] = [];
  let term: Term = -1;
  for (let index = truncated + 1; index <= last; index++) {
    const next = termAt(index);
    if (next !== term) runs.push({ index, term: next });
    term = next;
  }
  return runs;
}

/**
 * The sizes of a log's entries, as running totals in a ring buffer. So computing the size of a range, and dropping
 * entries at either end, take constant time. Takes eight bytes for each entry.
 */
export class EntrySizes {
  private totals = new Float64Array(16);
  private head = 0;
  private count = 0;
  /** The running total before the first entry that is kept. */
  private before = 0;

  get length(): number {
    return this.count;
  }

  /** Bytes of all entries. */
  get bytes(): number {
    return this.totalAt(this.count) - this.before;
  }

  /** Bytes of the entries after the first `count`. */
  bytesBehind(count: number): number {
    return this.totalAt(this.count) - this.totalAt(Math.min(count, this.count));
  }

  push(bytes: number): void {
    if (this.count === this.totals.length) this.grow();
    this.totals[(this.head + this.count) & (this.totals.length - 1)] = this.totalAt(this.count) + bytes;
    this.count++;
  }

  dropFirst(count: number): void {
    assert(count <= this.count, `drop ${count} of ${this.count} sizes`);
    this.before = this.totalAt(count);
    this.head = (this.head + count) & (this.totals.length - 1);
    this.count -= count;
  }

  dropLast(count: number): void {
    assert(count <= this.count, `drop ${count} of ${this.count} sizes`);
    this.count -= count;
  }

  /** The running total after the first `count` entries. */
  private totalAt(count: number): number {
    if (count === 0) return this.before;
    return this.totals[(this.head + count - 1) & (this.totals.length - 1)] as number;
  }

  private grow(): void {
    const grown = new Float64Array(this.totals.length * 2);
    for (let i = 0; i < this.count; i++) {
      grown[i] = this.totals[(this.head + i) & (this.totals.length - 1)] as number;
    }
    this.totals = grown;
    this.head = 0;
  }
}

interface DeadRange {
  readonly group: GroupId;
  from: LogIndex;
  /** Exclusive. */
  end: LogIndex;
}

/**
 * Entries before a truncation point whose records are still in the store. They are deleted in steps, with batches
 * that are written anyway, because deleting a long range at once stalls the store. A crash loses only this list, and
 * recovery finds the records again.
 */
export class DeferredDeletes {
  private ranges: DeadRange[] = [];

  get isEmpty(): boolean {
    return this.ranges.length === 0;
  }

  /** Adds the entries [from, end) of a group. Adjoining ranges are merged, so that there are few for each group. */
  add(group: GroupId, from: LogIndex, end: LogIndex): void {
    if (from >= end) return;
    for (const range of this.ranges) {
      if (range.group === group && range.end === from) {
        range.end = end;
        return;
      }
    }
    this.ranges.push({ group, from, end });
  }

  /** Visits and removes up to `countMax` entries; returns their number. */
  take(countMax: number, visit: (group: GroupId, index: LogIndex) => void): number {
    let left = countMax;
    while (left > 0) {
      const range = this.ranges[0];
      if (!range) break;
      for (; left > 0 && range.from < range.end; left--) visit(range.group, range.from++);
      if (range.from === range.end) this.ranges.shift();
    }
    return countMax - left;
  }

  /** Visits and removes all entries of one group. */
  takeGroup(group: GroupId, visit: (group: GroupId, index: LogIndex) => void): void {
    for (const range of this.ranges) {
      if (range.group !== group) continue;
      for (let index = range.from; index < range.end; index++) visit(group, index);
    }
    this.ranges = this.ranges.filter((range) => range.group !== group);
  }
}

const NO_KEYS: readonly Uint8Array[] = [];

/**
 * The keys of the pieces of large entries (codec/disk/records.ts) that are in the store, or on their way there. The batch that
 * deletes or replaces an entry deletes its pieces, too. A crash loses only this list, and recovery finds the pieces again.
 */
export class StoredPieces {
  private readonly byEntry = new Map<string, readonly Uint8Array[]>();

  add(entryKey: Uint8Array, pieceKeys: readonly Uint8Array[]): void {
    if (pieceKeys.length > 0) this.byEntry.set(nameOf(entryKey), pieceKeys);
  }

  /** Returns the keys of the entry's pieces, and forgets them. */
  take(entryKey: Uint8Array): readonly Uint8Array[] {
    if (this.byEntry.size === 0) return NO_KEYS;
    const name = nameOf(entryKey);
    const pieceKeys = this.byEntry.get(name) ?? NO_KEYS;
    this.byEntry.delete(name);
    return pieceKeys;
  }
}

function nameOf(key: Uint8Array): string {
  return String.fromCharCode(...key);
}
