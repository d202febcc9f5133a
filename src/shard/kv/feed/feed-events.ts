/**
 * The encoding of change feed events:
 *
 *   u8 kind | u8 name | 4 bits `Prior`, 4 bits database | u64 version | u32 hash | u16 length | key
 *
 * `version` is the event's number. Except for `slotMigration`, it is one more than the previous event's. For `set` and
 * `expiry` it is also the version of the new item, which can be found by hash and version (`Kv.itemOf`). This encoding
 * is only used in memory, by readers in the same process. However, the event kinds are sent to other nodes
 * (docs/internals/formats-wire.md), so their numbers must never be reused.
 */
import { ByteReader, EMPTY_BYTES } from '../../../foundation/base/index.js';

export const EventKind = {
  /** A value was written, with or without an expiry: the item is new, or replaced another. */
  set: 1,
  /** The expiry was changed or removed; the value is unchanged. */
  expiry: 2,
  /** The key was deleted by a command, possibly by setting an expiry in the past. */
  deleted: 3,
  /** An expired item was reaped. Commands already treated it as missing. */
  expired: 4,
  evicted: 5,
  /** All items of the database were removed; hash and key are empty. */
  flushed: 6,
  /** All items of all databases were removed. */
  allFlushed: 7,
  /** The items of two databases were exchanged. The key is one byte, the number of the other database. */
  swapped: 8,
  /** The shard gained or lost keys, which get no events of their own. The version may jump. Hash and key are empty. */
  slotMigration: 9,
} as const;
export type EventKind = (typeof EventKind)[keyof typeof EventKind];

/**
 * What a command did to a key, for keyspace notifications. With `ofKind`, which SET and DEL use, the notification's
 * name is derived from the event kind. With `silent`, no notification is sent. The tens digit of each value below is an
 * index into `EVENT_CLASSES`. For example, `lpush` (10) has index 1, so its class letter in `notify-keyspace-events` is
 * `l`.
 */
// oxfmt-ignore
export const EventName = {
  ofKind: 0, silent: 1, rename_from: 2, rename_to: 3, move_from: 4, move_to: 5, copy_to: 6, restore: 7, lease: 8,
  persist: 9,
  lpush: 10, rpush: 11, lpop: 12, rpop: 13, linsert: 14, lset: 15, lrem: 16, ltrim: 17, sortstore: 18,
  hset: 20, hincrby: 21, hincrbyfloat: 22, hdel: 23, hexpire: 24, hexpired: 25, hpersist: 26, 'hset hexpire': 27,
  'hset hdel': 28,
  sadd: 30, srem: 31, spop: 32, sinterstore: 33, sunionstore: 34, sdiffstore: 35,
  zadd: 40, zincr: 41, zrem: 42, zremrangebyscore: 43, zremrangebyrank: 44, zremrangebylex: 45, zpopmin: 46, zpopmax: 47,
  zinterstore: 50, zunionstore: 51, zdiffstore: 52, zrangestore: 53, georadiusstore: 54, geosearchstore: 55,
  xadd: 60, 'xadd xtrim': 61, xtrim: 62, xdel: 63, xsetid: 64, 'xgroup-create': 65, 'xgroup-createconsumer': 66,
  'xgroup-delconsumer': 67, 'xgroup-destroy': 68, 'xgroup-setid': 69,
  'set expire': 70, 'expire set': 71, incrby: 72, incrbyfloat: 73, append: 74, setrange: 75, setbit: 76, pfadd: 77,
  'incrby expire': 80, 'incrby persist': 81, 'incrbyfloat expire': 82, 'incrbyfloat persist': 83,
  expire: 90,
} as const;
export type EventName = (typeof EventName)[keyof typeof EventName];
export const EVENT_CLASSES = 'glhszzt$$g';

/**
 * What the key of a `set` event held before. `expired` is a value that had expired, but hadn't been reaped. A `deleted`
 * event has `nothing` or `expired` if its request created the key too. That event leaves the stored items unchanged.
 */
export const Prior = { sameType: 0, nothing: 1, otherType: 2, expired: 3 } as const;
export type Prior = (typeof Prior)[keyof typeof Prior];

/** For a stream that is changed in place: whether its entries stay the same, so that WATCH ignores the change. */
export function keepsEntries(name: EventName): boolean {
  return name === EventName.silent || (name >= EventName.xsetid && name <= EventName['xgroup-setid']);
}

/** Whether the event is the first of a RENAME or MOVE. If the source is in the same shard, its removal comes next. */
export function isMoveTarget(name: number): boolean {
  return name === EventName.rename_to || name === EventName.move_to;
}

/** Length of an event without its key. */
export const EVENT_HEAD_BYTES = 17;

/** Iterates over the events that `ChangeFeed.read` wrote. `next` fills the fields. */
export class FeedEvents {
  kind: EventKind = EventKind.flushed;
  name: EventName = EventName.ofKind;
  prior: Prior = Prior.sameType;
  database = 0;
  version = 0;
  hash = 0;
  /** The key is `keyBytes[keyStart, keyEnd)`, a view of the bytes that are read. */
  keyBytes: Uint8Array = EMPTY_BYTES;
  keyStart = 0;
  keyEnd = 0;
  private readonly reader = new ByteReader(EMPTY_BYTES);

  reset(bytes: Uint8Array, start = 0, end = bytes.length): this {
    this.reader.reset(bytes, start, end);
    this.keyBytes = bytes;
    return this;
  }

  /** Returns false when there are no more events. */
  next(): boolean {
    const { reader } = this;
    if (reader.remaining === 0) return false;
    this.kind = reader.u8() as EventKind;
    this.name = reader.u8() as EventName;
    const packed = reader.u8();
    this.prior = (packed >>> 4) as Prior;
    this.database = packed & 0xf;
    this.version = reader.u64();
    this.hash = reader.u32();
    const length = reader.u16();
    this.keyStart = reader.position;
    reader.skip(length);
    this.keyEnd = reader.position;
    return true;
  }
}
