/**
 * The conditions that blocking commands wait for, and the internal read that checks them
 * (docs/design/sessions.md#blocking-commands). No command blocks inside a shard. The node that the client is connected
 * to waits until the condition holds, and then sends the command to the shard.
 *
 *   readiness (key condition operand)…
 *
 * The condition of XREADGROUP with CLAIM is the minimum idle time instead of the word `group`. In the first
 * check of an XREADGROUP, a space and the consumer's name follow.
 *
 * The result is an array with one element for each key:
 *
 *   int     how many elements a waiter could take now
 *   nil     a command that has just arrived has to run, but a blocked one keeps waiting: the key has the wrong type, or
 *           the consumer has to be created or marked as seen
 *   bytes   for the operand `$`, or `+` on an empty stream: the last ID, which the waiter uses instead from now on
 *   error   the reply for a blocked client whose stream or group was deleted or replaced
 */
import type { ByteWriter } from '../../../foundation/base/index.js';
import {
  beginCall,
  isWord,
  KvError,
  parseDigits,
  putArray,
  putError,
  putInt,
  putNil,
  putString,
  putValue,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { LIST, SORTED_SET, STREAM, type ValueType } from '../../store/index.js';
import type { RemainingWork } from '../../compute/index.js';
import type { CommandContext } from './command-context.js';
import { keysFrom, type Command, type CommandDefinition, type Wait } from './command.js';
import { findStream, streamTimeMs, xreadIdAt } from './stream-arguments.js';
import { findGroup, isSeenDue, nameAt, putNoGroupToRead } from './stream-groups.js';

/** The conditions besides those of XREADGROUP. */
const CONDITIONS: readonly Wait['condition'][] = ['list', 'zset', 'stream'];
/**
 * The count to report for a stream that has new entries. XREAD removes nothing, so one entry is enough for any number
 * of waiting readers.
 */
const ALL_READERS = 2 ** 32;
const SPACE = 0x20;
const CONDITION_BYTES_MAX = 20;
const ONE = Uint8Array.of(0x31);
const READINESS = { id: 400, isWrite: false };
/** The arguments for each key: the key, the condition and its operand. */
export const READINESS_STEP = 3;

/** Starts the read. The caller appends `READINESS_STEP` arguments for each key. */
export function beginReadiness(w: ByteWriter): void {
  beginCall(w, READINESS);
}

/**
 * Encodes a copy of a blocking command that keeps only one of its keys, the one in argument `keyAt`. For a stream, `id`
 * is the ID after which to read.
 */
export function encodeForKey(
  w: ByteWriter,
  command: Command,
  args: Arguments,
  { firstAt, endAt }: Pick<Wait, 'firstAt' | 'endAt'>,
  keyAt: number,
  id: Uint8Array | null,
): void {
  const put = (at: number): void => putValue(w, args.bytes, args.start(at), args.end(at));
  const countAt = command.keys[0]?.isCounted === true ? firstAt - 1 : 0;
  beginCall(w, command);
  for (let at = 1; at < firstAt; at++) {
    if (at === countAt) putValue(w, ONE);
    else put(at);
  }
  put(keyAt);
  if (id !== null) putValue(w, id);
  else for (let at = endAt; at < args.count; at++) put(at);
}

function putSize(c: CommandContext, keyAt: number, type: ValueType): void {
  if (!c.find(keyAt)) putInt(c.out, 0);
  else if (c.state.found.type !== type.code) putNil(c.out);
  else putInt(c.out, c.openFound(keyAt, type).size);
}

function putStreamReadiness(c: CommandContext, keyAt: number, operandAt: number): void {
  const after = xreadIdAt(c.args, operandAt);
  if (c.find(keyAt) && c.state.found.type !== STREAM.code) return putNil(c.out);
  const stream = findStream(c, keyAt);
  if (isWord(c.args, operandAt, '+') && stream !== null && stream.size > 0) putInt(c.out, ALL_READERS);
  else if (after === null) putString(c.out, stream === null ? '0-0' : String(stream.lastId));
  else putInt(c.out, stream?.hasEntriesAfter(after) === true ? ALL_READERS : 0);
}

function putGroupReadiness(c: CommandContext, keyAt: number): void {
  if (c.find(keyAt) && c.state.found.type !== STREAM.code) return putError(c.out, KvError.wrongType);
  const found = findGroup(c, keyAt, keyAt + 2);
  if (found === null) return putNoGroupToRead(c, keyAt, keyAt + 2);
  const { stream, group } = found;
  const unread = stream.size - stream.indexOf(group.lastId, true);
  const condition = nameAt(c.args, keyAt + 1);
  const head = condition.subarray(0, CONDITION_BYTES_MAX);
  const spaceAt = head.indexOf(SPACE);
  if (spaceAt >= 0 && unread === 0) {
    const consumer = stream.groups.findConsumer(group, condition.subarray(spaceAt + 1));
    if (isSeenDue(consumer, streamTimeMs(c))) return putNil(c.out);
  }
  const claimMs = parseDigits(head, 0, spaceAt < 0 ? head.length : spaceAt);
  if (claimMs < 0) return putInt(c.out, unread);
  // The count may be too high. The command then builds or cleans up the index, which makes the next count exact.
  const [from, to] = group.hasTimeIndex
    ? stream.groups.ranksDeliveredBy(group, streamTimeMs(c) - claimMs)
    : stream.groups.pendingRanks(group);
  putInt(c.out, unread + to - from);
}

function putReadiness(c: CommandContext, keyAt: number): void {
  const condition = wordAt(c.args, keyAt + 1, CONDITIONS);
  if (condition === undefined) putGroupReadiness(c, keyAt);
  else if (condition === 'stream') putStreamReadiness(c, keyAt, keyAt + 2);
  else putSize(c, keyAt, condition === 'list' ? LIST : SORTED_SET);
  c.closeCollections();
}

function runReadiness(c: CommandContext): RemainingWork {
  putArray(c.out, (c.args.count - 1) / READINESS_STEP);
  return c.forEachKey(READINESS_STEP, putReadiness, () => undefined);
}

export const READINESS_COMMAND: CommandDefinition = {
  id: READINESS.id,
  name: 'readiness',
  isInternal: true,
  arity: -4,
  flags: ['readonly'],
  keys: [keysFrom(1, 'RO', READINESS_STEP)],
  group: 'generic',
  since: '1.0.0',
  summary: 'KEY CONDITION OPERAND ...: whether blocked commands could be served',
  run: runReadiness,
};
