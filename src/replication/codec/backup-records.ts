/**
 * The record formats for log entries in a backup, and for the keys that a restore sends to a shard:
 *
 *   entry   u64 index | u64 term | u32 length | data
 *   key     u8 kind | u8 database | u64 milliseconds | u16 key length | u32 value length | key | value
 *
 * Raft's own entries, such as membership changes, are stored without data. If the top bit of a key's kind is set, the
 * value is one piece of a collection (foundation/base/elements.ts). If the next bit is set, it is a compressed string,
 * which only a cluster at version 8 is sent.
 */
import {
  ByteReader,
  ShortBytesError,
  type ByteWriter,
  type LogIndex,
  type Term,
} from '../../foundation/base/index.js';
import { decompressInto, plainLengthAt } from '../../foundation/base/compression/index.js';

/** The length of an entry record without its data. */
export const ENTRY_RECORD_HEAD_BYTES = 20;

/** Writes an entry record, but only the first `end` bytes of its data. The caller must append the rest. */
export function putEntryRecord(
  w: ByteWriter,
  index: LogIndex,
  term: Term,
  data: Uint8Array,
  end = data.length,
): void {
  w.u64(index);
  w.u64(term);
  w.u32(data.length);
  w.bytes(data, 0, end);
}

/** @throws ShortBytesError */
export function readEntryRecordHead(head: Uint8Array): { index: LogIndex; term: Term; length: number } {
  const r = new ByteReader(head);
  return { index: r.u64(), term: r.u64(), length: r.u32() };
}

export const KeyRecordKind = {
  /** The milliseconds field is the key's absolute expiration time, or 0 if it never expires. */
  put: 1,
  /** The milliseconds field is the key's TTL. */
  putWithTtl: 2,
} as const;
export type KeyRecordKind = (typeof KeyRecordKind)[keyof typeof KeyRecordKind];

const IS_PIECE = 0x80;
const IS_COMPRESSED = 0x40;

/** The length of a key record without its key and value. */
export const KEY_RECORD_HEAD_BYTES = 16;

/** The key is `keyBytes[keyStart, keyEnd)`. */
export interface KeyView {
  readonly keyBytes: Uint8Array;
  readonly keyStart: number;
  readonly keyEnd: number;
}

export interface ValueView {
  readonly valueBytes: Uint8Array;
  readonly valueStart: number;
  readonly valueEnd: number;
  readonly isPiece?: boolean;
  /** Whether the bytes have the form of foundation/base/compression/compressed-string.ts. */
  readonly isCompressed?: boolean;
}

/** The length that clients see. */
export function plainLengthOfValue({ valueBytes, valueStart, valueEnd, isCompressed }: ValueView): number {
  return isCompressed === true ? plainLengthAt(valueBytes, valueStart) : valueEnd - valueStart;
}

/** The bytes that clients see. */
export function plainBytesOfValue(value: ValueView): Uint8Array {
  const { valueBytes, valueStart, valueEnd } = value;
  return value.isCompressed === true
    ? decompressInto(new Uint8Array(plainLengthOfValue(value)), valueBytes, valueStart)
    : valueBytes.subarray(valueStart, valueEnd);
}

export function viewOfValue(bytes: Uint8Array, isCompressed = false): ValueView {
  return { valueBytes: bytes, valueStart: 0, valueEnd: bytes.length, isCompressed };
}

export function viewOfPiece(piece: Uint8Array): ValueView {
  return { valueBytes: piece, valueStart: 0, valueEnd: piece.length, isPiece: true };
}

export function putKeyRecord(
  w: ByteWriter,
  kind: KeyRecordKind,
  database: number,
  ms: number,
  key: KeyView,
  value: ValueView,
): void {
  w.u8(kind | (value.isPiece === true ? IS_PIECE : 0) | (value.isCompressed === true ? IS_COMPRESSED : 0));
  w.u8(database);
  w.u64(ms);
  w.u16(key.keyEnd - key.keyStart);
  w.u32(value.valueEnd - value.valueStart);
  w.bytes(key.keyBytes, key.keyStart, key.keyEnd);
  w.bytes(value.valueBytes, value.valueStart, value.valueEnd);
}

/** Iterates over key records. `next` fills in the fields. The key and value are views into the input. */
export class KeyRecordReader implements KeyView, ValueView {
  kind: KeyRecordKind = KeyRecordKind.put;
  database = 0;
  ms = 0;
  readonly keyBytes: Uint8Array;
  keyStart = 0;
  keyEnd = 0;
  readonly valueBytes: Uint8Array;
  valueStart = 0;
  valueEnd = 0;
  isPiece = false;
  isCompressed = false;
  private readonly reader: ByteReader;

  constructor(bytes: Uint8Array) {
    this.reader = new ByteReader(bytes);
    this.keyBytes = this.valueBytes = bytes;
  }

  /** Advances to the next record, or returns false at the end. Throws `ShortBytesError` if the record is invalid. */
  next(): boolean {
    const { reader } = this;
    if (reader.remaining === 0) return false;
    const first = reader.u8();
    this.isPiece = (first & IS_PIECE) !== 0;
    const kind = first & ~(this.isPiece ? IS_PIECE : IS_COMPRESSED);
    this.isCompressed = !this.isPiece && kind !== first;
    if (kind < KeyRecordKind.put || kind > KeyRecordKind.putWithTtl)
      throw new ShortBytesError(`unknown record kind ${kind}`);
    this.kind = kind as KeyRecordKind;
    this.database = reader.u8();
    this.ms = reader.u64();
    const keyLength = reader.u16();
    const valueLength = reader.u32();
    this.keyStart = reader.position;
    this.keyEnd = this.valueStart = this.keyStart + keyLength;
    reader.skip(keyLength + valueLength);
    this.valueEnd = reader.position;
    return true;
  }
}
