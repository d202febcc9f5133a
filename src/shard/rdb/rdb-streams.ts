/**
 * Converts streams between RDB and their portable form (foundation/base/elements.ts). Below, `n` is a number in RDB's
 * length encoding. On its own, it is the number of items in the list that follows. A time is 8 little-endian bytes, and
 * a raw id is two big-endian u64s. RDB has five versions of the stream encoding, and a superscript gives the first
 * version that has the field.
 *
 *   stream: n | (string raw id | string block)… | n entries | id last | ² id first | ² id highest deleted | ² n added
 *              | n | group… | ⁴ producers
 *   producers: n seconds | n messages each | n | (string producer | n | (string name | id)…)… | n added | n duplicates
 *   id:        n milliseconds | n sequence
 *   group:     string name | id | ² n entries read | n | (raw id | time delivered | n deliveries)… | n | consumer…
 *              | ⁵ n | raw id without a consumer…
 *   consumer:  string name | time seen | ³ time active | n | raw id…
 *   block:     a listpack of  live count | deleted count | field count | shared field… | 0 | entry…
 *   entry:     flags | milliseconds | sequence | (value… or count | (field | value)…) | items in this entry
 *
 * An entry's ID is relative to its block's ID. An active time alone is no reason to write a version above 2,
 * which Redis 7.0 couldn't load. A server that loads version 2 uses the time seen instead.
 */
import {
  ByteReader,
  bytesOfElement,
  ByteWriter,
  copyBytes,
  ELEMENT_STRINGS_MAX,
  EMPTY_BYTES,
  encodeUtf8,
  equalBytes,
  IDEMPOTENCE_DEFAULT,
  wordOf,
  type Element,
} from '../../foundation/base/index.js';
import { LENGTH, take, TICK, TOO_LARGE, WHOLE_STRING, type Layout, type ValueState } from './rdb-layout.js';
import { corrupt, encodeListpack, listpackItems, stringOf, type PackedItem } from './rdb-packed.js';
import {
  beginCount,
  putExactLength,
  putLength,
  putLittleEndian,
  putString,
  readExactLength,
  readSigned,
} from './rdb-strings.js';

const RAW_ID_BYTES = 16;
/** The size of a buffered delivery: a raw id and two i64 values. */
const DELIVERY_BYTES = 32;
const Flag = { deleted: 1, hasSharedFields: 2 } as const;
/** Redis' default limits for a block. */
const BLOCK_ENTRIES_MAX = 100;
const BLOCK_BYTES_MAX = 4096;

const ENTRY = encodeUtf8('entry');
const STREAM = encodeUtf8('stream');
const GROUP = encodeUtf8('group');
const CONSUMER = encodeUtf8('consumer');
const PENDING = encodeUtf8('pending');
const NACKED = encodeUtf8('nacked');
const MESSAGE = encodeUtf8('idmp-id');
const PRODUCERS = encodeUtf8('idmp');
/** The RDB type numbers of versions 4 and 5. */
const NewerType = { withProducers: 26, withNacked: 27 } as const;
const INT64_MAX = 2n ** 63n - 1n;

type Id = readonly [ms: bigint, sequence: bigint];

const ZERO_ID: Id = [0n, 0n];
const readId = (reader: ByteReader): Id => [readExactLength(reader), readExactLength(reader)];
const readRawId = (reader: ByteReader): Id => [reader.i64(), reader.i64()];
const readTime = (reader: ByteReader): number | bigint => readSigned(reader, 8);
const printId = ([ms, sequence]: Id): Uint8Array =>
  encodeUtf8(`${BigInt.asUintN(64, ms)}-${BigInt.asUintN(64, sequence)}`);
const orderOf = ([ms, sequence]: Id): bigint =>
  (BigInt.asUintN(64, ms) << 64n) + BigInt.asUintN(64, sequence);
const parseId = (string: Uint8Array | undefined): Id =>
  wordOf(string).split('-').map(BigInt) as [bigint, bigint];

// Decoding.

export function* streamLayout(value: ValueState, version: number): Layout {
  let entries = 0;
  const first = { id: ZERO_ID };
  for (let blocks = yield LENGTH; blocks > 0; blocks--) {
    yield WHOLE_STRING;
    const base = value.string;
    yield WHOLE_STRING;
    if (value.problem !== null) continue;
    if (base.length !== RAW_ID_BYTES) corrupt("the id of a stream's block");
    entries += yield* blockLayout(value, readRawId(new ByteReader(base)), first);
  }
  if ((yield LENGTH) !== entries && value.problem === null) corrupt('the length of a stream');
  const lastId = yield* take(readId);
  if (version >= 2) yield* take(readId);
  const deletedId = version >= 2 ? yield* take(readId) : ZERO_ID;
  const added = version >= 2 ? yield* take(readExactLength) : entries;
  yield [STREAM, printId(lastId), stringOf(added), printId(deletedId)];
  // Version 1 doesn't count the entries that a group has read, but the count is known at either end of the stream.
  const entriesUpTo = (id: Id): number => {
    const [at, from, to] = [orderOf(id), orderOf(first.id), orderOf(lastId)];
    if (entries === 0 || at === to) return entries;
    return at < from ? 0 : at === from ? 1 : -1;
  };
  for (let groups = yield LENGTH; groups > 0; groups--) yield* groupLayout(value, version, entriesUpTo);
  if (version < 4) return;
  const [seconds, messagesMax] = [yield LENGTH, yield LENGTH];
  let isUsed = seconds !== IDEMPOTENCE_DEFAULT || messagesMax !== IDEMPOTENCE_DEFAULT;
  for (let producers = yield LENGTH; producers > 0; producers--) {
    isUsed = true;
    yield WHOLE_STRING;
    const producer = value.string;
    for (let messages = yield LENGTH; messages > 0; messages--) {
      yield WHOLE_STRING;
      yield [MESSAGE, producer, value.string, printId(yield* take(readId))];
    }
  }
  const [messagesAdded, duplicates] = [yield LENGTH, yield LENGTH];
  if (isUsed || messagesAdded > 0)
    yield [PRODUCERS, ...[seconds, messagesMax, messagesAdded, duplicates].map(stringOf)];
}

/** Returns the number of live entries. Sets `first` when it finds the stream's first one. */
function* blockLayout(value: ValueState, [baseMs, baseSequence]: Id, first: { id: Id }): Layout<number> {
  const items = listpackItems(value.string);
  const next = (): PackedItem => items.next().value ?? corrupt("a stream's block");
  const nextInteger = (): bigint => {
    const item = next();
    return typeof item === 'object' ? corrupt("a stream's block") : BigInt(item);
  };
  const nextCount = (): number => {
    const count = Number(nextInteger());
    return count < 0 ? corrupt("a stream's block") : count;
  };
  const isTooLarge = (fields: number): boolean => {
    if (2 + 2 * fields > ELEMENT_STRINGS_MAX) value.problem = TOO_LARGE;
    return value.problem !== null;
  };
  const [live, deleted, sharedCount] = [nextCount(), nextCount(), nextCount()];
  if (isTooLarge(sharedCount)) return 0;
  const shared: Uint8Array[] = [];
  for (; shared.length < sharedCount; yield TICK) shared.push(stringOf(next()));
  if (nextCount() !== 0) corrupt("a stream's block");
  let found = 0;
  for (let left = live + deleted; left > 0; left--, yield TICK) {
    const flags = nextCount();
    const element = [ENTRY, printId([baseMs + nextInteger(), baseSequence + nextInteger()])];
    const isShared = (flags & Flag.hasSharedFields) !== 0;
    const fields = isShared ? sharedCount : nextCount();
    if (isTooLarge(fields)) return 0;
    for (let i = 0; i < fields; i++, yield TICK)
      element.push(isShared ? (shared[i] as Uint8Array) : stringOf(next()), stringOf(next()));
    next();
    if ((flags & Flag.deleted) !== 0) continue;
    if (first.id === ZERO_ID) first.id = parseId(element[1]);
    found++;
    yield element;
  }
  return found === live && items.next().done === true ? live : corrupt("a stream's block");
}

function* groupLayout(value: ValueState, version: number, entriesUpTo: (id: Id) => number): Layout {
  yield WHOLE_STRING;
  const group = value.string;
  const lastId = yield* take(readId);
  const entriesRead = version >= 2 ? BigInt.asIntN(64, yield* take(readExactLength)) : entriesUpTo(lastId);
  yield [GROUP, group, printId(lastId), stringOf(entriesRead)];
  // RDB lists a group's deliveries (its pending entries) first. Each consumer then lists the ids that it owns, so the
  // deliveries are buffered until then.
  const deliveries = new ByteWriter();
  for (let left = yield LENGTH; left > 0; left--) {
    deliveries.bytes(yield* take((reader) => reader.bytes(RAW_ID_BYTES)));
    deliveries.i64(BigInt(yield* take(readTime)));
    deliveries.i64(yield* take(readExactLength));
  }
  let unowned = deliveries.length / DELIVERY_BYTES;
  function* pendingLayout(consumer: Uint8Array | null, count: number): Layout {
    for (let i = 0; i < count; i++, unowned--) {
      const found = findDelivery(deliveries, yield* take((reader) => reader.bytes(RAW_ID_BYTES)));
      const [id, time, times] = [printId(readRawId(found)), stringOf(found.i64()), stringOf(found.i64())];
      yield consumer === null
        ? [NACKED, group, id, stringOf(i), times]
        : [PENDING, group, consumer, id, time, times];
    }
  }
  for (let consumers = yield LENGTH; consumers > 0; consumers--) {
    yield WHOLE_STRING;
    const name = value.string;
    const seenMs = yield* take(readTime);
    const activeMs = version >= 3 ? yield* take(readTime) : seenMs;
    yield [CONSUMER, group, name, ...(activeMs === seenMs ? [seenMs] : [seenMs, activeMs]).map(stringOf)];
    yield* pendingLayout(name, yield LENGTH);
  }
  if (version >= 5) yield* pendingLayout(null, yield LENGTH);
  if (unowned !== 0) corrupt('the list of pending entries');
}

/** Finds a delivery by binary search, which works because Redis writes the deliveries in the order of their ids. */
function findDelivery({ buffer, length }: ByteWriter, id: Uint8Array): ByteReader {
  for (let low = 0, high = length / DELIVERY_BYTES; low < high;) {
    const middle = (low + high) >>> 1;
    const at = middle * DELIVERY_BYTES;
    let same = 0;
    while (same < RAW_ID_BYTES && buffer[at + same] === id[same]) same++;
    if (same === RAW_ID_BYTES) return new ByteReader(buffer, at, at + DELIVERY_BYTES);
    if ((buffer[at + same] as number) < (id[same] as number)) low = middle + 1;
    else high = middle;
  }
  return corrupt('the list of pending entries');
}

// Encoding, which uses version 2 unless the stream has something that only a later version can hold.

function putId(w: ByteWriter, id: Id): void {
  for (const half of id) putExactLength(w, half);
}

function putRawId(w: ByteWriter, id: Id): void {
  for (const half of id) w.i64(half);
}

const integerOf = (string: Uint8Array | undefined): bigint => BigInt(wordOf(string));

/**
 * Writes a stream in RDB form, yielding after each element. The elements must come from a stored stream, so that each
 * group's pending entries are in order. The last byte in `w` must be the type, which is replaced if necessary.
 */
export function* putStream(
  w: ByteWriter,
  elements: Iterator<Element, void>,
  onNewerListpack?: () => void,
): Generator<undefined, void> {
  const typeAt = w.length - 1;
  let element = elements.next().value ?? [];
  const isAt = (tag: Uint8Array): boolean => equalBytes(element[0] ?? EMPTY_BYTES, tag);
  const advance = (): void => void (element = elements.next().value ?? []);

  const firstId = isAt(ENTRY) ? parseId(element[1]) : ZERO_ID;
  const blocksAt = beginCount(w);
  let [blocks, entries] = [0, 0];
  for (; isAt(ENTRY); blocks++) {
    const block: Element[] = [];
    for (
      let bytes = 0;
      isAt(ENTRY) && block.length < BLOCK_ENTRIES_MAX && bytes < BLOCK_BYTES_MAX;
      advance()
    ) {
      block.push(element.map((string) => copyBytes(string)));
      bytes += bytesOfElement(element);
      yield;
    }
    putBlock(w, block, onNewerListpack);
    entries += block.length;
  }
  w.putU32(blocksAt, blocks);
  putLength(w, entries);
  for (const id of [parseId(element[1]), firstId, parseId(element[3])]) putId(w, id);
  putExactLength(w, integerOf(element[2]));
  advance();

  const laterFields: LaterField[] = [];
  let hasNacked = false;
  const groupsAt = beginCount(w);
  for (let groups = 1; isAt(GROUP); groups++) {
    w.putU32(groupsAt, groups);
    putString(w, element[1] as Uint8Array);
    putId(w, parseId(element[2]));
    putExactLength(w, integerOf(element[3]));
    yield;
    const consumers = new Map<string, { head: Uint8Array; ids: ByteWriter }>();
    for (advance(); isAt(CONSUMER); advance()) {
      const head = new ByteWriter(32);
      putString(head, element[2] as Uint8Array);
      for (const time of [element[3], element.at(-1)]) putLittleEndian(head, integerOf(time), 8);
      consumers.set(nameOf(element[2] as Uint8Array), {
        head: head.view(),
        ids: new ByteWriter(RAW_ID_BYTES),
      });
      yield;
    }
    const pendingAt = beginCount(w);
    // Each released entry's position, and where its raw id is in `w`.
    const nacked = new ByteWriter(8);
    for (let pending = 1; isAt(PENDING) || isAt(NACKED); pending++, advance()) {
      const [id, time, times] = [
        parseId(element.at(-3)),
        integerOf(element.at(-2)),
        integerOf(element.at(-1)),
      ];
      const isNacked = isAt(NACKED);
      if (isNacked) for (const number of [Number(time), w.length]) nacked.u32(number);
      else putRawId(consumers.get(nameOf(element[2] as Uint8Array))?.ids as ByteWriter, id);
      w.putU32(pendingAt, pending);
      putRawId(w, id);
      putLittleEndian(w, isNacked ? 0n : time, 8);
      putExactLength(w, times >= Number.MAX_SAFE_INTEGER ? INT64_MAX : times);
      yield;
    }
    putLength(w, consumers.size);
    for (const { head, ids } of consumers.values()) {
      w.bytes(head.subarray(0, -8));
      laterFields.push({ at: w.length, version: 3, bytes: head.subarray(-8) });
      putLength(w, ids.length / RAW_ID_BYTES);
      w.bytes(ids.view());
      yield;
    }
    hasNacked ||= nacked.length > 0;
    laterFields.push({ at: w.length, version: 5, bytes: yield* encodeNacked(w, nacked.view()) });
  }
  if (!hasNacked && element.length === 0) return;
  w.buffer[typeAt] = hasNacked ? NewerType.withNacked : NewerType.withProducers;
  yield* insertFields(
    w,
    laterFields.filter(({ version }) => hasNacked || version < 5),
  );
  yield* putProducers(w, element, elements);
}

/** A field that version 2 lacks, and where it belongs. The version isn't known until all groups have been written. */
interface LaterField {
  readonly at: number;
  readonly version: number;
  readonly bytes: Uint8Array;
}

function* insertFields(w: ByteWriter, fields: readonly LaterField[]): Generator<undefined, void> {
  let shift = fields.reduce((sum, { bytes }) => sum + bytes.length, 0);
  let end = w.length;
  w.reserve(shift);
  w.length += shift;
  for (const { at, bytes } of fields.toReversed()) {
    w.buffer.copyWithin(at + shift, at, end);
    shift -= bytes.length;
    w.buffer.set(bytes, at + shift);
    end = at;
    yield;
  }
}

/** Returns the list of a group's released entries, in the order of their release. */
function* encodeNacked(w: ByteWriter, places: Uint8Array): Generator<undefined, Uint8Array> {
  const count = places.length / 8;
  const list = new ByteWriter(8);
  putLength(list, count);
  list.reserve(count * RAW_ID_BYTES);
  for (const reader = new ByteReader(places); reader.remaining > 0; yield) {
    const [position, at] = [reader.u32(), reader.u32()];
    list.buffer.set(w.buffer.subarray(at, at + RAW_ID_BYTES), list.length + position * RAW_ID_BYTES);
  }
  list.length += count * RAW_ID_BYTES;
  return list.view();
}

function* putProducers(
  w: ByteWriter,
  first: Element,
  rest: Iterator<Element, void>,
): Generator<undefined, void> {
  const [secondsAt, messagesMaxAt, producersAt] = [beginCount(w), beginCount(w), beginCount(w)];
  let element = first;
  const isAtMessage = (): boolean => equalBytes(element[0] ?? EMPTY_BYTES, MESSAGE);
  for (let producers = 1; isAtMessage(); producers++) {
    const producer = copyBytes(element[1] as Uint8Array);
    w.putU32(producersAt, producers);
    putString(w, producer);
    const messagesAt = beginCount(w);
    for (let messages = 1; isAtMessage() && equalBytes(element[1] as Uint8Array, producer); messages++) {
      w.putU32(messagesAt, messages);
      putString(w, element[2] as Uint8Array);
      putId(w, parseId(element[3]));
      yield;
      element = rest.next().value ?? [];
    }
  }
  const [seconds = IDEMPOTENCE_DEFAULT, messagesMax = IDEMPOTENCE_DEFAULT, added = 0n, duplicates = 0n] =
    element.slice(1).map(integerOf);
  w.putU32(secondsAt, Number(seconds));
  w.putU32(messagesMaxAt, Number(messagesMax));
  putExactLength(w, added);
  putExactLength(w, duplicates);
}

/** Converts bytes to a string that can be used as a Map key. */
function nameOf(bytes: Uint8Array): string {
  let name = '';
  for (let at = 0; at < bytes.length; at += 4096)
    name += String.fromCharCode(...bytes.subarray(at, at + 4096));
  return name;
}

function putBlock(w: ByteWriter, entries: readonly Element[], onNewerListpack?: () => void): void {
  const fieldsOf = (entry: Element): Element => entry.filter((_, i) => i >= 2 && i % 2 === 0);
  const first = entries[0] as Element;
  const base = parseId(first[1]);
  const shared = fieldsOf(first);
  const items: PackedItem[] = [entries.length, 0, shared.length, ...shared, 0];
  for (const entry of entries) {
    const start = items.length;
    const [ms, sequence] = parseId(entry[1]);
    const fields = fieldsOf(entry);
    const isShared =
      fields.length === shared.length &&
      fields.every((field, i) => equalBytes(field, shared[i] as Uint8Array));
    items.push(isShared ? Flag.hasSharedFields : 0, ms - base[0], sequence - base[1]);
    if (!isShared) items.push(fields.length);
    for (let i = isShared ? 3 : 2; i < entry.length; i += isShared ? 2 : 1)
      items.push(entry[i] as Uint8Array);
    items.push(items.length - start);
  }
  putLength(w, RAW_ID_BYTES);
  putRawId(w, base);
  putString(w, encodeListpack(items, onNewerListpack));
}
