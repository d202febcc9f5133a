/**
 * The readers of a replica's change feed in this process. They read events from a position on, and are called
 * when there are more.
 *
 * Invariants: a reader is called at most once for each answer that left it waiting, in the host's turn but
 * never while an entry is being applied; no reader sees a state that a snapshot is about to replace.
 */
import type { ByteWriter, Counter, LogIndex, Term } from '../base/index.js';
import type { ChangeFeed, FeedAnswer, FeedPosition, Item } from '../kv/index.js';
import type { SnapshotSource } from '../ports/index.js';
import type { Machine } from './machine.js';

export type FeedReply =
  | FeedAnswer
  /**
   * A snapshot is being installed, an entry is partly applied, or the replica has stopped. The reader may try again later, or at another
   * replica.
   */
  | { readonly kind: 'unavailable' };

/** A state, and its position in the feed. `state` is frozen, and must be released by the reader. */
export interface FeedState {
  readonly position: FeedPosition;
  readonly state: SnapshotSource;
}

export interface FeedReader {
  /**
   * Appends the events behind `from` to `out` (`FeedEvents` reads them): at least one, and further ones up to
   * `bytesMax`. After any answer but `changes`, `too_old` and `other_history` the reader waits, and is called
   * when the answer would be another.
   */
  read(from: FeedPosition, bytesMax: number, out: ByteWriter): FeedReply;
  /**
   * Reads the item that an event left, unless a later event replaced it. `into` is a view, valid until the
   * next call.
   */
  itemOf(hash: number, version: number, into: Item): boolean;
  /**
   * The position of the newest event, for readers that want only what comes after it; null when the feed is
   * unavailable.
   */
  readonly newest: FeedPosition | null;
  /** The position before the last `count` events, or before all that are kept; null when the feed is unavailable. */
  recent(count: number): FeedPosition | null;
  /** The present state, for readers that have none, or a position that is too old; null when it is unavailable. */
  takeState(): FeedState | null;
  close(): void;
}

/** The part of a replica that this file uses. */
export interface FeedReplica {
  readonly machine: Machine;
  readonly servesAnyReads: boolean;
}

/** Readers of one replica. A server with more clients than this should read once for all of them. */
const READERS_MAX = 64;

class Reader implements FeedReader {
  /** The reader waits for an event with a later version; Infinity: it doesn't. */
  pastVersion = Infinity;
  /** The reader waits until this entry is applied; Infinity: it doesn't. */
  fromIndex: LogIndex = Infinity;
  /** The reader is to be called when its last answer would be another. */
  waits = false;

  constructor(
    private readonly subscriptions: ChangeSubscriptions,
    readonly onMore: () => void,
  ) {}

  read(from: FeedPosition, bytesMax: number, out: ByteWriter): FeedReply {
    return this.subscriptions.read(this, from, bytesMax, out);
  }

  itemOf(hash: number, version: number, into: Item): boolean {
    return this.subscriptions.itemOf(hash, version, into);
  }

  get newest(): FeedPosition | null {
    return this.subscriptions.newest;
  }

  recent(count: number): FeedPosition | null {
    return this.subscriptions.recent(count);
  }

  takeState(): FeedState | null {
    return this.subscriptions.takeState();
  }

  close(): void {
    this.subscriptions.close(this);
  }
}

export class ChangeSubscriptions {
  private readonly readers = new Set<Reader>();
  /** The lowest version and index that any reader waits for: in most turns no reader has to be looked at. */
  private leastVersion = Infinity;
  private leastIndex: LogIndex = Infinity;
  /** A reader found the feed unavailable because an entry was partly applied. */
  private hasRefusedForPause = false;

  constructor(
    private readonly replica: FeedReplica,
    private readonly resyncs: (reason: 'too_old' | 'other_history') => Counter,
  ) {}

  /** The number of changes that the feed keeps, and whether these are all that its keys ever had. Null if the group has no feed. */
  get kept(): { readonly count: number; readonly isAll: boolean } | null {
    const { feed } = this;
    if (feed === undefined) return null;
    return { count: feed.eventCount, isAll: feed.oldest.version === 0 && feed.handOvers.length === 0 };
  }

  get readerCount(): number {
    return this.readers.size;
  }

  /**
   * Opens a reader of the group's changes. Returns null if the group has no feed (the meta group), or too many
   * readers. `onMore` must be quick: the host's turn waits for it.
   */
  open(onMore: () => void): FeedReader | null {
    if (this.feed === undefined || this.readers.size >= READERS_MAX) return null;
    const reader = new Reader(this, onMore);
    this.readers.add(reader);
    return reader;
  }

  // ---- for the replica -----------------------------------------------------------------------------------------

  /** The state was loaded from a checkpoint or a snapshot, and stands at this entry. */
  place(index: LogIndex, term: Term): void {
    this.feed?.restartAt(index, term);
  }

  /** An entry was applied that changes nothing in the state machine. */
  pass(index: LogIndex, term: Term): void {
    this.feed?.advance(index, term);
  }

  /** Some entries were applied in this turn. */
  afterSlice(): void {
    const { feed } = this;
    if (this.hasRefusedForPause) return this.onAvailability();
    if (feed === undefined || (feed.version <= this.leastVersion && feed.index < this.leastIndex)) return;
    this.call((reader) => feed.version > reader.pastVersion || feed.index >= reader.fromIndex);
  }

  /** The feed has become available, or unavailable. */
  onAvailability(): void {
    this.hasRefusedForPause = false;
    this.call(() => true);
  }

  private call(isDue: (reader: Reader) => boolean): void {
    this.leastVersion = Infinity;
    this.leastIndex = Infinity;
    // A copy, because `onMore` may open and close readers.
    for (const reader of [...this.readers]) {
      if (!reader.waits) continue;
      if (isDue(reader)) {
        reader.waits = false;
        reader.onMore();
      } else {
        this.keepWaiting(reader);
      }
    }
  }

  private keepWaiting(reader: Reader): void {
    this.leastVersion = Math.min(this.leastVersion, reader.pastVersion);
    this.leastIndex = Math.min(this.leastIndex, reader.fromIndex);
  }

  // ---- for readers ---------------------------------------------------------------------------------------------

  read(reader: Reader, from: FeedPosition, bytesMax: number, out: ByteWriter): FeedReply {
    const feed = this.readable;
    const isOpen = this.readers.has(reader);
    const answer: FeedReply =
      feed === null || !isOpen ? { kind: 'unavailable' } : feed.read(from, bytesMax, out);
    const { kind } = answer;
    if (kind === 'too_old' || kind === 'other_history') this.resyncs(kind).inc();
    reader.pastVersion = kind === 'end' ? from.version : Infinity;
    reader.fromIndex = kind === 'ahead' ? from.index : Infinity;
    reader.waits = isOpen && (kind === 'end' || kind === 'ahead' || kind === 'unavailable');
    if (reader.waits) this.keepWaiting(reader);
    return answer;
  }

  itemOf(hash: number, version: number, into: Item): boolean {
    return this.replica.machine.itemOf?.(hash, version, into) ?? false;
  }

  get newest(): FeedPosition | null {
    return this.readable?.newest ?? null;
  }

  recent(count: number): FeedPosition | null {
    return this.readable?.recent(count) ?? null;
  }

  takeState(): FeedState | null {
    const feed = this.readable;
    return feed === null ? null : { position: feed.newest, state: this.replica.machine.snapshot() };
  }

  close(reader: Reader): void {
    reader.waits = false;
    this.readers.delete(reader);
  }

  private get feed(): ChangeFeed | undefined {
    return this.replica.machine.feed;
  }

  private get readable(): ChangeFeed | null {
    const isPaused = this.replica.machine.isPaused === true;
    this.hasRefusedForPause ||= isPaused;
    return this.replica.servesAnyReads && !isPaused ? (this.feed ?? null) : null;
  }
}
