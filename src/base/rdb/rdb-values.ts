/**
 * The types of values in RDB: their names, and their layouts as far as is needed to skip them. It knows those of Redis up to 8.8
 * (RDB 14) and of Valkey up to 9.1 (RDB 80).
 *
 * A value may be larger than memory. So a layout is a generator of small steps, and the reader (rdb-reader.ts) runs each as soon as
 * its bytes have come.
 */
import type { ByteReader } from '../bytes.js';
import { MalformedRdb, readLength, readStringHead } from './rdb-strings.js';

/** Reads a few bytes and returns a number, which the layout gets. With `skips` that is a number of bytes to skip. */
export interface Step {
  readonly read: (reader: ByteReader) => number;
  readonly skips?: true;
}
export type Layout<Result = void> = Generator<Step, Result, number>;
/** The two have given some numbers different meanings. */
export type Dialect = 'redis' | 'valkey';

export const STRING_TYPE = 0;
export const MODULE_TYPE = 7;
export const LENGTH: Step = { read: readLength };
export const STRING: Step = { read: readStringHead, skips: true };
export const skipped = (byteCount: number): Step => ({ read: () => byteCount, skips: true });

const BYTES_8 = skipped(8);
const STREAM_ID = skipped(16);
/** A byte of length and as much text. The three highest lengths stand for numbers that aren't finite. */
const TEXT_SCORE: Step = {
  read: (reader) => {
    const length = reader.u8();
    return length >= 253 ? 0 : length;
  },
  skips: true,
};
/** What follows each of the tags 1 to 5 in a module's data. The tag 0 ends it. */
const MODULE_FIELDS = [LENGTH, LENGTH, skipped(4), BYTES_8, STRING];
/** What follows each of the tags 0 to 3 of an array's element. */
const ARRAY_ELEMENTS = [STRING, BYTES_8, BYTES_8, STRING];

export function* sequence(...steps: readonly Step[]): Layout {
  for (const step of steps) yield step;
}

/** A count, and as many times the steps. */
export function* repeated(...steps: readonly Step[]): Layout {
  for (let left = yield LENGTH; left > 0; left--) for (const step of steps) yield step;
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

function* stream(version: number): Layout {
  yield* repeated(STRING, STRING); // blocks of entries
  for (let left = version >= 2 ? 8 : 3; left > 0; left--) yield LENGTH; // counters and ids
  for (let groups = yield LENGTH; groups > 0; groups--) {
    yield* sequence(STRING, LENGTH, LENGTH);
    if (version >= 2) yield LENGTH;
    yield* repeated(STREAM_ID, BYTES_8, LENGTH); // pending entries
    for (let consumers = yield LENGTH; consumers > 0; consumers--) {
      yield* sequence(STRING, BYTES_8);
      if (version >= 3) yield BYTES_8;
      yield* repeated(STREAM_ID);
    }
    if (version >= 5) yield* repeated(STREAM_ID); // entries that were given back
  }
  if (version < 4) return;
  yield* sequence(LENGTH, LENGTH);
  for (let producers = yield LENGTH; producers > 0; producers--) {
    yield STRING;
    yield* repeated(STRING, LENGTH, LENGTH);
  }
  yield* sequence(LENGTH, LENGTH);
}

function* hashWithExpiries(): Layout {
  yield BYTES_8; // the earliest expiry
  yield* repeated(LENGTH, STRING, STRING);
}

function stepOf(step: Step | undefined, tag: number): Step {
  if (step === undefined) throw new MalformedRdb(`a value has the unknown tag ${tag}`);
  return step;
}

/** The name is the one that TYPE gives. */
type ValueType = readonly [name: string, layout: () => Layout];

const packed = (): Layout => sequence(STRING);

const COMMON_TYPES: Readonly<Record<number, ValueType>> = {
  1: ['list', () => repeated(STRING)],
  2: ['set', () => repeated(STRING)],
  3: ['zset', () => repeated(STRING, TEXT_SCORE)],
  4: ['hash', () => repeated(STRING, STRING)],
  5: ['zset', () => repeated(STRING, BYTES_8)],
  [MODULE_TYPE]: ['module value', moduleData],
  9: ['hash', packed],
  10: ['list', packed],
  11: ['set', packed],
  12: ['zset', packed],
  13: ['hash', packed],
  14: ['list', () => repeated(STRING)],
  15: ['stream', () => stream(1)],
  16: ['hash', packed],
  17: ['zset', packed],
  18: ['list', () => repeated(LENGTH, STRING)],
  19: ['stream', () => stream(2)],
  20: ['set', packed],
  21: ['stream', () => stream(3)],
};

const TYPES: Readonly<Record<Dialect, Readonly<Record<number, ValueType>>>> = {
  redis: {
    ...COMMON_TYPES,
    22: ['hash', () => repeated(LENGTH, STRING, STRING)],
    23: ['hash', packed],
    24: ['hash', hashWithExpiries],
    25: ['hash', () => sequence(BYTES_8, STRING)],
    26: ['stream', () => stream(4)],
    27: ['stream', () => stream(5)],
    28: ['array', array],
  },
  valkey: { ...COMMON_TYPES, 22: ['hash', () => repeated(STRING, STRING, BYTES_8)] },
};

/** Undefined for strings, and for types that are unknown. The layout of a module's value begins behind the module's id. */
export function valueTypeOf(type: number, dialect: Dialect): ValueType | undefined {
  return TYPES[dialect][type];
}

export function typeNameOf(type: number): string | undefined {
  return valueTypeOf(type, 'redis')?.[0];
}
