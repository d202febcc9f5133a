/**
 * Parses a Redis or Valkey RDB file that arrives in chunks of any size. It buffers at most one string, and returns each
 * collection in pieces of bounded size, in the format of foundation/base/elements.ts.
 *
 *   "REDIS" and 4 digits, or "VALKEY" and 3 digits
 *   | (u8 opcode | operands, or u8 type | key | value)…
 *   | u8 255 | u64 CRC-64, or 0
 *
 * A file with a newer version is accepted as long as it uses only known types. The checksum is verified at the end, so
 * entries may be returned before the file turns out to be corrupt.
 */
import {
  ByteReader,
  bytesOfElement,
  ByteWriter,
  copyBytes,
  EMPTY_BYTES,
  equalBytes,
  isCollectionType,
  PieceWriter,
  ShortBytesError,
  type Element,
  type PiecePosition,
} from '../../foundation/base/index.js';
import { Crc64 } from './crc64.js';
import {
  isElement,
  LENGTH,
  repeated,
  sequence,
  skipped,
  STRING,
  take,
  TOO_LARGE,
  ValueState,
  WHOLE_STRING,
  type Layout,
  type Step,
} from './rdb-layout.js';
import { MalformedRdb, readLittleEndian, readString } from './rdb-strings.js';
import {
  dialectOfPayload,
  MODULE_TYPE,
  moduleData,
  STRING_TYPE,
  valueTypeOf,
  type Dialect,
} from './rdb-values.js';
import { LIBRARY_OPCODE } from './rdb-libraries.js';

export const Opcode = {
  /** In Redis, module metadata for a key. In Valkey, slots that are being imported. */
  keyMetaOrSlotImport: 243,
  slotInfo: 244,
  functions: LIBRARY_OPCODE,
  moduleAux: 247,
  idleTime: 248,
  frequency: 249,
  aux: 250,
  resize: 251,
  expiryMs: 252,
  expirySeconds: 253,
  select: 254,
  end: 255,
} as const;

const HEADER_BYTES = 9;
const CHECKSUM_BYTES = 8;
const CHECKSUM_SINCE = 5;
const AUX_BYTES_MAX = 64;
const MODULE_NAME_CHARACTERS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_';
const BYTE: Step = { read: (reader) => reader.u8() };
const EXPIRY_MS: Step = { read: (reader) => readLittleEndian(reader, 8) };
const EXPIRY_SECONDS: Step = { read: (reader) => readLittleEndian(reader, 4) };

/** A batch of entries is returned once it reaches this size, because a few bytes of input can expand enormously. */
const BATCH_BYTES = 4 * 1024 * 1024;

export interface RdbKey {
  readonly database: number;
  readonly key: Uint8Array;
  /** In milliseconds since the epoch, or 0 if the key never expires. */
  readonly expiresAtMs: number;
}

/** A key with its value. A collection has one entry for each of its pieces. */
export interface RdbEntry extends RdbKey {
  /** The name that TYPE returns. */
  readonly type: string;
  /** A string or a piece of a collection. Null if Quorate doesn't support the type, or if there is a `problem`. */
  readonly value: Uint8Array | null;
  /** Only for a collection. */
  readonly piece?: PiecePosition;
  /**
   * Why the value is skipped. The problem may be discovered after some of a collection's pieces were returned. The
   * caller must then discard those pieces.
   */
  readonly problem?: string;
}

export class RdbReader {
  isDone = false;
  /** False if the file was written without a checksum. Valid once `isDone` is true. */
  hasChecksum = false;
  /** The source code of the file's function libraries. Null if it exceeds `stringBytesMax` in total. */
  libraries: Uint8Array[] | null = [];
  private libraryBytes = 0;
  /** Whether the file has records that only a Redis Cluster node writes. */
  isFromCluster = false;
  /** Whether the file is the base of an append-only file, in which case later writes are stored elsewhere. */
  isAofBase = false;
  /** The database that is selected at the point where the replication stream resumes. */
  streamDatabase = 0;

  /** Bytes that have been received but not parsed yet. */
  private readonly pending = new ByteWriter(4096);
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private readonly crc = new Crc64();
  private layout = this.file();
  /** The current parsing step (rdb-layout.ts). Null before the first one. */
  private step: Step | Element | null = null;
  private skipBytes = 0;
  /** The file offset at which `pending` starts. */
  private offset = 0;
  private entries: RdbEntry[] = [];
  private entryBytes = 0;
  private readonly value = new ValueState();
  /** The collection that is being read. */
  private collection: {
    readonly entry: RdbKey & { readonly type: string };
    readonly pieces: PieceWriter;
  } | null = null;
  private dialect: Dialect = 'redis';
  /** What the last `stringStep` has read. */
  private string: Uint8Array | null = null;

  constructor(private readonly stringBytesMax: number) {}

  /** Returns the entries for a key, given its DUMP payload. Throws `MalformedRdb`. */
  static entriesOfPayload(payload: Uint8Array, key: RdbKey, stringBytesMax: number): RdbEntry[] {
    const reader = new RdbReader(stringBytesMax);
    reader.dialect = dialectOfPayload(payload);
    reader.layout = reader.payload(key);
    const entries = [...reader.push(payload)].flat();
    reader.finish();
    return entries;
  }

  /** Adds input, and yields the entries that are now complete in one or more batches. Throws `MalformedRdb`. */
  *push(bytes: Uint8Array): Generator<RdbEntry[]> {
    const { pending, reader } = this;
    pending.bytes(bytes);
    reader.reset(pending.buffer, 0, pending.length);
    while (this.readBatch()) yield this.takeEntries();
    if (!this.isDone) this.crc.add(pending.buffer, 0, reader.position);
    if (reader.position > 0) pending.buffer.copyWithin(0, reader.position, pending.length);
    pending.length -= reader.position;
    this.offset += reader.position;
    yield this.takeEntries();
  }

  /**
   * Runs parsing steps until the batch of entries is full, and then returns true. Returns false if the input runs out
   * or the file ends first.
   */
  private readBatch(): boolean {
    try {
      while (!this.isDone && this.runStep()) if (this.entryBytes >= BATCH_BYTES) return true;
      return false;
    } catch (error) {
      if (!(error instanceof MalformedRdb || error instanceof ShortBytesError)) throw error;
      const problem = error instanceof MalformedRdb ? error.message : 'a packed value is corrupt';
      throw new MalformedRdb(`${problem}, near byte ${this.offset + this.reader.position}`);
    }
  }

  private takeEntries(): RdbEntry[] {
    this.entryBytes = 0;
    return this.entries.splice(0);
  }

  private addEntry(entry: RdbEntry): void {
    this.entries.push(entry);
    this.entryBytes += entry.value?.length ?? 0;
  }

  /** Returns any bytes received after the end of the file. Throws `MalformedRdb` if the file is incomplete. */
  finish(): Uint8Array {
    if (this.isDone) return this.pending.view();
    throw new MalformedRdb(`the data is truncated after ${this.offset + this.pending.length} bytes`);
  }

  /** Runs the current step. Returns false if the step needs more input. */
  private runStep(): boolean {
    const { reader, step } = this;
    const skippedBytes = Math.min(this.skipBytes, reader.remaining);
    reader.skip(skippedBytes);
    this.skipBytes -= skippedBytes;
    if (this.skipBytes > 0) return false;
    const start = reader.position;
    let number = 0;
    try {
      if (step !== null && isElement(step)) this.addElement(step);
      else if (step !== null && !(step === WHOLE_STRING && this.readValueString())) {
        number = step.read(reader);
        if (step.skips === true) this.skipBytes = number;
      }
    } catch (error) {
      if (!(error instanceof ShortBytesError)) throw error;
      reader.position = start;
      return false;
    }
    const next = this.layout.next(number);
    if (next.done === true) this.isDone = true;
    else this.step = next.value;
    return true;
  }

  /** Reads the next string into `value.string`. Returns false if the string must be skipped instead. */
  private readValueString(): boolean {
    const { value } = this;
    if (value.problem === null) this.readWholeString(this.reader);
    if (this.string === null) value.problem ??= TOO_LARGE;
    value.string = (value.problem === null && this.string) || EMPTY_BYTES;
    return value.problem === null;
  }

  private addElement(element: Element): void {
    if (this.collection === null || this.value.problem !== null) return;
    const { entry, pieces } = this.collection;
    // An element can be too large even though every string in the file was within the limit. A stream's block in the
    // file stores shared field names only once, but each element gets its own copy of them.
    if (bytesOfElement(element) > this.stringBytesMax) return void (this.value.problem = TOO_LARGE);
    if (!pieces.fits(element)) this.addEntry({ ...entry, ...pieces.take(false) });
    pieces.add(element);
  }

  private *file(): Layout {
    const version = yield { read: (reader) => this.readHeader(reader) };
    const stringStep: Step = { read: (reader) => this.readWholeString(reader) };
    let [database, expiresAtMs] = [0, 0];
    for (let code = yield BYTE; code !== Opcode.end; code = yield BYTE) {
      if (code === Opcode.select) database = yield LENGTH;
      else if (code === Opcode.expiryMs) expiresAtMs = expiryOf(yield EXPIRY_MS);
      else if (code === Opcode.expirySeconds) expiresAtMs = Math.max(1, 1000 * (yield EXPIRY_SECONDS));
      else if (code >= Opcode.keyMetaOrSlotImport) yield* this.operandsOf(code);
      else {
        this.checkType(code, ` (RDB version ${version})`);
        yield stringStep;
        const key = this.string;
        if (key === null) throw new MalformedRdb(`a key is longer than ${this.stringBytesMax} bytes`);
        yield* this.valueOf(code, { database, key, expiresAtMs });
        expiresAtMs = 0;
      }
    }
    if (version >= CHECKSUM_SINCE) yield { read: (reader) => this.readChecksum(reader) };
  }

  private *payload(key: RdbKey): Layout {
    const code = yield BYTE;
    this.checkType(code, '');
    yield* this.valueOf(code, key);
    yield skipped(2); // the version
    yield { read: (reader) => this.readChecksum(reader) };
  }

  private checkType(code: number, details: string): void {
    if (code !== STRING_TYPE && valueTypeOf(code, this.dialect) === undefined)
      throw new MalformedRdb(`unknown value type ${code}${details}`);
  }

  private *valueOf(code: number, { database, key, expiresAtMs }: RdbKey): Layout {
    const { value } = this;
    const [name = 'string', layout] = valueTypeOf(code, this.dialect) ?? [];
    const type = code === MODULE_TYPE ? yield* take(readModuleName) : name;
    const pieces = isCollectionType(name) ? new PieceWriter(name) : null;
    this.collection = pieces && { entry: { database, key, expiresAtMs, type }, pieces };
    value.problem = null;
    if (layout === undefined) yield WHOLE_STRING;
    else yield* layout(value);
    const problem = value.problem as string | null;
    const entry = { database, key, expiresAtMs, type, value: layout === undefined ? value.string : null };
    if (problem !== null) this.addEntry({ ...entry, ...pieces?.take(true), value: null, problem });
    else if (pieces === null) this.addEntry(entry);
    // Old servers could save an empty collection, and Redis skips it too.
    else if (pieces.count > 0) this.addEntry({ ...entry, ...pieces.take(true) });
  }

  private *operandsOf(opcode: number): Layout {
    if (opcode === Opcode.aux) yield* this.auxField();
    else if (opcode === Opcode.resize) yield* sequence(LENGTH, LENGTH);
    else if (opcode === Opcode.idleTime) yield LENGTH;
    else if (opcode === Opcode.frequency) yield BYTE;
    else if (opcode === Opcode.slotInfo) {
      this.isFromCluster = true;
      yield* sequence(LENGTH, LENGTH, LENGTH);
    } else if (opcode === Opcode.functions) {
      yield { read: (reader) => this.readWholeString(reader, this.stringBytesMax - this.libraryBytes) };
      this.libraryBytes += this.string?.length ?? 0;
      if (this.string !== null) this.libraries?.push(this.string);
      else {
        this.libraries = null;
        yield STRING;
      }
    } else if (opcode === Opcode.moduleAux) {
      yield LENGTH; // the module's id
      yield* moduleData();
    } else if (opcode !== Opcode.keyMetaOrSlotImport) throw new MalformedRdb(`unknown opcode ${opcode}`);
    else if (this.dialect === 'valkey') {
      yield STRING;
      yield* repeated(LENGTH, LENGTH);
    } else {
      for (let left = yield LENGTH; left > 0; left--) {
        yield skipped(4); // the class of the data
        yield* moduleData();
      }
    }
  }

  private *auxField(): Layout {
    const texts: string[] = [];
    while (texts.length < 2) {
      yield { read: (reader) => this.readWholeString(reader, AUX_BYTES_MAX) };
      texts.push(String.fromCharCode(...(this.string ?? [])));
      if (this.string === null) yield STRING;
    }
    const [name, value] = texts;
    if (name === 'slot-info') this.isFromCluster = true;
    else if (name === 'aof-base' || name === 'aof-preamble') this.isAofBase = value === '1';
    else if (name === 'repl-stream-db') this.streamDatabase = Math.max(0, Number(value) || 0);
  }

  /** Returns the version. */
  private readHeader(reader: ByteReader): number {
    reader.skip(HEADER_BYTES);
    const header = String.fromCharCode(...reader.buffer.subarray(0, HEADER_BYTES));
    const [, name, version] = /^(REDIS|VALKEY)(\d+)$/.exec(header) ?? [];
    if (name === undefined) throw new MalformedRdb('the RDB header is missing');
    this.dialect = name === 'VALKEY' ? 'valkey' : 'redis';
    return Number(version);
  }

  private readWholeString(reader: ByteReader, bytesMax = this.stringBytesMax): number {
    const string = readString(reader, bytesMax);
    this.string = string?.buffer === reader.buffer.buffer ? copyBytes(string) : string;
    return 0;
  }

  private readChecksum(reader: ByteReader): number {
    const at = reader.position;
    reader.skip(CHECKSUM_BYTES);
    const stored = reader.buffer.subarray(at, reader.position);
    const computed = new Uint8Array(CHECKSUM_BYTES);
    this.crc.add(reader.buffer, 0, at).writeTo(computed, 0);
    this.hasChecksum = stored.some((byte) => byte !== 0);
    if (this.hasChecksum && !equalBytes(stored, computed)) throw new MalformedRdb('checksum mismatch');
    return 0;
  }
}

/**
 * Converts an expiration time that was read as unsigned, although RDB stores it as signed. A time at or before the
 * epoch becomes 1, which means that the key has expired.
 */
function expiryOf(unsigned: number): number {
  return unsigned > 2 ** 63 ? 1 : Math.max(1, unsigned);
}

/**
 * A module ID is a 64-bit number, stored in RDB's encoding for lengths. It has nine 6-bit characters followed by a
 * 10-bit version.
 */
function readModuleName(reader: ByteReader): string {
  reader.skip(1);
  const id = reader.i64();
  const characterAt = (i: number): string =>
    MODULE_NAME_CHARACTERS.charAt(Number((id >> BigInt(58 - 6 * i)) & 63n));
  return Array.from({ length: 9 }, (_, i) => characterAt(i)).join('');
}
