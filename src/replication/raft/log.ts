/**
 * The Raft core's view of a replica's log: the terms of all entries, the most recent entries (the in-memory "tail"),
 * and the commit, applied and persisted indexes. The core does no I/O. It hands entries to its caller, the *host*, to
 * be persisted and applied.
 *
 *   truncated <= applied <= applying <= commit <= last      persisted <= handed <= last
 *   applying <= persisted, except while a snapshot is being installed
 *
 * Uncommitted and unpersisted entries always stay in the tail, because the core may need to send them, truncate them or
 * add up their sizes at any time.
 */
import {
  appended,
  assert,
  NO_ITEMS,
  type LogIndex,
  type ReadyNumber,
  type ReplicaId,
  type Term,
} from '../../foundation/base/index.js';
import type { Entry, RaftInitial, TermRun } from './types.js';

/**
 * The bytes counted for an entry's index, term, kind and length. Must be positive, so that entries without data also
 * count toward flow control limits.
 */
export const ENTRY_OVERHEAD_BYTES = 24;

/** Returns an entry's size as counted by every byte limit in the core (appends, windows, the tail and apply pages). */
function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

export function totalBytes(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) bytes += entryBytes(entry);
  return bytes;
}

/**
 * An entry or message above this size is slow to copy, send and write, so it is handled specially
 * (docs/design/storage.md#large-values).
 */
export const SMALL_ENTRIES_BYTES_MAX = 128 * 1024;

export function areLarge(entries: readonly Entry[]): boolean {
  return totalBytes(entries) > SMALL_ENTRIES_BYTES_MAX;
}

/**
 * A large entry normally stays in the tail until it is applied. It may be evicted earlier if the tail's other
 * committed entries add up to more than this many bytes.
 */
const UNAPPLIED_BYTES_MAX = 32 * 1024 * 1024;
/**
 * The tail keeps this many bytes of entries that are no longer needed, in case this replica becomes leader and a
 * follower is slightly behind.
 */
export const SPARE_TAIL_BYTES_MAX = 16 * 1024;

export class RaftLog {
  readonly tail: Tail;
  readonly ledger = new PersistLedger();
  private readonly runs: TermRuns;
  /**
   * The commit index. It is advanced by a quorum of acknowledgments, a message from the leader, or a snapshot, and
   * never decreases.
   */
  commit: LogIndex;
  /** The last index that the host has reported as applied. Never decreases. */
  applied: LogIndex;
  /** The last index that was handed to the host to apply. */
  applying: LogIndex;
  /** The current log is durable up to this index. Decreases when a suffix is truncated. */
  persisted: LogIndex;
  /** The last index that was handed to the host to persist. Decreases when a suffix is truncated. */
  handed: LogIndex;
  /** The total size of the entries above `commit`, in bytes. */
  uncommittedBytes = 0;

  constructor(
    initial: RaftInitial,
    commit: LogIndex,
    applied: LogIndex,
    private tailBytesMax: number,
  ) {
    this.runs = new TermRuns(
      initial.truncatedIndex,
      initial.truncatedTerm,
      initial.termRuns,
      initial.lastIndex,
    );
    this.tail = new Tail(initial.lastIndex + 1);
    assert(
      commit <= initial.lastIndex,
      `commit index ${commit} is beyond the last index ${initial.lastIndex}`,
    );
    assert(
      applied >= initial.truncatedIndex,
      `applied index ${applied} is below the truncated index ${initial.truncatedIndex}`,
    );
    assert(applied <= commit, `applied index ${applied} is beyond commit index ${commit}`);
    this.commit = commit;
    this.applied = applied;
    this.applying = applied;
    this.persisted = initial.lastIndex;
    this.handed = initial.lastIndex;
  }

  get truncatedIndex(): LogIndex {
    return this.runs.baseIndex;
  }

  get lastIndex(): LogIndex {
    return this.runs.lastIndex;
  }

  get lastTerm(): Term {
    return this.runs.lastTerm;
  }

  termAt(index: LogIndex): Term {
    return this.runs.termAt(index);
  }

  /** Whether an entry or the truncation point has this index and term. */
  matches(index: LogIndex, term: Term): boolean {
    return index >= this.truncatedIndex && index <= this.lastIndex && this.runs.termAt(index) === term;
  }

  /** Whether a log with this last index and term is at least as up-to-date as this log (Raft paper, section 5.4.1). */
  isUpToDate(lastIndex: LogIndex, lastTerm: Term): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);
  }

  greatestUpTo(index: LogIndex, term: Term): LogIndex {
    return this.runs.greatestUpTo(index, term);
  }

  append(entry: Entry): void {
    this.runs.append(entry.index, entry.term);
    this.tail.push(entry);
    this.uncommittedBytes += entryBytes(entry);
    this.evict();
  }

  /** Removes `index` and all later entries, which must not be committed. */
  truncateFrom(index: LogIndex): void {
    assert(index > this.commit, `cannot truncate committed entry ${index} (commit index ${this.commit})`);
    for (let i = Math.max(index, this.tail.first); i < this.tail.next; i++) {
      this.uncommittedBytes -= entryBytes(this.tail.get(i));
    }
    this.runs.truncateFrom(index);
    this.tail.truncateFrom(index);
    this.handed = Math.min(this.handed, index - 1);
    this.persisted = Math.min(this.persisted, index - 1);
    this.ledger.clamp(index - 1);
  }

  /** Advances the commit index, and returns whether it changed. */
  commitTo(index: LogIndex): boolean {
    if (index <= this.commit) return false;
    if (index > this.lastIndex) {
      assert(
        false,
        `commit index ${index} is beyond the last index ${this.lastIndex}: acknowledged entries were lost`,
      );
    }
    for (let i = Math.max(this.commit + 1, this.tail.first); i <= index; i++) {
      this.uncommittedBytes -= entryBytes(this.tail.get(i));
    }
    this.commit = index;
    this.evict();
    return true;
  }

  persistTo(index: LogIndex): void {
    if (index <= this.persisted) return;
    if (index > this.handed)
      assert(false, `persisted index ${index} was never handed out (handed ${this.handed})`);
    this.persisted = index;
    this.evict();
  }

  applyTo(index: LogIndex): void {
    if (index <= this.applied) return;
    if (index > this.applying)
      assert(false, `applied index ${index} was never handed out (applying ${this.applying})`);
    this.applied = index;
  }

  /** Returns the entries that still need to be persisted, and marks them as handed to the host. */
  takeEntriesToPersist(): readonly Entry[] {
    const entries = this.tail.slice(this.handed + 1, this.lastIndex, Infinity);
    this.handed = this.lastIndex;
    return entries;
  }

  /** The last index that may be applied now. */
  get applicable(): LogIndex {
    return Math.min(this.commit, this.persisted);
  }

  compactTo(index: LogIndex): void {
    assert(index <= this.applied, `cannot compact to ${index}: applied is ${this.applied}`);
    if (index <= this.truncatedIndex) return;
    this.runs.compactTo(index);
    while (this.tail.first < this.tail.next && this.tail.first <= index) this.tail.evictFirst();
  }

  /**
   * Replaces the log with a snapshot. The old log stays on disk until the host reports the snapshot as persisted. Only
   * the committed part of the old log is known to agree with the snapshot.
   */
  restore(index: LogIndex, term: Term): void {
    assert(index > this.commit, `snapshot at ${index} is not beyond commit index ${this.commit}`);
    this.ledger.clamp(this.commit);
    this.persisted = Math.min(this.persisted, this.commit);
    this.runs.reset(index, term);
    this.tail.reset(index + 1);
    this.uncommittedBytes = 0;
    this.handed = index;
    this.commit = index;
    this.applied = index;
    this.applying = index;
  }

  /**
   * Shrinks the tail toward `SPARE_TAIL_BYTES_MAX` by evicting entries that are no longer needed: those that are
   * durable, were handed out to be applied, and are on all followers. `replicated` is the last index that all followers
   * have.
   */
  release(replicated: LogIndex): void {
    const { tail } = this;
    const last = Math.min(replicated, this.applying, this.persisted);
    while (tail.bytes > SPARE_TAIL_BYTES_MAX && tail.first <= last) tail.evictFirst();
    this.evict();
  }

  limitTail(bytesMax: number): void {
    this.tailBytesMax = bytesMax;
    this.evict();
  }

  private evict(): void {
    const last = Math.min(this.persisted, this.commit);
    while (
      this.tail.bytes > this.tailBytesMax &&
      this.tail.first <= last &&
      this.tail.first < this.tail.next &&
      !this.isFirstLargeAndUnapplied()
    ) {
      this.tail.evictFirst();
    }
  }

  /** Whether the tail's first entry is large and not yet applied. Evicting it would force an immediate disk read. */
  private isFirstLargeAndUnapplied(): boolean {
    const { tail } = this;
    if (tail.first <= this.applying) return false;
    const bytes = entryBytes(tail.get(tail.first));
    return (
      bytes > SMALL_ENTRIES_BYTES_MAX && tail.bytes - this.uncommittedBytes - bytes <= UNAPPLIED_BYTES_MAX
    );
  }
}

/**
 * The ring buffer's minimum size, which must be a power of two. It is small because a node may host a thousand idle
 * groups.
 */
const SLOTS_MIN = 16;

/**
 * The most recent log entries, [first, next), in memory. They are stored in a ring buffer addressed by log index, so
 * appends, evictions and lookups are O(1) and allocate only when the buffer doubles.
 */
export class Tail {
  private slots = new Array<Entry | undefined>(SLOTS_MIN);
  /** The first index in memory; equal to `next` when empty. */
  first: LogIndex;
  /** The log's last index plus one. */
  next: LogIndex;
  bytes = 0;

  constructor(next: LogIndex) {
    this.first = next;
    this.next = next;
  }

  has(index: LogIndex): boolean {
    return index >= this.first && index < this.next;
  }

  get(index: LogIndex): Entry {
    const entry = this.slots[index & (this.slots.length - 1)];
    if (entry === undefined || entry.index !== index) assert(false, `entry ${index} is not in the tail`);
    return entry;
  }

  push(entry: Entry): void {
    if (entry.index !== this.next) assert(false, `entry ${entry.index} does not follow ${this.next - 1}`);
    if (this.next - this.first === this.slots.length) this.grow();
    this.slots[entry.index & (this.slots.length - 1)] = entry;
    this.next++;
    this.bytes += entryBytes(entry);
  }

  /** Removes `index` and all later entries. */
  truncateFrom(index: LogIndex): void {
    while (this.next > index && this.next > this.first) {
      this.next--;
      this.drop(this.next);
    }
    if (this.next > index) this.reset(index);
  }

  evictFirst(): void {
    if (this.first === this.next) assert(false, `the tail is empty at ${this.first}`);
    this.drop(this.first);
    this.first++;
  }

  /** Empties the tail; the next entry will have index `next`. */
  reset(next: LogIndex): void {
    this.slots = new Array<Entry | undefined>(SLOTS_MIN);
    this.first = next;
    this.next = next;
    this.bytes = 0;
  }

  /** Returns the entries from `low` to `high` inclusive, up to `bytesMax` bytes but always at least one entry. */
  slice(low: LogIndex, high: LogIndex, bytesMax: number): readonly Entry[] {
    let entries: readonly Entry[] = NO_ITEMS;
    let bytes = 0;
    for (let index = low; index <= high; index++) {
      const entry = this.get(index);
      bytes += entryBytes(entry);
      if (bytes > bytesMax && entries.length > 0) break;
      entries = appended(entries, entry);
    }
    return entries;
  }

  private drop(index: LogIndex): void {
    this.bytes -= entryBytes(this.get(index));
    this.slots[index & (this.slots.length - 1)] = undefined;
  }

  private grow(): void {
    const grown = new Array<Entry | undefined>(this.slots.length * 2);
    for (let index = this.first; index < this.next; index++)
      grown[index & (grown.length - 1)] = this.get(index);
    this.slots = grown;
  }
}

/**
 * The terms of all log entries, run-length encoded. Each term that has entries after the base (the truncation point) is
 * one run.
 *
 * Invariants: the first run starts right after the base, and there are no gaps between runs. Terms increase strictly
 * from run to run and are never below the base term. There is only one run per leader since the truncation point, so
 * the list is short and every operation is fast. Most lookups are near the end of the log and hit the last run.
 */
export class TermRuns {
  private starts: LogIndex[] = [];
  private terms: Term[] = [];
  /** Entries up to this index have been compacted. Its term is kept for the next entry's consistency check. */
  baseIndex: LogIndex;
  baseTerm: Term;
  lastIndex: LogIndex;

  constructor(baseIndex: LogIndex, baseTerm: Term, runs: readonly TermRun[], lastIndex: LogIndex) {
    assert(lastIndex >= baseIndex, `last index ${lastIndex} is below the truncated index ${baseIndex}`);
    assert(
      runs.length > 0 === lastIndex > baseIndex,
      `${runs.length} term runs for (${baseIndex}, ${lastIndex}]`,
    );
    this.baseIndex = baseIndex;
    this.baseTerm = baseTerm;
    this.lastIndex = baseIndex;
    for (const run of runs) {
      const isNext = this.starts.length === 0 ? run.index === baseIndex + 1 : run.index > this.lastIndex;
      assert(isNext, `term run at ${run.index} does not follow ${this.lastIndex}`);
      assert(run.index <= lastIndex, `term run at ${run.index} is beyond the last index ${lastIndex}`);
      this.lastIndex = run.index - 1;
      this.append(run.index, run.term);
    }
    this.lastIndex = lastIndex;
  }

  get lastTerm(): Term {
    return this.terms.length === 0 ? this.baseTerm : (this.terms[this.terms.length - 1] as Term);
  }

  /** Returns 0 for an index outside [baseIndex, lastIndex]. */
  termAt(index: LogIndex): Term {
    if (index > this.lastIndex || index < this.baseIndex) return 0;
    if (index === this.baseIndex) return this.baseTerm;
    let run = this.starts.length - 1;
    while ((this.starts[run] as LogIndex) > index) run--;
    return this.terms[run] as Term;
  }

  append(index: LogIndex, term: Term): void {
    if (index !== this.lastIndex + 1) assert(false, `entry ${index} does not follow ${this.lastIndex}`);
    const lastTerm = this.lastTerm;
    if (term < lastTerm) assert(false, `term decreases from ${lastTerm} to ${term} at entry ${index}`);
    this.lastIndex = index;
    if (this.terms.length > 0 && term === lastTerm) return;
    this.starts.push(index);
    this.terms.push(term);
  }

  /** Removes `index` and all later entries. */
  truncateFrom(index: LogIndex): void {
    assert(index > this.baseIndex, `cannot truncate at ${index}: compacted up to ${this.baseIndex}`);
    while (this.starts.length > 0 && (this.starts[this.starts.length - 1] as LogIndex) >= index) {
      this.starts.pop();
      this.terms.pop();
    }
    this.lastIndex = Math.min(this.lastIndex, index - 1);
  }

  /** Advances the base to `index`, which must be in the log. */
  compactTo(index: LogIndex): void {
    assert(index <= this.lastIndex, `cannot compact to ${index}: the log ends at ${this.lastIndex}`);
    if (index <= this.baseIndex) return;
    this.baseTerm = this.termAt(index);
    this.baseIndex = index;
    let gone = 0;
    while (gone + 1 < this.starts.length && (this.starts[gone + 1] as LogIndex) <= index + 1) gone++;
    this.starts.splice(0, gone);
    this.terms.splice(0, gone);
    if (index === this.lastIndex) {
      this.starts.length = 0;
      this.terms.length = 0;
    } else {
      this.starts[0] = index + 1;
    }
  }

  /** Empties the log and sets a new base. Used when a snapshot replaces the log. */
  reset(baseIndex: LogIndex, baseTerm: Term): void {
    this.starts.length = 0;
    this.terms.length = 0;
    this.baseIndex = baseIndex;
    this.baseTerm = baseTerm;
    this.lastIndex = baseIndex;
  }

  /**
   * Returns the highest index, up to `index`, whose term is at most `term`. The skipped entries have
   * higher terms, so they can't match a log that has `term` at `index`. Conflict resolution can thus skip a whole term
   * at a time. The result is never below the base.
   */
  greatestUpTo(index: LogIndex, term: Term): LogIndex {
    let at = Math.min(index, this.lastIndex);
    for (let run = this.starts.length - 1; run >= 0; run--) {
      const start = this.starts[run] as LogIndex;
      if (start > at) continue;
      if ((this.terms[run] as Term) <= term) return at;
      at = start - 1;
    }
    return at;
  }
}

interface PendingReady {
  number: ReadyNumber;
  lastIndex: LogIndex;
  term: Term;
  vote: ReplicaId;
}

/**
 * The maximum number of records in `PersistLedger`, which is far more than a healthy disk needs. Each record takes a
 * few dozen bytes.
 */
const PENDING_READYS_MAX = 256;

/**
 * Tracks the Readys that were handed out to be persisted but aren't durable yet, oldest first. As in etcd, a Ready is a
 * batch of work that the core hands to the host.
 *
 * A record's `lastIndex` means that once its Ready is durable, the disk matches the *current* log up to that index.
 * Truncating the log therefore lowers `lastIndex` in every pending record (`clamp`). Comparing terms when a Ready
 * becomes durable would not be enough, because of this ABA problem (5@2 is index 5, term 2):
 *   1. Ready 1 hands out 5@2.
 *   2. A new leader overwrites the entry, and Ready 2 hands out 5@3.
 *   3. A third leader that has 5@2 overwrites it again, and Ready 3 hands out 5@2.
 *   4. Ready 1 becomes durable. Entry 5 has term 2, just as in Ready 1, but a crash between the writes of Ready 2 and
 *      Ready 3 would bring back 5@3.
 * Step 2 lowers Ready 1's `lastIndex` to 4, so 5@2 counts as persisted only once Ready 3 is durable.
 *
 * The number of records is bounded. While the disk is stalled, each new Ready is merged into the last record, which
 * then takes the new Ready's number.
 */
export class PersistLedger {
  private records: PendingReady[] = [];

  get length(): number {
    return this.records.length;
  }

  add(number: ReadyNumber, lastIndex: LogIndex, term: Term, vote: ReplicaId): void {
    const last =
      this.records.length >= PENDING_READYS_MAX ? this.records[this.records.length - 1] : undefined;
    if (last === undefined) {
      this.records.push({ number, lastIndex, term, vote });
      return;
    }
    last.number = number;
    last.lastIndex = lastIndex;
    last.term = term;
    last.vote = vote;
  }

  /** The log was truncated after `index`, so no pending Ready can confirm a higher index. */
  clamp(index: LogIndex): void {
    for (const record of this.records) if (record.lastIndex > index) record.lastIndex = index;
  }

  /** Removes the records up to Ready `number`, and returns the newest one, which supersedes the rest. */
  takeUpTo(number: ReadyNumber): Readonly<PendingReady> | null {
    let count = 0;
    while (count < this.records.length && (this.records[count] as PendingReady).number <= number) count++;
    if (count === 0) return null;
    const newest = this.records[count - 1] as PendingReady;
    while (count-- > 0) this.records.shift();
    return newest;
  }
}
