/**
 * A stream's consumer groups, stored as records in its sorted tree (stream.ts). Groups and consumers are identified by
 * numbers to keep the records short. All records that a group owns form one contiguous range. A record's rank is its
 * position in the tree, so the number of consumers or pending entries is the difference between two ranks and isn't
 * stored. Fields marked as wide use nine bytes per number (stream-id.ts).
 *
 *   group:     u8 1 | name | group | last delivered ID (wide) | entries read + 1, or 0 if unknown (wide) | [u8 1]
 *   consumer:  u8 2 | group | u8 0 | name | consumer | time last seen (wide) | time last active + 1, or 0 (wide)
 *   its name:  u8 2 | group | u8 1 | consumer | name
 *   pending:   u8 2 | group | u8 2 | ID | consumer | time of delivery | number of deliveries
 *   owned:     u8 2 | group | u8 3 | consumer | ID
 *   released:  u8 2 | group | u8 3 | group | position | ID
 *   by time:   u8 2 | group | u8 4 | time of delivery | ID
 *
 * The fields `group` and `consumer` hold those numbers. An "its name" record maps a consumer's number back to its name,
 * and the "owned" records index the pending entries by consumer. An entry that XNACK has released has a "released"
 * record instead. Only a group whose record ends with the optional byte has "by time" records.
 *
 * In a name, each zero byte is followed by 1, and two zeros mark the end. This makes names sort as they do in Redis.
 */
import { EMPTY_BYTES, type ByteWriter } from '../../../foundation/base/index.js';
import { KEY_BYTES_MAX } from '../../protocol/index.js';
import type { WorkBudget } from '../../compute/index.js';
import { beginRecord } from './collection.js';
import type { Records } from './records.js';
import { writeNumber, type RecordCursor, type StreamId } from './stream-id.js';

/** The longest name of a group or a consumer. */
export const NAME_BYTES_MAX = KEY_BYTES_MAX;

const GROUP_TAG = 1;
const CONTENT_TAG = 2;
const Section = { consumers: 0, names: 1, pending: 2, owned: 3, byTime: 4, end: 5 } as const;
/** The stream's head record has rank 0, and the groups follow it. */
const FIRST_GROUP_RANK = 1;
/** The cost of creating the objects for one record, in steps of the request's `WorkBudget`. */
const DECODE_STEPS = 20;

// `Group`, `Consumer` and `Pending` objects are copies of records. A change takes effect when the object is passed to a
// `put…` method. Times are milliseconds since the epoch.

export interface Group {
  readonly number: number;
  readonly name: Uint8Array;
  /** The last entry that was delivered to any consumer. */
  readonly lastId: StreamId;
  /** The number of entries that the group has read, or null if it is unknown. */
  entriesRead: number | null;
  /** Whether its pending entries are indexed by time. Only groups that are read with CLAIM pay for that. */
  hasTimeIndex: boolean;
}

export interface Consumer {
  readonly number: number;
  readonly name: Uint8Array;
  /** When it last tried to read or claim. */
  seenMs: number;
  /** When an entry last became pending for it, or -1 if none ever did. */
  activeMs: number;
}

/** An entry that was delivered and not yet acknowledged. The stream may no longer have it. */
export interface Pending {
  readonly id: StreamId;
  /** The number of its consumer, or of its group if XNACK has released it. */
  readonly consumer: number;
  /** For a released entry, this is its position in the order of release, which sorts before all real times. */
  readonly deliveredMs: number;
  readonly deliveries: number;
}

export function isReleased(group: Group, { consumer }: Pending): boolean {
  return consumer === group.number;
}

/** The ranks in `[from, to)`. They are valid until a record is added or removed. */
export type Ranks = readonly [from: number, to: number];

export class StreamGroups {
  constructor(
    private readonly records: Records,
    private readonly cursor: RecordCursor,
    private readonly owner: { readonly work: WorkBudget; takeNumber(): number },
  ) {}

  // Groups.

  /** The ranks to pass to `groupAt`, ordered by name. */
  groupRanks(): Ranks {
    const w = beginRecord();
    w.u8(CONTENT_TAG);
    return [FIRST_GROUP_RANK, Math.max(FIRST_GROUP_RANK, this.rankOf(w))];
  }

  groupAt(rank: number): Group {
    const cursor = this.read(rank, 1);
    const name = this.readName();
    return this.readGroup(cursor, name);
  }

  findGroup(name: Uint8Array): Group | null {
    if (name.length > NAME_BYTES_MAX || this.seek(groupKey(name)) < 0) return null;
    return this.readGroup(this.cursor, name);
  }

  /** No group with this name may exist yet. */
  addGroup(name: Uint8Array, lastId: StreamId, entriesRead: number | null): Group {
    const group = {
      number: this.owner.takeNumber(),
      name,
      lastId: lastId.clone(),
      entriesRead,
      hasTimeIndex: false,
    };
    this.putGroup(group);
    return group;
  }

  putGroup({ number, name, lastId, entriesRead, hasTimeIndex }: Group): void {
    const w = groupKey(name);
    const keyBytes = w.length;
    writeNumber(w, number);
    lastId.write(w, true);
    writeNumber(w, entriesRead === null ? 0 : entriesRead + 1, true);
    if (hasTimeIndex) w.u8(1);
    this.put(w, keyBytes);
  }

  /** Takes about the same time for any number of consumers and pending entries. */
  removeGroup(group: Group): void {
    this.records.remove(...this.ranksOf(group, Section.consumers, Section.end));
    this.remove(groupKey(group.name));
  }

  // Consumers.

  /** The ranks to pass to `consumerAt`, ordered by name. */
  consumerRanks(group: Group): Ranks {
    return this.ranksOf(group, Section.consumers, Section.names);
  }

  consumerAt(rank: number): Consumer {
    this.readContent(rank);
    return this.readConsumer(this.readName());
  }

  findConsumer(group: Group, name: Uint8Array): Consumer | null {
    if (name.length > NAME_BYTES_MAX || this.seek(consumerKey(group, name)) < 0) return null;
    return this.readConsumer(name);
  }

  /** The name of the consumer with this number, which must exist. It is empty for a released entry. */
  nameOf(group: Group, consumer: number): Uint8Array {
    if (consumer === group.number) return EMPTY_BYTES;
    this.seek(numberedKey(group, Section.names, consumer));
    return this.readName();
  }

  /** The group must not have a consumer with this name yet. */
  addConsumer(group: Group, name: Uint8Array, seenMs: number, activeMs = -1): Consumer {
    const consumer = { number: this.owner.takeNumber(), name, seenMs, activeMs };
    this.putConsumer(group, consumer);
    const w = numberedKey(group, Section.names, consumer.number);
    const keyBytes = w.length;
    this.put(withName(w, name), keyBytes);
    return consumer;
  }

  putConsumer(group: Group, { number, name, seenMs, activeMs }: Consumer): void {
    const w = consumerKey(group, name);
    const keyBytes = w.length;
    writeNumber(w, number);
    writeNumber(w, seenMs, true);
    writeNumber(w, activeMs + 1, true);
    this.put(w, keyBytes);
  }

  /** The consumer must have no pending entries. */
  removeConsumer(group: Group, { number, name }: Consumer): void {
    this.remove(consumerKey(group, name));
    this.remove(numberedKey(group, Section.names, number));
  }

  // Pending entries.

  /**
   * The ranks to pass to `pendingAt`, ordered by ID and starting at `first`, for the whole group or for one consumer.
   */
  pendingRanks(group: Group, consumer: Consumer | null = null, first: StreamId | null = null): Ranks {
    const w = consumer ? numberedKey(group, Section.owned, consumer.number) : keyOf(group, Section.pending);
    first?.write(w);
    const from = this.rankOf(w);
    const end = consumer
      ? numberedKey(group, Section.owned, consumer.number + 1)
      : keyOf(group, Section.owned);
    return [from, this.rankOf(end)];
  }

  pendingAt(group: Group, rank: number): Pending {
    const cursor = this.readContent(rank);
    if (cursor.bytes[cursor.at - 1] === Section.pending) return this.readPending(cursor.id());
    cursor.number();
    return this.findPending(group, cursor.id()) as Pending;
  }

  findPending(group: Group, id: StreamId): Pending | null {
    return this.seek(pendingKey(group, id)) < 0 ? null : this.readPending(id);
  }

  /** Adds a pending entry, or replaces the one with its ID. Its consumer must exist. */
  putPending(group: Group, { id, consumer, deliveredMs, deliveries }: Pending): void {
    const w = pendingKey(group, id);
    const keyBytes = w.length;
    writeNumber(w, consumer);
    writeNumber(w, deliveredMs);
    writeNumber(w, deliveries);
    const rank = this.seek(w, keyBytes);
    const previous = rank < 0 ? -1 : this.cursor.number();
    const previousMs = rank < 0 ? 0 : this.cursor.number();
    this.putAt(rank, w);
    if (group.hasTimeIndex) {
      if (previous >= 0) this.removeFromTimeIndex(group, previousMs, id);
      this.addToTimeIndex(group, deliveredMs, id);
    }
    if (previous === consumer && consumer !== group.number) return;
    if (previous >= 0) this.remove(ownedKey(group, previous, previousMs, id));
    this.put(ownedKey(group, consumer, deliveredMs, id));
  }

  /** Removes a pending entry. Returns false if the entry wasn't pending. */
  removePending(group: Group, id: StreamId): boolean {
    const rank = this.seek(pendingKey(group, id));
    if (rank < 0) return false;
    const consumer = this.cursor.number();
    const deliveredMs = this.cursor.number();
    this.records.remove(rank, rank + 1);
    this.remove(ownedKey(group, consumer, deliveredMs, id));
    if (group.hasTimeIndex) this.removeFromTimeIndex(group, deliveredMs, id);
    return true;
  }

  // Released entries.

  releasedRanks(group: Group): Ranks {
    const from = this.rankOf(numberedKey(group, Section.owned, group.number));
    return [from, this.rankOf(numberedKey(group, Section.owned, group.number + 1))];
  }

  /** The number of released entries that come before this one. */
  countReleasedBefore(group: Group, { id, deliveredMs }: Pending): number {
    return this.rankOf(ownedKey(group, group.number, deliveredMs, id)) - this.releasedRanks(group)[0];
  }

  /** Makes an entry pending without a consumer, behind the other released entries. */
  release(group: Group, id: StreamId, deliveries: number): void {
    const [from, to] = this.releasedRanks(group);
    if (from < to) this.readContent(to - 1).number();
    const position = from < to ? this.cursor.number() + 1 : 0;
    this.putPending(group, { id, consumer: group.number, deliveredMs: position, deliveries });
  }

  // The index by time. It may omit pending entries that the stream no longer has.

  /** The ranks to pass to `pendingAt` for the entries that were delivered at `timeMs` or earlier, oldest first. */
  ranksDeliveredBy(group: Group, timeMs: number): Ranks {
    const from = this.rankOf(keyOf(group, Section.byTime));
    return [from, this.rankOf(numberedKey(group, Section.byTime, Math.max(0, timeMs + 1)))];
  }

  addToTimeIndex(group: Group, deliveredMs: number, id: StreamId): void {
    this.put(timeKey(group, deliveredMs, id));
  }

  removeFromTimeIndex(group: Group, deliveredMs: number, id: StreamId): void {
    const rank = this.seek(timeKey(group, deliveredMs, id));
    if (rank >= 0) this.records.remove(rank, rank + 1);
  }

  // Records. A record's key is the leading bytes that identify it. No key is a prefix of another key.

  private rankOf(key: ByteWriter): number {
    return this.records.rankOf(key.buffer, 0, key.length);
  }

  private ranksOf(group: Group, from: number, to: number): Ranks {
    return [this.rankOf(keyOf(group, from)), this.rankOf(keyOf(group, to))];
  }

  /**
   * Returns the rank of the record with this key and leaves the cursor after the key. If there is no such record,
   * returns the bitwise complement of its insertion rank.
   */
  private seek({ buffer, length }: ByteWriter, keyBytes = length): number {
    const { records } = this;
    const rank = records.rankOf(buffer, 0, keyBytes);
    if (rank === records.count || !records.read(rank).startsWith(buffer, 0, keyBytes)) return ~rank;
    this.cursor.reset(records, keyBytes);
    return rank;
  }

  private put(record: ByteWriter, keyBytes = record.length): void {
    this.putAt(this.seek(record, keyBytes), record);
  }

  private putAt(sought: number, { buffer, length }: ByteWriter): void {
    if (sought >= 0) this.records.remove(sought, sought + 1);
    this.records.insert(sought < 0 ? ~sought : sought, buffer, 0, length);
  }

  private remove(key: ByteWriter): void {
    const rank = this.rankOf(key);
    this.records.remove(rank, rank + 1);
  }

  private read(rank: number, skipped: number): RecordCursor {
    this.owner.work.spend(DECODE_STEPS);
    return this.cursor.reset(this.records.read(rank), skipped);
  }

  /** Reads a record that belongs to a group, and leaves the cursor after its `Section` byte. */
  private readContent(rank: number): RecordCursor {
    const cursor = this.read(rank, 1);
    cursor.number();
    cursor.at++;
    return cursor;
  }

  private readGroup(cursor: RecordCursor, name: Uint8Array): Group {
    const [number, lastId, stored] = [cursor.number(), cursor.id(), cursor.number()];
    return {
      number,
      name,
      lastId,
      entriesRead: stored === 0 ? null : stored - 1,
      hasTimeIndex: cursor.at < cursor.end,
    };
  }

  private readConsumer(name: Uint8Array): Consumer {
    const { cursor } = this;
    return { number: cursor.number(), name, seenMs: cursor.number(), activeMs: cursor.number() - 1 };
  }

  private readPending(id: StreamId): Pending {
    const { cursor } = this;
    return { id, consumer: cursor.number(), deliveredMs: cursor.number(), deliveries: cursor.number() };
  }

  private readName(): Uint8Array {
    const { cursor } = this;
    const { bytes } = cursor;
    const w = beginRecord();
    for (;;) {
      const byte = bytes[cursor.at++] as number;
      if (byte === 0 && bytes[cursor.at++] === 0) break;
      w.u8(byte);
    }
    this.owner.work.spend(DECODE_STEPS + (w.length >>> 1));
    return w.buffer.slice(0, w.length);
  }
}

function withName(w: ByteWriter, name: Uint8Array): ByteWriter {
  for (const byte of name) {
    w.u8(byte);
    if (byte === 0) w.u8(1);
  }
  w.u16(0);
  return w;
}

function groupKey(name: Uint8Array): ByteWriter {
  const w = beginRecord();
  w.u8(GROUP_TAG);
  return withName(w, name);
}

function keyOf(group: Group, section: number): ByteWriter {
  const w = beginRecord();
  w.u8(CONTENT_TAG);
  writeNumber(w, group.number);
  w.u8(section);
  return w;
}

function consumerKey(group: Group, name: Uint8Array): ByteWriter {
  return withName(keyOf(group, Section.consumers), name);
}

function numberedKey(group: Group, section: number, consumer: number): ByteWriter {
  const w = keyOf(group, section);
  writeNumber(w, consumer);
  return w;
}

function pendingKey(group: Group, id: StreamId): ByteWriter {
  const w = keyOf(group, Section.pending);
  id.write(w);
  return w;
}

function timeKey(group: Group, deliveredMs: number, id: StreamId): ByteWriter {
  const w = numberedKey(group, Section.byTime, deliveredMs);
  id.write(w);
  return w;
}

function ownedKey(group: Group, consumer: number, deliveredMs: number, id: StreamId): ByteWriter {
  const w = numberedKey(group, Section.owned, consumer);
  if (consumer === group.number) writeNumber(w, deliveredMs);
  id.write(w);
  return w;
}
