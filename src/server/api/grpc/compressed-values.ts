/**
 * Checks and encodes the values that clients have compressed (docs/design/clients.md#compressed-values). They are short
 * enough to be checked or expanded in one step of a stream's turn, so a bad one is rejected like any invalid operation.
 */
import { BUFFERS, type ByteWriter } from '../../../foundation/base/index.js';
import {
  blockAt,
  blockLengthAt,
  COMPRESSED_BYTES_MIN,
  decompressBlockInto,
  decompressInto,
  mustStayPlain,
  plainLengthAt,
} from '../../../foundation/base/compression/index.js';
import type { Command } from '../../../shard/kv/index.js';
import type { CallTarget } from '../../../shard/protocol/index.js';

/** Whether a valid compressed value is one that a node might have compressed itself. */
export function mayStayCompressed(bytes: Uint8Array, start: number, end: number): boolean {
  const plainLength = plainLengthAt(bytes, start);
  if (plainLength < COMPRESSED_BYTES_MIN || plainLength <= end - start) return false;
  const length = blockLengthAt(bytes, start, 0);
  const first = BUFFERS.take(length).subarray(0, length);
  decompressBlockInto(first, blockAt(bytes, start, 0));
  const isPlain = mustStayPlain(first);
  BUFFERS.give(first);
  return !isPlain;
}

/** Appends the plain bytes of a valid compressed value as an argument. */
export function putExpandedValue(w: ByteWriter, bytes: Uint8Array, start: number): void {
  const length = plainLengthAt(bytes, start);
  w.u32(length);
  w.reserve(length);
  decompressInto(w.buffer.subarray(w.length, w.length + length), bytes, start);
  w.length += length;
}

/** The form of the command that takes compressed values. */
export function withCompressedValues({ definition }: Command): CallTarget {
  return { id: definition?.compressed?.id as number, isWrite: true };
}
