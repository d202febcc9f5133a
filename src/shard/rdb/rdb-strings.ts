/**
 * Lengths and strings, the primitives of RDB.
 *
 *   length: 00llllll                              6 bits
 *           01llllll llllllll                     14 bits
 *           10000000 u32, 10000001 u64
 *   string: length | bytes
 *           11000000 i8, 11000001 i16, 11000010 i32   a decimal string, stored as a little-endian integer
 *           11000011                              compressed length | length | bytes (lzf.ts)
 *
 * The readers throw `ShortBytesError` if the input is incomplete, and `MalformedRdb` if it is invalid.
 */
import { encodeUtf8, type ByteReader, type ByteWriter } from '../../foundation/base/index.js';
import { decompressLzf } from './lzf.js';

const SIX_BITS = 64;
const FOURTEEN_BITS = 16_384;
const U32_LENGTH = 0x80;
const U64_LENGTH = 0x81;
export const StringEncoding = { int8: 0xc0, int16: 0xc1, int32: 0xc2, lzf: 0xc3 } as const;

export class MalformedRdb extends Error {
  override readonly name = 'MalformedRdb';
}

export function putLength(w: ByteWriter, length: number): void {
  if (length < SIX_BITS) return w.u8(length);
  if (length < FOURTEEN_BITS) return w.u16(0x4000 | length);
  w.u8(U32_LENGTH);
  w.u32(length);
}

/** Writes any 64-bit value as a length. A negative number is written in two's complement. */
export function putExactLength(w: ByteWriter, number: bigint): void {
  if (number >= 0 && number < 2 ** 32) return putLength(w, Number(number));
  w.u8(U64_LENGTH);
  w.i64(number);
}

/** Writes a length of 0 that can be changed later, and returns the position for `putU32`. */
export function beginCount(w: ByteWriter): number {
  w.u8(U32_LENGTH);
  w.u32(0);
  return w.length - 4;
}

export function putString(w: ByteWriter, string: Uint8Array): void {
  putLength(w, string.length);
  w.bytes(string);
}

export function putLittleEndian(w: ByteWriter, number: number | bigint, byteCount: number): void {
  for (let rest = BigInt(number), left = byteCount; left > 0; left--, rest >>= 8n) w.u8(Number(rest & 255n));
}

export function readExactLength(reader: ByteReader): bigint {
  if (reader.u8() === U64_LENGTH) return BigInt.asUintN(64, reader.i64());
  reader.position--;
  return BigInt(readLength(reader));
}

/**
 * Reads a signed little-endian integer of 1 to 4 bytes or 8 bytes. Returns a bigint only if it isn't a safe integer.
 */
export function readSigned(reader: ByteReader, byteCount: number): number | bigint {
  const unused = 32 - 8 * byteCount;
  if (unused >= 0) return (readLittleEndian(reader, byteCount) << unused) >> unused;
  const [low, high] = [readLittleEndian(reader, 4), readLittleEndian(reader, 4) | 0];
  const number = high * 2 ** 32 + low;
  return Number.isSafeInteger(number) ? number : (BigInt(high) << 32n) + BigInt(low);
}

/** Reads a length. Values above 2^53 are rounded, but only IDs get that large. */
export function readLength(reader: ByteReader): number {
  const first = reader.u8();
  if (first < SIX_BITS) return first;
  if (first < U32_LENGTH) return ((first & 0x3f) << 8) | reader.u8();
  if (first === U32_LENGTH) return reader.u32();
  if (first === U64_LENGTH) return reader.u32() * 2 ** 32 + reader.u32();
  throw new MalformedRdb(`a length starts with the invalid byte ${first}`);
}

/** Reads an unsigned little-endian integer of `byteCount` bytes. */
export function readLittleEndian(reader: ByteReader, byteCount: number): number {
  let number = 0;
  for (let i = 0; i < byteCount; i++) number += reader.u8() * 256 ** i;
  return number;
}

/** The result may be a view of the reader's bytes. Returns null, and reads nothing, if the string is longer than `bytesMax`. */
export function readString(reader: ByteReader, bytesMax: number): Uint8Array | null {
  const start = reader.position;
  const first = reader.u8();
  const integerBytes = integerBytesOf(first);
  if (integerBytes > 0) return encodeUtf8(String(readSigned(reader, integerBytes)));
  const isCompressed = first === StringEncoding.lzf;
  if (!isCompressed) reader.position = start;
  const storedLength = readLength(reader);
  const length = isCompressed ? readLength(reader) : storedLength;
  if (length > bytesMax) {
    reader.position = start;
    return null;
  }
  // Even in the worst case, LZF's output is at most twice as long as the uncompressed string.
  if (storedLength > 2 * length) throw new MalformedRdb('a compressed string has an impossible length');
  const at = reader.position;
  reader.skip(storedLength);
  if (!isCompressed) return reader.buffer.subarray(at, reader.position);
  const plain = decompressLzf(reader.buffer, at, reader.position, length);
  if (plain === null) throw new MalformedRdb('a compressed string is corrupt');
  return plain;
}

/** Reads a string's header, and returns the number of bytes that follow it. */
export function readStringHead(reader: ByteReader): number {
  const first = reader.u8();
  const integerBytes = integerBytesOf(first);
  if (integerBytes > 0) return integerBytes;
  if (first !== StringEncoding.lzf) reader.position--;
  const storedLength = readLength(reader);
  if (first === StringEncoding.lzf) readLength(reader);
  return storedLength;
}

function integerBytesOf(first: number): number {
  return first >= StringEncoding.int8 && first <= StringEncoding.int32
    ? 1 << (first - StringEncoding.int8)
    : 0;
}
