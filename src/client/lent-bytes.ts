/** Lets part of a response outlast its callback (docs/design/memory.md#large-buffers). */
import { BUFFERS, copyBytes } from '../foundation/base/index.js';

const COPIED_BYTES_MAX = 8 * 1024;

/**
 * Returns the same bytes, valid for good. Large ones aren't copied, so they keep their whole response in memory, and
 * expose it through `buffer`. The result must not be kept after its call, or be handed to the application.
 */
export function keepLent(view: Uint8Array): Uint8Array {
  if (view.length <= COPIED_BYTES_MAX) return copyBytes(view);
  BUFFERS.disown(view);
  return view;
}
