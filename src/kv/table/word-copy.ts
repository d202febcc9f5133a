/** Copies short ranges between buffers that already have views, without allocating. */
import { copyInto } from '../../base/index.js';

/** A buffer with a view of all its bytes. */
export interface ViewedBytes {
  readonly bytes: Uint8Array;
  readonly view: DataView;
}

/** Up to this length, copying words is faster than `set(subarray)`, which has to allocate. */
const WORD_COPY_MAX = 512;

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
