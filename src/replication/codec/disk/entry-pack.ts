/**
 * The format of log entries in LevelDB (docs/internals/formats.md). A group's log is divided into numbered runs. A run
 * holds consecutive entries that have the same term. Each run is stored as one or more LevelDB records, called packs:
 *
 *   key    u32 run | u32 group | u64 index of the last entry
 *   value  u32 crc | u64 term | u32 count | (u8 kind | u32 length | data)…
 *
 * The CRC-32 is computed over the rest of the value and then over the key. A large entry gets its own pack, and its
 * data is split into pieces that are stored under the pack's key plus a u16 number starting at 1. This lets the entry
 * be checksummed, written and read over several event loop turns. Concatenating the values gives an ordinary pack.
 */
import {
  allocateBytes,
  APPENDED_ENTRY_BYTES_MAX,
  BUFFERS,
  ByteReader,
  ByteWriter,
  copyBytes,
  equalBytes,
  readU32,
  type GroupId,
  type LogIndex,
  type Term,
} from '../../../foundation/base/index.js';
import type { Crc32, StoreRecord } from '../../../foundation/ports/index.js';
import type { Entry, EntryKind } from '../../raft/index.js';

/** The maximum size of a pack. An entry that doesn't fit in an empty pack counts as large. */
export const PACK_BYTES = 64 * 1024;
/** The bytes that each entry needs in addition to its data. */
export const PACKED_ENTRY_OVERHEAD_BYTES = 5;
const PIECE_BYTES = 256 * 1024;
const KEY_BYTES = 16;
const HEADER_BYTES = 16;
const CRC_BYTES = 4;
const COUNT_AT = 12;

export function packKey(run: number, group: GroupId, lastIndex: LogIndex): Uint8Array {
  const w = new ByteWriter(KEY_BYTES);
  w.u32(run);
  w.u32(group);
  w.u64(lastIndex);
  return w.buffer;
}

/** Returns the run number in a pack's key, or -1 if the key isn't a pack's key. */
export function runOfPackKey(key: Uint8Array): number {
  return key.length === KEY_BYTES ? readU32(key, 0) : -1;
}

/** A pack in memory. */
export class EntryPack {
  count = 0;
  /** The data of a large entry, which is not copied. */
  private large: Uint8Array | null = null;

  /** Overwrites the contents of `w`. */
  constructor(
    readonly firstIndex: LogIndex,
    private readonly term: Term,
    readonly w: ByteWriter,
  ) {
    w.reset();
    w.u32(0);
    w.u64(term);
    w.u32(0);
  }

  get endIndex(): LogIndex {
    return this.firstIndex + this.count;
  }

  /** The size of the pack's entries, including their overhead. */
  get bytes(): number {
    return this.w.length - HEADER_BYTES + (this.large?.length ?? 0);
  }

  hasRoomFor({ data }: Entry): boolean {
    return this.large === null && this.w.length + PACKED_ENTRY_OVERHEAD_BYTES + data.length <= PACK_BYTES;
  }

  /**
   * Adds an entry. The pack must be empty or have space for it. It holds a large entry's buffer until `release`.
   */
  add(entry: Entry): void {
    const isLarge = !this.hasRoomFor(entry);
    this.w.u8(entry.kind);
    this.w.u32(entry.data.length);
    if (isLarge) BUFFERS.hold((this.large = entry.data));
    else this.w.bytes(entry.data);
    this.count++;
  }

  /** The pack must not be used afterward. */
  release(): void {
    if (this.large !== null) BUFFERS.give(this.large);
  }

  /** Returns all entries. They remain valid after the pack's buffer is reused. */
  entries(): Entry[] {
    const { firstIndex, term, count, large, w } = this;
    if (large === null) return readEntries(copyBytes(w.buffer, 0, w.length), firstIndex, term, count);
    BUFFERS.disown(large);
    return [{ index: firstIndex, term, kind: w.buffer[HEADER_BYTES] as EntryKind, data: large }];
  }

  /** Encodes the pack. Any pieces come first, and the pack's own record comes last because its CRC covers them all. */
  *records(run: number, group: GroupId, crc32: Crc32): Generator<StoreRecord> {
    const { w, large } = this;
    const key = packKey(run, group, this.endIndex - 1);
    w.putU32(COUNT_AT, this.count);
    let crc = crc32(w.buffer.subarray(CRC_BYTES, w.length));
    for (let start = 0, number = 1; large !== null && start < large.length; start += PIECE_BYTES, number++) {
      const value = large.subarray(start, start + PIECE_BYTES);
      crc = crc32(value, crc);
      yield { key: Uint8Array.of(...key, number >>> 8, number), value };
    }
    w.putU32(0, crc32(key, crc));
    yield { key, value: w.view() };
  }
}

function readEntries(value: Uint8Array, firstIndex: LogIndex, term: Term, count: number): Entry[] {
  const r = new ByteReader(value, HEADER_BYTES);
  const entries: Entry[] = [];
  for (let index = firstIndex; index < firstIndex + count; index++)
    entries.push({ index, term, kind: r.u8() as EntryKind, data: r.view(r.u32()) });
  return entries;
}

/** A pack that was read from a store. Don't trust its contents until `verify` succeeds. */
export class StoredPack {
  firstIndex: LogIndex = 0;
  endIndex: LogIndex = 0;
  /** The pieces since the last call to `absorb`, and the size of all pieces. */
  private readonly pieces: Uint8Array[] = [];
  private piecesBytes = 0;
  /** The data of a large entry, and how much of it has been absorbed. */
  private large: Uint8Array | null = null;
  private absorbedBytes = 0;
  /** The CRC of the pack's own value and the absorbed pieces. */
  private crc: number | null = null;

  constructor(
    readonly key: Uint8Array,
    private readonly head: Uint8Array,
  ) {}

  /** Adds the store's next record if it is a piece of this pack, and returns whether it was. */
  join({ key, value }: StoreRecord): boolean {
    if (key.length !== KEY_BYTES + 2 || !equalBytes(key, this.key, 0, KEY_BYTES)) return false;
    this.pieces.push(value);
    this.piecesBytes += value.length;
    return true;
  }

  /** Whether more pieces should follow. */
  get lacksPieces(): boolean {
    return this.piecesBytes < this.largeBytes;
  }

  /** The announced size of a large entry, or 0 for any other pack. */
  private get largeBytes(): number {
    const { head } = this;
    if (head.length !== HEADER_BYTES + PACKED_ENTRY_OVERHEAD_BYTES) return 0;
    return Math.min(readU32(head, HEADER_BYTES + 1), APPENDED_ENTRY_BYTES_MAX);
  }

  /** Checksums and copies the pieces so far, so that `verify` has less to do. Returns the CRC up to here. */
  absorb(crc32: Crc32): number {
    let crc = this.crc ?? crc32(this.head.subarray(CRC_BYTES));
    for (const piece of this.pieces.splice(0)) {
      crc = crc32(piece, crc);
      this.large ??= allocateBytes(this.largeBytes);
      // Only a corrupt pack has more data than it announces.
      if (this.absorbedBytes + piece.length <= this.large.length) this.large.set(piece, this.absorbedBytes);
      this.absorbedBytes += piece.length;
    }
    return (this.crc = crc);
  }

  /** Whether this is an intact pack for the group and term. If so, `firstIndex` and `endIndex` are set. */
  verify(group: GroupId, term: Term, crc32: Crc32): boolean {
    const { key, head } = this;
    if (key.length !== KEY_BYTES || head.length < HEADER_BYTES) return false;
    const crc = this.absorb(crc32);
    if (crc32(key, crc) !== readU32(head, 0)) return false;
    this.endIndex = new ByteReader(key, 8).u64() + 1;
    this.firstIndex = this.endIndex - readU32(head, COUNT_AT);
    const hasAllPieces = this.piecesBytes === this.largeBytes;
    return hasAllPieces && readU32(key, 4) === group && new ByteReader(head, CRC_BYTES).u64() === term;
  }

  /** Returns the entries of a verified pack. Their data are views into the bytes that were read. */
  entries(): Entry[] {
    const { head, large, firstIndex, endIndex } = this;
    const term = new ByteReader(head, CRC_BYTES).u64();
    if (large === null) return readEntries(head, firstIndex, term, endIndex - firstIndex);
    return [{ index: firstIndex, term, kind: head[HEADER_BYTES] as EntryKind, data: large }];
  }
}
