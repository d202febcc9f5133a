/** Does in the CLI what a node does with a large string (docs/design/data.md#compressed-strings). */
import { WHOLE_VALUE_BYTES_MAX, type KeyState } from '../client/index.js';
import { ByteWriter } from '../foundation/base/index.js';
import { compress, mayCompress } from '../foundation/base/compression/index.js';
import { mayCompressKey } from '../foundation/settings/index.js';

/** Whether a cluster may store the string with the key `bytes[start, end)` compressed. */
export type MayCompressKey = (bytes: Uint8Array, start: number, end: number) => boolean;

export function compressibleKeysOf(state: Parameters<typeof mayCompressKey>[0]): MayCompressKey {
  return (bytes, start, end) => mayCompressKey(state, bytes, start, end);
}

/** Null if a node would keep the string plain. */
export function compressedFormOf(plain: Uint8Array): Uint8Array | null {
  if (!mayCompress(plain)) return null;
  const w = new ByteWriter(plain.length);
  const steps = compress(w, plain);
  let step = steps.next();
  while (step.done !== true) step = steps.next();
  return step.value ? w.view() : null;
}

export function storedLengthOf(plain: Uint8Array): number {
  return (compressedFormOf(plain) ?? plain).length;
}

/** What compression saves if an import writes this. A string that is written in pieces stays plain. */
export function savedBytesOf({ value, piece }: KeyState): number {
  if (value === null || piece !== undefined || value.length > WHOLE_VALUE_BYTES_MAX) return 0;
  return value.length - storedLengthOf(value);
}
