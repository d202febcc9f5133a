/**
 * Converts streams between RDB and their portable form (base/elements.ts). Below, `n` is a number in RDB's length
 * encoding. On its own, it is the number of items in the list that follows. A time is 8 little-endian bytes, and a raw
 * id is two big-endian u64s. RDB has five versions of the stream encoding, and a superscript gives the first version
 * that has the field.
 *
 *   stream: n | (string raw id | string block)… | n entries | id last | ² id first | ² id highest deleted | ² n added
 *              | n | group… | ⁴ idempotent producers
 *   id:        n milliseconds | n sequence
 *   group:     string name | id | ² n entries read | n | (raw id | time delivered | n deliveries)… | n | consumer…
 *              | ⁵ n | raw id without a consumer…
 *   consumer:  string name | time seen | ³ time active | n | raw id…
 *   block:     a listpack of  live count | deleted count | field count | shared field… | 0 | entry…
 *   entry:     flags | milliseconds | sequence | (value… or count | (field | value)…) | items in this entry
 *
 * An entry's ID is relative to its block's ID. Quorate implements the commands of Redis 7.0, which has neither consumer
 * active times nor idempotent producers, so both are dropped.
 */
import { ByteReader, ByteWriter, copyBytes, EMPTY_BYTES, encodeUtf8, equalBytes } from '../bytes.js';
import { bytesOfElement, ELEMENT_STRINGS_MAX, wordOf, type Element } from '../elements.js';
import {
  LENGTH,
  repeated,
  sequence,
  skipped,
  STRING,
  take,
  TICK,
  TOO_LARGE,
  WHOLE_STRING,
  type Layout,
  type ValueState,
} from './rdb-layout.js';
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

type Id = readonly [ms: bigint, sequence: bigint];

const ZERO_ID: Id = [0n, 0n];
const readId = (reader: ByteReader): Id => [readExactLength(reader), readExactLength(reader)];
const readRawId = (reader: ByteReader): Id => [reader.i64(), reader.i64()];
const printId = ([ms, sequence]: Id): Uint8Array =>
  encodeUtf8(`${BigInt.asUintN(64, ms)}-${BigInt.asUintN(64, sequence)}`);
const parseId = (string: Uint8Array | undefined): Id =>
  wordOf(string).split('-').map(BigInt) as [bigint, bigint];

// Decoding.

export function* streamLayout(value: ValueState, version: number): Layout {
  let entries = 0;
  for (let blocks = yield LENGTH; blocks > 0; blocks--) {
    yield WHOLE_STRING;
    const base = value.string;
    yield WHOLE_STRING;
    if (value.problem !== null) continue;
    if (base.length !== RAW_ID_BYTES) corrupt("the id of a stream's block");
    entries += yield* blockLayout(value, readRawId(new ByteReader(base)));
  }
  if ((yield LENGTH) !== entries && value.problem === null) corrupt('the length of a stream');
  const lastId = yield* take(readId);
  if (version >= 2) yield* take(readId);
  const deletedId = version >= 2 ? yield* take(readId) : ZERO_ID;
  const added = version >= 2 ? yield* take(readExactLength) : entries;
  yield [STREAM, printId(lastId), stringOf(added), printId(deletedId)];
  for (let groups = yield LENGTH; groups > 0; groups--) yield* groupLayout(value, version);
  if (version < 4) return;
  yield* sequence(LENGTH, LENGTH);
  for (let producers = yield LENGTH; producers > 0; producers--) {
    yield STRING;
    yield* repeated(STRING, LENGTH, LENGTH);
  }
  yield* sequence(LENGTH, LENGTH);
}

/** Returns the number of live entries. */
function* blockLayout(value: ValueState, [baseMs, baseSequence]: Id): Layout<number> {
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
    found++;
    yield element;
  }
  return found === live && items.next().done === true ? live : corrupt("a stream's block");
}

function* groupLayout(value: ValueState, version: number): Layout {
  yield WHOLE_STRING;
  const group = value.string;
  const lastId = yield* take(readId);
  const entriesRead = version >= 2 ? BigInt.asIntN(64, yield* take(readExactLength)) : -1;
  yield [GROUP, group, printId(lastId), stringOf(entriesRead)];
  // RDB lists a group's deliveries (its pending entries) first. Each consumer then lists the ids that it owns, so the
  // deliveries are buffered until then.
  const deliveries = new ByteWriter();
  for (let left = yield LENGTH; left > 0; left--) {
    deliveries.bytes(yield* take((reader) => reader.bytes(RAW_ID_BYTES)));
    deliveries.i64(BigInt(yield* take((reader) => readSigned(reader, 8))));
    deliveries.i64(yield* take(readExactLength));
  }
  let unowned = deliveries.length / DELIVERY_BYTES;
  function* pendingLayout(consumer: Uint8Array, count: number): Layout {
    for (let left = count; left > 0; left--, unowned--) {
      const found = findDelivery(deliveries, yield* take((reader) => reader.bytes(RAW_ID_BYTES)));
      yield [
        PENDING,
        group,
        consumer,
        printId(readRawId(found)),
        stringOf(found.i64()),
        stringOf(found.i64()),
      ];
    }
  }
  let hasNameless = false;
  for (let consumers = yield LENGTH; consumers > 0; consumers--) {
    yield WHOLE_STRING;
    const name = value.string;
    hasNameless ||= name.length === 0;
    yield [CONSUMER, group, name, stringOf(yield* take((reader) => readSigned(reader, 8)))];
    if (version >= 3) yield skipped(8);
    yield* pendingLayout(name, yield LENGTH);
  }
  // Entries released by XNACK go to a consumer with an empty name, from which any other consumer can claim them.
  const givenBack = version >= 5 ? yield LENGTH : 0;
  if (givenBack > 0 && !hasNameless) yield [CONSUMER, group, EMPTY_BYTES, stringOf(0)];
  yield* pendingLayout(EMPTY_BYTES, givenBack);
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

// Encoding, which always uses version 2.

function putId(w: ByteWriter, id: Id): void {
  for (const half of id) putExactLength(w, half);
}

function putRawId(w: ByteWriter, id: Id): void {
  for (const half of id) w.i64(half);
}

const integerOf = (string: Uint8Array | undefined): bigint => BigInt(wordOf(string));

/**
 * Writes a stream in RDB form, yielding after each element. The elements must come from a stored stream, so that each
 * group's pending entries are in order.
 */
export function* putStream(w: ByteWriter, elements: Iterator<Element, void>): Generator<undefined, void> {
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
    putBlock(w, block);
    entries += block.length;
  }
  w.putU32(blocksAt, blocks);
  putLength(w, entries);
  for (const id of [parseId(element[1]), firstId, parseId(element[3])]) putId(w, id);
  putExactLength(w, integerOf(element[2]));
  advance();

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
      putLittleEndian(head, integerOf(element[3]), 8);
      consumers.set(nameOf(element[2] as Uint8Array), {
        head: head.view(),
        ids: new ByteWriter(RAW_ID_BYTES),
      });
      yield;
    }
    const pendingAt = beginCount(w);
    for (let pending = 1; isAt(PENDING); pending++, advance()) {
      const id = parseId(element[3]);
      w.putU32(pendingAt, pending);
      putRawId(w, id);
      putLittleEndian(w, integerOf(element[4]), 8);
      putExactLength(w, integerOf(element[5]));
      putRawId(consumers.get(nameOf(element[2] as Uint8Array))?.ids as ByteWriter, id);
      yield;
    }
    putLength(w, consumers.size);
    for (const { head, ids } of consumers.values()) {
      w.bytes(head);
      putLength(w, ids.length / RAW_ID_BYTES);
      w.bytes(ids.view());
      yield;
    }
  }
}

/** Converts bytes to a string that can be used as a Map key. */
function nameOf(bytes: Uint8Array): string {
  let name = '';
  for (let at = 0; at < bytes.length; at += 4096)
    name += String.fromCharCode(...bytes.subarray(at, at + 4096));
  return name;
}

function putBlock(w: ByteWriter, entries: readonly Element[]): void {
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
  putString(w, encodeListpack(items));
}
