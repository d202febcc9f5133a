/**
 * The write-ahead journal, a preallocated file that is used as a ring buffer
 * (docs/design/storage.md#the-log). Log changes are written to it in batches. A drain later writes the
 * same changes to LevelDB, which frees their space in the journal (drains.ts).
 *
 * Invariants:
 * - The file's size never changes, so a sync doesn't have to write metadata.
 * - A write covers whole sectors, and only overwrites batches that a drain has already made durable elsewhere.
 * - Positions count the bytes since the journal was opened, so they only increase. The journal starts out empty,
 *   because recovery ends with a drain.
 */
import { assert, must, type BatchNumber } from '../../../foundation/base/index.js';
import {
  decodeJournalHeader,
  decryptJournalBatch,
  encodeJournalFile,
  findJournalBatches,
  JOURNAL_SALT_BYTES,
  type JournalBatch,
  type JournalBatchWriter,
  type JournalHeader,
  type RecordCipher,
} from '../../codec/index.js';
import type { Crc32, Done, Entropy, Files, LogSizes, OpenFile } from '../../../foundation/ports/index.js';
import { runSteps, writeAtomically, type Step } from '../atomic-file.js';

const FILE_NAME = 'journal';
const SEGMENTS = 4;
const PAGE_BYTES = 4096;
const WIPED_BYTES_PER_WRITE = 1024 * 1024;

export interface JournalDeps {
  /** The log directory. */
  readonly logDirectory: string;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly entropy: Entropy;
  readonly logSizes: LogSizes;
  readonly sync: boolean;
}

/** The journal's contents at startup. `header` is null if the file is missing or corrupt. */
export interface JournalFound {
  readonly header: JournalHeader | null;
  /** The intact batches after the last drain, in ascending order. */
  readonly batches: readonly JournalBatch[];
}

export function readJournal(
  { files, logDirectory, crc32 }: JournalDeps,
  drained: BatchNumber,
  cipher: RecordCipher | null,
  done: (error: Error | null, found: JournalFound) => void,
): void {
  files.readAll(`${logDirectory}/${FILE_NAME}`, (error, file) => {
    const header = file && decodeJournalHeader(file, crc32);
    if (file === null || header === null) return done(error, { header, batches: [] });
    const batches = findJournalBatches(file, header, drained, crc32).flatMap((batch) =>
      cipher === null ? batch : (decryptJournalBatch(batch, header, cipher) ?? []),
    );
    done(null, { header, batches });
  });
}

export class Journal {
  /**
   * The size of a segment, which is a quarter of the journal. A drain is due once this much of the ring has been
   * written. This is also the maximum batch size.
   */
  readonly segmentBytes: number;
  /** The end of the last batch. */
  position = 0;
  /** Data before this position may be overwritten. */
  private drainedPosition = 0;
  /** The position at the last `wipe`. Before the first one, the whole ring may hold old batches. */
  private wipedPosition = -Infinity;
  /** While this is set, the journal has no room for any batch. */
  isSuspended = false;
  private readonly ringBytes: number;
  private readonly header: JournalHeader;
  private file: OpenFile | null = null;

  /** `found` is the existing file's header. If it is null, `open` creates a new file. */
  constructor(
    private readonly deps: JournalDeps,
    private readonly found: JournalHeader | null,
    readonly cipher: RecordCipher | null,
  ) {
    this.header = found ?? {
      salt: deps.entropy.bytes(JOURNAL_SALT_BYTES),
      sectorBytes: deps.logSizes.sectorBytes,
      fileBytes: deps.logSizes.journalBytes,
    };
    this.ringBytes = this.header.fileBytes - this.header.sectorBytes;
    this.segmentBytes = this.header.fileBytes / SEGMENTS;
  }

  /** Opens the file for writing. */
  open(done: Done): void {
    const { files, logDirectory, crc32, sync } = this.deps;
    const open: Done = (createError) => {
      if (createError) return done(createError);
      files.open(`${logDirectory}/${FILE_NAME}`, sync ? 'synced' : 'update', (error, file) => {
        this.file = file;
        done(error);
      });
    };
    // If the process that created the file was killed, the directory entry may not be durable yet.
    if (this.found) return files.syncDirectory(logDirectory, open);
    const write = writeByPage.bind(null, encodeJournalFile(this.header, crc32));
    writeAtomically(files, logDirectory, FILE_NAME, write, open, 'private');
  }

  hasRoomFor(batch: JournalBatchWriter): boolean {
    if (this.isSuspended) return false;
    const bytes = batch.paddedBytes(this.header.sectorBytes);
    return !batch.isTooLarge && this.startOf(bytes) + bytes - this.drainedPosition <= this.ringBytes;
  }

  /**
   * Writes a batch. If `log.sync` is on or `mustSync` is set, it and all earlier batches are durable when `done` is
   * called.
   */
  write(
    batch: JournalBatchWriter,
    number: BatchNumber,
    durable: BatchNumber,
    mustSync: boolean,
    done: Done,
  ): void {
    assert(this.hasRoomFor(batch), 'the journal is full');
    const { header, deps } = this;
    const file = must(this.file, 'file of an open journal');
    const bytes = batch.finish(header, number, durable, deps.crc32);
    const start = this.startOf(bytes.length);
    this.position = start + bytes.length;
    const offset = header.sectorBytes + (start % this.ringBytes);
    if (deps.sync || !mustSync) file.write(offset, bytes, done);
    else file.write(offset, bytes, (error) => (error ? done(error) : file.sync(done)));
  }

  /** The batches before `position` are durable in LevelDB. */
  onDrained(position: number): void {
    this.drainedPosition = position;
  }

  /**
   * Overwrites all batches with zeros. The journal must be suspended and drained, with no write in flight. Afterward, it
   * can't make up for a drain that the state store loses. The watermark reveals such a loss, and all replicas are replaced.
   */
  wipe(done: Done): void {
    const { position, ringBytes, header } = this;
    assert(this.isSuspended && this.drainedPosition === position, 'the journal is wiped while it is in use');
    const file = must(this.file, 'file of an open journal');
    const bytes = Math.min(position - this.wipedPosition, ringBytes);
    const zeros = new Uint8Array(Math.min(bytes, WIPED_BYTES_PER_WRITE));
    const steps: Step[] = [];
    for (let at = position - bytes; at < position;) {
      const offset = (at + ringBytes) % ringBytes;
      const piece = zeros.subarray(0, Math.min(position - at, ringBytes - offset));
      steps.push((next) => file.write(header.sectorBytes + offset, piece, next));
      at += piece.length;
    }
    this.wipedPosition = position;
    runSteps([...steps, (next) => file.sync(next)], done);
  }

  close(done: Done): void {
    if (this.file === null) done(null);
    else this.file.close(done);
  }

  /** Returns where a batch of this size starts. A batch that would cross the end of the ring wraps to the beginning. */
  private startOf(bytes: number): number {
    const left = this.ringBytes - (this.position % this.ringBytes);
    return bytes <= left ? this.position : this.position + left;
  }
}

/**
 * Writes the file one page at a time. Linux caches a file in folios (groups of pages) as large as the write that
 * created them, up to 2 MiB. Every later write to a large folio costs more CPU time, and the process's I/O statistics
 * count it as a write of the whole folio.
 */
function writeByPage(bytes: Uint8Array, file: OpenFile, done: Done): void {
  let left = Math.ceil(bytes.length / PAGE_BYTES);
  let firstError: Error | null = null;
  const onWritten: Done = (error) => {
    firstError ??= error;
    if (--left === 0) done(firstError);
  };
  for (let at = 0; at < bytes.length; at += PAGE_BYTES)
    file.write(at, bytes.subarray(at, at + PAGE_BYTES), onWritten);
}
