/**
 * Zeroes the buffers of large strings and long records after they are freed (docs/decisions/0154-zeroed-memory.md).
 * Code that reads such a buffer after its owner may have freed it must take a *hold* on the buffer first.
 */
import { assert } from '../../base/index.js';

/** Only buffers that were ever held have an entry. */
const holds = new WeakMap<ArrayBufferLike, BufferHold>();
/** Freed bytes that nothing can read. */
const unzeroed: Uint8Array[] = [];

export class BufferHold {
  count = 0;
  /** The bytes to zero, once their owner has freed them. It stays null for other buffers, such as log entries. */
  freed: Uint8Array | null = null;

  release(): void {
    if (--this.count === 0 && this.freed !== null) unzeroed.push(this.freed);
  }
}

/** Releases a hold once the running request has finished, because the request may still have views of the buffer. */
export type DeferredRelease = (hold: BufferHold) => void;

/** Keeps the buffer that `bytes` is part of from being zeroed. Each call needs its own `release`. */
export function holdBuffer({ buffer }: Uint8Array): BufferHold {
  let hold = holds.get(buffer);
  if (hold === undefined) holds.set(buffer, (hold = new BufferHold()));
  assert(hold.count > 0 || hold.freed === null, 'a buffer is used after it was freed');
  hold.count++;
  return hold;
}

/** Has `bytes` zeroed once their buffer has no hold. The caller must own the whole buffer. */
export function freeBuffer(bytes: Uint8Array): void {
  const hold = holdBuffer(bytes);
  hold.freed = bytes;
  hold.release();
}

/** For a buffer that is filled in one step, however long it is. Zeroing as much keeps freed buffers from piling up. */
export function allocateBuffer(length: number): Uint8Array {
  zeroFreedBuffers(length);
  return new Uint8Array(length);
}

/** Zeroes up to `bytesMax` bytes. Returns false if there was nothing to do. */
export function zeroFreedBuffers(bytesMax: number): boolean {
  if (unzeroed.length === 0) return false;
  for (let left = bytesMax; left > 0 && unzeroed.length > 0;) {
    const bytes = unzeroed.pop() as Uint8Array;
    bytes.fill(0, 0, left);
    if (bytes.length > left) unzeroed.push(bytes.subarray(left));
    left -= bytes.length;
  }
  return true;
}
