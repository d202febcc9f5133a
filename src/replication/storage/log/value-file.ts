/**
 * Keeps a generation's large values out of LevelDB, which would copy, checksum and write each of them twice
 * (docs/design/storage.md#the-log). They are appended to a file in its directory, and LevelDB gets a *pointer*:
 *
 *   key    the value's key | u8 0
 *   value  u64 offset | u32 length
 *
 * A generation's own keys have even lengths, so a pointer is told by its key, and sorts where its value would.
 *
 * The file and the pointers are written at the same time. A crash can leave pointers to nothing, but no run refers to
 * them until both writes are durable (drains.ts). A value that is missing is read as empty, and one that is corrupt as it
 * is, so that they fail the caller's checksum.
 */
import {
  allocateBytes,
  assert,
  BUFFERS,
  ByteWriter,
  concatBytes,
  EMPTY_BYTES,
  gather,
  readU32,
} from '../../../foundation/base/index.js';
import type {
  Done,
  Files,
  OpenFile,
  OrderedStore,
  StoreBatch,
  StoreRange,
  StoreRecord,
} from '../../../foundation/ports/index.js';
import { closeAfter, runSteps, type Step } from '../atomic-file.js';

const FILE_NAME = 'values';
const POINTER_MARK = Uint8Array.of(0);
const POINTER_BYTES = 12;
/** The most that is written or read in one call. No value of a generation is this large. */
const CHUNK_BYTES = 1024 * 1024;

export interface ValueFileDeps {
  readonly files: Files;
  /** Each write begins on a new sector, so that a torn one can't damage an earlier one. */
  readonly sectorBytes: number;
  /** The size from which a new value goes to the file, which may be Infinity. Existing values are always read. */
  readonly valueBytesMin: () => number;
}

/** A range of the file. */
interface Extent {
  readonly offset: number;
  length: number;
}

export class StoreWithValueFile implements OrderedStore {
  private readonly path: string;
  /** Open from the first write on. */
  private file: OpenFile | null = null;
  private fileBytes = 0;

  constructor(
    private readonly inner: OrderedStore,
    private readonly directory: string,
    private readonly deps: ValueFileDeps,
  ) {
    this.path = `${directory}/${FILE_NAME}`;
  }

  batch(): StoreBatch {
    return new DividingBatch(this.inner.batch(), this.deps.valueBytesMin());
  }

  write(batch: StoreBatch, sync: boolean, done: Done): void {
    assert(batch instanceof DividingBatch, 'the batch belongs to another store');
    if (batch.chunks.length === 0) return this.inner.write(batch.inner, sync, done);
    runSteps([(next) => this.openFile(next), (next) => this.writeBoth(batch, sync, next)], (error) => {
      for (const { buffer } of batch.chunks) BUFFERS.give(buffer);
      done(error);
    });
  }

  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void {
    const { gte, lt, bytesMax = Infinity } = range;
    this.inner.scan({ ...range, gte: pastPointer(gte), lt: pastPointer(lt) }, (error, found) => {
      const records: StoreRecord[] = [];
      let bytes = 0;
      for (const record of found) {
        records.push(record);
        bytes += isPointer(record) ? extentOf(record).length : record.value.length;
        if (bytes >= bytesMax) break;
      }
      if (error || !records.some(isPointer)) done(error, records);
      else this.follow(records, done);
    });
  }

  compact(done: Done): void {
    this.inner.compact(done);
  }

  close(done: Done): void {
    const { file } = this;
    this.file = null;
    this.inner.close((error) => (file === null ? done(error) : closeAfter(file, error, done)));
  }

  /** The file may exist, because a store is closed when it is idle, even if a queued drain has yet to write to it. */
  private openFile(done: Done): void {
    if (this.file !== null) return done(null);
    const { files } = this.deps;
    files.open(this.path, 'update', (openError, file) => {
      if (file === null) return done(openError);
      this.file = file;
      file.size((error, bytes) => {
        this.fileBytes = bytes;
        if (error) done(error);
        else files.syncDirectory(this.directory, done);
      });
    });
  }

  private writeBoth(batch: DividingBatch, sync: boolean, done: Done): void {
    const file = this.file as OpenFile;
    const { sectorBytes } = this.deps;
    this.fileBytes = Math.ceil(this.fileBytes / sectorBytes) * sectorBytes;
    batch.putPointers(this.fileBytes);
    const append = batch.chunks.map((chunk): Step => {
      const offset = this.fileBytes;
      this.fileBytes += chunk.length;
      return (next) => file.write(offset, chunk.view(), next);
    });
    if (sync) append.push((next) => file.sync(next));
    gather<Step, Error | null>(
      [(next) => runSteps(append, next), (next) => this.inner.write(batch.inner, sync, next)],
      (write, reply) => write(reply),
      ([fileError = null, storeError = null]) => done(fileError ?? storeError),
    );
  }

  /** Replaces the pointers with their values. */
  private follow(
    records: readonly StoreRecord[],
    done: (error: Error | null, records: StoreRecord[]) => void,
  ): void {
    const extents = records.filter(isPointer).map(extentOf);
    const onRead = (error: Error | null, values: readonly Uint8Array[]): void => {
      let next = 0;
      const followed = (record: StoreRecord): StoreRecord =>
        isPointer(record)
          ? { key: record.key.subarray(0, -1), value: values[next++] ?? EMPTY_BYTES }
          : record;
      done(error, error ? [] : records.map(followed));
    };
    this.deps.files.open(this.path, 'read', (openError, file) => {
      if (file === null)
        return onRead((openError as { code?: unknown }).code === 'ENOENT' ? null : openError, []);
      readExtents(file, extents, (readError, values) =>
        closeAfter(file, readError, (error) => onRead(error, values)),
      );
    });
  }
}

class DividingBatch implements StoreBatch {
  /** The large values, one after the other, in pooled buffers. */
  readonly chunks: ByteWriter[] = [];
  private readonly large: { readonly pointerKey: Uint8Array; readonly length: number }[] = [];
  length = 0;

  constructor(
    readonly inner: StoreBatch,
    private readonly valueBytesMin: number,
  ) {}

  put(key: Uint8Array, value: Uint8Array): void {
    assert(key.length % 2 === 0 && value.length <= CHUNK_BYTES, 'not a record of a generation');
    this.length++;
    if (value.length < this.valueBytesMin) return this.inner.put(key, value);
    let chunk = this.chunks.at(-1);
    if (chunk === undefined || chunk.length + value.length > CHUNK_BYTES)
      this.chunks.push((chunk = new ByteWriter(CHUNK_BYTES, BUFFERS)));
    chunk.bytes(value);
    this.large.push({ pointerKey: concatBytes([key, POINTER_MARK]), length: value.length });
  }

  del(): void {
    assert(false, 'a generation is deleted only as a whole');
  }

  /** `offset` is where the first chunk will be in the file. */
  putPointers(offset: number): void {
    const w = new ByteWriter(POINTER_BYTES);
    for (const { pointerKey, length } of this.large) {
      w.reset();
      w.u64(offset);
      w.u32(length);
      this.inner.put(pointerKey, w.view());
      offset += length;
    }
  }
}

function isPointer({ key }: StoreRecord): boolean {
  return key.length % 2 === 1;
}

/** A bound that equals a pointer's key is above the key of its value, so it must be above the pointer too. */
function pastPointer(bound: Uint8Array): Uint8Array {
  return bound.length % 2 === 1 ? concatBytes([bound, POINTER_MARK]) : bound;
}

/** The extent is empty if the pointer can't be right. */
function extentOf({ value }: StoreRecord): Extent {
  const offset = readU32(value, 0) * 2 ** 32 + readU32(value, 4);
  const length = readU32(value, 8);
  const isPossible =
    value.length === POINTER_BYTES && length <= CHUNK_BYTES && Number.isSafeInteger(offset + length);
  return isPossible ? { offset, length } : { offset: 0, length: 0 };
}

/** Reads adjacent extents together. A value is cut short at the end of the file. */
function readExtents(
  file: OpenFile,
  extents: readonly Extent[],
  done: (error: Error | null, values: Uint8Array[]) => void,
): void {
  const reads: (Extent & { readonly parts: Extent[] })[] = [];
  for (const extent of extents) {
    const last = reads.at(-1);
    if (last !== undefined && last.offset + last.length === extent.offset && last.length < CHUNK_BYTES) {
      last.length += extent.length;
      last.parts.push(extent);
    } else reads.push({ ...extent, parts: [extent] });
  }
  let failure: Error | null = null;
  gather<(typeof reads)[number], Uint8Array[]>(
    reads,
    ({ offset, length, parts }, reply) =>
      file.read(offset, allocateBytes(length), (error, bytes) => {
        failure ??= error;
        reply(parts.map((part) => bytes.subarray(part.offset - offset, part.offset - offset + part.length)));
      }),
    (values) => done(failure, values.flat()),
  );
}
