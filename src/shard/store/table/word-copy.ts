/** Copies and zeroes short ranges in buffers that already have views, without allocating. */
import { copyInto } from '../../../foundation/base/index.js';

/** A buffer with a view of all its bytes. */
export interface ViewedBytes {
  readonly bytes: Uint8Array;
  readonly view: DataView;
}

/** Up to this length, copying words is faster than `set(subarray)`, which has to allocate. */
const WORD_COPY_MAX = 512;
/** Up to this length, storing words is faster than calling `fill`. */
const WORD_ZERO_MAX = 256;

export function zeroWords({ bytes, view }: ViewedBytes, start: number, end: number): void {
  if (end - start > WORD_ZERO_MAX) bytes.fill(0, start, end);
  else if (end - start < 8) for (let at = start; at < end; at++) bytes[at] = 0;
  else {
    const last = end - 8;
    for (let at = start; at < last; at = (at + 8) | 0) view.setFloat64(at, 0, true);
    view.setFloat64(last, 0, true);
  }
}

/** Copies `count` bytes at `from` in `bytes`, of which `view` is a view. */
export function copyWords(
  to: ViewedBytes,
  at: number,
  bytes: Uint8Array,
  view: DataView,
  from: number,
  count: number,
): void {
  if (count < 8 || count > WORD_COPY_MAX) return copyInto(to.bytes, at, bytes, from, from + count);
  const target = to.view;
  const last = count - 8;
  // Without `| 0`, V8 would check each sum for an overflow.
  for (let i = 0; i < last; i = (i + 8) | 0) {
    target.setInt32((at + i) | 0, view.getInt32((from + i) | 0, true), true);
    target.setInt32((at + i + 4) | 0, view.getInt32((from + i + 4) | 0, true), true);
  }
  target.setInt32(at + last, view.getInt32(from + last, true), true);
  target.setInt32(at + last + 4, view.getInt32(from + last + 4, true), true);
}
