/**
 * Work on long strings and results, in pieces between which a request can pause (docs/design/data.md#pauses).
 * The first write to new memory can take 2 ms per MiB, so even a plain copy has to pause.
 *
 * Nothing here charges the work budget or throws, so a command may do this work after it has changed something.
 */
import { copyBytes, type ByteWriter } from '../../foundation/base/index.js';
import {
  COPIED_RESULT_BYTES_MAX,
  largerResultBuffer,
  moveResult,
  RESULT_BYTES_MAX,
} from '../protocol/index.js';
import { copyPlain, PIECE_BYTES, type StoredString } from '../store/index.js';
import { stepsForBytes, type Pausable, type WorkBudget } from '../compute/index.js';

/**
 * A value above this size is long. A request pins the long stored values that it finds. So a view of one stays valid
 * during a pause, and after its key is replaced or removed, until the request ends.
 */
export const LONG_VALUE_BYTES = 1024 * 1024;
/** More than a request adds to its result in one slice, apart from long values. */
const HEADROOM_BYTES = 3 * 1024 * 1024;

/** Counts uncharged work on this many bytes toward the current slice, and returns whether to pause. */
export function shouldPauseAfter(work: WorkBudget, bytes: number): boolean {
  work.shortenSlice(stepsForBytes(bytes));
  return work.shouldPause;
}

/** Calls `visit` for each piece of `[start, end)`, until it returns false. Returns whether it never did. */
export function* forEachPiece(
  work: WorkBudget,
  start: number,
  end: number,
  visit: (from: number, to: number) => boolean | void,
): Pausable<boolean> {
  for (let from = start; from < end; from += PIECE_BYTES) {
    const to = Math.min(end, from + PIECE_BYTES);
    if (visit(from, to) === false) return false;
    if (shouldPauseAfter(work, to - from)) yield;
  }
  return true;
}

export function* copyInPieces(
  work: WorkBudget,
  target: Uint8Array,
  at: number,
  source: Uint8Array,
): Pausable<void> {
  yield* forEachPiece(work, 0, source.length, (from, to) => target.set(source.subarray(from, to), at + from));
}

export function* appendInPieces(work: WorkBudget, w: ByteWriter, source: Uint8Array): Pausable<void> {
  if (source.length <= LONG_VALUE_BYTES) return w.bytes(source);
  if (needsRoom(w, source.length)) yield* makeRoom(work, w, source.length);
  w.reserve(source.length);
  yield* forEachPiece(work, 0, source.length, (from, to) => w.bytes(source, from, to));
}

/**
 * Appends the bytes `[from, to)` of a stored string. If they are nearly all of a request's result (`isOnlyValue`), its buffer
 * gets no headroom. The C library may zero the unused part of a buffer, which would then take memory without counting toward
 * the node's memory for clients.
 */
export function appendLongValue(
  work: WorkBudget,
  w: ByteWriter,
  { type, version, valueBytes, valueStart, valueEnd }: StoredString,
  [from, to]: readonly [number, number],
  isOnlyValue: boolean,
): Pausable<void> {
  // A long string may be short once it is compressed, and then isn't pinned.
  const isPinned = valueEnd - valueStart > LONG_VALUE_BYTES;
  const bytes = isPinned
    ? valueBytes.subarray(valueStart, valueEnd)
    : copyBytes(valueBytes, valueStart, valueEnd);
  const item = { type, version, valueBytes: bytes, valueStart: 0, valueEnd: bytes.length };
  return (function* (): Pausable<void> {
    if (!isOnlyValue && needsRoom(w, to - from)) yield* makeRoom(work, w, to - from);
    w.reserve(to - from);
    // The length grows only at the end, so that `needsRoom` stays false during the pauses.
    yield* forEachPiece(work, from, to, (start, end) =>
      copyPlain(w.buffer, w.length + start - from, item, start, end),
    );
    w.length += to - from;
  })();
}

/** Whether a long result could outgrow its buffer within one slice, once it has `count` more bytes. */
export function needsRoom(w: ByteWriter, count = 0): boolean {
  const length = w.length + count;
  return length > COPIED_RESULT_BYTES_MAX && length + headroomOf(length) > w.buffer.length;
}

/**
 * An element is appended in one piece. It may make the buffer grow only if the result so far is shorter than the element.
 * The unused part of a buffer usually takes no memory.
 */
function headroomOf(length: number): number {
  return HEADROOM_BYTES + Math.min(length, RESULT_BYTES_MAX);
}

/** Moves the writer to a larger buffer. Nothing may be written meanwhile. */
export function* makeRoom(work: WorkBudget, w: ByteWriter, count = 0): Pausable<void> {
  const buffer = largerResultBuffer(
    w,
    Math.max(2 * w.buffer.length, w.length + count + headroomOf(w.length + count) + PIECE_BYTES),
  );
  yield* copyInPieces(work, buffer, 0, w.view());
  moveResult(w, buffer);
}

/** Whether the table should borrow this value. A borrowed value keeps its whole buffer in memory, so it must be most of it. */
export function isWorthBorrowing(bytes: Uint8Array, start: number, end: number): boolean {
  return end - start > LONG_VALUE_BYTES && 2 * (end - start) >= bytes.buffer.byteLength;
}
