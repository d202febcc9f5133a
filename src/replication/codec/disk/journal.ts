/**
 * The file format of the node's write-ahead journal (docs/internals/formats.md). The first sector is the header:
 *
 *   u32 crc | u8 version | 8 bytes salt | u32 sectorBytes | u32 fileBytes
 *
 * Each batch starts at a sector boundary and is padded with zeros to a whole number of sectors:
 *
 *   8 bytes salt | u32 crc | u32 total length | u64 number | u64 last durable batch at the time | change…
 *
 * Each CRC-32 covers the bytes that follow it. The salt is random and never leaves the node, so a client's data can't
 * be mistaken for a batch. A change is a u8 kind followed by its fields:
 *
 *   1 entry       u32 group | u64 index | u64 term | u8 kind | u32 length | data     overwrites the log from that index
 *   2 hard state  u32 group | u64 term | u32 vote | u64 commit
 *   3 clear       u32 group                                                          drops all entries
 *   4 put         u16 length | key | u32 length | value                              a state record (records.ts)
 *   5 delete      u16 length | key
 *   6 encrypted   a record with all of the batch's changes (record-cipher.ts)
 */
import {
  ByteReader,
  ByteWriter,
  equalBytes,
  readU32,
  type BatchNumber,
  type GroupId,
} from '../../../foundation/base/index.js';
import type { Crc32 } from '../../../foundation/ports/index.js';
import type { Entry, EntryKind, HardState } from '../../raft/index.js';
import { ENCRYPTION_OVERHEAD_BYTES, type RecordCipher } from './record-cipher.js';

const VERSION = 1;
export const JOURNAL_SALT_BYTES = 8;
const FILE_HEADER_BYTES = 21;
const CRC_AT = 8;
const LENGTH_AT = 12;
const BATCH_HEADER_BYTES = 32;
const ENTRY_FIELDS_BYTES = 26;

const Change = { entry: 1, hardState: 2, clear: 3, put: 4, delete: 5, encrypted: 6 } as const;

export interface JournalHeader {
  readonly salt: Uint8Array;
  readonly sectorBytes: number;
  readonly fileBytes: number;
}

/** Returns the complete contents of a new journal file. */
export function encodeJournalFile({ salt, sectorBytes, fileBytes }: JournalHeader, crc32: Crc32): Uint8Array {
  const w = new ByteWriter(fileBytes);
  w.u32(0);
  w.u8(VERSION);
  w.bytes(salt);
  w.u32(sectorBytes);
  w.u32(fileBytes);
  w.putU32(0, crc32(w.buffer.subarray(4, FILE_HEADER_BYTES)));
  return w.buffer;
}

/** Returns null if the header is corrupt or doesn't match the file's size. */
export function decodeJournalHeader(file: Uint8Array, crc32: Crc32): JournalHeader | null {
  if (file.length < FILE_HEADER_BYTES) return null;
  const r = new ByteReader(file);
  if (r.u32() !== crc32(file.subarray(4, FILE_HEADER_BYTES)) || r.u8() !== VERSION) return null;
  const header = { salt: r.bytes(JOURNAL_SALT_BYTES), sectorBytes: r.u32(), fileBytes: r.u32() };
  return header.fileBytes === file.length ? header : null;
}

/** Encodes one batch at a time, and can be reused after `reset`. */
export class JournalBatchWriter {
  /** The size of the changes so far. */
  bytes = 0;
  private readonly w = new ByteWriter(64 * 1024);
  private readonly overheadBytes: number;

  /**
   * Once a batch exceeds `bytesMax`, further changes add to `bytes` but aren't encoded, and `finish` must not be
   * called.
   */
  constructor(
    private readonly bytesMax: number,
    private readonly cipher: RecordCipher | null = null,
  ) {
    this.overheadBytes = BATCH_HEADER_BYTES + (cipher === null ? 0 : 1 + ENCRYPTION_OVERHEAD_BYTES);
    this.reset();
  }

  get isTooLarge(): boolean {
    return this.overheadBytes + this.bytes > this.bytesMax;
  }

  reset(): void {
    this.bytes = 0;
    this.w.length = BATCH_HEADER_BYTES;
  }

  entry(group: GroupId, { index, term, kind, data }: Entry): void {
    const { w } = this;
    if (!this.begin(Change.entry, ENTRY_FIELDS_BYTES + data.length)) return;
    w.u32(group);
    w.u64(index);
    w.u64(term);
    w.u8(kind);
    w.u32(data.length);
    w.bytes(data);
  }

  hardState(group: GroupId, { term, vote, commit }: HardState): void {
    const { w } = this;
    if (!this.begin(Change.hardState, 25)) return;
    w.u32(group);
    w.u64(term);
    w.u32(vote);
    w.u64(commit);
  }

  clear(group: GroupId): void {
    if (this.begin(Change.clear, 5)) this.w.u32(group);
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const { w } = this;
    if (!this.begin(Change.put, 7 + key.length + value.length)) return;
    w.u16(key.length);
    w.bytes(key);
    w.u32(value.length);
    w.bytes(value);
  }

  delete(key: Uint8Array): void {
    if (!this.begin(Change.delete, 3 + key.length)) return;
    this.w.u16(key.length);
    this.w.bytes(key);
  }

  /** Returns the batch's size, including its header and padding. */
  paddedBytes(sectorBytes: number): number {
    return Math.ceil((this.overheadBytes + this.bytes) / sectorBytes) * sectorBytes;
  }

  /** Returns the bytes to write, which are valid until the next change. */
  finish(header: JournalHeader, number: BatchNumber, durable: BatchNumber, crc32: Crc32): Uint8Array {
    const { w } = this;
    const length = this.overheadBytes + this.bytes;
    const padded = this.paddedBytes(header.sectorBytes);
    w.reserve(padded - w.length);
    if (this.cipher !== null) {
      const changes = w.buffer.subarray(BATCH_HEADER_BYTES, w.length);
      this.cipher.encrypt(
        contextOf(header, number, durable),
        changes,
        w.buffer.subarray(BATCH_HEADER_BYTES + 1),
      );
      w.buffer[BATCH_HEADER_BYTES] = Change.encrypted;
    }
    w.buffer.fill(0, length, padded);
    w.reset();
    w.bytes(header.salt);
    w.u32(0);
    w.u32(length);
    w.u64(number);
    w.u64(durable);
    w.putU32(CRC_AT, crc32(w.buffer.subarray(LENGTH_AT, length)));
    return w.buffer.subarray(0, padded);
  }

  private begin(change: number, bytes: number): boolean {
    this.bytes += bytes;
    if (this.isTooLarge) return false;
    this.w.u8(change);
    return true;
  }
}

/** A batch with a valid CRC. */
export interface JournalBatch {
  readonly number: BatchNumber;
  /** The last batch that was durable when this one was written. */
  readonly durable: BatchNumber;
  readonly changes: Uint8Array;
}

/** Returns the intact batches with numbers above `after`, in ascending order. There may be gaps. */
export function findJournalBatches(
  file: Uint8Array,
  { salt, sectorBytes }: JournalHeader,
  after: BatchNumber,
  crc32: Crc32,
): JournalBatch[] {
  const batches: JournalBatch[] = [];
  for (let at = sectorBytes; at < file.length; at += sectorBytes) {
    if (!equalBytes(file, salt, at, at + JOURNAL_SALT_BYTES)) continue;
    const end = at + readU32(file, at + LENGTH_AT);
    const number = readU32(file, at + 16) * 2 ** 32 + readU32(file, at + 20);
    if (number <= after || end < at + BATCH_HEADER_BYTES || end > file.length) continue;
    if (crc32(file.subarray(at + LENGTH_AT, end)) !== readU32(file, at + CRC_AT)) continue;
    const durable = new ByteReader(file, at + 24).u64();
    batches.push({ number, durable, changes: file.subarray(at + BATCH_HEADER_BYTES, end) });
  }
  return batches.sort((a, b) => a.number - b.number);
}

/** Returns null if the batch isn't authentic. Like a batch with a wrong CRC, it then counts as missing. */
export function decryptJournalBatch(
  batch: JournalBatch,
  header: JournalHeader,
  cipher: RecordCipher,
): JournalBatch | null {
  if (batch.changes[0] !== Change.encrypted) return cipher.acceptsPlaintext ? batch : null;
  const changes = cipher.decrypt(contextOf(header, batch.number, batch.durable), batch.changes.subarray(1));
  return changes && { ...batch, changes };
}

const context = new ByteWriter(JOURNAL_SALT_BYTES + 16);

/** The result is valid until the next call. */
function contextOf({ salt }: JournalHeader, number: BatchNumber, durable: BatchNumber): Uint8Array {
  context.reset();
  context.bytes(salt);
  context.u64(number);
  context.u64(durable);
  return context.view();
}

/** Receives a batch's changes. Byte arrays are views into the file's contents. */
export interface JournalVisitor {
  entry(group: GroupId, entry: Entry): void;
  hardState(group: GroupId, state: HardState): void;
  clear(group: GroupId): void;
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): void;
}

export function replayJournalBatch({ changes }: JournalBatch, visitor: JournalVisitor): void {
  const r = new ByteReader(changes);
  while (r.remaining > 0) {
    const change = r.u8();
    if (change === Change.entry)
      visitor.entry(r.u32(), {
        index: r.u64(),
        term: r.u64(),
        kind: r.u8() as EntryKind,
        data: r.view(r.u32()),
      });
    else if (change === Change.hardState)
      visitor.hardState(r.u32(), { term: r.u64(), vote: r.u32(), commit: r.u64() });
    else if (change === Change.clear) visitor.clear(r.u32());
    else if (change === Change.put) visitor.put(r.view(r.u16()), r.view(r.u32()));
    else if (change === Change.delete) visitor.delete(r.view(r.u16()));
    else throw new RangeError(`journal: unknown change ${change}`);
  }
}
