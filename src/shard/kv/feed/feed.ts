/**
 * A shard's change feed: a numbered list of its most recent changes, which a reader can resume from any position. The
 * feed isn't part of the replicated state, but it is identical on all replicas as far back as each retains it. See
 * docs/design/reads.md#the-change-feed for the rationale.
 *
 * Invariants: each event has a number, called its version. Versions are consecutive, except that they may jump at a
 * slot migration. A reader gets either all events after its position, in order, or the
 * reason why they aren't available. The retained events are called the window. The feed knows the Raft term of every
 * entry from the start of the window to the last applied entry.
 *
 * In a benchmark of overwrites with a full window, a SET took 1.02 times as much CPU time with the feed as without it
 * (the median of 31 runs on a busy machine, which ranged from 0.7 to 1.3). Reading took 0.12 µs per event.
 */
import {
  copyInto,
  assert,
  type ByteWriter,
  type LogIndex,
  type MapVersion,
  type OwnedKeys,
  type Term,
} from '../../../foundation/base/index.js';
import { Item } from '../../store/index.js';
import { ChangedFields } from './changed-fields.js';
import { EVENT_HEAD_BYTES, EventKind, EventName, Prior } from './feed-events.js';
import { lockOf } from '../lock-table.js';

/**
 * A position in the feed. The reader has seen all events up to `version`, and all entries before `index`. `term` is the
 * term of the entry at `index`, and is used to detect positions in a part of the log that the shard has permanently
 * lost.
 */
export interface FeedPosition {
  readonly index: LogIndex;
  readonly term: Term;
  readonly version: number;
}

/** The position before a shard's first event. */
export const FEED_START: FeedPosition = { index: 0, term: 0, version: 0 };

export type FeedResult =
  /**
   * At least one event was written. `isWhole` means that `next` is at the end of an entry. Events contain no values. If
   * a reader fetches the values separately, they may already reflect later events, up to `newest`. So a reader's copy
   * is consistent only once the reader has reached `newest`.
   */
  | {
      readonly kind: 'changes';
      readonly next: FeedPosition;
      readonly isWhole: boolean;
      readonly newest: FeedPosition;
    }
  /** There are no more events for now. */
  | { readonly kind: 'end'; readonly next: FeedPosition }
  /**
   * The next events are no longer retained. The reader must copy the whole state, and resume from the copy's position.
   */
  | { readonly kind: 'too_old'; readonly oldest: FeedPosition; readonly newest: FeedPosition }
  /** This replica hasn't applied the position's entry yet. Retry, or try another replica. */
  | { readonly kind: 'ahead'; readonly newest: FeedPosition }
  /**
   * The position doesn't belong to this shard, or is in entries that were permanently lost. The reader must copy the
   * whole state.
   */
  | { readonly kind: 'other_history'; readonly newest: FeedPosition };

/** A change of the keys that the shard owns (docs/design/reads.md#slot-migrations). */
export interface KeysChange {
  /**
   * Identifies the slot migration attempt that committed, by a shard map version. The number is the same in all shards
   * that took part, and higher for later slot migrations.
   */
  readonly attempt: MapVersion;
  /** The shard's epoch (the version of its key ownership) after the change. */
  readonly epoch: MapVersion;
  readonly before: OwnedKeys;
  readonly after: OwnedKeys;
}

export interface FeedSlotMigration extends KeysChange {
  /** The version of the slot migration's event. */
  readonly version: number;
  /** The number of versions that were skipped before its event. */
  readonly skipped: number;
}

export const NO_FEED: FeedLimits = { bytesMax: 0, eventsMax: 0 };

/** The maximum number of term changes to retain. If there are more, the window is shortened. */
const TERMS_MAX = 64;
/** The maximum number of slot migrations to retain. If there are more, the window is shortened. */
const SLOT_MIGRATIONS_MAX = 64;
const NO_ITEM = new Item();
const INDEX_SPAN_MAX = 2 ** 32 - 1;

export class ChangeFeed {
  /** Index and term of the last applied entry. */
  index: LogIndex = 0;
  term: Term = 0;
  /** The number of the newest event. */
  version = 0;
  /** Null until `recordFields` is called. */
  fields: ChangedFields | null = null;

  private readonly window: FeedWindow;
  /**
   * `terms[i]` is the term starting at index `termFrom[i]`. The first index is at or before the start of the window.
   */
  private readonly termFrom: LogIndex[] = [0];
  private readonly terms: Term[] = [0];
  /** The most recent slot migrations, oldest first. The events of the oldest ones may already have left the window. */
  private readonly recordedSlotMigrations: FeedSlotMigration[] = [];

  constructor(private limits: FeedLimits) {
    this.window = new FeedWindow(limits);
  }

  /** Restarts the window at this entry, after a snapshot has replaced the state. */
  restartAt(index: LogIndex, term: Term, version = this.version): void {
    this.index = index;
    this.term = term;
    this.version = version;
    this.fields = null;
    this.window.clear(index);
    this.termFrom.length = this.terms.length = 0;
    this.termFrom.push(index);
    this.terms.push(term);
    this.recordedSlotMigrations.length = 0;
  }

  /** Must be called for every entry, before it is applied. */
  advance(index: LogIndex, term: Term): void {
    if (index <= this.index) assert(false, `the feed is at entry ${this.index}, and gets entry ${index}`);
    if (term !== this.term) this.beginTerm(index, term);
    this.index = index;
    if (index - this.window.baseIndex > INDEX_SPAN_MAX) this.window.clear(index - 1);
  }

  /** Records a change made by the current entry. `version` is the state's version after the change. */
  record(
    kind: EventKind,
    version: number,
    database: number,
    item: Item,
    name: EventName = EventName.ofKind,
    prior: Prior = Prior.sameType,
  ): void {
    if (version !== this.version + 1) assert(false, `event ${version} after ${this.version}`);
    this.version = version;
    this.window.push((name << 8) | (database << KIND_BITS) | kind, this.index, item, prior);
  }

  /** Records the hash fields that the event with this version changes. The event itself may be recorded later. */
  recordFields(version: number, list: ByteWriter): void {
    (this.fields ??= new ChangedFields()).add(version, list, this.limits.bytesMax);
  }

  /** Records that the current entry changes which keys the shard owns. `version` may skip ahead. */
  recordSlotMigration(version: number, change: KeysChange): void {
    const { recordedSlotMigrations, window } = this;
    if (recordedSlotMigrations.length === SLOT_MIGRATIONS_MAX) {
      const eventsAfter = this.countAfter((recordedSlotMigrations[0] as FeedSlotMigration).version);
      while (window.count > eventsAfter) window.dropOldest();
      recordedSlotMigrations.shift();
    }
    assert(version > this.version, `slot migration ${version} after ${this.version}`);
    recordedSlotMigrations.push({ ...change, version, skipped: version - this.version - 1 });
    this.version = version;
    window.push(EventKind.slotMigration, this.index, NO_ITEM, Prior.sameType);
  }

  /** The slot migrations whose events are kept, the oldest first. */
  get slotMigrations(): readonly FeedSlotMigration[] {
    const { baseVersion } = this;
    return this.recordedSlotMigrations.filter(({ version }) => version > baseVersion);
  }

  /** The oldest position that a reader can resume from. */
  get oldest(): FeedPosition {
    const { baseIndex } = this.window;
    return { index: baseIndex, term: this.termAt(baseIndex), version: this.baseVersion };
  }

  /** The position before the last `count` events, or the oldest position if fewer events are retained. */
  recent(count: number): FeedPosition {
    const { window } = this;
    const n = window.count - count;
    if (n <= 0) return this.oldest;
    const index = window.indexAt(n - 1);
    return { index, term: this.termAt(index), version: this.versionBefore(count) };
  }

  /** The position after the kept event with this version. */
  after(version: number): FeedPosition {
    return this.recent(this.countAfter(version));
  }

  /** The position before the retained event with this version. */
  before(version: number): FeedPosition {
    return this.recent(this.countAfter(version) + 1);
  }

  get newest(): FeedPosition {
    const { index, term, version } = this;
    return { index, term, version };
  }

  /**
   * Appends the events after `from` to `out`, in the encoding of feed-events.ts: at most `bytesMax` bytes, but at
   * least one event. Must not be called while an entry is being applied.
   */
  read(from: FeedPosition, bytesMax: number, out: ByteWriter): FeedResult {
    const { window, newest } = this;
    if (from.index > this.index) {
      const isPossible = from.term >= this.term && from.version >= this.version;
      return { kind: isPossible ? 'ahead' : 'other_history', newest };
    }
    if (from.index < window.baseIndex || from.version < this.baseVersion)
      return { kind: 'too_old', oldest: this.oldest, newest };
    if (!this.isInHistory(from)) return { kind: 'other_history', newest };
    if (from.version === this.version) return { kind: 'end', next: newest };

    const outputEnd = out.length + bytesMax;
    let n = window.count - this.countAfter(from.version);
    let { version } = from;
    do {
      version =
        window.kindAt(n) === EventKind.slotMigration ? this.versionBefore(window.count - n - 1) : version + 1;
      window.write(n, version, out);
      n++;
    } while (n < window.count && out.length + window.sizeAt(n) <= outputEnd);
    if (n === window.count) return { kind: 'changes', next: newest, isWhole: true, newest };
    const index = window.indexAt(n - 1);
    const next = { index, term: this.termAt(index), version };
    return { kind: 'changes', next, isWhole: window.indexAt(n) > index, newest };
  }

  /**
   * Whether a key covered by one of these locks has changed after `version`. Also true if the events after `version`
   * are no longer retained.
   */
  mayHaveChanged(version: number, locks: readonly number[]): boolean {
    if (version === this.version) return false;
    if (version > this.version || version < this.baseVersion) return true;
    const { window } = this;
    const wanted = new Set(locks);
    for (let n = window.count - this.countAfter(version); n < window.count; n++)
      if (window.kindAt(n) >= EventKind.flushed || wanted.has(lockOf(window.hashAt(n)))) return true;
    return false;
  }

  get eventCount(): number {
    return this.window.count;
  }

  /** How many events the feed can retain, and how many bytes of their keys. */
  get capacity(): FeedCapacity {
    return this.window.capacity;
  }

  get memoryBytes(): number {
    return this.window.memoryBytes;
  }

  /** Changes the window's limits. If the window shrinks, it drops its oldest events. */
  resize(limits: FeedLimits): void {
    this.limits = limits;
    this.window.resize(limits);
  }

  /** Called when the replica is removed. */
  close(): void {
    this.window.release();
    this.fields = null;
  }

  /** Number of the last event before the window. */
  private get baseVersion(): number {
    return this.versionBefore(this.window.count);
  }

  /** The shard's version before its last `count` events. */
  private versionBefore(count: number): number {
    let version = this.version - count;
    for (let i = this.recordedSlotMigrations.length - 1; i >= 0; i--) {
      const slotMigration = this.recordedSlotMigrations[i] as FeedSlotMigration;
      if (slotMigration.version <= version) break;
      version -= slotMigration.skipped;
    }
    return version;
  }

  /** The number of events after this version. It is the inverse of `versionBefore`. */
  private countAfter(version: number): number {
    let count = this.version - version;
    for (const slotMigration of this.recordedSlotMigrations)
      if (slotMigration.version > version) count -= slotMigration.skipped;
    return count;
  }

  /** Whether a position between the start and the end of the window is consistent with this shard's history. */
  private isInHistory({ index, term, version }: FeedPosition): boolean {
    if (this.termAt(index) !== term || version > this.version) return false;
    const { window } = this;
    const count = this.countAfter(version);
    // Reject a version that a slot migration skipped.
    if (count < 0 || this.versionBefore(count) !== version) return false;
    const n = window.count - count;
    const indexOfLast = n === 0 ? window.baseIndex : window.indexAt(n - 1);
    if (indexOfLast > index) return false;
    if (n === window.count) return true;
    const indexOfNext = window.indexAt(n);
    // A position within an entry must be after one of its events.
    return indexOfNext > index || (indexOfNext === index && indexOfLast === index);
  }

  /** The term of an entry at or after the start of the window. */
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
    // Limit the number of terms explicitly. An idle shard still changes leaders, but has no new events that would push
    // old terms out of the window.
    if (termFrom.length > TERMS_MAX) window.dropUpTo(Math.max(window.baseIndex, termFrom[1] as LogIndex));
    while (termFrom.length > 1 && (termFrom[1] as LogIndex) <= window.baseIndex) {
      termFrom.shift();
      terms.shift();
    }
  }
}

export interface FeedCapacity {
  readonly events: number;
  readonly keyBytes: number;
}

export interface FeedLimits {
  /** The memory limit for the window's two ring buffers together. */
  readonly bytesMax: number;
  readonly eventsMax: number;
}

/**
 * The number of 32-bit words per event. They hold, in order: the key's hash; the key's position in the `keys` ring,
 * and the `Prior`; the event's name, database, kind and key length; and the entry's index modulo 2^32.
 */
const SLOT_WORDS = 4;
const SLOT_BYTES = 4 * SLOT_WORDS;
const KEY_LENGTH_BITS = 16;
const KIND_BITS = 4;
const PRIOR_BITS = 2;
const PRIOR_MASK = 3;
const KEY_RING_BYTES_MAX = 2 ** (32 - PRIOR_BITS);
const SLOTS_MIN = 64;
const KEY_BYTES_MIN = 1024;

/**
 * A ring doubles until it reaches this size. Beyond it, the shard is evidently busy with writes, so the ring grows
 * faster.
 */
const DOUBLED_BYTES_MAX = 16 * 1024;

/**
 * Returns a ring's next size. A large ring grows 32-fold at once, because each intermediate buffer would leave a hole
 * in the C heap, and together the holes would be as large as the ring. Pages that are never written use no memory.
 */
function grown(bytes: number): number {
  return bytes * (bytes < DOUBLED_BYTES_MAX ? 2 : 32);
}

/** Copies `length` elements of a ring, starting at `start`, to the beginning of `into`. */
function unwrapRing<T extends Uint8Array | Uint32Array>(
  ring: T,
  start: number,
  length: number,
  into: T,
): void {
  const head = ring.subarray(start, start + length);
  into.set(head);
  into.set(ring.subarray(0, length - head.length), head.length);
}

/**
 * A shard's most recent events, in ring buffers of numbers and bytes, which put no load on the garbage collector. An
 * event takes 16 bytes plus its key. The buffers grow up to their limits, and after that the oldest events are dropped.
 *
 * Invariants: the events' log indexes are ascending, and less than 2^32 above `baseIndex`; an event's key stays in the
 * ring as long as the event does.
 */
class FeedWindow {
  /** Number of events in the window. */
  count = 0;
  /** The log index of the last event that was dropped, or the index at which the window began. */
  baseIndex: LogIndex = 0;
  capacity: FeedCapacity = { events: 0, keyBytes: 0 };

  private slots = new Uint32Array(0);
  private slotCount = 0;
  /** Slot of the oldest event. */
  private first = 0;
  private keys = new Uint8Array(0);
  /** The position of the oldest key, and the total length of all keys. */
  private keysAt = 0;
  private keyBytes = 0;
  private slotsMax = 0;
  private keyBytesMax = 0;

  constructor(limits: FeedLimits) {
    this.resize(limits);
  }

  resize({ bytesMax, eventsMax }: FeedLimits): void {
    this.slotsMax = Math.min(eventsMax, Math.floor(bytesMax / 2 / SLOT_BYTES));
    this.keyBytesMax =
      this.slotsMax === 0 ? 0 : Math.min(KEY_RING_BYTES_MAX, bytesMax - this.slotsMax * SLOT_BYTES);
    this.capacity = { events: this.slotsMax, keyBytes: this.keyBytesMax };
    while (this.count > this.slotsMax || this.keyBytes > this.keyBytesMax) this.dropOldest();
    if (this.slotCount > this.slotsMax) this.moveSlots(this.slotsMax);
    if (this.keys.length > this.keyBytesMax) this.moveKeys(this.keyBytesMax);
  }

  get memoryBytes(): number {
    return this.slots.byteLength + this.keys.byteLength;
  }

  /** The log index of the n-th event. The oldest event has n = 0. */
  indexAt(n: number): LogIndex {
    const { baseIndex } = this;
    return baseIndex + (((this.slots[this.slotAt(n) + 3] as number) - baseIndex) >>> 0);
  }

  /**
   * Adds an event for the entry `index`. `head` has 8 bits for the name, 4 for the database and 4 for the kind. An
   * event that is too large to fit empties the window, which then starts after that event.
   */
  push(head: number, index: LogIndex, { hash, keyBytes, keyStart, keyEnd }: Item, prior: Prior): void {
    const length = keyEnd - keyStart;
    if (length > this.keyBytesMax || this.slotsMax === 0) {
      this.clear(index);
      return;
    }
    if (this.count === this.slotCount) this.makeSlot();
    if (this.keyBytes + length > this.keys.length) this.makeRoom(length);
    const { slots, keys } = this;
    let keyAt = this.keysAt + this.keyBytes;
    if (keyAt >= keys.length) keyAt -= keys.length;
    const slot = this.slotAt(this.count++);
    slots[slot] = hash;
    slots[slot + 1] = (keyAt << PRIOR_BITS) | prior;
    slots[slot + 2] = (head << KEY_LENGTH_BITS) | length;
    slots[slot + 3] = index >>> 0;
    this.keyBytes += length;
    if (keyAt + length > keys.length) {
      const split = keyStart + keys.length - keyAt;
      keys.set(keyBytes.subarray(keyStart, split), keyAt);
      keys.set(keyBytes.subarray(split, keyEnd), 0);
    } else copyInto(keys, keyAt, keyBytes, keyStart, keyEnd);
  }

  hashAt(n: number): number {
    return this.slots[this.slotAt(n)] as number;
  }

  kindAt(n: number): number {
    return ((this.slots[this.slotAt(n) + 2] as number) >>> KEY_LENGTH_BITS) & 0xf;
  }

  /** Number of bytes that `write` appends for the n-th event. */
  sizeAt(n: number): number {
    return EVENT_HEAD_BYTES + this.keyLengthAt(this.slotAt(n));
  }

  /** Appends the n-th event, in the encoding of feed-events.ts; `version` is its number. */
  write(n: number, version: number, out: ByteWriter): void {
    const { slots, keys } = this;
    const slot = this.slotAt(n);
    const length = this.keyLengthAt(slot);
    const keyAt = (slots[slot + 1] as number) >>> PRIOR_BITS;
    const prior = (slots[slot + 1] as number) & PRIOR_MASK;
    const head = (slots[slot + 2] as number) >>> KEY_LENGTH_BITS;
    out.u8(head & 0xf);
    out.u8(head >>> 8);
    out.u8((prior << 4) | ((head >>> KIND_BITS) & 0xf));
    out.u64(version);
    out.u32(slots[slot] as number);
    out.u16(length);
    const end = keyAt + length;
    out.bytes(keys, keyAt, Math.min(end, keys.length));
    if (end > keys.length) out.bytes(keys, 0, end - keys.length);
  }

  /** Drops the events of all entries up to this one. */
  dropUpTo(index: LogIndex): void {
    while (this.count > 0 && this.indexAt(0) <= index) this.dropOldest();
    this.baseIndex = index;
  }

  clear(baseIndex: LogIndex): void {
    this.count = 0;
    this.first = 0;
    this.keysAt = 0;
    this.keyBytes = 0;
    this.baseIndex = baseIndex;
  }

  /** Drops all events, and frees the memory. */
  release(): void {
    this.clear(this.baseIndex);
    this.slots = new Uint32Array(0);
    this.slotCount = 0;
    this.keys = new Uint8Array(0);
  }

  /** Position in `slots` of the n-th event. */
  private slotAt(n: number): number {
    let slot = this.first + n;
    if (slot >= this.slotCount) slot -= this.slotCount;
    return slot * SLOT_WORDS;
  }

  private keyLengthAt(slot: number): number {
    return (this.slots[slot + 2] as number) & 0xffff;
  }

  dropOldest(): void {
    const length = this.keyLengthAt(this.slotAt(0));
    this.baseIndex = this.indexAt(0);
    this.count--;
    this.keyBytes -= length;
    if (++this.first === this.slotCount) this.first = 0;
    this.keysAt += length;
    if (this.keysAt >= this.keys.length) this.keysAt -= this.keys.length;
  }

  private makeSlot(): void {
    const { slots, slotCount, slotsMax } = this;
    if (slotCount === slotsMax) this.dropOldest();
    else this.moveSlots(Math.min(slotsMax, Math.max(SLOTS_MIN, grown(slots.byteLength) / SLOT_BYTES)));
  }

  /** Moves all events to the beginning of a new ring, which must be large enough. */
  private moveSlots(slotCount: number): void {
    const { slots } = this;
    this.slotCount = slotCount;
    this.slots = new Uint32Array(slotCount * SLOT_WORDS);
    unwrapRing(slots, this.first * SLOT_WORDS, this.count * SLOT_WORDS, this.slots);
    this.first = 0;
  }

  /** Frees space for a key of `length` bytes, which is at most `keyBytesMax`. */
  private makeRoom(length: number): void {
    const { keyBytesMax } = this;
    if (this.keys.length < keyBytesMax) {
      let capacity = Math.max(KEY_BYTES_MIN, grown(this.keys.length));
      while (capacity < this.keyBytes + length) capacity *= 2;
      this.moveKeys(Math.min(keyBytesMax, capacity));
    }
    while (this.keyBytes + length > this.keys.length) this.dropOldest();
  }

  /** Moves all keys to the beginning of a new ring, which must be large enough. */
  private moveKeys(capacity: number): void {
    const { keys, keysAt } = this;
    this.keys = new Uint8Array(capacity);
    unwrapRing(keys, keysAt, this.keyBytes, this.keys);
    for (let n = 0; n < this.count; n++) {
      const at = this.slotAt(n) + 1;
      const word = this.slots[at] as number;
      const moved = (word >>> PRIOR_BITS) - keysAt;
      this.slots[at] = ((moved < 0 ? moved + keys.length : moved) << PRIOR_BITS) | (word & PRIOR_MASK);
    }
    this.keysAt = 0;
  }
}
