/**
 * Records of the node's ordered store. docs/formats.md has them as tables.
 *
 *   key    u32 group | u8 kind | u64 index          (a node value: u32 group | u8 kind | name)
 *   value  u8 version | u32 crc | fields
 *
 * The CRC-32 covers the fields and then the key, so a record under a wrong key is detected like one with a flipped bit.
 *
 * Every batch of records contains a batch number, one higher than the last. A gap shows that the store has lost a batch.
 * The low mark is the number from which on there must be no gap (storage/log/watermark.ts).
 *
 * Kinds are ordered so that a scan reads the records that describe a group before its entries, and the low mark before
 * the batch numbers. Numbers of kinds must never be reused.
 */
import {
  ByteReader,
  ByteWriter,
  concatBytes,
  equalBytes,
  readU32,
  type BatchNumber,
  type GroupId,
  type LogIndex,
  type ReplicaId,
  type Term,
} from '../../base/index.js';
import type { Crc32, StoreRecord } from '../../ports/index.js';
import type { Configuration, Entry, EntryKind, HardState } from '../../raft/index.js';
import { putConfiguration, readConfiguration } from '../configuration.js';
import { expectEnd, putId, putSafe, resetWriter } from '../malformed.js';

export const RECORD_VERSION = 1;
/** The node's own records have this group number, which no group has. It is the last one in the order of keys. */
export const NODE_GROUP: GroupId = 0xffffffff;

export const RecordKind = {
  replica: 1,
  hardState: 2,
  configuration: 3,
  truncation: 4,
  checkpoint: 5,
  tombstone: 6,
  suspect: 7,
  entry: 16,
  nodeValue: 32,
  lowMark: 33,
  batchNumber: 48,
} as const;
export type RecordKind = (typeof RecordKind)[keyof typeof RecordKind];

export const KEY_BYTES = 13;
/** Length of version and CRC, which come before the fields. */
export const VALUE_HEADER_BYTES = 5;
/** Offset of an entry's data, after term and kind. */
const ENTRY_DATA_OFFSET = VALUE_HEADER_BYTES + 9;
/** Offset of a node value's name in its key. */
const NAME_OFFSET = 5;
/** Bytes of an entry's record without its data: key, header, term, kind. */
export const ENTRY_RECORD_OVERHEAD_BYTES = KEY_BYTES + ENTRY_DATA_OFFSET;
const NAME_BYTES_MAX = 255;

/** A decoded key. */
export interface RecordKey {
  group: GroupId;
  kind: number;
  index: number;
}

export interface CheckpointFields {
  readonly index: LogIndex;
  readonly term: Term;
  readonly file: string;
}

/**
 * Encodes one record at a time into a reused buffer. After a call `key` and `value` are views of it, valid until the
 * next call. In the buffer the key follows the value, so that the CRC covers one range of bytes.
 */
export class RecordWriter {
  key: Uint8Array = new Uint8Array(0);
  value: Uint8Array = new Uint8Array(0);
  private readonly w = new ByteWriter(4096);

  constructor(private readonly crc32: Crc32) {}

  /** Encodes only `key`, for a delete. */
  keyOf(group: GroupId, kind: RecordKind, index: number): void {
    resetWriter(this.w);
    this.putKey(group, kind, index);
    this.key = this.w.view();
  }

  entry(group: GroupId, entry: Entry): void {
    this.begin();
    putSafe(this.w, entry.term);
    this.w.u8(entry.kind);
    this.w.bytes(entry.data);
    this.end(group, RecordKind.entry, entry.index);
  }

  replica(group: GroupId, replica: ReplicaId): void {
    this.idRecord(group, RecordKind.replica, replica);
  }

  tombstone(group: GroupId, replica: ReplicaId): void {
    this.idRecord(group, RecordKind.tombstone, replica);
  }

  hardState(group: GroupId, state: HardState): void {
    this.begin();
    putSafe(this.w, state.term);
    putId(this.w, state.vote);
    putSafe(this.w, state.commit);
    this.end(group, RecordKind.hardState, 0);
  }

  configuration(group: GroupId, index: LogIndex, configuration: Configuration): void {
    this.begin();
    putSafe(this.w, index);
    putConfiguration(this.w, configuration);
    this.end(group, RecordKind.configuration, 0);
  }

  truncation(group: GroupId, index: LogIndex, term: Term): void {
    this.begin();
    putSafe(this.w, index);
    putSafe(this.w, term);
    this.end(group, RecordKind.truncation, 0);
  }

  /** `slot` is 0 or 1: a new checkpoint overwrites the older one. */
  checkpoint(group: GroupId, slot: number, checkpoint: CheckpointFields): void {
    this.begin();
    putSafe(this.w, checkpoint.index);
    putSafe(this.w, checkpoint.term);
    this.w.string16(checkpoint.file);
    this.end(group, RecordKind.checkpoint, slot);
  }

  suspect(group: GroupId, reason: string): void {
    this.begin();
    this.w.string16(reason);
    this.end(group, RecordKind.suspect, 0);
  }

  nodeValue(name: string, bytes: Uint8Array): void {
    this.begin();
    this.w.bytes(bytes);
    const nameStart = this.w.length;
    this.w.u32(NODE_GROUP);
    this.w.u8(RecordKind.nodeValue);
    this.w.utf8(name);
    const nameBytes = this.w.length - nameStart - NAME_OFFSET;
    if (nameBytes < 1 || nameBytes > NAME_BYTES_MAX) {
      throw new RangeError(`node value name of ${nameBytes} bytes: 1 to ${NAME_BYTES_MAX} are possible`);
    }
    this.seal(nameStart);
  }

  lowMark(batch: BatchNumber): void {
    this.begin();
    putSafe(this.w, batch);
    this.end(NODE_GROUP, RecordKind.lowMark, 0);
  }

  batchNumber(batch: BatchNumber): void {
    this.begin();
    this.end(NODE_GROUP, RecordKind.batchNumber, batch);
  }

  private idRecord(group: GroupId, kind: RecordKind, replica: ReplicaId): void {
    this.begin();
    putId(this.w, replica);
    this.end(group, kind, 0);
  }

  private begin(): void {
    resetWriter(this.w);
    this.w.u8(RECORD_VERSION);
    this.w.u32(0);
  }

  private end(group: GroupId, kind: RecordKind, index: number): void {
    const valueBytes = this.w.length;
    this.putKey(group, kind, index);
    this.seal(valueBytes);
  }

  private putKey(group: GroupId, kind: RecordKind, index: number): void {
    putId(this.w, group);
    this.w.u8(kind);
    putSafe(this.w, index);
  }

  private seal(valueBytes: number): void {
    const w = this.w;
    const crc = this.crc32(w.buffer.subarray(VALUE_HEADER_BYTES, w.length));
    w.putU32(1, crc);
    this.value = w.buffer.subarray(0, valueBytes);
    this.key = w.buffer.subarray(valueBytes, w.length);
  }
}

/** Encodes a key as a copy, for the bounds of a scan. */
export function recordKey(group: GroupId, kind: number, index: number): Uint8Array {
  const w = new ByteWriter(KEY_BYTES);
  putId(w, group);
  w.u8(kind);
  putSafe(w, index);
  return w.take();
}

/** Decodes a key; returns false for one that no version writes. */
export function readRecordKey(key: Uint8Array, into: RecordKey): boolean {
  if (key.length < 6) return false;
  into.group = readU32(key, 0);
  into.kind = key[4] as number;
  into.index = 0;
  if (into.group === NODE_GROUP && into.kind === RecordKind.nodeValue) return true;
  if (key.length !== KEY_BYTES) return false;
  const high = readU32(key, 5);
  if (high > 0x1fffff) return false;
  into.index = high * 4294967296 + readU32(key, 9);
  return true;
}

/** Decodes values. Every method returns null for a damaged record (version, CRC or layout). */
export class RecordReader {
  private readonly r = new ByteReader(new Uint8Array(0));

  constructor(private readonly crc32: Crc32) {}

  /** Whether version and CRC are right. */
  isWhole(key: Uint8Array, value: Uint8Array): boolean {
    if (value.length < VALUE_HEADER_BYTES || value[0] !== RECORD_VERSION) return false;
    return this.crc32(key, this.crc32(value.subarray(VALUE_HEADER_BYTES))) === readU32(value, 1);
  }

  /** The data is a view of `value`. */
  entry(key: Uint8Array, value: Uint8Array, index: LogIndex): Entry | null {
    if (value.length < ENTRY_DATA_OFFSET || !this.isWhole(key, value)) return null;
    const term = readU32(value, VALUE_HEADER_BYTES) * 4294967296 + readU32(value, VALUE_HEADER_BYTES + 4);
    const kind = value[ENTRY_DATA_OFFSET - 1] as number;
    if (!Number.isSafeInteger(term) || kind > 2) return null;
    return { index, term, kind: kind as EntryKind, data: value.subarray(ENTRY_DATA_OFFSET) };
  }

  replica(key: Uint8Array, value: Uint8Array): ReplicaId | null {
    return this.decode(key, value, (r) => r.u32());
  }

  tombstone(key: Uint8Array, value: Uint8Array): ReplicaId | null {
    return this.decode(key, value, (r) => r.u32());
  }

  hardState(key: Uint8Array, value: Uint8Array): HardState | null {
    return this.decode(key, value, (r) => ({ term: r.u64(), vote: r.u32(), commit: r.u64() }));
  }

  configuration(
    key: Uint8Array,
    value: Uint8Array,
  ): { index: LogIndex; configuration: Configuration } | null {
    return this.decode(key, value, (r) => ({ index: r.u64(), configuration: readConfiguration(r) }));
  }

  truncation(key: Uint8Array, value: Uint8Array): { index: LogIndex; term: Term } | null {
    return this.decode(key, value, (r) => ({ index: r.u64(), term: r.u64() }));
  }

  checkpoint(key: Uint8Array, value: Uint8Array): CheckpointFields | null {
    return this.decode(key, value, (r) => ({ index: r.u64(), term: r.u64(), file: r.string16() }));
  }

  suspect(key: Uint8Array, value: Uint8Array): string | null {
    return this.decode(key, value, (r) => r.string16());
  }

  lowMark(key: Uint8Array, value: Uint8Array): BatchNumber | null {
    return this.decode(key, value, (r) => r.u64());
  }

  nodeValue(key: Uint8Array, value: Uint8Array): { name: string; bytes: Uint8Array } | null {
    return this.decode(key, value, (r) => ({
      name: new ByteReader(key, NAME_OFFSET).utf8(key.length - NAME_OFFSET),
      bytes: r.bytes(r.remaining),
    }));
  }

  private decode<T>(key: Uint8Array, value: Uint8Array, parse: (r: ByteReader) => T): T | null {
    if (!this.isWhole(key, value)) return null;
    const r = this.r.reset(value, VALUE_HEADER_BYTES);
    try {
      const fields = parse(r);
      expectEnd(r, 'record');
      return fields;
    } catch {
      return null; // treated like a wrong CRC
    }
  }
}

// ---- entry pieces -----------------------------------------------------------------------------------------------
//
// A large log entry as several records (docs/formats.md), so that it can be checksummed and handed to the store a piece at a
// time. The entry's own record has no data, and the pieces follow it in the order of keys:
//
//   key of the entry               u8 version | u32 crc | u64 term | u8 kind
//   key of the entry | u16 1       the first ENTRY_PIECE_BYTES of the data
//   key of the entry | u16 2       …
//
// The values, joined, are the value of an ordinary entry record. So its CRC finds a piece that is damaged, missing
// or out of place.

/** Readers accept pieces of any size. */
export const ENTRY_PIECE_BYTES = 256 * 1024;
const PIECE_KEY_BYTES = KEY_BYTES + 2;

/** Encodes one entry as records: first its pieces, and last its own record, which needs the CRC of them all. */
export class EntryPieces {
  readonly key: Uint8Array;
  readonly pieceKeys: readonly Uint8Array[];
  private readonly header = new ByteWriter(16);
  private crc: number;
  private encodedCount = 0;

  constructor(
    group: GroupId,
    readonly entry: Entry,
    private readonly crc32: Crc32,
    private readonly pieceBytes = ENTRY_PIECE_BYTES,
  ) {
    this.key = recordKey(group, RecordKind.entry, entry.index);
    const length = Math.ceil(entry.data.length / pieceBytes);
    this.pieceKeys = Array.from({ length }, (_, i) => pieceKey(this.key, i + 1));
    this.header.u8(RECORD_VERSION);
    this.header.u32(0);
    putSafe(this.header, entry.term);
    this.header.u8(entry.kind);
    this.crc = crc32(this.header.view().subarray(VALUE_HEADER_BYTES));
  }

  get hasNext(): boolean {
    return this.encodedCount <= this.pieceKeys.length;
  }

  /** The value of a piece is a view of the entry's data. */
  next(): StoreRecord {
    const key = this.pieceKeys[this.encodedCount];
    const start = this.encodedCount++ * this.pieceBytes;
    if (key === undefined) {
      this.header.putU32(1, this.crc32(this.key, this.crc));
      return { key: this.key, value: this.header.view() };
    }
    const value = this.entry.data.subarray(start, start + this.pieceBytes);
    this.crc = this.crc32(value, this.crc);
    return { key, value };
  }
}

function pieceKey(entryKey: Uint8Array, number: number): Uint8Array {
  const w = new ByteWriter(PIECE_KEY_BYTES);
  w.bytes(entryKey);
  w.u16(number);
  return w.take();
}

/** `pieceKeys` are the keys of the pieces that went into the value; most records have none. */
export type JoinedRecordVisitor = (
  key: Uint8Array,
  value: Uint8Array,
  pieceKeys: readonly Uint8Array[],
) => void;

/**
 * Takes records in the order of their keys, and passes them on with the pieces of each entry joined. Pieces without their
 * entry's record are passed on under its key, too, where they are a damaged record.
 */
export class PieceJoiner {
  private key: Uint8Array | null = null;
  private values: Uint8Array[] = [];
  private pieceKeys: Uint8Array[] = [];

  constructor(private readonly visit: JoinedRecordVisitor) {}

  push({ key, value }: StoreRecord): void {
    // The key of a node value has any length.
    const isPiece = key.length === PIECE_KEY_BYTES && readU32(key, 0) !== NODE_GROUP;
    const entryKey = isPiece ? key.subarray(0, KEY_BYTES) : key;
    if (!isPiece || this.key === null || !equalBytes(this.key, entryKey)) this.end();
    this.key = entryKey;
    this.values.push(value);
    if (isPiece) this.pieceKeys.push(key);
  }

  /** Passes on the last record. */
  end(): void {
    const { key, values, pieceKeys } = this;
    if (key === null) return;
    this.key = null;
    this.values = [];
    this.pieceKeys = [];
    this.visit(key, values.length === 1 ? (values[0] as Uint8Array) : concatBytes(values), pieceKeys);
  }
}
