/** Reads the keys from an RDB file or an export, and detects files that contain only part of a server's data. */
import { isError, QuorateError } from '../../foundation/base/errors/index.js';
import { SLOT_COUNT, slotOfKey } from '../../foundation/base/index.js';
import { COPIED_VALUE_BYTES_MAX } from '../../client/index.js';
import { MalformedRdb, RdbReader } from '../../shard/rdb/index.js';
import type { SourceEntry, CopyCounts } from './copy-counts.js';
import { ExportReader, MalformedExport } from './json-lines.js';
import type { SourceLibraries } from './libraries.js';

/** Input is read in slices of this size, because decompression can expand it a hundredfold. */
const SLICE_BYTES = 256 * 1024;
const RDB_FIRST_BYTES = Buffer.from('RV');
/** An append-only file starts with a command (`*`) or a timestamp comment (`#`). Its manifest starts with `file`. */
const AOF_FIRST_BYTES = Buffer.from('*#f');
/** By the first byte of their files. */
const COMPRESSORS = new Map([
  [0x1f, 'gzip'],
  [0x28, 'zstd'],
  [0xfd, 'xz'],
]);
/** A snapshot that a server has streamed, for example to `redis-cli --rdb -`, ends with this marker. */
const END_MARKER = /^[0-9a-f]{40}$/;
const END_MARKER_BYTES = 40;
/**
 * Thresholds for detecting a file from one node of a Redis Cluster. If keys occupy at least `USED_SLOTS_MIN` slots, a
 * run of `SLOT_GAP_MIN` unused slots practically never occurs by chance.
 */
const USED_SLOTS_MIN = 500;
const SLOT_GAP_MIN = SLOT_COUNT / 4;
const AOF = 'it is an append-only file, or part of one';
const TRAILING = 'it has trailing data, like an append-only file';

/** Receives notes for the user about a snapshot. `isWarning` means that data is or may be missing. */
export type Report = (line: string, isWarning: boolean) => void;

export function reportTo(note: (line: string) => void, counts: CopyCounts): Report {
  return (line, isWarning) => (isWarning ? counts.setWarning(line, line) : note(line));
}

/** Rejects with INVALID_ARGUMENT if the input is unreadable or corrupt, which may become apparent only at its end. */
export async function* entriesOf(
  name: string,
  input: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  report: Report,
  onLibraries?: (libraries: SourceLibraries) => void,
): AsyncGenerator<readonly SourceEntry[]> {
  let reader: RdbFile | ExportReader | null = null;
  try {
    // Reject the base file of an append-only file (AOF). Only the name may reveal it: Valkey can reuse a
    // replication snapshot as the base file, and such a snapshot has no AOF marker in its contents.
    if (/\.\d+\.base\.rdb$/.test(name)) throw new MalformedRdb(AOF);
    for await (const chunk of input) {
      for (let at = 0; at < chunk.length; at += SLICE_BYTES) {
        reader ??= readerFor(chunk[0] as number);
        const slice = chunk.subarray(at, at + SLICE_BYTES);
        yield* reader instanceof ExportReader ? [reader.push(slice)] : reader.push(slice);
      }
    }
    if (reader === null) throw new MalformedExport('it is empty');
    if (reader instanceof ExportReader) yield reader.finish();
    else reader.finish(report);
    onLibraries?.(reader.libraries);
  } catch (error) {
    if (error instanceof MalformedRdb || error instanceof MalformedExport) {
      throw new QuorateError('INVALID_ARGUMENT', `${name} cannot be imported: ${error.message}`, {
        next: (error instanceof MalformedExport ? error.next : undefined) ?? adviceFor(error.message),
      });
    }
    if (!isError(error) || !('syscall' in error)) throw error;
    throw new QuorateError('INVALID_ARGUMENT', `${name} cannot be read: ${error.message}`, {
      next: 'specify an RDB file, an export, or a server as redis://HOST:PORT',
    });
  } finally {
    if (reader instanceof ExportReader) reader.close();
  }
}

/** Reports on a snapshot that has been read completely. */
export function reportSnapshot({ hasChecksum }: RdbReader, report: Report): void {
  if (!hasChecksum) report("the snapshot has no checksum, so corruption can't be detected", false);
}

function readerFor(firstByte: number): RdbFile | ExportReader {
  if (AOF_FIRST_BYTES.includes(firstByte)) throw new MalformedRdb(AOF);
  const compressor = COMPRESSORS.get(firstByte);
  if (compressor !== undefined)
    throw new MalformedExport(
      `it seems to be compressed with ${compressor}`,
      `pipe it through \`${compressor} -dc\` into \`quorate import -\``,
    );
  return RDB_FIRST_BYTES.includes(firstByte) ? new RdbFile() : new ExportReader();
}

function adviceFor(problem: string): string {
  if (problem.includes('append-only'))
    return 'load the whole AOF into a Redis server, and import from that server';
  if (/unknown (value type|opcode)/.test(problem))
    return 'if a newer server wrote it, import from that server with --method scan';
  return 'copy the file again or create a new one; it must be an uncompressed RDB file or an export';
}

class RdbFile {
  private readonly reader = new RdbReader(COPIED_VALUE_BYTES_MAX);
  private readonly usedSlots = new Set<number>();

  get libraries(): SourceLibraries {
    return this.reader.libraries ?? 'they are too large';
  }

  *push(bytes: Uint8Array): Generator<SourceEntry[]> {
    const { reader } = this;
    for (const entries of reader.push(bytes)) {
      if (reader.isAofBase) throw new MalformedRdb(AOF);
      for (const { key } of entries) this.usedSlots.add(slotOfKey(key));
      yield entries;
    }
    if (reader.isDone && reader.finish().length > END_MARKER_BYTES) throw new MalformedRdb(TRAILING);
  }

  finish(report: Report): void {
    const rest = Buffer.from(this.reader.finish()).toString('latin1');
    if (rest !== '' && !END_MARKER.test(rest)) throw new MalformedRdb(TRAILING);
    reportSnapshot(this.reader, report);
    if (this.reader.isFromCluster || this.hasSlotGap())
      report(
        'the file appears to be from one node of a Redis Cluster: import the files of the other primaries with --merge',
        true,
      );
  }

  /** Before Redis 7.4, a gap in the slots is the only sign that a cluster node wrote the file. */
  private hasSlotGap(): boolean {
    const slots = [...this.usedSlots].sort((a, b) => a - b);
    const gapAfter = (slot: number, i: number): number =>
      (slots[i + 1] ?? (slots[0] ?? 0) + SLOT_COUNT) - slot;
    return slots.length >= USED_SLOTS_MIN && slots.some((slot, i) => gapAfter(slot, i) > SLOT_GAP_MIN);
  }
}
