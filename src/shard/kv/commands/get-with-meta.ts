/** The SDK's reads, which return a string with its version and its time to live. */
import { integerAt, isWord, putArray, putInt, putNil } from '../../protocol/index.js';
import { COMPRESSED_STRING_TYPE, isStringType } from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import type { CommandContext } from './command-context.js';
import { ttlMsOfFound } from './keys.js';

/** The room for the values of all keys but the last. It is less than a long value, so none of them has remaining work. */
const MANY_BYTES_MAX = 256 * 1024;
const UNREAD = 0;

export function runGetWithMeta(c: CommandContext): RemainingWork {
  const wantsStored = c.args.count > 2 && isWord(c.args, 2, 'stored');
  const bytesMax = c.args.count > 2 && !wantsStored ? Math.max(0, integerAt(c.args, 2)) : Infinity;
  if (!c.findString(1)) return putNil(c.out);
  return wantsStored ? putStored(c) : putPlain(c, bytesMax);
}

export function runGetManyWithMeta(c: CommandContext): RemainingWork {
  putArray(c.out, c.args.count - 1);
  return c.repeat(null, 1, c.args.count - 1, putIfItFits, putRest);
}

/** Returns false at the first value that doesn't fit. `c.command.count` counts the keys that have a result. */
function putIfItFits(c: CommandContext, _: null, keyAt: number): boolean {
  if (!c.find(keyAt)) putNil(c.out);
  else if (!isStringType(c.state.found.type)) putInt(c.out, UNREAD);
  else if (c.out.length - c.command.resultAt + c.storedLength > MANY_BYTES_MAX) return false;
  else putStored(c);
  c.command.count++;
  return true;
}

function putRest(c: CommandContext): RemainingWork {
  const lastAt = c.args.count - 1;
  for (let keyAt = 1 + c.command.count; keyAt < lastAt; keyAt++) putInt(c.out, UNREAD);
  return c.findString(lastAt) ? putStored(c) : putNil(c.out);
}

function putPlain(c: CommandContext, bytesMax: number): RemainingWork {
  putArray(c.out, 3);
  const { version } = c.state.found;
  const rest = c.putFoundRange(0, Math.min(c.foundLength, bytesMax));
  if (rest !== undefined) return putIntsAfter(c, rest, [version, ttlMsOfFound(c)]);
  putInt(c.out, version);
  putInt(c.out, ttlMsOfFound(c));
}

function putStored(c: CommandContext): RemainingWork {
  if (c.state.found.type !== COMPRESSED_STRING_TYPE) return putPlain(c, Infinity);
  putArray(c.out, 4);
  const ints = [c.state.found.version, ttlMsOfFound(c), c.foundLength];
  const rest = c.putFoundStored();
  if (rest !== undefined) return putIntsAfter(c, rest, ints);
  for (const int of ints) putInt(c.out, int);
}

function* putIntsAfter(c: CommandContext, rest: Pausable<void>, ints: readonly number[]): Pausable<void> {
  yield* rest;
  for (const int of ints) putInt(c.out, int);
}
