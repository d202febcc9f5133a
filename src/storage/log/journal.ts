/**
 * The write-ahead journal: a preallocated file that is written as a ring (docs/decisions/0098-journal-and-generations.md).
 *
 * Invariants:
 * - The file never changes its size, so a sync writes no metadata.
 * - A write covers whole sectors, and only those whose batches a drain has made durable elsewhere.
 * - Positions count bytes since the journal was opened, so they only grow. It is opened empty: recovery ends with a drain.
 */
import { assert, type BatchNumber } from '../../base/index.js';
import {
  decodeJournalHeader,
  encodeJournalFile,
  findJournalBatches,
  JOURNAL_SALT_BYTES,
  type JournalBatch,
  type JournalBatchWriter,
  type JournalHeader,
} from '../../codec/index.js';
import type { Crc32, Done, Entropy, Files, LogSizes, OpenFile } from '../../ports/index.js';
import { writeAtomically } from '../atomic-file.js';

const FILE_NAME = 'journal';
const SEGMENTS = 4;

export interface JournalDeps {
  /** The folder of the log. */
  readonly logFolder: string;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly entropy: Entropy;
  readonly logSizes: LogSizes;
  readonly sync: boolean;
}

/** What a start finds. `header` is null if the file is missing or damaged. */
export interface JournalFound {
  readonly header: JournalHeader | null;
  /** The undamaged batches after the last drain, ascending. */
  readonly batches: readonly JournalBatch[];
}

export function readJournal(
  { files, logFolder, crc32 }: JournalDeps,
  drained: BatchNumber,
  done: (error: Error | null, found: JournalFound) => void,
): void {
  files.readAll(`${logFolder}/${FILE_NAME}`, (error, file) => {
    const header = file && decodeJournalHeader(file, crc32);
    done(error, { header, batches: file && header ? findJournalBatches(file, header, drained, crc32) : [] });
  });
}

export class Journal {
  /** How much of the ring makes a drain due. It is also the largest batch. */
  readonly segmentBytes: number;
  /** The end of the last batch. */
  position = 0;
  /** What is before this position may be overwritten. */
  private drainedPosition = 0;
  private readonly ringBytes: number;

  private constructor(
    private readonly deps: JournalDeps,
    private readonly file: OpenFile,
    private readonly header: JournalHeader,
  ) {
    this.ringBytes = header.fileBytes - header.sectorBytes;
    this.segmentBytes = header.fileBytes / SEGMENTS;
  }

  /** Opens the file for writing. Without a header it creates a new one first. */
  static open(
    deps: JournalDeps,
    found: JournalHeader | null,
    done: (error: Error | null, journal: Journal | null) => void,
  ): void {
    const { files, logFolder, logSizes } = deps;
    const header = found ?? {
      salt: deps.entropy.bytes(JOURNAL_SALT_BYTES),
      sectorBytes: logSizes.sectorBytes,
      fileBytes: logSizes.journalBytes,
    };
    const open: Done = (createError) => {
      if (createError) return done(createError, null);
      files.open(`${logFolder}/${FILE_NAME}`, deps.sync ? 'synced' : 'update', (error, file) =>
        done(error, file && new Journal(deps, file, header)),
      );
    };
    if (found) open(null);
    else writeAtomically(files, logFolder, FILE_NAME, encodeJournalFile(header, deps.crc32), open, 'private');
  }

  hasRoomFor(batch: JournalBatchWriter): boolean {
    const bytes = batch.paddedBytes(this.header.sectorBytes);
    return !batch.isTooLarge && this.startOf(bytes) + bytes - this.drainedPosition <= this.ringBytes;
  }

  /** The batch is durable at `done` if `log.sync` is on, or `mustSync` is set. Then so are all earlier ones. */
  write(
    batch: JournalBatchWriter,
    number: BatchNumber,
    durable: BatchNumber,
    mustSync: boolean,
    done: Done,
  ): void {
    assert(this.hasRoomFor(batch), 'the journal is full');
    const { file, header, deps } = this;
    const bytes = batch.finish(header, number, durable, deps.crc32);
    const start = this.startOf(bytes.length);
    this.position = start + bytes.length;
    const offset = header.sectorBytes + (start % this.ringBytes);
    if (deps.sync || !mustSync) file.write(offset, bytes, done);
    else file.write(offset, bytes, (error) => (error ? done(error) : file.sync(done)));
  }

  /** The batches before `position` are durable in the stores. */
  onDrained(position: number): void {
    this.drainedPosition = position;
  }

  close(done: Done): void {
    this.file.close(done);
  }

  /** A batch that would cross the end of the ring starts the next lap. */
  private startOf(bytes: number): number {
    const left = this.ringBytes - (this.position % this.ringBytes);
    return bytes <= left ? this.position : this.position + left;
  }
}
