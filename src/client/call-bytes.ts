/**
 * The keys and values of pending calls share slabs, because a buffer of its own costs more than the rest of a small call.
 * A view keeps its whole slab in memory and exposes other calls' bytes through `buffer`. So these bytes must not be kept
 * after their call, or be handed to the application. A slab's bytes are never reused.
 */
import { Slab, SLAB_ITEM_BYTES_MAX } from '../foundation/base/index.js';

export const CALL_SLAB = new Slab();

export function copyForCall(source: Uint8Array): Uint8Array {
  // This constructor doesn't fill its memory with zeros first.
  return source.length > SLAB_ITEM_BYTES_MAX ? new Uint8Array(source) : CALL_SLAB.copy(source);
}
