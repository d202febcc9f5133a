/**
 * Where Redis would divide a stream's entries into blocks, which is what trimming with `~` removes
 * (docs/decisions/0109-streams.md). Quorate stores no blocks. It computes their sizes from the entries alone, so the
 * result doesn't depend on a replica's pages.
 */
import { copyInto } from '../../base/index.js';
import type { WorkBudget } from '../../compute/index.js';
import { parseInt64 } from '../../protocol/index.js';
import type { Records } from './records.js';
import { RecordCursor, StreamId } from './stream-id.js';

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
const cursor = new RecordCursor();
const firstCursor = new RecordCursor();
const firstId = new StreamId();
const id = new StreamId();
const first = { bytes: new Uint8Array(RECORD_BYTES_MAX), start: 0, end: 0 };

/** The number of entries in the block that starts at the index `from`, which must be less than `entries.count`. */
export function blockLengthAt(entries: Records, from: number, work: WorkBudget): number {
  const { bytes, start, end } = entries.peek(from);
  if (end - start > RECORD_BYTES_MAX) return 1;
  copyInto(first.bytes, 0, bytes, start, end);
  first.end = end - start;
  firstCursor.reset(first).id(firstId);
  const firstFieldsAt = firstCursor.at;
  const lengthMax = Math.min(BLOCK_ENTRIES_MAX, entries.count - from);
  let blockBytes = EMPTY_BLOCK_BYTES;
  for (let length = 0; length < lengthMax; length++) {
    cursor.reset(entries.peek(from + length));
    if (cursor.end - cursor.at > RECORD_BYTES_MAX) return length;
    cursor.id(id);
    firstCursor.at = firstFieldsAt;
    let fields = 0;
    let textBytes = 0;
    let nameBytes = 0;
    let valueBytes = 0;
    // An entry omits its field names if they are those of the block's first entry.
    let sharesNames = true;
    for (; cursor.at < cursor.end; fields++) {
      const nameLength = cursor.number();
      sharesNames &&= skipSameField(nameLength);
      nameBytes += skipString(nameLength);
      const valueLength = cursor.number();
      valueBytes += skipString(valueLength);
      textBytes += nameLength + valueLength;
    }
    work.spend(2 * STRING_STEPS * fields + (textBytes >>> 3));
    if (length > 0 && blockBytes + textBytes >= BLOCK_BYTES_MAX) return length;
    sharesNames &&= firstCursor.at === firstCursor.end;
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

/** Moves past the first entry's next field and value, and returns whether that field has the name at `cursor`. */
function skipSameField(nameLength: number): boolean {
  if (firstCursor.at === firstCursor.end || firstCursor.number() !== nameLength) return false;
  for (let i = 0; i < nameLength; i++)
    if (firstCursor.bytes[firstCursor.at++] !== cursor.bytes[cursor.at + i]) return false;
  const valueLength = firstCursor.number();
  firstCursor.at += valueLength;
  return true;
}

/** Moves `cursor` past a string, and returns the string's size in a block. Redis stores digits as an integer. */
function skipString(length: number): number {
  const start = cursor.at;
  cursor.at += length;
  const integer = length <= INTEGER_DIGITS_MAX ? parseInt64(cursor.bytes, start, cursor.at) : null;
  if (integer !== null) return bytesOfInteger(Number(integer));
  return length + (length < 64 ? 2 : length < 126 ? 3 : 4);
}

function bytesOfInteger(value: number): number {
  if (value >= 0 && value < 128) return 2;
  const size = value < 0 ? -value - 1 : value;
  return size < 2 ** 12 ? 3 : size < 2 ** 15 ? 4 : size < 2 ** 23 ? 5 : size < 2 ** 31 ? 6 : 10;
}
