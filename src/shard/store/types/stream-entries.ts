/**
 * The records of a stream's entries (docs/design/data.md#streams). Consecutive entries with the same field
 * names form a *run*, in which only the first entry stores the names.
 *
 *   first of a run:  ID | (name | value)…
 *   other entry:     ID | u8 position | value…
 *
 * Names and values are compact strings (table/compact-strings.ts), and names are always text. A position is lower than
 * any head of text. It is one more than the previous entry's was when the entry was added, which limits a run's length.
 *
 * The portable form has no runs, so a copy of a stream repeats the names in every entry, and can be much larger.
 */
import { EMPTY_BYTES, type ByteWriter } from '../../../foundation/base/index.js';
import type { WorkBudget } from '../../compute/index.js';
import {
  endOfString,
  StringReader,
  TEXT_HEAD_MIN,
  writeString,
  writeText,
} from '../table/compact-strings.js';
import { beginRecord } from './collection.js';
import type { Records } from './records.js';
import { endOfId, RecordCursor, type StreamId } from './stream-id.js';

const RUN_ENTRIES_MAX = 16;
/** A longer record shares no names. This limits the work of removing the first entry of a run. */
const SHARING_BYTES_MAX = 4096;
/** Up to this length, a loop is faster than `copyWithin`. */
const LOOP_BYTES_MAX = 24;

/** In this class, `index` means an entry's position in the stream. */
export class StreamEntries {
  /** The name or value that `next` has moved to. Valid until the stream is used again or the command pauses. */
  readonly string = new StringReader();
  private readonly values = new RecordCursor();
  /** The record that has the current entry's names. It is `values`, unless the entry shares them. */
  private names = this.values;
  private readonly sharedNames = new RecordCursor();
  private isAtValue = false;
  /** The entries in `[runStart, runEnd)` are known to be the beginning of a run. */
  private runStart = 0;
  private runEnd = 0;

  constructor(
    private readonly records: Records,
    private readonly owner: { readonly work: WorkBudget },
  ) {}

  get count(): number {
    return this.records.count;
  }

  close(): void {
    this.string.bytes = this.values.bytes = this.sharedNames.bytes = EMPTY_BYTES;
    this.runEnd = 0;
  }

  /** Starts reading an entry with `next`, and sets `id` to its ID. Returns the size of its record. */
  open(index: number, id: StreamId): number {
    const { records, values } = this;
    const recordBytes = records.peek(index).end - records.start;
    values.reset(records).id(id);
    this.isAtValue = false;
    this.names = values;
    if (positionAt(values.bytes, values.at) === 0) {
      this.runStart = index;
      this.runEnd = index + 1;
    } else {
      values.at++;
      this.names = this.sharedNames.reset(records.peekNearby(this.startOfRun(index)));
      this.names.at = endOfId(records.bytes, records.start);
    }
    return recordBytes;
  }

  /** Moves `string` to the entry's next name or value, which alternate. Returns false after the last value. */
  next(): boolean {
    const { names, values, isAtValue } = this;
    if (values.at >= values.end) return false;
    const cursor = isAtValue ? values : names;
    cursor.at = this.string.read(cursor.bytes, cursor.at);
    if (cursor !== values) cursor.at = endOfString(cursor.bytes, cursor.at);
    this.isAtValue = !isAtValue;
    return true;
  }

  /** Adds an entry at the end. `w` has its ID, and its names and values from `writeEntryString`. */
  append(w: ByteWriter): void {
    const { records, count } = this;
    if (count > 0 && w.length <= SHARING_BYTES_MAX) {
      const position = this.positionOf(count - 1) + 1;
      if (
        position < RUN_ENTRIES_MAX &&
        this.hasNamesOf(position === 1 ? count - 1 : this.startOfRun(count - 1), w)
      )
        removeNames(w, position);
    }
    records.insert(count, w.buffer, 0, w.length);
  }

  /** Removes the entries in `[from, to)`. If the next entry needs their names, it takes them over. */
  remove(from: number, to: number, scratchId: StreamId): void {
    const { records, string } = this;
    if (to === this.count || this.positionOf(to) === 0 || this.startOfRun(to) < from)
      records.remove(from, to);
    else {
      this.open(to, scratchId);
      const w = beginRecord();
      scratchId.write(w);
      let count = 0;
      while (this.next()) writeEntryString(w, count++, string.bytes, string.start, string.end);
      this.owner.work.spend(count);
      records.remove(from, to + 1);
      records.insert(from, w.buffer, 0, w.length);
    }
    this.runEnd = 0;
  }

  private positionOf(index: number): number {
    const { bytes, start } = this.records.peekNearby(index);
    return positionAt(bytes, endOfId(bytes, start));
  }

  /** The first entry of the run that includes this entry, which must not be the first itself. */
  private startOfRun(index: number): number {
    if (index >= this.runStart && index < this.runEnd) return this.runStart;
    let start = Math.max(0, index - 1);
    while (start > 0 && start + 1 !== this.runEnd && this.positionOf(start) !== 0) start--;
    if (start + 1 !== this.runEnd) this.runStart = start;
    this.runEnd = index + 1;
    return this.runStart;
  }

  /** Whether the entry in `w` may share the names of the first entry of a run. */
  private hasNamesOf(index: number, { buffer, length }: ByteWriter): boolean {
    const { bytes, start, end } = this.records.peekNearby(index);
    if (end - start > SHARING_BYTES_MAX) return false;
    this.owner.work.spend(length >>> 3);
    let at = endOfId(bytes, start);
    let ownAt = endOfId(buffer, 0);
    while (at < end && ownAt < length) {
      for (const nameEnd = endOfString(bytes, at); at < nameEnd;)
        if (bytes[at++] !== buffer[ownAt++]) return false;
      at = endOfString(bytes, at);
      ownAt = endOfString(buffer, ownAt);
    }
    return at === end && ownAt === length;
  }
}

/** Writes the string with this index among an entry's names and values. */
export function writeEntryString(
  w: ByteWriter,
  index: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): void {
  if (index % 2 === 0) writeText(w, bytes, start, end);
  else writeString(w, bytes, start, end);
}

/** The position in its run of the entry whose ID ends at `at`. */
function positionAt(bytes: Uint8Array, at: number): number {
  const head = bytes[at] as number;
  return head < TEXT_HEAD_MIN ? head : 0;
}

function removeNames(w: ByteWriter, position: number): void {
  const { buffer, length } = w;
  const idEnd = endOfId(buffer, 0);
  let to = idEnd + 1;
  for (let at = idEnd; at < length;) {
    at = endOfString(buffer, at);
    const end = endOfString(buffer, at);
    if (end - at > LOOP_BYTES_MAX) buffer.copyWithin(to, at, end);
    else for (let i = 0; i < end - at; i++) buffer[to + i] = buffer[at + i] as number;
    to += end - at;
    at = end;
  }
  buffer[idEnd] = position;
  w.length = to;
}
