/**
 * Who owns the buffer of a long result (docs/design/requests.md#long-replies).
 *
 * A result is valid during the call that delivers it. A receiver that needs it for longer calls `holdResult` or
 * `keepResult`, and neither copies a long one. The buffer of a read's long result is used again once nobody holds it.
 */
import {
  allocateBytes,
  BUFFERS,
  copyBytes,
  LONG_RESULT_BYTES,
  RESULT_BUFFERS,
  REUSED_RESULT_BUFFER_BYTES_MAX,
  type ByteWriter,
} from '../../foundation/base/index.js';

/** A result up to this size is copied in one piece when its buffer is full. */
export const COPIED_RESULT_BYTES_MAX = 4 * 1024 * 1024;
/** Room for a value's head, and for what usually follows it, such as its version. */
const MARGIN_BYTES = 64;
const SHORT_BUFFER_BYTES = 4096;

/** The writers that have taken a buffer from the pool, and the buffers that they get back afterward. */
const shortBuffers = new WeakMap<ByteWriter, Uint8Array>();

/** Call this before appending a value to the result of a read. Earlier views of `w` become invalid. */
export function reserveResult(w: ByteWriter, valueBytes: number): void {
  const needed = w.length + valueBytes + MARGIN_BYTES;
  if (needed > w.buffer.length) growResult(w, needed);
}

/** Does nothing if the copy would take too long, or the buffer couldn't be reused. The writer then grows as usual. */
function growResult(w: ByteWriter, needed: number): void {
  if (w.length > COPIED_RESULT_BYTES_MAX || needed > REUSED_RESULT_BUFFER_BYTES_MAX) return;
  const isLong = needed > LONG_RESULT_BYTES;
  const buffer = isLong
    ? RESULT_BUFFERS.take(Math.max(needed, 2 * w.length))
    : allocateBytes(Math.min(LONG_RESULT_BYTES, Math.max(needed, 2 * w.buffer.length)));
  if (isLong && w.buffer.length <= LONG_RESULT_BYTES) shortBuffers.set(w, w.buffer);
  buffer.set(w.view());
  moveResult(w, buffer);
}

/** Returns a larger buffer for a long result, to be filled and then passed to `moveResult`. */
export function largerResultBuffer(w: ByteWriter, count: number): Uint8Array {
  return shortBuffers.has(w) && RESULT_BUFFERS.hasSize(count)
    ? RESULT_BUFFERS.take(count)
    : new Uint8Array(count);
}

/** Makes `buffer` the writer's buffer. */
export function moveResult(w: ByteWriter, buffer: Uint8Array): void {
  if (w.buffer.length > LONG_RESULT_BYTES) RESULT_BUFFERS.give(w.buffer);
  w.buffer = buffer;
}

/** Call this after delivering the result in `w`. If the result is long, it leaves the buffer to the receivers. */
export function releaseResult(w: ByteWriter): void {
  if (w.buffer.length > LONG_RESULT_BYTES) {
    moveResult(w, shortBuffers.get(w) ?? new Uint8Array(SHORT_BUFFER_BYTES));
    shortBuffers.delete(w);
  }
  w.reset();
}

/** Returns exactly `count` bytes for a result. They must be filled, and later passed to `giveResult`. */
export function takeResultBytes(count: number): Uint8Array {
  return (count > LONG_RESULT_BYTES ? RESULT_BUFFERS : BUFFERS).take(count).subarray(0, count);
}

/** Returns a copy of `bytes[start, end)`, to be passed to `giveResult`. */
export function copyResult(bytes: Uint8Array, start = 0, end = bytes.length): Uint8Array {
  if (end - start <= LONG_RESULT_BYTES && !BUFFERS.hasSize(end - start)) return copyBytes(bytes, start, end);
  const copy = takeResultBytes(end - start);
  copy.set(bytes.subarray(start, end));
  return copy;
}

/** Returns the result `bytes[start, end)` in a form that stays valid until it is passed to `giveResult`. */
export function holdResult(bytes: Uint8Array, start: number, end: number): Uint8Array {
  if (end - start <= LONG_RESULT_BYTES) return copyResult(bytes, start, end);
  RESULT_BUFFERS.hold(bytes);
  return bytes.subarray(start, end);
}

export function giveResult(result: Uint8Array): void {
  if (result.length > LONG_RESULT_BYTES) RESULT_BUFFERS.give(result);
  else if (BUFFERS.hasSize(result.length)) BUFFERS.give(result);
}

/** Keeps a held result, or any part of one, valid for good. */
export function disownResult(part: Uint8Array): void {
  RESULT_BUFFERS.disown(part);
  BUFFERS.disown(part);
}

/** Returns the result `bytes[start, end)` in a form that stays valid for good. */
export function keepResult(bytes: Uint8Array, start: number, end: number): Uint8Array {
  if (end - start <= LONG_RESULT_BYTES) return copyBytes(bytes, start, end);
  RESULT_BUFFERS.disown(bytes);
  return bytes.subarray(start, end);
}
