/**
 * The change feed of a shard: a numbered list of its last changes, which a reader can continue from any position. It
 * is not part of the state, but it is the same on every replica, as far back as each keeps it.
 * docs/decisions/0014-change-feed.md has the reasons.
 *
 * Invariants: events are numbered without gaps up to `version`. A reader gets all events after its position in order,
 * or an answer that says why it can't. The terms of all indexes from the beginning of the window to `index` are
 * known.
 */
import { assert, type ByteWriter, type LogIndex, type Term } from '../../base/index.js';
import { FeedWindow, type FeedLimits } from './feed-window.js';
import type { EventKind } from './feed-events.js';
import type { Item } from '../table/item.js';

/**
 * A position in the feed: the reader has seen all events up to `version`, and all entries before `index`. `term` is
 * the term of that entry, by which positions of a history that was lost are recognised.
 */
export interface FeedPosition {
  readonly index: LogIndex;
  readonly term: Term;
  readonly version: number;
}

/** The position before a shard's first event. */
export const FEED_START: FeedPosition = { index: 0, term: 0, version: 0 };

export type FeedAnswer =
  /**
   * At least one event was written. `isWhole`: `next` is at the end of an entry. Values that the reader fetches for
   * these events may be of later ones, up to `newest`: so a copy is consistent only once it has got there.
   */
  | {
      readonly kind: 'changes';
      readonly next: FeedPosition;
      readonly isWhole: boolean;
      readonly newest: FeedPosition;
    }
  /** There are no more events for now. */
  | { readonly kind: 'end'; readonly next: FeedPosition }
  /** The next events are no longer kept: the reader must copy the whole state, and go on from its position. */
  | { readonly kind: 'too_old'; readonly oldest: FeedPosition; readonly newest: FeedPosition }
  /** This replica has not applied that entry yet: ask again, or ask another one. */
  | { readonly kind: 'ahead'; readonly newest: FeedPosition }
  /**
   * The position isn't one of this shard, or is in entries that were lost for good: the reader must copy the whole
   * state.
   */
  | { readonly kind: 'other_history'; readonly newest: FeedPosition };

export const NO_FEED: FeedLimits = { bytesMax: 0, eventsMax: 0 };

/** The most changes of term that are remembered. With more of them the window gets shorter. */
const TERMS_MAX = 64;
const INDEX_SPAN_MAX = 2 ** 32 - 1;

export class ChangeFeed {
  /** Index and term of the last applied entry. */
  index: LogIndex = 0;
  term: Term = 0;
  /** The number of the newest event. */
  version = 0;

  private readonly window: FeedWindow;
  /** `terms[i]` is the term from index `termFrom[i]` on. The first is at or before the beginning of the window. */
  private readonly termFrom: LogIndex[] = [0];
  private readonly terms: Term[] = [0];

  constructor(limits: FeedLimits) {
    this.window = new FeedWindow(limits);
  }

  /** A snapshot replaced the state by that of this entry: the window begins here. */
  restartAt(index: LogIndex, term: Term, version = this.version): void {
    this.index = index;
    this.term = term;
    this.version = version;
    this.window.clear(index);
    this.termFrom.length = this.terms.length = 0;
    this.termFrom.push(index);
    this.terms.push(term);
  }

  /** Must be called for every entry, before it is applied. */
  advance(index: LogIndex, term: Term): void {
    if (index <= this.index) assert(false, `the feed is at entry ${this.index}, and gets entry ${index}`);
    if (term !== this.term) this.beginTerm(index, term);
    this.index = index;
    if (index - this.window.baseIndex > INDEX_SPAN_MAX) this.window.clear(index - 1);
  }

  /** Records a change that the present entry makes. `version` is the state's version after it. */
  record(kind: EventKind, version: number, database: number, item: Item): void {
    if (version !== this.version + 1) assert(false, `event ${version} after ${this.version}`);
    this.version = version;
    this.window.push(kind, this.index, database, item);
  }

  /** Events after this position are kept. */
  get oldest(): FeedPosition {
    const { baseIndex } = this.window;
    return { index: baseIndex, term: this.termAt(baseIndex), version: this.baseVersion };
  }

  /** The position before the last `count` events; the oldest one if fewer are kept. */
  recent(count: number): FeedPosition {
    const { window } = this;
    const n = window.count - count;
    if (n <= 0) return this.oldest;
    const index = window.indexAt(n - 1);
    return { index, term: this.termAt(index), version: this.baseVersion + n };
  }

  get newest(): FeedPosition {
    const { index, term, version } = this;
    return { index, term, version };
  }

  /**
   * Appends the events after `from` to `out`, in the encoding of feed-events.ts: at most `bytesMax` bytes, but at
   * least one event. Must not be called while an entry is being applied.
   */
  read(from: FeedPosition, bytesMax: number, out: ByteWriter): FeedAnswer {
    const { window, newest } = this;
    if (from.index > this.index) {
      const isPossible = from.term >= this.term && from.version >= this.version;
      return { kind: isPossible ? 'ahead' : 'other_history', newest };
    }
    if (from.index < window.baseIndex || from.version < this.baseVersion)
      return { kind: 'too_old', oldest: this.oldest, newest };
    if (!this.isInHistory(from)) return { kind: 'other_history', newest };
    if (from.version === this.version) return { kind: 'end', next: newest };

    const endOfOut = out.length + bytesMax;
    let n = from.version - this.baseVersion;
    do {
      window.write(n, this.baseVersion + n + 1, out);
      n++;
    } while (n < window.count && out.length + window.sizeAt(n) <= endOfOut);
    if (n === window.count) return { kind: 'changes', next: newest, isWhole: true, newest };
    const index = window.indexAt(n - 1);
    const next = { index, term: this.termAt(index), version: this.baseVersion + n };
    return { kind: 'changes', next, isWhole: window.indexAt(n) > index, newest };
  }

  get eventCount(): number {
    return this.window.count;
  }

  get memoryBytes(): number {
    return this.window.memoryBytes;
  }

  /** The replica was removed. */
  close(): void {
    this.window.release();
  }

  /** Number of the last event before the window. */
  private get baseVersion(): number {
    return this.version - this.window.count;
  }

  /** Whether this shard can have had a position that is between the beginning of the window and the end. */
  private isInHistory({ index, term, version }: FeedPosition): boolean {
    if (this.termAt(index) !== term || version > this.version) return false;
    const { window } = this;
    const n = version - this.baseVersion;
    const indexOfLast = n === 0 ? window.baseIndex : window.indexAt(n - 1);
    if (indexOfLast > index) return false;
    if (n === window.count) return true;
    const indexOfNext = window.indexAt(n);
    // A position within an entry must be after one of its events.
    return indexOfNext > index || (indexOfNext === index && indexOfLast === index);
  }

  /** The term of an entry from the beginning of the window on. */
  private termAt(index: LogIndex): Term {
    const { termFrom, terms } = this;
    let i = termFrom.length - 1;
    while (i > 0 && (termFrom[i] as LogIndex) > index) i--;
    return terms[i] as Term;
  }

  private beginTerm(index: LogIndex, term: Term): void {
    const { termFrom, terms, window } = this;
    termFrom.push(index);
    terms.push(term);
    this.term = term;
    // Shards without changes also change their leaders, and no event would remove these terms.
    if (termFrom.length > TERMS_MAX) window.dropUpTo(Math.max(window.baseIndex, termFrom[1] as LogIndex));
    while (termFrom.length > 1 && (termFrom[1] as LogIndex) <= window.baseIndex) {
      termFrom.shift();
      terms.shift();
    }
  }
}
