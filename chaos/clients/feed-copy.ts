/**
 * Reads a change feed the way a near cache would. It maintains a copy of the items from the events alone, using the
 * value that is current when each event is read. It rejects anything that a feed must never deliver: a gap, a
 * duplicate, or a change to an item that doesn't exist.
 */
import { ByteReader, hasKey, readOwnership, type Ownership } from '../../src/foundation/base/index.js';
import type { FeedReply } from '../../src/replication/shard-replica/index.js';
import {
  EventKind,
  FEED_START,
  FeedEvents,
  Prior,
  type FeedPosition,
  type FeedResult,
} from '../../src/shard/kv/index.js';
import { Item, STRING_TYPE } from '../../src/shard/store/index.js';

export class FeedViolation extends Error {
  override readonly name = 'FeedViolation';
}

export type ItemOf = (hash: number, version: number, into: Item) => boolean;

/** Maps each key's name (`nameOf`) to its item's version, expiry and value, formatted as text. */
export type Items = Map<string, string>;

const CHUNK_ITEMS = 2;
const CHUNK_DATABASE_ITEMS = 4;
const CHUNK_COLD_ITEMS = 5;
const CHUNK_OWNERSHIP = 20;
/** This bit is set in a value's length if a byte with the value's type follows. */
const HAS_TYPE = 2 ** 31;
const LONG_RECORD = 255;
/**
 * Separates the database number from the key in a name (`nameOf`). No key contains this character, because each
 * character of a key is a byte.
 */
const DATABASE_END = '\u0100';
/**
 * Stands in for an item that a later change had already replaced when its event was read. The feed must deliver an
 * event for that later change too.
 */
const REPLACED = 'replaced by ';

export class FeedCopy {
  items: Items = new Map();
  position: FeedPosition = FEED_START;
  /**
   * Whether all events of the entry at `position` were delivered, so that the copy equals the state at that position.
   */
  isWhole = true;
  events = 0;
  /**
   * The copy may lack values until its position reaches this log index. If a later change had already replaced an item
   * when its event was read, the copy only has the item's version until the later change's event arrives.
   */
  incompleteUpTo = 0;
  /** Called with the text of each event. */
  onEvent: ((version: number, text: string) => void) | null = null;
  private readonly item = new Item();
  private readonly reader = new FeedEvents();

  /** Resumes from a full copy of the state. */
  restart(position: FeedPosition, items: Items): void {
    this.position = position;
    this.items = new Map(items);
    this.isWhole = true;
    this.incompleteUpTo = position.index;
  }

  /**
   * Handles a replica's reply to a read from the copy's position. Returns false if the reader must load the full state
   * and call `restart`.
   */
  follow(reply: FeedReply, events: Uint8Array, itemOf: ItemOf): boolean {
    const { position } = this;
    switch (reply.kind) {
      case 'changes':
      case 'end':
        if (hasSlotMigration(events)) return false;
        this.take(reply, events, 0, events.length, itemOf);
        return true;
      case 'too_old':
        failIf(
          position.version >= reply.oldest.version && position.index >= reply.oldest.index,
          'the node rejected a position as too old, although it has the next event',
        );
        return false;
      case 'other_history':
        throw new FeedViolation(
          `the node rejected this shard's position ${JSON.stringify(position)} as belonging to another history`,
        );
      case 'ahead':
      case 'unavailable':
        failIf(events.length > 0, `the ${reply.kind} reply unexpectedly contains events`);
        return true;
    }
  }

  /** Applies the events that were read from the copy's position. */
  take(reply: FeedResult, bytes: Uint8Array, start: number, end: number, itemOf: ItemOf): void {
    if (reply.kind !== 'changes' && reply.kind !== 'end') {
      failIf(end > start, `the ${reply.kind} reply unexpectedly contains events`);
      return;
    }
    const { reader } = this;
    let { version } = this.position;
    reader.reset(bytes, start, end);
    while (reader.next()) {
      failIf(reader.version !== version + 1, `event ${reader.version} followed event ${version}`);
      version = reader.version;
      this.events++;
      if (this.apply(itemOf) || reply.kind === 'end') continue;
      this.incompleteUpTo = Math.max(this.incompleteUpTo, reply.newest.index);
    }
    const { next } = reply;
    failIf(
      next.version !== version,
      `the last event is ${version}, but the next position is ${next.version}`,
    );
    failIf(
      next.index < this.position.index,
      `the position moved back from entry ${this.position.index} to ${next.index}`,
    );
    failIf(
      next.term < this.position.term,
      `the position moved back from term ${this.position.term} to ${next.term}`,
    );
    failIf(
      (reply.kind === 'end') !== (end === start),
      `the ${reply.kind} reply has ${end - start} bytes of events`,
    );
    this.position = next;
    this.isWhole = reply.kind === 'end' || reply.isWhole;
  }

  /** Describes how the copy differs from the state at its position. Returns null if they are equal. */
  differenceFrom(state: Items): string | null {
    const isIncomplete = this.position.index < this.incompleteUpTo;
    for (const [key, item] of state) {
      const own = this.items.get(key);
      if (own === item || (isIncomplete && own === REPLACED + item.slice(0, item.indexOf(' ')))) continue;
      return `${show(key)}: copy ${own ?? 'none'}, state ${item}`;
    }
    for (const key of this.items.keys()) if (!state.has(key)) return `${show(key)} is not in the state`;
    return null;
  }

  private swap(a: number, b: number): void {
    const before = [...this.items];
    this.items.clear();
    for (const [name, item] of before) {
      const database = databaseIn(name);
      const key = name.slice(name.indexOf(DATABASE_END) + 1);
      this.items.set(nameOf(database === a ? b : database === b ? a : database, key), item);
    }
  }

  /** Applies the current event to the copy. Returns false if the event's value is no longer available. */
  private apply(itemOf: ItemOf): boolean {
    const { reader, items, item } = this;
    const { kind, version } = reader;
    const key = nameOf(reader.database, latin1(reader.keyBytes, reader.keyStart, reader.keyEnd));
    this.onEvent?.(version, `${kind} ${reader.hash} ${key}`);
    switch (kind) {
      case EventKind.set:
      case EventKind.expiry: {
        failIf(kind === EventKind.expiry && !items.has(key), `expiry event for the missing key ${show(key)}`);
        if (!itemOf(reader.hash, version, item)) {
          items.set(key, REPLACED + version);
          return false;
        }
        failIf(
          nameOf(reader.database, latin1(item.keyBytes, item.keyStart, item.keyEnd)) !== key,
          `the event for ${show(key)} refers to another key's item`,
        );
        items.set(key, showItem(item));
        return true;
      }
      case EventKind.deleted:
      case EventKind.expired:
      case EventKind.evicted:
        if (reader.prior === Prior.sameType)
          failIf(!items.delete(key), `removal event for the missing key ${show(key)}`);
        else
          failIf(
            items.has(key) !== (reader.prior === Prior.expired),
            `the removal event for ${show(key)} has the wrong prior content`,
          );
        return true;
      case EventKind.flushed:
        failIf(reader.keyEnd > reader.keyStart, 'a flush event has a key');
        for (const name of items.keys()) if (databaseIn(name) === reader.database) items.delete(name);
        return true;
      case EventKind.allFlushed:
        items.clear();
        return true;
      case EventKind.swapped:
        this.swap(reader.database, reader.keyBytes[reader.keyStart] as number);
        return true;
      default:
        throw new FeedViolation(`unknown event kind ${String(kind)}`);
    }
  }
}

/**
 * Whether the events include a slot migration. A copy can't follow one, because keys appear and disappear without
 * events, so the reader must reload the full state.
 */
function hasSlotMigration(events: Uint8Array): boolean {
  for (const event = new FeedEvents().reset(events); event.next();)
    if (event.kind === EventKind.slotMigration) return true;
  return false;
}

/** The name under which a copy stores a key. It starts with the database number, unless that is 0. */
function nameOf(database: number, key: string): string {
  return database === 0 ? key : database + DATABASE_END + key;
}

function databaseIn(name: string): number {
  const end = name.indexOf(DATABASE_END);
  return end < 0 ? 0 : Number(name.slice(0, end));
}

/** Returns the items in a shard's snapshot chunks, except for those in slots that the shard doesn't own. */
export function itemsIn(chunks: Iterable<Uint8Array>): Items {
  const items: Items = new Map();
  const item = new Item();
  let recordsLeft = 0;
  // A long string continues in the following chunks.
  let valueBytesLeft = 0;
  let name = '';
  let ownership: Ownership | null = null;
  for (const chunk of chunks) {
    const reader = new ByteReader(chunk);
    const kind = reader.u8();
    if (kind === CHUNK_OWNERSHIP) ownership = readOwnership(reader);
    if (kind !== CHUNK_ITEMS && kind !== CHUNK_DATABASE_ITEMS && kind !== CHUNK_COLD_ITEMS) continue;
    const database = kind === CHUNK_ITEMS ? 0 : reader.u8();
    if (kind === CHUNK_DATABASE_ITEMS) reader.skip(8);
    while (reader.remaining > 0) {
      if (valueBytesLeft > 0) {
        const start = reader.position;
        reader.skip(Math.min(valueBytesLeft, reader.remaining));
        valueBytesLeft -= reader.position - start;
        if (items.has(name)) items.set(name, items.get(name) + latin1(chunk, start, reader.position));
        continue;
      }
      if (recordsLeft > 0) {
        const length = reader.u8();
        reader.skip(length === LONG_RECORD ? reader.u32() : length);
        recordsLeft--;
        continue;
      }
      item.version = reader.u64();
      item.expiryMs = reader.u64();
      const keyLength = reader.u16();
      const taggedLength = reader.u32();
      const type = taggedLength >= HAS_TYPE ? reader.u8() : STRING_TYPE;
      const at = reader.position;
      reader.skip(keyLength);
      valueBytesLeft = Math.max(0, (taggedLength % HAS_TYPE) - reader.remaining);
      reader.skip((taggedLength % HAS_TYPE) - valueBytesLeft);
      item.setValue(chunk, at + keyLength, reader.position);
      item.type = type;
      const recordCounts = Array.from({ length: taggedLength === HAS_TYPE ? reader.u8() : 0 }, () => {
        reader.skip(1);
        return reader.u32();
      });
      for (const count of recordCounts) recordsLeft += count;
      name = nameOf(database, latin1(chunk, at, at + keyLength));
      if (ownership === null || hasKey(ownership, database, chunk, at, at + keyLength))
        items.set(name, showItem(item, recordCounts));
    }
  }
  return items;
}

/** Formats an item as text. For a large collection, which is stored in trees, shows only each tree's record count. */
function showItem(item: Item, recordCounts = item.forest?.trees.map(({ count }) => count) ?? []): string {
  const { version, expiryMs, type, valueBytes, valueStart, valueEnd } = item;
  const value = recordCounts.length > 0 ? recordCounts.join() : latin1(valueBytes, valueStart, valueEnd);
  return `${version} ${expiryMs} ${type === STRING_TYPE ? '' : `(type ${type}) `}${value}`;
}

function show(key: string): string {
  return JSON.stringify(key);
}

function latin1(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1');
}

function failIf(condition: boolean, what: string): void {
  if (condition) throw new FeedViolation(what);
}
