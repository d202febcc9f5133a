/**
 * A large log entry as several records (docs/formats.md), so that it can be checksummed and handed to the store a piece at a
 * time. The entry's own record has no data, and the pieces follow it in the order of keys:
 *
 *   key of the entry               u8 version | u32 crc | u64 term | u8 kind
 *   key of the entry | u16 1       the first ENTRY_PIECE_BYTES of the data
 *   key of the entry | u16 2       …
 *
 * The values, joined, are the value of an ordinary entry record (records.ts). So its CRC finds a piece that is damaged, missing
 * or out of place.
 */
import { ByteWriter, concatBytes, equalBytes, readU32, type GroupId } from '../../base/index.js';
import type { Crc32, StoreRecord } from '../../ports/index.js';
import type { Entry } from '../../raft/index.js';
import { putSafe } from '../malformed.js';
import {
  KEY_BYTES,
  NODE_GROUP,
  RECORD_VERSION,
  RecordKind,
  recordKey,
  VALUE_HEADER_BYTES,
} from './records.js';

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
