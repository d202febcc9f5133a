/**
 * Records of log entries, as backups store them, and of keys, as a restore sends them to a shard:
 *
 *   entry   u64 index | u64 term | u32 length | data
 *   key     u8 kind | u8 database | u64 milliseconds | u16 key length | u32 value length | key | value
 *
 * An entry that isn't for the state machine has no data. With the top bit of a key's kind set, the value is a piece of a collection
 * (base/elements.ts).
 */
import { ByteReader, ShortBytesError, type ByteWriter, type LogIndex, type Term } from '../base/index.js';

/** Length of an entry's record without its data. */
export const ENTRY_RECORD_HEAD_BYTES = 20;

/** The data from `end` on is left for the caller to add. */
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
  /** The milliseconds are the time at which the key expires; 0: never. */
  put: 1,
  /** The milliseconds are the key's time to live. */
  putWithTtl: 2,
} as const;
export type KeyRecordKind = (typeof KeyRecordKind)[keyof typeof KeyRecordKind];

const IS_PIECE = 0x80;

/** Length of a record without its key and value. */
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
  w.u8(value.isPiece === true ? kind | IS_PIECE : kind);
  w.u8(database);
  w.u64(ms);
  w.u16(key.keyEnd - key.keyStart);
  w.u32(value.valueEnd - value.valueStart);
  w.bytes(key.keyBytes, key.keyStart, key.keyEnd);
  w.bytes(value.valueBytes, value.valueStart, value.valueEnd);
}

/** Iterates over records. `next` fills the fields; key and value are views of the bytes. */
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
  private readonly reader: ByteReader;

  constructor(bytes: Uint8Array) {
    this.reader = new ByteReader(bytes);
    this.keyBytes = this.valueBytes = bytes;
  }

  /** False at the end. Throws `ShortBytesError` for bytes that are no record. */
  next(): boolean {
    const { reader } = this;
    if (reader.remaining === 0) return false;
    const first = reader.u8();
    const kind = first & ~IS_PIECE;
    this.isPiece = kind !== first;
    if (kind < KeyRecordKind.put || kind > KeyRecordKind.putWithTtl)
      throw new ShortBytesError(`a record of kind ${kind}`);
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
