/**
 * The values of a command such as SET, once the receiving node has compressed at least one of them
 * (docs/design/data.md#compressed-strings). The call then has the command's `compressedId`, and the argument after each
 * key, or the one that `compressed.valueOffset` names, is one of:
 *
 *   a compressed string (foundation/base/compression/compressed-string.ts)
 *   u32 0 | a plain string
 */
import { readU32 } from '../../../foundation/base/index.js';
import { hasCompressedShape, plainLengthAt } from '../../../foundation/base/compression/index.js';
import { lengthOf, malformed, type Arguments } from '../../protocol/index.js';
import { COMPRESSED_STRING_TYPE, type StoredItem } from '../../store/index.js';

const PLAIN_MARK_BYTES = 4;

function isMarkedPlain(args: Arguments, at: number): boolean {
  return lengthOf(args, at) >= PLAIN_MARK_BYTES && readU32(args.bytes, args.start(at)) === 0;
}

/** The length that clients see. Throws `ShortBytesError`. */
export function plainLengthOfArgument(args: Arguments, at: number): number {
  if (isMarkedPlain(args, at)) return lengthOf(args, at) - PLAIN_MARK_BYTES;
  if (!hasCompressedShape(args.bytes, args.start(at), args.end(at))) throw malformed('a compressed string');
  return plainLengthAt(args.bytes, args.start(at));
}

/** Gives the item the value of an argument that `plainLengthOfArgument` has accepted. */
export function showArgument(item: StoredItem, args: Arguments, at: number): void {
  const isPlain = isMarkedPlain(args, at);
  item.setValue(args.bytes, args.start(at) + (isPlain ? PLAIN_MARK_BYTES : 0), args.end(at));
  if (!isPlain) item.type = COMPRESSED_STRING_TYPE;
}
