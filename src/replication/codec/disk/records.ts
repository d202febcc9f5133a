/**
 * The format of the state records, which hold everything that the Raft log's storage keeps besides the entries, such as
 * terms, votes and configurations. See the tables in docs/internals/formats.md.
 *
 *   key    u32 group | u8 kind | u64 index          (for a node value: u32 group | u8 kind | name)
 *   value  u8 version | u32 crc | fields
 *
 * The CRC-32 is computed over the fields and then the key, so a record under the wrong key is detected just like a
 * flipped bit. Kind numbers must never be reused.
 */
import {
  ByteReader,
  ByteWriter,
  readU32,
  type BatchNumber,
  type GroupId,
  type LogIndex,
  type ReplicaId,
  type Term,
} from '../../../foundation/base/index.js';
import type { Crc32 } from '../../../foundation/ports/index.js';
import type { Configuration, HardState } from '../../raft/index.js';
import { putConfiguration, readConfiguration } from '../configuration.js';
import { expectEnd, putId, putSafe, resetWriter } from '../malformed.js';

const RECORD_VERSION = 1;
/** The reserved group number for node-level records. It sorts after all real groups. */
export const NODE_GROUP: GroupId = 0xffffffff;

export const RecordKind = {
  replica: 1,
  hardState: 2,
  configuration: 3,
  truncation: 4,
  checkpoint: 5,
  tombstone: 6,
  suspect: 7,
  promise: 8,
  run: 17,
  nodeValue: 32,
  drainMark: 34,
} as const;
export type RecordKind = (typeof RecordKind)[keyof typeof RecordKind];

const KEY_BYTES = 13;
/** The length of the version and CRC that precede the fields. */
const VALUE_HEADER_BYTES = 5;
/** The offset of a node value's name within its key. */
const NAME_OFFSET = 5;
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
 * Describes a run and where it is stored. A run is a sequence of consecutive entries with the same term. The
 * record's key has the run's first index.
 */
export interface RunFields {
  readonly count: number;
  readonly term: Term;
  readonly bytes: number;
  readonly generation: number;
  /** Identifies the run within `generation`. A generation is a LevelDB database that holds log entries. */
  readonly number: number;
}

/** The record that is written each time batches are moved ("drained") from the journal into LevelDB. */
export interface DrainMark {
  /** The last batch whose changes are included in the state records. */
  readonly batch: BatchNumber;
  /** The sum of `recordDigest` over all other records, modulo 2^32. */
  readonly checksum: number;
}

/**
 * Encodes one record at a time into a reused buffer. After each call, `key` and `value` are views into that buffer, and
 * are valid until the next call. The key is placed after the value so that the CRC covers one contiguous range.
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

  run(group: GroupId, firstIndex: LogIndex, run: RunFields): void {
    this.begin();
    this.w.u32(run.count);
    putSafe(this.w, run.term);
    putSafe(this.w, run.bytes);
    putId(this.w, run.generation);
    putId(this.w, run.number);
    this.end(group, RecordKind.run, firstIndex);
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

  /** `slot` is 0 or 1. A new checkpoint overwrites the older of the two. */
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

  promise(group: GroupId, durationMs: number): void {
    this.begin();
    this.w.u32(durationMs);
    this.end(group, RecordKind.promise, 0);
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
      throw new RangeError(`a node value name must have 1 to ${NAME_BYTES_MAX} bytes, got ${nameBytes}`);
    }
    this.seal(nameStart);
  }

  drainMark({ batch, checksum }: DrainMark): void {
    this.begin();
    putSafe(this.w, batch);
    this.w.u32(checksum);
    this.end(NODE_GROUP, RecordKind.drainMark, 0);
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

/**
 * Returns a record's contribution to `DrainMark.checksum`. It uses the CRC that is stored in the value rather than the
 * fields themselves. Corrupt fields therefore fail only their own record's CRC check, and don't change the checksum of
 * all records. A corrupt key does change the checksum, because the record is then missing under its real key.
 */
export function recordDigest(key: Uint8Array, value: Uint8Array, crc32: Crc32): number {
  return (crc32(key) + (value.length < VALUE_HEADER_BYTES ? 0 : readU32(value, 1))) >>> 0;
}

/** Encodes a key into a new buffer. */
export function recordKey(group: GroupId, kind: number, index: number): Uint8Array {
  const w = new ByteWriter(KEY_BYTES);
  putId(w, group);
  w.u8(kind);
  putSafe(w, index);
  return w.take();
}

/** Decodes a key. Returns false if no version of Quorate writes such a key. */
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

/** Decodes record values. Every method returns null for a corrupt record (bad version, CRC or layout). */
export class RecordReader {
  private readonly r = new ByteReader(new Uint8Array(0));

  constructor(private readonly crc32: Crc32) {}

  /** Whether the record's version and CRC are valid. */
  isWhole(key: Uint8Array, value: Uint8Array): boolean {
    if (value.length < VALUE_HEADER_BYTES || value[0] !== RECORD_VERSION) return false;
    return this.crc32(key, this.crc32(value.subarray(VALUE_HEADER_BYTES))) === readU32(value, 1);
  }

  run(key: Uint8Array, value: Uint8Array): RunFields | null {
    return this.decode(key, value, (r) => ({
      count: r.u32(),
      term: r.u64(),
      bytes: r.u64(),
      generation: r.u32(),
      number: r.u32(),
    }));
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

  promise(key: Uint8Array, value: Uint8Array): number | null {
    return this.decode(key, value, (r) => r.u32());
  }

  drainMark(key: Uint8Array, value: Uint8Array): DrainMark | null {
    return this.decode(key, value, (r) => ({ batch: r.u64(), checksum: r.u32() }));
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
      return null; // treat it like a CRC mismatch
    }
  }
}
