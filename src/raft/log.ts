/**
 * The log of a replica as the core knows it: the terms of all entries, the recent entries in memory, and how far the
 * log is committed, applied and persisted.
 *
 *   truncated <= applied <= applying <= commit <= last      persisted <= handed <= last
 *   applying <= persisted, except while a snapshot is being installed
 *
 * Uncommitted and unpersisted entries are always in the tail, because they may be sent, cut or counted at any moment.
 */
import { assert, type LogIndex, type ReadyNumber, type ReplicaId, type Term } from '../base/index.js';
import type { Entry, RaftInitial, TermRun } from './types.js';

/** Index, term, kind and length on the wire. Never 0, so that a stream of empty entries still fills a window. */
export const ENTRY_OVERHEAD_BYTES = 24;

/** The size of an entry, as all byte limits of the core count it: append messages, windows, tail, pages. */
function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

export function totalBytes(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) bytes += entryBytes(entry);
  return bytes;
}

/**
 * Entries of more bytes than this, alone or in one message, take long to copy, send and write. They get special care
 * (docs/decisions/0054-large-values.md).
 */
export const SMALL_ENTRIES_BYTES_MAX = 128 * 1024;

export function areLarge(entries: readonly Entry[]): boolean {
  return totalBytes(entries) > SMALL_ENTRIES_BYTES_MAX;
}

/** Large entries stay in the tail until they are applied, unless the committed ones there have more bytes than this. */
const UNAPPLIED_BYTES_MAX = 32 * 1024 * 1024;
/** Entries that nobody needs stay up to this size: the replica may become leader, with a follower that is a little behind. */
export const SPARE_TAIL_BYTES_MAX = 16 * 1024;

export class RaftLog {
  readonly tail: Tail;
  readonly ledger = new PersistLedger();
  private readonly runs: TermRuns;
  /** Set by the leader's count of acknowledgements, by a leader's message, or by a snapshot. Never decreases. */
  commit: LogIndex;
  /** Set by the host. Never decreases. */
  applied: LogIndex;
  /** The last index that was handed out to be applied. */
  applying: LogIndex;
  /** The present log is durable up to here. Decreases when a suffix is cut. */
  persisted: LogIndex;
  /** The last index that was handed out to be persisted. Decreases when a suffix is cut. */
  handed: LogIndex;
  /** Bytes of the tail's entries above `commit`. */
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
    assert(commit <= initial.lastIndex, `commit ${commit} beyond the log's end ${initial.lastIndex}`);
    assert(
      applied >= initial.truncatedIndex,
      `applied ${applied} below truncation ${initial.truncatedIndex}`,
    );
    assert(applied <= commit, `applied ${applied} beyond commit ${commit}`);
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

  /** Whether the log has an entry with this index and term, or is truncated there. */
  matches(index: LogIndex, term: Term): boolean {
    return index >= this.truncatedIndex && index <= this.lastIndex && this.runs.termAt(index) === term;
  }

  /** Raft paper, section 5.4.1: whether a log that ends so holds at least all that this one may have committed. */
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
    assert(index > this.commit, `entry ${index} is committed (commit ${this.commit}): it cannot be cut`);
    for (let i = Math.max(index, this.tail.first); i < this.tail.next; i++) {
      this.uncommittedBytes -= entryBytes(this.tail.get(i));
    }
    this.runs.truncateFrom(index);
    this.tail.truncateFrom(index);
    this.handed = Math.min(this.handed, index - 1);
    this.persisted = Math.min(this.persisted, index - 1);
    this.ledger.clamp(index - 1);
  }

  /** Returns whether `commit` moved. */
  commitTo(index: LogIndex): boolean {
    if (index <= this.commit) return false;
    if (index > this.lastIndex) {
      assert(false, `commit ${index} beyond the log's end ${this.lastIndex}: acknowledged entries are lost`);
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
    if (index > this.handed) assert(false, `persisted ${index} was never handed out (handed ${this.handed})`);
    this.persisted = index;
    this.evict();
  }

  applyTo(index: LogIndex): void {
    if (index <= this.applied) return;
    if (index > this.applying)
      assert(false, `applied ${index} was never handed out (applying ${this.applying})`);
    this.applied = index;
  }

  /** The next entries to persist. */
  takeUnhanded(): Entry[] {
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
   * A snapshot replaces the log. The disk still has the old log until the host reports otherwise; that log agrees
   * with the snapshot as far as it was committed.
   */
  restore(index: LogIndex, term: Term): void {
    assert(index > this.commit, `snapshot at ${index} is not beyond commit ${this.commit}`);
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

  /** Frees the memory of entries that were handed out to be applied. No follower needs those up to `replicated`. */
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
      !this.isFirstAwaited()
    ) {
      this.tail.evictFirst();
    }
  }

  /** Whether the first entry of the tail is large, and would be read back from the disk at once to be applied. */
  private isFirstAwaited(): boolean {
    const { tail } = this;
    if (tail.first <= this.applying || entryBytes(tail.get(tail.first)) <= SMALL_ENTRIES_BYTES_MAX)
      return false;
    return tail.bytes - this.uncommittedBytes <= UNAPPLIED_BYTES_MAX;
  }
}

/** A power of two; small, because a node may hold a thousand idle groups. */
const SLOTS_MIN = 16;

/**
 * The recent end of the log, in memory: entries [first, next) in a ring that is addressed by the index itself, so
 * that appending, evicting and looking up are O(1) and allocate only when the ring doubles.
 */
export class Tail {
  private slots = new Array<Entry | undefined>(SLOTS_MIN);
  /** The first index in memory; equal to `next` when empty. */
  first: LogIndex;
  /** One above the last index in memory, which is always that of the log. */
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
    if (this.first === this.next) assert(false, `nothing to evict at ${this.first}`);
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

  /** Entries from `low` to `high` (inclusive), at most `bytesMax` bytes of them, but at least one. */
  slice(low: LogIndex, high: LogIndex, bytesMax: number): Entry[] {
    const entries: Entry[] = [];
    let bytes = 0;
    for (let index = low; index <= high; index++) {
      const entry = this.get(index);
      bytes += entryBytes(entry);
      if (bytes > bytesMax && entries.length > 0) break;
      entries.push(entry);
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
 * The terms of a whole log in a few numbers: one run for each term with entries, after a base, which is the
 * truncation point.
 *
 * Invariants: the first run begins right after the base, and runs follow each other without a gap. Terms increase
 * strictly from run to run, and are at least the base's. A log has as many runs as it had leaders since its
 * truncation point, so every operation is short. Most calls ask for the last entry or one just before it, which is in
 * the last run.
 */
export class TermRuns {
  private starts: LogIndex[] = [];
  private terms: Term[] = [];
  /** Entries up to here are truncated. The term of this one is kept, because the next entry's check needs it. */
  baseIndex: LogIndex;
  baseTerm: Term;
  lastIndex: LogIndex;

  constructor(baseIndex: LogIndex, baseTerm: Term, runs: readonly TermRun[], lastIndex: LogIndex) {
    assert(lastIndex >= baseIndex, `last index ${lastIndex} below truncation point ${baseIndex}`);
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
      assert(run.index <= lastIndex, `term run at ${run.index} beyond the last index ${lastIndex}`);
      this.lastIndex = run.index - 1;
      this.append(run.index, run.term);
    }
    this.lastIndex = lastIndex;
  }

  get lastTerm(): Term {
    return this.terms.length === 0 ? this.baseTerm : (this.terms[this.terms.length - 1] as Term);
  }

  /** 0 outside of [baseIndex, lastIndex]. */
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
    if (term < lastTerm) assert(false, `entry ${index} of term ${term} behind one of term ${lastTerm}`);
    this.lastIndex = index;
    if (this.terms.length > 0 && term === lastTerm) return;
    this.starts.push(index);
    this.terms.push(term);
  }

  /** Removes `index` and all later entries. */
  truncateFrom(index: LogIndex): void {
    assert(index > this.baseIndex, `cannot cut at ${index}: truncated to ${this.baseIndex}`);
    while (this.starts.length > 0 && (this.starts[this.starts.length - 1] as LogIndex) >= index) {
      this.starts.pop();
      this.terms.pop();
    }
    this.lastIndex = Math.min(this.lastIndex, index - 1);
  }

  /** Moves the base up to `index`, which is in the log. */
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

  /** An empty log after a new base: a snapshot replaced the log. */
  reset(baseIndex: LogIndex, baseTerm: Term): void {
    this.starts.length = 0;
    this.terms.length = 0;
    this.baseIndex = baseIndex;
    this.baseTerm = baseTerm;
    this.lastIndex = baseIndex;
  }

  /**
   * Returns the greatest index up to `index` whose term is at most `term`. No entry between that and `index` can be
   * in a log that has `term` at `index`, so a conflict is skipped one run at a time. The result is never below the
   * base.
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

interface Line {
  number: ReadyNumber;
  lastIndex: LogIndex;
  term: Term;
  vote: ReplicaId;
}

/** Far above what a healthy disk leaves open. A line takes a few dozen bytes. */
const LINES_MAX = 256;

/**
 * The Readys that were handed out to be persisted and are not confirmed yet: one line for each, oldest first.
 *
 * `lastIndex` of a line means: once this Ready is durable, the disk agrees with *today's* log up to there. So cutting
 * the log lowers every open line (`clamp`). Comparing terms at confirmation would not be enough:
 *   1. Ready 1 hands out 5@2.   2. A new leader overwrites it: Ready 2 hands out 5@3.
 *   3. A third leader, which has 5@2, overwrites it again: Ready 3 hands out 5@2.
 *   4. Ready 1 is confirmed. The log's entry 5 has term 2, as in Ready 1, and yet a crash now, between the writes
 *      of Ready 2 and Ready 3, would bring back 5@3.
 * With the line lowered at step 2, Ready 1 confirms only 4, and 5@2 counts once Ready 3 is durable.
 *
 * The number of lines is bounded: while the disk hangs, a new Ready is merged into the last line, which is then
 * confirmed by the newer number.
 */
export class PersistLedger {
  private lines: Line[] = [];

  get length(): number {
    return this.lines.length;
  }

  add(number: ReadyNumber, lastIndex: LogIndex, term: Term, vote: ReplicaId): void {
    const last = this.lines.length >= LINES_MAX ? this.lines[this.lines.length - 1] : undefined;
    if (last === undefined) {
      this.lines.push({ number, lastIndex, term, vote });
      return;
    }
    last.number = number;
    last.lastIndex = lastIndex;
    last.term = term;
    last.vote = vote;
  }

  /** The log was cut after `index`, so no open line confirms more. */
  clamp(index: LogIndex): void {
    for (const line of this.lines) if (line.lastIndex > index) line.lastIndex = index;
  }

  /** Removes the lines up to `number`, and returns the newest of them, which covers the older ones. */
  takeUpTo(number: ReadyNumber): Readonly<Line> | null {
    let count = 0;
    while (count < this.lines.length && (this.lines[count] as Line).number <= number) count++;
    if (count === 0) return null;
    const newest = this.lines[count - 1] as Line;
    while (count-- > 0) this.lines.shift();
    return newest;
  }
}
