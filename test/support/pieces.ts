/** Helpers that represent frames between nodes, and their pieces, as single byte arrays. */
import { ByteWriter } from '../../src/foundation/base/index.js';
import { FrameCutter } from '../../src/replication/codec/index.js';
import type { Crc32 } from '../../src/foundation/ports/index.js';

export function joinBytes(parts: readonly Uint8Array[]): Uint8Array {
  const w = new ByteWriter();
  for (const part of parts) w.bytes(part);
  return w.take();
}

/** Cuts a frame into pieces. Its first `headBytes` bytes are passed separately from the rest. */
export function cutFrame(frame: Uint8Array, crc32: Crc32, headBytes = 0): Uint8Array[] {
  const cutter = new FrameCutter(frame.subarray(0, headBytes), frame.subarray(headBytes), crc32);
  const pieces: Uint8Array[] = [];
  while (!cutter.isDone) pieces.push(joinBytes(cutter.next()));
  return pieces;
}
