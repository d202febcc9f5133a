/**
 * The compact encodings that RDB stores inside one string. Numbers are little-endian unless noted.
 *
 *   listpack: u32 size | u16 count | (item | its length, in groups of 7 bits)… | u8 255
 *     item:   0iiiiiii        110iiiii iiiiiiii        241 i16, 242 i24, 243 i32, 244 i64
 *             10llllll bytes  1110llll llllllll bytes  240 u32 length, bytes
 *   ziplist:  u32 size | u32 tail | u16 count | (length of the item before: u8, or 254 u32 | item)… | u8 255
 *     item:   a length as in rdb-strings.ts | bytes      254 i8, 192 i16, 240 i24, 208 i32, 224 i64
 *             241 to 253 stand for the integers 0 to 12
 *   intset:   u32 size of each number | u32 count | number…
 *   zipmap:   u8 count | (length | field | length | u8 padding | value | padding)… | u8 255        length: u8, or 254 u32
 *
 * An item's first byte selects its form. In the bit patterns, `i` is a bit of an integer, and `l` is a bit of a
 * string's length. Sizes are in bytes.
 *
 * The readers throw `MalformedRdb` or `ShortBytesError`, which here both mean that the bytes are corrupt.
 */
import { ByteReader, ByteWriter, encodeUtf8 } from '../../foundation/base/index.js';
import { MalformedRdb, putLittleEndian, readLength, readLittleEndian, readSigned } from './rdb-strings.js';

/** A view of a string's bytes, or an integer. The integer 42 stands for the string "42". */
export type PackedItem = Uint8Array | number | bigint;
export type PackedItems = Generator<PackedItem, void>;

const END = 255;
const LONG_LENGTH = 254;
/** The count stored in the header when the real count doesn't fit. */
const UNKNOWN_COUNT = 0xffff;
const LISTPACK_STRING_32 = 240;
/** An integer's size in bytes, indexed by its first byte. */
const LISTPACK_INTEGERS: Readonly<Record<number, number>> = { 241: 2, 242: 3, 243: 4, 244: 8 };
const ZIPLIST_INTEGERS: Readonly<Record<number, number>> = { 254: 1, 192: 2, 240: 3, 208: 4, 224: 8 };
const ZIPLIST_ZERO = 241;

export function stringOf(item: PackedItem): Uint8Array {
  return typeof item === 'object' ? item : encodeUtf8(String(item));
}

export function corrupt(what: string): never {
  throw new MalformedRdb(`${what} is corrupt`);
}

/**
 * Parses the framing that listpacks and ziplists share. `readItem` gets the reader positioned after the item's first
 * byte.
 */
function* itemsOf(
  bytes: Uint8Array,
  tailBytes: number,
  readItem: (reader: ByteReader, first: number) => PackedItem,
): PackedItems {
  const reader = new ByteReader(bytes);
  if (readLittleEndian(reader, 4) !== bytes.length) corrupt('the length of a packed value');
  reader.skip(tailBytes);
  const expected = readLittleEndian(reader, 2);
  let count = 0;
  for (let first = reader.u8(); first !== END; first = reader.u8(), count++) yield readItem(reader, first);
  if (reader.remaining > 0 || (expected !== UNKNOWN_COUNT && expected !== count))
    corrupt('the count of a packed value');
}

export function listpackItems(bytes: Uint8Array): PackedItems {
  return itemsOf(bytes, 0, (reader, first) => {
    const start = reader.position - 1;
    const item = readListpackItem(reader, first);
    const length = reader.position - start;
    let repeated = 0;
    // Each item ends with its length in groups of 7 bits. Some writers emit a leading group of zeros, and others don't.
    for (let groups = 0; repeated < length && groups < 5; groups++)
      repeated = 128 * repeated + (reader.u8() & 127);
    return repeated === length ? item : corrupt('an item of a listpack');
  });
}

function readListpackItem(reader: ByteReader, first: number): PackedItem {
  if (first < 0x80) return first;
  if (first < 0xc0) return reader.view(first & 63);
  if (first < 0xe0) return ((((first & 31) << 8) | reader.u8()) << 19) >> 19;
  if (first < LISTPACK_STRING_32) return reader.view(((first & 15) << 8) | reader.u8());
  if (first === LISTPACK_STRING_32) return reader.view(readLittleEndian(reader, 4));
  return readSigned(reader, LISTPACK_INTEGERS[first] ?? corrupt('an item of a listpack'));
}

export function ziplistItems(bytes: Uint8Array): PackedItems {
  return itemsOf(bytes, 4, (reader, lengthBefore) => {
    if (lengthBefore === LONG_LENGTH) reader.skip(4);
    const first = reader.u8();
    if (first <= 0x80) {
      reader.position--;
      return reader.view(readLength(reader));
    }
    if (first >= ZIPLIST_ZERO && first < LONG_LENGTH) return first - ZIPLIST_ZERO;
    return readSigned(reader, ZIPLIST_INTEGERS[first] ?? corrupt('an item of a ziplist'));
  });
}

export function* intsetItems(bytes: Uint8Array): PackedItems {
  const reader = new ByteReader(bytes);
  const width = readLittleEndian(reader, 4);
  if (![2, 4, 8].includes(width) || readLittleEndian(reader, 4) * width !== reader.remaining)
    corrupt('a set of integers');
  while (reader.remaining > 0) yield readSigned(reader, width);
}

export function* zipmapItems(bytes: Uint8Array): PackedItems {
  const reader = new ByteReader(bytes);
  const lengthOf = (first: number): number => (first === LONG_LENGTH ? readLittleEndian(reader, 4) : first);
  reader.skip(1);
  for (let first = reader.u8(); first !== END; first = reader.u8()) {
    yield reader.view(lengthOf(first));
    const length = lengthOf(reader.u8());
    const padding = reader.u8();
    yield reader.view(length);
    reader.skip(padding);
  }
  if (reader.remaining > 0) corrupt('a zipmap');
}

/**
 * Encodes the items as a listpack for Redis 7.0. Integers are stored modulo 2^64. With `onNewer`, it is for the newest
 * servers instead, and the function is called if that makes a difference.
 */
export function encodeListpack(items: readonly PackedItem[], onNewer?: () => void): Uint8Array {
  const w = new ByteWriter();
  w.u32(0);
  putLittleEndian(w, Math.min(items.length, UNKNOWN_COUNT), 2);
  for (const item of items) {
    const start = w.length;
    putListpackItem(w, item);
    const length = w.length - start;
    // The item's length follows in groups of 7 bits. For a length of 2^14 - 1, 2^21 - 1 and so on, Redis 7.0 uses an
    // extra group, and later versions don't. No encoding works for both.
    let groups = 1;
    while (length >= 128 ** groups) groups++;
    if (groups > 1 && length === 128 ** groups - 1) {
      if (onNewer === undefined) groups++;
      else onNewer();
    }
    for (let i = groups - 1; i >= 0; i--) w.u8(((length >>> (7 * i)) & 127) | (i === groups - 1 ? 0 : 128));
  }
  w.u8(END);
  const bytes = w.view();
  w.reset();
  putLittleEndian(w, bytes.length, 4);
  return bytes;
}

function putListpackItem(w: ByteWriter, item: PackedItem): void {
  if (typeof item !== 'object') {
    if (item >= 0 && item < 0x80) return w.u8(Number(item));
    const isShort = item >= -0x8000 && item < 0x8000;
    w.u8(isShort ? 241 : 244);
    return putLittleEndian(w, item, isShort ? 2 : 8);
  }
  if (item.length < 64) w.u8(0x80 | item.length);
  else if (item.length < 4096) w.u16(0xe000 | item.length);
  else {
    w.u8(LISTPACK_STRING_32);
    putLittleEndian(w, item.length, 4);
  }
  w.bytes(item);
}
