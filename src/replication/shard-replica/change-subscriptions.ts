/**
 * Manages the in-process readers of a replica's change feed. A reader reads events starting at a position, and is
 * notified when more are available.
 *
 * Invariants: a reader that is waiting for more events is notified at most once between two reads. Notifications happen
 * during a turn (one round of work on the node's replicas, see replication/host/turn-loop.ts), but never while an entry
 * is being applied. While a snapshot is being installed, no reader sees the old state.
 *
 * Entries that change no item don't notify a reader at the end of the feed, so only a read moves its position past
 * them. A reader that keeps a position should read now and then, or the position becomes `too_old` when a replica
 * restarts from a later checkpoint.
 */
import { EMPTY_BYTES, type ByteWriter, type Counter, type LogIndex } from '../../foundation/base/index.js';
import type { ChangeFeed, FeedPosition, FeedResult, Kv } from '../../shard/kv/index.js';
import type { Item } from '../../shard/store/index.js';
import type { SnapshotSource } from '../../foundation/ports/index.js';

export type FeedReply =
  | FeedResult
  /**
   * A snapshot is being installed, an entry is partly applied, or the replica has stopped. The reader can retry later
   * or use another replica.
   */
  | { readonly kind: 'unavailable' };

/** A point-in-time copy of the state, and its position in the feed. The reader must release `state`. */
export interface FeedState {
  readonly position: FeedPosition;
  readonly state: SnapshotSource;
}

export interface FeedReader {
  /**
   * Appends the events after `from` to `out`, up to `bytesMax` bytes but at least one event. Use `FeedEvents` to decode
   * them. If the reply is `end`, `ahead` or `unavailable`, the reader is notified (`onMore`) when it is worth reading
   * again.
   */
  read(from: FeedPosition, bytesMax: number, out: ByteWriter): FeedReply;
  /**
   * Reads the item that an event wrote. Returns false if a later event has replaced it. `into` is a view that is valid
   * until the next call.
   */
  itemOf(hash: number, version: number, into: Item): boolean;
  /** The hash fields that an event changed. See `ChangedFields.of`. */
  fieldsOf(version: number): Uint8Array;
  /** The position of the newest event, for readers that only want future events. Null if the feed is unavailable. */
  readonly newest: FeedPosition | null;
  /** Returns the position before the last `count` retained events, or null if the feed is unavailable. */
  recent(count: number): FeedPosition | null;
  /** Like `recent`, but returns the position after this version, or the oldest one if that is later. */
  after(version: number): FeedPosition | null;
  /** Returns the current state, for a reader that is new or too far behind. Returns null if the feed is unavailable. */
  takeState(): FeedState | null;
  close(): void;
}

/** The part of a replica that this file uses. */
export interface FeedReplica {
  readonly kv: Kv;
  readonly servesAnyReads: boolean;
}

/** The maximum number of readers per replica. A server with more clients should share one reader among them. */
const READERS_MAX = 64;

class Reader implements FeedReader {
  /** The reader is waiting for an event after this feed version. Infinity if it isn't waiting for an event. */
  pastVersion = Infinity;
  /** The reader is waiting for the entry at this index to be applied. Infinity if it isn't waiting for an entry. */
  fromIndex: LogIndex = Infinity;
  /** Whether the reader must be notified when its last reply becomes outdated. */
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

  fieldsOf(version: number): Uint8Array {
    return this.subscriptions.fieldsOf(version);
  }

  get newest(): FeedPosition | null {
    return this.subscriptions.newest;
  }

  recent(count: number): FeedPosition | null {
    return this.subscriptions.recent(count);
  }

  after(version: number): FeedPosition | null {
    return this.subscriptions.after(version);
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
  /** The lowest version and index that any reader is waiting for. They let most turns skip checking the readers. */
  private leastVersion = Infinity;
  private leastIndex: LogIndex = Infinity;
  /** A reader found the feed unavailable because an entry was partly applied. */
  private hasRejectedForPause = false;

  constructor(
    private readonly replica: FeedReplica,
    private readonly resyncs: (reason: 'too_old' | 'other_history') => Counter,
    /** Called when a read leaves more than a quarter of the retained events unread. */
    private readonly onBehind?: () => void,
  ) {}

  /**
   * The number of changes that the feed retains, and whether they are the complete history of the shard's keys.
   */
  get kept(): { readonly count: number; readonly isAll: boolean } {
    const { feed } = this;
    return { count: feed.eventCount, isAll: feed.oldest.version === 0 && feed.slotMigrations.length === 0 };
  }

  get readerCount(): number {
    return this.readers.size;
  }

  /**
   * Opens a reader for the group's changes. Returns null if there are too many readers.
   * `onMore` must return quickly, because it runs inside the host's turn.
   */
  open(onMore: () => void): FeedReader | null {
    if (this.readers.size >= READERS_MAX) return null;
    const reader = new Reader(this, onMore);
    this.readers.add(reader);
    return reader;
  }

  // ---- called by the replica -----------------------------------------------------------------------------------

  /** Notifies waiting readers after entries were applied in this turn. */
  afterSlice(): void {
    const { feed } = this;
    if (this.hasRejectedForPause) return this.onAvailability();
    if (feed.version <= this.leastVersion && feed.index < this.leastIndex) return;
    this.call((reader) => feed.version > reader.pastVersion || feed.index >= reader.fromIndex);
  }

  /** Notifies all waiting readers that the feed has become available or unavailable. */
  onAvailability(): void {
    this.hasRejectedForPause = false;
    this.call(() => true);
  }

  private call(isDue: (reader: Reader) => boolean): void {
    this.leastVersion = Infinity;
    this.leastIndex = Infinity;
    // Iterate over a copy, because `onMore` may open and close readers.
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

  // ---- called by readers ---------------------------------------------------------------------------------------

  read(reader: Reader, from: FeedPosition, bytesMax: number, out: ByteWriter): FeedReply {
    const feed = this.readable;
    const isOpen = this.readers.has(reader);
    const reply: FeedReply =
      feed === null || !isOpen ? { kind: 'unavailable' } : feed.read(from, bytesMax, out);
    const { kind } = reply;
    if (kind === 'changes' && 4 * (reply.newest.version - reply.next.version) > (feed?.eventCount ?? 0))
      this.onBehind?.();
    if (kind === 'too_old' || kind === 'other_history') this.resyncs(kind).inc();
    reader.pastVersion = kind === 'end' ? from.version : Infinity;
    reader.fromIndex = kind === 'ahead' ? from.index : Infinity;
    reader.waits = isOpen && (kind === 'end' || kind === 'ahead' || kind === 'unavailable');
    if (reader.waits) this.keepWaiting(reader);
    return reply;
  }

  itemOf(hash: number, version: number, into: Item): boolean {
    return this.replica.kv.itemOf(hash, version, into);
  }

  fieldsOf(version: number): Uint8Array {
    return this.feed.fields?.of(version) ?? EMPTY_BYTES;
  }

  get newest(): FeedPosition | null {
    return this.readable?.newest ?? null;
  }

  recent(count: number): FeedPosition | null {
    return this.readable?.recent(count) ?? null;
  }

  after(version: number): FeedPosition | null {
    const feed = this.readable;
    if (feed === null) return null;
    return version >= feed.version
      ? feed.newest
      : version <= feed.oldest.version
        ? feed.oldest
        : feed.after(version);
  }

  takeState(): FeedState | null {
    const feed = this.readable;
    return feed === null ? null : { position: feed.newest, state: this.replica.kv.snapshot() };
  }

  close(reader: Reader): void {
    reader.waits = false;
    this.readers.delete(reader);
  }

  private get feed(): ChangeFeed {
    return this.replica.kv.feed;
  }

  private get readable(): ChangeFeed | null {
    const isPaused = this.replica.kv.isPaused;
    this.hasRejectedForPause ||= isPaused;
    return this.replica.servesAnyReads && !isPaused ? this.feed : null;
  }
}
