/** Helpers shared by the stream commands: parsing IDs and XREAD options, and writing IDs and entries to replies. */
import {
  INT64_MAX,
  integerAt,
  isWord,
  lengthOf,
  putArray,
  putInt,
  reject,
  SYNTAX_ERROR,
  textOf,
  type Arguments,
} from '../../protocol/index.js';
import {
  chargeOfTrees,
  ID_TEXT_BYTES_MAX,
  STREAM,
  StreamId,
  Summary,
  type Stream,
} from '../../store/index.js';
import type { Pausable } from '../../compute/index.js';
import { putElement } from './collections.js';
import type { CommandContext, ReplyContext } from './command-context.js';
import { putOrStream } from './streamed-result.js';
import { key, type Growth, type KeySpec, type Wait } from './command.js';

export const STREAM_DOCS = { group: 'stream', since: '5.0.0' } as const;

/** An upper bound on the memory counted for a stream without entries or groups. */
export const EMPTY_STREAM_BYTES = chargeOfTrees(STREAM.trees.map((isSorted) => new Summary(isSorted))) + 128;

/**
 * Declares how many bytes a command adds to a stream. If the stream may not exist yet, `EMPTY_STREAM_BYTES` is added
 * too.
 */
export function addToStream(growth: Growth, keyAt: number, addedBytes: number): void {
  growth.addElements(keyAt, addedBytes + (growth.valueLengthOf(keyAt) === 0 ? EMPTY_STREAM_BYTES : 0));
}

/** The stream in argument `keyAt`; null if the key is absent. */
export function findStream(c: CommandContext, keyAt: number): Stream | null {
  return c.find(keyAt) ? c.openFound(keyAt, STREAM) : null;
}

/** The time for new IDs and for idle times, in milliseconds since the epoch. In a write it comes from the log entry. */
export function streamTimeMs(c: CommandContext): number {
  return Math.max(0, Math.floor(c.wallMs));
}

// IDs. The functions that return one throw `ArgumentError`.

export const INVALID_ID = 'ERR Invalid stream ID specified as stream command argument';
export const ID_ARGUMENT_BYTES_MAX = 127;
const OPEN_PARENTHESIS = 0x28;

/** Parses argument `at` as `ms-sequence` or `ms` into `id`. Returns whether it is valid. */
export function parseId(args: Arguments, at: number, id: StreamId): boolean {
  return lengthOf(args, at) <= ID_ARGUMENT_BYTES_MAX && id.parse(args.bytes, args.start(at), args.end(at), 0);
}

export function idAt(args: Arguments, at: number, id = new StreamId()): StreamId {
  return parseId(args, at, id) ? id : reject(INVALID_ID);
}

/** Like `idAt`, but also accepts `-` for the lowest ID and `+` for the highest. */
export function idOrExtremeAt(args: Arguments, at: number): StreamId {
  if (isWord(args, at, '-')) return new StreamId();
  return isWord(args, at, '+') ? new StreamId().fill(-1) : idAt(args, at);
}

/** The first or last ID of a range. The argument may begin with `(` to exclude its ID. */
export function boundAt(args: Arguments, at: number, side: 'start' | 'end'): StreamId {
  if (isWord(args, at, '-') || isWord(args, at, '+')) return idOrExtremeAt(args, at);
  const isExcluded = lengthOf(args, at) > 1 && args.bytes[args.start(at)] === OPEN_PARENTHESIS;
  const [start, end] = [args.start(at) + (isExcluded ? 1 : 0), args.end(at)];
  const id = new StreamId();
  if (end - start > ID_ARGUMENT_BYTES_MAX || !id.parse(args.bytes, start, end, side === 'start' ? 0 : -1))
    reject(INVALID_ID);
  if (isExcluded && !id.step(side === 'start' ? 1 : -1)) reject(`ERR invalid ${side} ID for the interval`);
  return id;
}

/** Checks that all arguments in `[firstAt, endAt)` are IDs. */
export function* checkIds(c: CommandContext, firstAt: number, endAt = c.args.count): Pausable<void> {
  const id = new StreamId();
  for (let at = firstAt; at < endAt; at++) {
    idAt(c.args, at, id);
    c.work.spend(lengthOf(c.args, at));
    if (c.shouldPause()) yield;
  }
}

// XREAD and XREADGROUP.

/**
 * The number of arguments of the option at `at`, including its name, or 0 if it isn't an option. STREAMS doesn't count
 * as one.
 */
function optionLengthAt(args: Arguments, at: number): number {
  const isPair = isWord(args, at, 'count') || isWord(args, at, 'block') || isWord(args, at, 'claim');
  const length = isPair ? 2 : isWord(args, at, 'group') ? 3 : isWord(args, at, 'noack') ? 1 : 0;
  return at + length <= args.count ? length : 0;
}

/**
 * The index of the first key, or `args.count` if STREAMS is missing. It parses the options instead of searching for the
 * word, because a group or consumer may be named "streams".
 */
function firstStreamAt(args: Arguments): number {
  let at = 1;
  for (let length = 0; (length = optionLengthAt(args, at)) > 0;) at += length;
  return isWord(args, at, 'streams') ? at + 1 : args.count;
}

/**
 * The key spec for XREAD and XREADGROUP: the keys are the first half of the arguments after STREAMS. The COMMAND reply
 * tells clients to look for that word starting at argument `searchAt`, as in Redis.
 */
export function streamKeys(searchAt: number): KeySpec {
  return { ...key(searchAt, 'RO access', -1), keyword: { word: 'STREAMS', firstKeyAt: firstStreamAt } };
}

export interface ReadOptions {
  /** The argument with the first key. The ID for the key in argument `at` is in `at + keyCount`. */
  firstAt: number;
  keyCount: number;
  /** Maximum number of entries per stream. */
  countMax: number;
  /** The argument of BLOCK, where 0 means no limit; null without that option. */
  timeoutMs: number | null;
  /** The argument with the group name, which is followed by the consumer name. 0 for XREAD. */
  groupAt: number;
  isNoAck: boolean;
  /** The argument of CLAIM: the idle time from which pending entries are delivered again. Null without that option. */
  claimMs: number | null;
}

/**
 * Parses the options of XREAD, or of XREADGROUP if `hasGroup` is set. Doesn't check the IDs.
 * @throws ArgumentError
 */
export function readOptionsOf(args: Arguments, hasGroup: boolean): ReadOptions {
  let countMax = Infinity;
  let timeoutMs: number | null = null;
  let groupAt = 0;
  let isNoAck = false;
  let claimMs: number | null = null;
  let at = 1;
  for (let length = 0; (length = optionLengthAt(args, at)) > 0; at += length) {
    if (isWord(args, at, 'count')) countMax = Math.max(0, integerAt(args, at + 1)) || Infinity;
    else if (isWord(args, at, 'block')) {
      timeoutMs = integerAt(args, at + 1, 'ERR timeout is not an integer or out of range');
      if (timeoutMs < 0) reject('ERR timeout is negative');
      if (timeoutMs >= 2 ** 63) reject('ERR timeout is out of range');
    } else if (!hasGroup) {
      const option = textOf(args, at).toUpperCase();
      reject(`ERR The ${option} option is only supported by XREADGROUP. You called XREAD instead.`);
    } else if (isWord(args, at, 'claim')) {
      claimMs = integerAt(args, at + 1, 'ERR min-idle-time is not an integer or out of range');
      if (claimMs < 0) reject('ERR min-idle-time must be a positive integer');
      claimMs = Math.min(claimMs, Number.MAX_SAFE_INTEGER);
    } else if (isWord(args, at, 'group')) groupAt = at + 1;
    else isNoAck = true;
  }
  const left = args.count - at - 1;
  if (left <= 0 || !isWord(args, at, 'streams')) reject(SYNTAX_ERROR);
  if (left % 2 !== 0)
    reject(
      `ERR Unbalanced '${hasGroup ? 'xreadgroup' : 'xread'}' list of streams: for each stream key an ` +
        `${hasGroup ? "ID or '>'" : "ID, '+', or '$'"} must be specified.`,
    );
  if (hasGroup && groupAt === 0) reject('ERR Missing GROUP option for XREADGROUP');
  return { firstAt: at + 1, keyCount: left / 2, countMax, timeoutMs, groupAt, isNoAck, claimMs };
}

/**
 * `CommandDefinition.waitOf` of XREAD. If an ID is invalid, the command doesn't block. It goes straight to the shard,
 * which reports the first error.
 */
export function waitOfXread(args: Arguments): Wait {
  const { firstAt, keyCount, timeoutMs } = readOptionsOf(args, false);
  const endAt = firstAt + keyCount;
  const id = new StreamId();
  let blocks = timeoutMs !== null;
  for (let at = endAt; blocks && at < args.count; at++)
    blocks = isWord(args, at, '$') || isWord(args, at, '+') || parseId(args, at, id);
  return { timeoutMs: blocks ? timeoutMs : null, condition: 'stream', firstAt, endAt, count: 1 };
}

/** The same for XREADGROUP. A read of a consumer's pending entries never blocks. */
export function waitOfXreadgroup(args: Arguments): Wait | null {
  const { firstAt, keyCount, timeoutMs, countMax, groupAt, claimMs } = readOptionsOf(args, true);
  if (timeoutMs === null) return null;
  const endAt = firstAt + keyCount;
  for (let at = endAt; at < args.count; at++) if (!isWord(args, at, '>')) return null;
  return {
    timeoutMs,
    condition: 'group',
    firstAt,
    endAt,
    count: countMax,
    groupAt,
    claimMs: claimMs ?? undefined,
  };
}

// Replies.

/** Cost of writing an ID as text, and of writing one field or value (not counting its bytes). */
const ID_STEPS = 12;
const STRING_STEPS = 3;
const idText = new Uint8Array(ID_TEXT_BYTES_MAX);

export function putId(c: ReplyContext, id: StreamId): void {
  c.work.spend(ID_STEPS);
  putElement(c, idText, id.print(idText), idText.length);
}

/** The highest count stands for Redis' highest, by which clients recognize an entry that XNACK marked as FATAL. */
export function putDeliveries({ out }: ReplyContext, deliveries: number): void {
  putInt(out, deliveries === Number.MAX_SAFE_INTEGER ? INT64_MAX : deliveries);
}

/** Starts an array (or the type that `put` writes), and returns the position to pass to `setCount`. */
export function beginCounted({ out }: ReplyContext, put = putArray): number {
  put(out, 0);
  return out.length - 4;
}

export function setCount({ out }: ReplyContext, begunAt: number, count: number): void {
  out.putU32(begunAt, count);
}

export function putEntry(c: ReplyContext, stream: Stream, index: number): void {
  putArray(c.out, 2);
  putIdAndFields(c, stream, index);
}

export function putIdAndFields(c: ReplyContext, stream: Stream, index: number): void {
  putId(c, stream.readEntry(index));
  const begunAt = beginCounted(c);
  let count = 0;
  const { string } = stream.entries;
  for (; stream.entries.next(); count++) putElement(c, string.bytes, string.start, string.end);
  c.work.spend(STRING_STEPS * count);
  setCount(c, begunAt, count);
}

/** An array of `count` entries from the index `first` on, in the direction of `step`. */
export function* putEntries(
  c: CommandContext,
  stream: Stream,
  first: number,
  count: number,
  step: 1 | -1 = 1,
): Pausable<void> {
  putArray(c.out, count);
  yield* putOrStream(c, stream, count, putEntry, first, step) ?? [];
  if (c.shouldPause()) yield;
}

/**
 * Parses the ID after which XREAD starts. Returns null for `$` and `+`.
 * @throws ArgumentError
 */
export function xreadIdAt(args: Arguments, at: number): StreamId | null {
  if (isWord(args, at, '>'))
    reject(
      'ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.',
    );
  return isWord(args, at, '$') || isWord(args, at, '+') ? null : idAt(args, at);
}
