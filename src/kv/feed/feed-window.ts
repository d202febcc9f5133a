/**
 * The last events of a shard, in ring buffers of numbers and bytes, which cost the garbage collector nothing. An
 * event takes 16 bytes and its key. The buffers grow up to their limits; then the oldest events are dropped.
 *
 * Invariants: the log indexes of events are ascending, and less than 2^32 above `baseIndex`; an event's key is in the
 * ring as long as the event.
 */
import type { ByteWriter, LogIndex } from '../../base/index.js';
import { EVENT_HEAD_BYTES } from './feed-events.js';
import type { Item } from '../table/item.js';

export interface FeedLimits {
  /** Memory of both rings together. */
  readonly bytesMax: number;
  readonly eventsMax: number;
}

/** hash | position of the key | database, kind and length of the key | index of the entry modulo 2^32 */
const SLOT_WORDS = 4;
const SLOT_BYTES = 4 * SLOT_WORDS;
const KEY_LENGTH_BITS = 16;
const KIND_BITS = 8;
const SLOTS_MIN = 64;
const KEY_BYTES_MIN = 1024;
/** Shorter keys are copied byte by byte: `set(subarray)` allocates a view. */
const LOOP_COPY_MAX = 48;

/** A ring of this size belongs to a shard that is written to in earnest. */
const DOUBLED_BYTES_MAX = 16 * 1024;

/**
 * The next size of a ring. Larger ones grow in one leap: each smaller buffer would leave a hole in the heap of the C library,
 * as much as the rings themselves in all, while pages that were never written take no memory.
 */
function grown(bytes: number): number {
  return bytes * (bytes < DOUBLED_BYTES_MAX ? 2 : 32);
}

export class FeedWindow {
  /** Number of events in the window. */
  count = 0;
  /** Index of the entry of the last event before the window, or the index at which the window began. */
  baseIndex: LogIndex = 0;

  private slots = new Uint32Array(0);
  private slotCount = 0;
  /** Slot of the oldest event. */
  private first = 0;
  private keys = new Uint8Array(0);
  /** Position of the oldest key, and number of bytes of all keys from there on. */
  private keysAt = 0;
  private keyBytes = 0;
  private readonly slotsMax: number;
  private readonly keyBytesMax: number;

  constructor({ bytesMax, eventsMax }: FeedLimits) {
    this.slotsMax = Math.min(eventsMax, Math.floor(bytesMax / 2 / SLOT_BYTES));
    this.keyBytesMax = this.slotsMax === 0 ? 0 : bytesMax - this.slotsMax * SLOT_BYTES;
  }

  get memoryBytes(): number {
    return this.slots.byteLength + this.keys.byteLength;
  }

  /** Index of the entry of the n-th event; the oldest is 0. */
  indexAt(n: number): LogIndex {
    const { baseIndex } = this;
    return baseIndex + (((this.slots[this.slotAt(n) + 3] as number) - baseIndex) >>> 0);
  }

  /**
   * Adds an event of the entry `index`. An event that doesn't fit at all empties the window, which then begins after
   * it.
   */
  push(kind: number, index: LogIndex, database: number, { hash, keyBytes, keyStart, keyEnd }: Item): void {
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
    slots[slot + 1] = keyAt;
    slots[slot + 2] = (((database << KIND_BITS) | kind) << KEY_LENGTH_BITS) | length;
    slots[slot + 3] = index >>> 0;
    this.keyBytes += length;
    if (keyAt + length > keys.length) {
      const split = keyStart + keys.length - keyAt;
      keys.set(keyBytes.subarray(keyStart, split), keyAt);
      keys.set(keyBytes.subarray(split, keyEnd), 0);
    } else if (length > LOOP_COPY_MAX) {
      keys.set(keyBytes.subarray(keyStart, keyEnd), keyAt);
    } else {
      for (let i = keyStart; i < keyEnd; i++) keys[keyAt++] = keyBytes[i] as number;
    }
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
    const keyAt = slots[slot + 1] as number;
    const kindAndDatabase = (slots[slot + 2] as number) >>> KEY_LENGTH_BITS;
    out.u8(kindAndDatabase & 0xff);
    out.u8(kindAndDatabase >>> KIND_BITS);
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

  private dropOldest(): void {
    const length = this.keyLengthAt(this.slotAt(0));
    this.baseIndex = this.indexAt(0);
    this.count--;
    this.keyBytes -= length;
    if (++this.first === this.slotCount) this.first = 0;
    this.keysAt += length;
    if (this.keysAt >= this.keys.length) this.keysAt -= this.keys.length;
  }

  private makeSlot(): void {
    const { slots, slotCount, first } = this;
    if (slotCount === this.slotsMax) {
      this.dropOldest();
      return;
    }
    this.slotCount = Math.min(this.slotsMax, Math.max(SLOTS_MIN, grown(slots.byteLength) / SLOT_BYTES));
    this.slots = new Uint32Array(this.slotCount * SLOT_WORDS);
    this.slots.set(slots.subarray(first * SLOT_WORDS));
    this.slots.set(slots.subarray(0, first * SLOT_WORDS), (slotCount - first) * SLOT_WORDS);
    this.first = 0;
  }

  /** Makes room for a key of `length` bytes, which is at most `keyBytesMax`. */
  private makeRoom(length: number): void {
    const { keyBytesMax } = this;
    if (this.keys.length < keyBytesMax) {
      let capacity = Math.max(KEY_BYTES_MIN, grown(this.keys.length));
      while (capacity < this.keyBytes + length) capacity *= 2;
      this.growKeys(Math.min(keyBytesMax, capacity));
    }
    while (this.keyBytes + length > this.keys.length) this.dropOldest();
  }

  /** Moves all keys to the beginning of a larger ring. */
  private growKeys(capacity: number): void {
    const { keys, keysAt } = this;
    this.keys = new Uint8Array(capacity);
    this.keys.set(keys.subarray(keysAt));
    this.keys.set(keys.subarray(0, keysAt), keys.length - keysAt);
    for (let n = 0; n < this.count; n++) {
      const at = this.slotAt(n) + 1;
      const moved = (this.slots[at] as number) - keysAt;
      this.slots[at] = moved < 0 ? moved + keys.length : moved;
    }
    this.keysAt = 0;
  }
}
