/**
 * Adds the key's version to a result (`HeaderFlag.withVersion`), so that a client that wants to compare versions
 * later gets it in the same round trip. The result becomes `array(2) [result, int version]`, with version 0 for an
 * absent key. An `error` result stays as it is.
 */
import { readU32, type ByteReader } from '../../base/index.js';
import { HeaderFlag, Op } from '../encoding/command-encoding.js';
import { malformed } from './operands.js';
import { putArray, putError, putInt, Tag, type KvError } from '../encoding/result.js';
import type { CommandContext } from './command-context.js';

/** Commands with exactly one key. */
const ONE_KEY: ReadonlySet<number> = new Set<number>([
  Op.get,
  Op.ttl,
  Op.type,
  Op.getMeta,
  Op.strlen,
  Op.getRange,
  Op.expireTime,
  Op.set,
  Op.incrby,
  Op.expire,
  Op.persist,
  Op.cas,
  Op.cad,
  Op.append,
  Op.setRange,
  Op.getDel,
  Op.getEx,
  Op.incrByFloat,
  Op.getBit,
  Op.bitCount,
  Op.bitPos,
  Op.bitFieldRead,
  Op.itemProperty,
  Op.digest,
  Op.setBit,
  Op.bitField,
  Op.delIf,
  Op.setIf,
]);
/** Commands with a list of keys, whose number is the first operand. */
const MANY_KEYS: ReadonlySet<number> = new Set<number>([Op.exists, Op.mget, Op.del, Op.mset]);

const ARRAY_HEAD_BYTES = 5;

export function wantsVersion(bytes: Uint8Array, commandStart: number): boolean {
  return ((bytes[commandStart + 1] as number) & HeaderFlag.withVersion) !== 0;
}

/** Called before the command runs, with `context.reader` at its operands: begins the array. */
export function beginVersioned(context: CommandContext, op: number): void {
  if (!ONE_KEY.has(op) && !(MANY_KEYS.has(op) && countOf(context.reader) === 1)) {
    throw malformed(`op ${op} with a version, but not of one key`);
  }
  putArray(context.out, 2);
  context.setVersion = 0;
}

/** Called after the command ran: adds the version to the array that begins at `mark`. */
export function finishVersioned(context: CommandContext, mark: number): void {
  const { out } = context;
  const resultAt = mark + ARRAY_HEAD_BYTES;
  if (out.buffer[resultAt] === Tag.error) {
    const error = out.buffer[resultAt + 1] as KvError;
    out.length = mark;
    putError(out, error);
  } else if (context.setVersion !== 0) {
    putInt(out, context.setVersion);
  } else {
    // This second lookup is no use of the key.
    const { state } = context;
    state.countReads(false);
    putInt(out, context.findLastKey() ? state.found.version : 0);
  }
}

function countOf(reader: ByteReader): number {
  return reader.remaining < 4 ? 0 : readU32(reader.buffer, reader.position);
}
