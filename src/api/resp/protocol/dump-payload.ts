/**
 * The form in which DUMP gives a value, and RESTORE takes it: that of Redis 7.0's RDB files, version 10.
 *
 *   u8 type (0: string) | string | u16 version | u64 CRC-64 of all before it     numbers of the footer: lowest byte first
 *
 * base/rdb/rdb-strings.ts has the forms of a string.
 */
import { ByteReader, ShortBytesError, type ByteWriter } from '../../../base/index.js';
import {
  MalformedRdb,
  putLength,
  readLength,
  readString,
  STRING_TYPE,
  StringEncoding,
  typeNameOf,
  writeCrc64,
} from '../../../base/rdb/index.js';
import { parseInteger } from './integers.js';

const RDB_VERSION = 10;
const FOOTER_BYTES = 10;
const CRC_BYTES = 8;
/** A longer text is no 32-bit integer. */
const INTEGER_BYTES_MAX = 11;

const BAD_FOOTER = 'ERR DUMP payload version or checksum are wrong';
const BAD_FORMAT = 'ERR Bad data format';

/** Appends the payload for `value[start, end)`. */
export function putDumpPayload(w: ByteWriter, value: Uint8Array, start: number, end: number): void {
  const from = w.length;
  w.u8(STRING_TYPE);
  if (!putAsInteger(w, value, start, end)) {
    putLength(w, end - start);
    w.bytes(value, start, end);
  }
  w.u8(RDB_VERSION);
  w.u8(0);
  w.reserve(CRC_BYTES);
  writeCrc64(w.buffer, from, w.length, w.buffer, w.length);
  w.length += CRC_BYTES;
}

function putAsInteger(w: ByteWriter, value: Uint8Array, start: number, end: number): boolean {
  const number = end - start > INTEGER_BYTES_MAX ? NaN : parseInteger(value, start, end);
  if (number !== (number | 0)) return false;
  const bytes = number === (number << 24) >> 24 ? 1 : number === (number << 16) >> 16 ? 2 : 4;
  w.u8(bytes === 1 ? StringEncoding.int8 : bytes === 2 ? StringEncoding.int16 : StringEncoding.int32);
  for (let i = 0; i < bytes; i++) w.u8((number >>> (8 * i)) & 0xff);
  return true;
}

/** The length that a compressed payload claims for its value; 0 for any other payload. */
export function expandedLengthOf(bytes: Uint8Array, start: number, end: number): number {
  const reader = new ByteReader(bytes, start, end);
  try {
    if (reader.u8() !== STRING_TYPE || reader.u8() !== StringEncoding.lzf) return 0;
    readLength(reader);
    return readLength(reader);
  } catch (error) {
    if (error instanceof ShortBytesError || error instanceof MalformedRdb) return 0;
    throw error;
  }
}

/**
 * The value in the payload `bytes[start, end)`; or the text of an error. Nothing longer than `valueBytesMax` is
 * decompressed.
 */
export function readDumpPayload(
  bytes: Uint8Array,
  start: number,
  end: number,
  valueBytesMax: number,
): Uint8Array | string {
  if (end - start < FOOTER_BYTES) return BAD_FOOTER;
  const footerAt = end - FOOTER_BYTES;
  const expected = new Uint8Array(CRC_BYTES);
  writeCrc64(bytes, start, end - CRC_BYTES, expected, 0);
  const isSame = expected.every((byte, i) => byte === bytes[end - CRC_BYTES + i]);
  // Any version is accepted: strings are the same in all of them, and an unknown encoding is rejected below.
  if (!isSame) return BAD_FOOTER;
  if (footerAt === start) return BAD_FORMAT;
  const type = bytes[start] as number;
  const otherType = typeNameOf(type);
  if (otherType !== undefined) return `ERR the payload is a ${otherType}, which Quorate does not serve yet`;
  if (type !== STRING_TYPE) return BAD_FORMAT;
  try {
    return (
      readString(new ByteReader(bytes, start + 1, footerAt), valueBytesMax) ??
      `ERR value is longer than ${valueBytesMax} bytes`
    );
  } catch (error) {
    if (error instanceof ShortBytesError || error instanceof MalformedRdb) return BAD_FORMAT;
    throw error;
  }
}
