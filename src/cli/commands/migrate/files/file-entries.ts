/** Reads the keys of an RDB file or of an export. Which of the two it is, the first byte tells. */
import { isError, QuorateError } from '../../../../base/errors/index.js';
import { MalformedRdb, RdbReader } from '../../../../codec/rdb/index.js';
import { count } from '../../../output/text.js';
import type { SourceEntry } from '../tally.js';
import { ExportReader, MalformedExport } from './json-lines.js';

/** No call of the SDK takes a longer value. */
export const STRING_BYTES_MAX = 16 * 1024 * 1024;
/** Input is read in slices of this size, because compression can make each byte of it a hundred. */
const SLICE_BYTES = 256 * 1024;
const RDB_FIRST_BYTES = Buffer.from('RV');

/**
 * Rejects with INVALID_ARGUMENT if the input can't be read or is damaged. That may turn out only at its end. `valueBytesMax` bounds the
 * memory for one key.
 */
export async function* entriesOf(
  name: string,
  input: AsyncIterable<Uint8Array>,
  note: (line: string) => void,
  valueBytesMax = STRING_BYTES_MAX,
): AsyncGenerator<readonly SourceEntry[]> {
  let reader: RdbReader | ExportReader | null = null;
  try {
    for await (const chunk of input) {
      for (let at = 0; at < chunk.length; at += SLICE_BYTES) {
        reader ??= RDB_FIRST_BYTES.includes(chunk[0] as number)
          ? new RdbReader(Math.min(valueBytesMax, STRING_BYTES_MAX))
          : new ExportReader(Math.min(valueBytesMax, STRING_BYTES_MAX));
        if (reader instanceof RdbReader && reader.isDone) throw new MalformedRdb(TRAILING);
        yield reader.push(chunk.subarray(at, at + SLICE_BYTES));
      }
    }
    if (reader === null) throw new MalformedExport('it is empty');
    if (reader instanceof ExportReader) yield reader.finish();
    else if (reader.finish().length > 0) throw new MalformedRdb(TRAILING);
    else notesOf(reader).forEach(note);
  } catch (error) {
    if (error instanceof MalformedRdb || error instanceof MalformedExport) {
      const next = /unknown (type|opcode)/.test(error.message)
        ? 'if a newer server wrote it, import from that server with --method scan'
        : 'copy the file again, or make a new one; it must be an RDB file or lines of `quorate export`, and not compressed';
      throw new QuorateError('INVALID_ARGUMENT', `${name} cannot be imported: ${error.message}`, { next });
    }
    if (!isError(error) || !('syscall' in error)) throw error;
    throw new QuorateError('INVALID_ARGUMENT', `${name} cannot be read: ${error.message}`, {
      next: 'name a file, or a server as redis://HOST:PORT',
    });
  }
}

const TRAILING = 'bytes follow its end, as in an append-only file';

/** What a user should know of a snapshot that was read to its end. */
export function notesOf({ hasChecksum, functionLibraries }: RdbReader): string[] {
  return [
    ...(hasChecksum ? [] : ['the snapshot has no checksum, so damage may have gone unnoticed']),
    ...(functionLibraries === 0
      ? []
      : [`skipping ${count(functionLibraries, 'library', 'libraries')} of functions`]),
  ];
}
