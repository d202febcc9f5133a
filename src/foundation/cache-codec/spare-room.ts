/**
 * Puts a value in its envelope without a second copy. The SDK must copy a caller's bytes at once, but only later knows
 * their envelope, whose tags it has to read first. So that copy leaves room around the bytes.
 */
import { allocateBytes, concatBytes, copyBytes, ENVELOPE_BYTES_MAX, lengthOfPieces } from '../base/index.js';

/** Less is copied faster than its room is tracked. */
const BYTES_MIN = 8 * 1024;
const FRONT_BYTES_MIN = 1024;
const FRONT_RATIO = 1 / 16;
/** For the field that follows a shape's entry. */
const BACK_BYTES = 8;

/** The copies whose room is still unused. */
const withRoom = new WeakSet<Uint8Array>();

/** The result must not be changed, or be handed to the application. */
export function copyWithRoom(bytes: Uint8Array): Uint8Array {
  const { length } = bytes;
  if (length < BYTES_MIN) return copyBytes(bytes);
  const front = Math.min(FRONT_BYTES_MIN + Math.floor(FRONT_RATIO * length), 2 * ENVELOPE_BYTES_MAX);
  const copy = allocateBytes(front + length + BACK_BYTES).subarray(front, front + length);
  copy.set(bytes);
  withRoom.add(copy);
  return copy;
}

/** Like `concatBytes`, but a piece from `copyWithRoom` stays where it is, the first time that the others fit around it. */
export function joinPieces(pieces: readonly Uint8Array[]): Uint8Array {
  const index = pieces.findIndex((piece) => piece.length >= BYTES_MIN && withRoom.has(piece));
  const fixed = pieces[index];
  if (fixed === undefined) return concatBytes(pieces);
  const start = fixed.byteOffset - lengthOfPieces(pieces.slice(0, index));
  if (start < 0 || lengthOfPieces(pieces.slice(index + 1)) > BACK_BYTES) return concatBytes(pieces);
  withRoom.delete(fixed);
  const whole = new Uint8Array(fixed.buffer, start, lengthOfPieces(pieces));
  let at = 0;
  for (const [i, piece] of pieces.entries()) {
    if (i !== index) whole.set(piece, at);
    at += piece.length;
  }
  return whole;
}
