/**
 * Where Redis would divide a stream's entries into blocks, which is what trimming with `~` removes
 * (docs/design/data.md#streams). Quorate stores no blocks. It computes their sizes from the entries alone, so the
 * result doesn't depend on a replica's pages.
 */
import { ByteWriter, equalBytes } from '../../../foundation/base/index.js';
import type { WorkBudget } from '../../compute/index.js';
import { parseInt64 } from '../../protocol/index.js';
import type { RecordView } from '../table/pages.js';
import type { StreamEntries } from './stream-entries.js';
import { StreamId } from './stream-id.js';

/** Redis' defaults for `stream-node-max-entries` and `stream-node-max-bytes`. */
export const BLOCK_ENTRIES_MAX = 100;
const BLOCK_BYTES_MAX = 4096;
/** A longer record fills a block, and isn't parsed. */
const RECORD_BYTES_MAX = 2 * BLOCK_BYTES_MAX;
/** A block's header and end mark, its two entry counts, and the zero after its field names. */
const EMPTY_BLOCK_BYTES = 13;
const FLAGS_BYTES = 2;
const INTEGER_DIGITS_MAX = 20;
const STRING_STEPS = 3;

// The shared objects are never in use across a pause.
const firstId = new StreamId();
const id = new StreamId();
/** The field names of the block's first entry, each after its u16 length. */
const firstNames = new ByteWriter();

/** The number of entries in the block that starts at the index `from`, which must be less than `entries.count`. */
export function blockLengthAt(entries: StreamEntries, from: number, work: WorkBudget): number {
  const { string } = entries;
  const lengthMax = Math.min(BLOCK_ENTRIES_MAX, entries.count - from);
  let blockBytes = EMPTY_BLOCK_BYTES;
  firstNames.reset();
  for (let length = 0; length < lengthMax; length++) {
    if (entries.open(from + length, id) > RECORD_BYTES_MAX) return Math.max(1, length);
    if (length === 0) firstId.copy(id);
    let fields = 0;
    let textBytes = 0;
    let nameBytes = 0;
    let valueBytes = 0;
    let firstNameAt = 0;
    // An entry omits its field names if they are those of the block's first entry.
    let sharesNames = true;
    for (; entries.next(); fields++) {
      if (length === 0) {
        firstNames.u16(string.end - string.start);
        firstNames.bytes(string.bytes, string.start, string.end);
      }
      sharesNames &&= isFirstName(string, firstNameAt);
      firstNameAt += 2 + string.end - string.start;
      nameBytes += bytesOfString(string);
      textBytes += string.end - string.start;
      entries.next();
      valueBytes += bytesOfString(string);
      textBytes += string.end - string.start;
    }
    work.spend(2 * STRING_STEPS * fields + (textBytes >>> 3));
    if (length > 0 && blockBytes + textBytes >= BLOCK_BYTES_MAX) return length;
    sharesNames &&= firstNameAt === firstNames.length;
    if (length === 0 || !sharesNames) blockBytes += bytesOfInteger(fields) + nameBytes;
    blockBytes +=
      FLAGS_BYTES +
      bytesOfInteger(id.ms.value - firstId.ms.value) +
      bytesOfInteger(id.sequence.value - firstId.sequence.value) +
      valueBytes +
      bytesOfInteger(sharesNames ? fields + 3 : 2 * fields + 4);
  }
  return lengthMax;
}

/** Whether `firstNames` has this name at `at`. */
function isFirstName({ bytes, start, end }: RecordView, at: number): boolean {
  const { buffer, length } = firstNames;
  if (at === length) return false;
  const nameEnd = at + 2 + (((buffer[at] as number) << 8) | (buffer[at + 1] as number));
  return equalBytes(buffer, bytes, at + 2, nameEnd, start, end);
}

/** A string's size in a block. Redis stores digits as an integer. */
function bytesOfString({ bytes, start, end }: RecordView): number {
  const length = end - start;
  const integer = length <= INTEGER_DIGITS_MAX ? parseInt64(bytes, start, end) : null;
  if (integer !== null) return bytesOfInteger(Number(integer));
  return length + (length < 64 ? 2 : length < 126 ? 3 : 4);
}

function bytesOfInteger(value: number): number {
  if (value >= 0 && value < 128) return 2;
  const size = value < 0 ? -value - 1 : value;
  return size < 2 ** 12 ? 3 : size < 2 ** 15 ? 4 : size < 2 ** 23 ? 5 : size < 2 ** 31 ? 6 : 10;
}
