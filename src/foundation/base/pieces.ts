/** Bytes that may be in several pieces, so that a value needn't be copied to join it with its envelope. */
import { concatBytes, copyInto, equalBytes, lengthOfPieces, type Scratch } from './bytes.js';

export type Pieced = Uint8Array | readonly Uint8Array[];

export function isInPieces(bytes: Pieced): bytes is readonly Uint8Array[] {
  return Array.isArray(bytes);
}

export function piecesOf(bytes: Pieced): readonly Uint8Array[] {
  return isInPieces(bytes) ? bytes : [bytes];
}

export function piecedLength(bytes: Pieced): number {
  return isInPieces(bytes) ? lengthOfPieces(bytes) : bytes.length;
}

/** Copies the bytes if they are in pieces. */
export function joined(bytes: Pieced): Uint8Array {
  return isInPieces(bytes) ? concatBytes(bytes) : bytes;
}

/** Returns the position after the bytes. */
export function putPieced(target: Uint8Array, at: number, bytes: Pieced): number {
  if (isInPieces(bytes)) return bytes.reduce((next, piece) => putPieced(target, next, piece), at);
  copyInto(target, at, bytes, 0, bytes.length);
  return at + bytes.length;
}

/** Like `subarray`. A range that spans several pieces is put together in `scratch`. */
export function rangeOfPieced(bytes: Pieced, start: number, end: number, scratch: Scratch): Uint8Array {
  const parts: Uint8Array[] = [];
  let at = 0;
  for (const piece of piecesOf(bytes)) {
    const part = piece.subarray(Math.max(0, start - at), Math.max(0, end - at));
    if (part.length > 0) parts.push(part);
    at += piece.length;
  }
  if (parts.length === 1) return parts[0] as Uint8Array;
  const range = scratch.take(lengthOfPieces(parts));
  putPieced(range, 0, parts);
  return range;
}

export function equalsPieced(whole: Uint8Array, bytes: Pieced): boolean {
  let at = 0;
  return (
    whole.length === piecedLength(bytes) &&
    piecesOf(bytes).every((piece) => equalBytes(piece, whole.subarray(at, (at += piece.length))))
  );
}
