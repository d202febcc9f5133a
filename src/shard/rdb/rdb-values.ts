/**
 * Converts RDB values to and from their portable form (foundation/base/elements.ts). It parses the types of Redis up to
 * 8.8 (RDB 14) and Valkey up to 9.1 (RDB 80). Types that Quorate doesn't support are skipped.
 *
 * This module doesn't detect duplicate members or inconsistent streams. The collection that receives the elements does.
 */
import {
  fieldExpiryOf,
  parseScore,
  printScore,
  wordOf,
  type ByteReader,
  type ByteWriter,
  type CollectionType,
  type Element,
} from '../../foundation/base/index.js';
import {
  LENGTH,
  skipped,
  STRING,
  take,
  WHOLE_STRING,
  type Layout,
  type Step,
  type ValueState,
} from './rdb-layout.js';
import {
  corrupt,
  intsetItems,
  listpackItems,
  stringOf,
  ziplistItems,
  zipmapItems,
  type PackedItems,
} from './rdb-packed.js';
import { putStream, streamLayout } from './rdb-streams.js';
import {
  beginCount,
  MalformedRdb,
  putExactLength,
  putLittleEndian,
  putString,
  readSigned,
} from './rdb-strings.js';

/** Redis and Valkey use some of the same numbers for different things. */
export type Dialect = 'redis' | 'valkey';

export const STRING_TYPE = 0;
export const MODULE_TYPE = 7;
/** Valkey's own RDB versions start at this number. */
export const VALKEY_VERSION_MIN = 80;
/** The types that are written for a hash with field expiry. Redis 7.4 (RDB 12) and Valkey 9 (RDB 80) introduced them. */
export const EXPIRING_HASH_TYPES: Readonly<Record<Dialect, number>> = { redis: 24, valkey: 22 };
/** Redis can't load a later field expiry. It is in the year 10889. */
export const REDIS_FIELD_EXPIRY_MS_MAX = 2 ** 48 - 1;

const BYTES_8 = skipped(8);
/** A text score starts with its length. The three highest lengths stand for these special scores instead. */
const SPECIAL_SCORES: Readonly<Record<number, number>> = { 253: NaN, 254: Infinity, 255: -Infinity };
const NodeKind = { plain: 1, packed: 2 } as const;
/** What follows each of the tags 1 to 5 in a module's data. The tag 0 ends it. */
const MODULE_FIELDS = [LENGTH, LENGTH, skipped(4), BYTES_8, STRING];
/** What follows each of the tags 0 to 3 of an array's element. */
const ARRAY_ELEMENTS = [STRING, BYTES_8, BYTES_8, STRING];

const double = new DataView(new ArrayBuffer(8));

export type ValueLayout = (value: ValueState) => Layout;

function readBinaryScore(reader: ByteReader): Uint8Array {
  for (let i = 0; i < 8; i++) double.setUint8(i, reader.u8());
  return printScore(double.getFloat64(0, true));
}

function readTextScore(reader: ByteReader): Uint8Array {
  const length = reader.u8();
  const special = SPECIAL_SCORES[length];
  return special === undefined ? reader.bytes(length) : printScore(special);
}

/** Reads a count, then runs `each` that many times. */
function counted(each: ValueLayout): ValueLayout {
  return function* (value) {
    for (let left = yield LENGTH; left > 0; left--) yield* each(value);
  };
}

/** Skips the earliest field expiration time, then runs `layout`. */
function afterExpiry(layout: ValueLayout): ValueLayout {
  return function* (value) {
    yield BYTES_8;
    yield* layout(value);
  };
}

function* single(value: ValueState): Layout {
  yield WHOLE_STRING;
  yield [value.string];
}

function* twoStrings(value: ValueState): Layout<Element> {
  yield WHOLE_STRING;
  const field = value.string;
  yield WHOLE_STRING;
  return [field, value.string];
}

function* pair(value: ValueState): Layout {
  yield yield* twoStrings(value);
}

function scored(readScore: (reader: ByteReader) => Uint8Array): ValueLayout {
  return function* (value) {
    yield WHOLE_STRING;
    yield [value.string, yield* take(readScore)];
  };
}

const TIME: Step = { read: (reader) => Number(readSigned(reader, 8)) };

/** A field whose expiry comes first, and counts from `baseMs`. */
function expiryAndPair(baseMs: number): ValueLayout {
  return function* (value) {
    const offsetMs = yield LENGTH;
    const strings = yield* twoStrings(value);
    yield offsetMs === 0 ? strings : [...strings, printScore(baseMs + offsetMs)];
  };
}

/** The earliest expiry precedes the fields, which store it as 1. */
function* relativeExpiries(value: ValueState): Layout {
  yield* counted(expiryAndPair((yield TIME) - 1))(value);
}

function* pairAndExpiry(value: ValueState): Layout {
  const strings = yield* twoStrings(value);
  const expiryMs = yield TIME;
  yield expiryMs === -1 ? strings : [...strings, printScore(expiryMs || 1)];
}

/**
 * Reads one packed string in which every `width` items form an element. With a `width` of 3, the third item is a hash
 * field's expiration time.
 */
function packed(itemsOf: (bytes: Uint8Array) => PackedItems, width: 1 | 2 | 3): ValueLayout {
  return function* (value) {
    yield WHOLE_STRING;
    if (value.problem !== null) return;
    let element: Uint8Array[] = [];
    for (const item of itemsOf(value.string)) {
      if (element.push(stringOf(item)) < width) continue;
      if (width === 3 && wordOf(element[2]) === '0') element.pop();
      yield element;
      element = [];
    }
    if (element.length > 0) corrupt('the count of a packed value');
  };
}

const packedValues = packed(listpackItems, 1);

function* listNode(value: ValueState): Layout {
  const kind = yield LENGTH;
  if (kind !== NodeKind.plain && kind !== NodeKind.packed) corrupt('a node of a list');
  yield* kind === NodeKind.plain ? single(value) : packedValues(value);
}

export function* moduleData(): Layout {
  for (let tag = yield LENGTH; tag !== 0; tag = yield LENGTH) yield stepOf(MODULE_FIELDS[tag - 1], tag);
}

function* array(): Layout {
  const count = yield LENGTH;
  if ((yield LENGTH) !== 0) yield LENGTH; // where the next element is inserted
  for (let left = count; left > 0; left--) {
    yield LENGTH; // index
    const tag = yield LENGTH;
    yield stepOf(ARRAY_ELEMENTS[tag], tag);
  }
}

function stepOf(step: Step | undefined, tag: number): Step {
  if (step === undefined) throw new MalformedRdb(`a value has the unknown tag ${tag}`);
  return step;
}

/** `name` is what TYPE returns. */
type ValueType = readonly [name: string, layout: ValueLayout];

const stream = (version: number): ValueType => ['stream', (value) => streamLayout(value, version)];

const COMMON_TYPES: Readonly<Record<number, ValueType>> = {
  1: ['list', counted(single)],
  2: ['set', counted(single)],
  3: ['zset', counted(scored(readTextScore))],
  4: ['hash', counted(pair)],
  5: ['zset', counted(scored(readBinaryScore))],
  [MODULE_TYPE]: ['module value', moduleData],
  9: ['hash', packed(zipmapItems, 2)],
  10: ['list', packed(ziplistItems, 1)],
  11: ['set', packed(intsetItems, 1)],
  12: ['zset', packed(ziplistItems, 2)],
  13: ['hash', packed(ziplistItems, 2)],
  14: ['list', counted(packed(ziplistItems, 1))],
  15: stream(1),
  16: ['hash', packed(listpackItems, 2)],
  17: ['zset', packed(listpackItems, 2)],
  18: ['list', counted(listNode)],
  19: stream(2),
  20: ['set', packedValues],
  21: stream(3),
};

const TYPES: Readonly<Record<Dialect, Readonly<Record<number, ValueType>>>> = {
  redis: {
    ...COMMON_TYPES,
    22: ['hash', counted(expiryAndPair(0))],
    23: ['hash', packed(listpackItems, 3)],
    24: ['hash', relativeExpiries],
    25: ['hash', afterExpiry(packed(listpackItems, 3))],
    26: stream(4),
    27: stream(5),
    28: ['array', array],
  },
  valkey: { ...COMMON_TYPES, 22: ['hash', counted(pairAndExpiry)] },
};

/**
 * Returns the name and layout of an RDB type number, or undefined for strings and unknown types. The layout of a module
 * value starts after the module's ID.
 */
export function valueTypeOf(type: number, dialect: Dialect): ValueType | undefined {
  return TYPES[dialect][type];
}

/** Detects the dialect of the DUMP payload that ends at `end`, using the version in its footer. */
export function dialectOfPayload(bytes: Uint8Array, end = bytes.length): Dialect {
  return (bytes[end - 10] ?? 0) >= VALKEY_VERSION_MIN ? 'valkey' : 'redis';
}

/** The simplest encodings that Redis 7.0 and all later versions can read. */
const WRITTEN_TYPES: Readonly<Record<CollectionType, number>> = {
  list: 1,
  set: 2,
  hash: 4,
  zset: 5,
  stream: 19,
};

/**
 * Writes a stored collection's type and value. It yields after each element, and keeps no reference to an element's
 * bytes across a yield. `RdbWriter` relies on it to go back only to the type, the first count, and a stream's groups.
 */
export function* putCollection(
  w: ByteWriter,
  type: CollectionType,
  elements: Generator<Element, void>,
  dialect: Dialect = 'redis',
  onNewerListpack?: () => void,
): Generator<undefined, void> {
  if (type === 'hash') return yield* putHash(w, elements, dialect);
  w.u8(WRITTEN_TYPES[type]);
  if (type === 'stream') return yield* putStream(w, elements, onNewerListpack);
  const countAt = beginCount(w);
  let count = 0;
  for (const element of elements) {
    for (const string of type === 'zset' ? element.slice(0, 1) : element) putString(w, string);
    if (type === 'zset') {
      double.setFloat64(0, parseScore(element[1]), true);
      for (let i = 0; i < 8; i++) w.u8(double.getUint8(i));
    }
    count++;
    yield;
  }
  w.putU32(countAt, count);
}

/** A stored hash starts with the field that expires first, so that field decides the encoding. */
function* putHash(w: ByteWriter, elements: Iterable<Element>, dialect: Dialect): Generator<undefined, void> {
  const isRedis = dialect === 'redis';
  let [count, countAt, firstMs] = [0, 0, 0];
  for (const element of elements) {
    const expiryMs = Math.min(fieldExpiryOf(element), isRedis ? REDIS_FIELD_EXPIRY_MS_MAX : Infinity);
    if (count++ === 0) {
      firstMs = expiryMs;
      w.u8(firstMs === 0 ? WRITTEN_TYPES.hash : EXPIRING_HASH_TYPES[dialect]);
      if (firstMs !== 0 && isRedis) putLittleEndian(w, firstMs, 8);
      countAt = beginCount(w);
    }
    if (firstMs !== 0 && isRedis) putExactLength(w, BigInt(expiryMs && expiryMs - firstMs + 1));
    putString(w, element[0] as Uint8Array);
    putString(w, element[1] as Uint8Array);
    if (firstMs !== 0 && !isRedis) putLittleEndian(w, expiryMs || -1, 8);
    yield;
  }
  if (count > 0) w.putU32(countAt, count);
}
