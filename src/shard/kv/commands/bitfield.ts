/**
 * BITFIELD: reads, sets and increments integers of any bit width at any offset in a value. The command treats the value
 * as zero-padded, and extends it to fit all writes.
 */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';
import {
  GROWN_VALUE_BYTES_MAX,
  hasWord,
  INT64_MAX,
  int64At,
  isWord,
  lengthOf,
  parseInteger,
  putArray,
  putInt,
  putNil,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { BAD_BIT_OFFSET, checkBitOffset } from './bitmaps.js';
import type { CommandContext } from './command-context.js';
import { key, storesAll, type CommandDefinition, type Growth } from './command.js';
import { copyInPieces, LONG_VALUE_BYTES } from '../long-values.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import { EventName } from '../feed/feed-events.js';

/** The maximum number of actions (GET, SET or INCRBY) in one command. It bounds the time that the command takes. */
export const ACTIONS_MAX = 10_000;
/** The cost of one action, which computes with 64-bit integers. */
const ACTION_STEPS = 150;
const FIRST_ACTION_AT = 2;
const KINDS = ['get', 'set', 'incrby'] as const;
/** What happens when a number doesn't fit: it wraps around, it saturates at the limit, or nothing is written. */
const OVERFLOWS = ['wrap', 'sat', 'fail'] as const;
const HASH = 35;
const LOWER_I = 105;
const LOWER_U = 117;
const BAD_TYPE =
  'ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.';

/** The action that `readAction` read last. */
const action = { kind: 'get', overflow: 'wrap', isSigned: false, bits: 0, offset: 0, amount: 0n };
/**
 * Set by `checkActions`: the number of actions, the byte range `[from, to)` that they access, and the byte range
 * `[writtenFrom, writtenTo)` that they write.
 */
const span = { count: 0, from: 0, to: 0, writtenFrom: 0, writtenTo: 0 };
/** Reusable buffer for the accessed bytes, if they fit. */
const keptPart = new Uint8Array(1024);

/** Reads the next action from argument `at` on. Returns the argument after it, or -1 if there is no action left. */
function readAction(args: Arguments, at: number): number {
  if (at === FIRST_ACTION_AT) action.overflow = 'wrap';
  for (; at + 1 < args.count && isWord(args, at, 'overflow'); at += 2)
    action.overflow = wordAt(args, at + 1, OVERFLOWS) ?? reject('ERR Invalid OVERFLOW type specified');
  if (at === args.count) return -1;
  action.kind = wordAt(args, at, KINDS) ?? reject(SYNTAX_ERROR);
  const end = at + (action.kind === 'get' ? 3 : 4);
  if (end > args.count) reject(SYNTAX_ERROR);

  const letter = firstByteOf(args, at + 1);
  action.isSigned = letter === LOWER_I;
  if (!action.isSigned && letter !== LOWER_U) reject(BAD_TYPE);
  action.bits = parseInteger(args.bytes, args.start(at + 1) + 1, args.end(at + 1));
  if (!(action.bits >= 1 && action.bits <= (action.isSigned ? 64 : 63))) reject(BAD_TYPE);

  // An offset that starts with `#` is measured in fields of this width, instead of in bits.
  const inFields = firstByteOf(args, at + 2) === HASH;
  const offset = parseInteger(args.bytes, args.start(at + 2) + (inFields ? 1 : 0), args.end(at + 2));
  action.offset = checkBitOffset(inFields ? offset * action.bits : offset);
  if (action.kind === 'get') return end;
  checkBitOffset(action.offset + action.bits - 1, GROWN_VALUE_BYTES_MAX);
  action.amount = BigInt(int64At(args, at + 3));
  return end;
}

function firstByteOf(args: Arguments, at: number): number | undefined {
  return lengthOf(args, at) > 0 ? args.bytes[args.start(at)] : undefined;
}

/** Checks all actions, and fills `span`. */
function checkActions(args: Arguments): void {
  span.from = span.writtenFrom = Infinity;
  span.count = span.to = span.writtenTo = 0;
  for (let at = FIRST_ACTION_AT; (at = readAction(args, at)) >= 0;) {
    if (++span.count > ACTIONS_MAX)
      rejectOverLimit(`ERR more than ${ACTIONS_MAX} operations in one BITFIELD`);
    const from = Math.floor(action.offset / 8);
    const to = Math.floor((action.offset + action.bits - 1) / 8) + 1;
    span.from = Math.min(span.from, from);
    span.to = Math.max(span.to, to);
    if (action.kind === 'get') continue;
    span.writtenFrom = Math.min(span.writtenFrom, from);
    span.writtenTo = Math.max(span.writtenTo, to);
  }
}

function growthOfBitfield(growth: Growth, args: Arguments): void {
  checkActions(args);
  if (span.writtenTo > 0) growth.extend(1, span.writtenTo, BAD_BIT_OFFSET);
}

/**
 * Runs BITFIELD or BITFIELD_RO. If any action writes, the actions run on a copy of the accessed byte range, and the
 * written part is then stored.
 */
function runBitfield(c: CommandContext): RemainingWork {
  c.state.work.charge(Math.min(Math.ceil(c.args.count / 4), ACTIONS_MAX) * ACTION_STEPS);
  checkActions(c.args);
  const { from, to, writtenTo } = span;
  if (writtenTo > 0 && !c.request.isWrite) reject('ERR BITFIELD_RO only supports the GET subcommand');
  if (writtenTo > c.grownBytesMax) rejectOverLimit(BAD_BIT_OFFSET);
  const exists = c.findString(1);
  const valueLength = exists ? c.foundLength : 0;
  const accessed = from < valueLength ? c.foundRange(from, Math.min(to, valueLength)) : EMPTY_BYTES;
  if (writtenTo === 0) return void runActions(c, accessed, from, accessed.length);

  const length = Math.min(to, Math.max(valueLength, writtenTo)) - from;
  c.chargeBytes(length);
  const part = length > keptPart.length ? new Uint8Array(length) : keptPart.fill(0, 0, length);
  if (accessed.length > LONG_VALUE_BYTES) return copyAndWrite(c, part, accessed);
  part.set(accessed);
  return writeActions(c, exists, part, length);
}

function* copyAndWrite(c: CommandContext, part: Uint8Array, accessed: Uint8Array): Pausable<void> {
  yield* copyInPieces(c.work, part, 0, accessed);
  // Another shard may have used `span` during a pause.
  checkActions(c.args);
  c.findAgain();
  const rest = writeActions(c, true, part, part.length);
  if (rest !== undefined) yield* rest;
}

function writeActions(c: CommandContext, exists: boolean, part: Uint8Array, length: number): RemainingWork {
  const { from, writtenFrom, writtenTo } = span;
  if (runActions(c, part, from, length) > 0 || !exists || writtenTo > c.foundLength)
    return c.storePart(exists, writtenFrom, part, writtenFrom - from, writtenTo - from, EventName.setbit);
}

/**
 * Runs the actions on `part[0, length)`, which starts at byte `from` of the value and is treated as zero-padded.
 * Appends the command's result to `out`, and returns the number of fields that have changed.
 */
function runActions({ args, out }: CommandContext, part: Uint8Array, from: number, length: number): number {
  let writes = 0;
  putArray(out, span.count);
  for (let at = FIRST_ACTION_AT; (at = readAction(args, at)) >= 0;) {
    action.offset -= from * 8;
    const { kind, overflow } = action;
    const old = readField(part, length);
    if (kind === 'get') {
      putInt(out, old);
      continue;
    }
    const wanted = kind === 'set' ? amountToSet() : old + action.amount;
    const fitting = fit(wanted, overflow === 'sat');
    if (fitting !== wanted && overflow === 'fail') {
      putNil(out);
      continue;
    }
    writeField(part, fitting);
    putInt(out, kind === 'set' ? old : fitting);
    if (fitting !== old) writes++;
  }
  return writes;
}

/** As in Redis, a negative number for an unsigned field is treated as a number above 2^63. */
function amountToSet(): bigint {
  return action.isSigned ? action.amount : BigInt.asUintN(64, action.amount);
}

/**
 * Returns the number if it fits the action's field. Otherwise returns the nearest number that fits if `saturates` is
 * set, and the number's lowest bits if it isn't.
 */
function fit(number: bigint, saturates: boolean): bigint {
  const { kind, isSigned, bits } = action;
  if (!saturates) return isSigned ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
  const lowest = isSigned ? -(1n << BigInt(bits - 1)) : 0n;
  const highest = (1n << BigInt(isSigned ? bits - 1 : bits)) - 1n;
  // Match a Redis quirk: its 64-bit subtraction overflows here, so it treats the most negative numbers as too large.
  if (kind === 'set' && isSigned && bits < 64 && highest - number > INT64_MAX) return highest;
  if (number < lowest) return lowest;
  return number > highest ? highest : number;
}

/** Reads the action's field from `part[0, length)`, which is treated as zero-padded. */
function readField(part: Uint8Array, length: number): bigint {
  const { isSigned, bits, offset } = action;
  const lastByte = Math.floor((offset + bits - 1) / 8);
  let number = 0n;
  for (let at = Math.floor(offset / 8); at <= lastByte; at++) {
    number = (number << 8n) | BigInt(at < length ? (part[at] as number) : 0);
  }
  number >>= BigInt(7 - ((offset + bits - 1) % 8));
  return isSigned ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
}

/** Writes the action's field, from its lowest bit to its highest. */
function writeField(part: Uint8Array, number: bigint): void {
  const { bits, offset } = action;
  const unsigned = BigInt.asUintN(64, number);
  let word = Number(unsigned & 0xffffffffn);
  for (let i = 0; i < bits; i++) {
    if (i === 32) word = Number(unsigned >> 32n);
    const position = offset + bits - 1 - i;
    const at = Math.floor(position / 8);
    const mask = 0x80 >>> (position % 8);
    const isSet = ((word >>> (i & 31)) & 1) === 1;
    part[at] = isSet ? (part[at] as number) | mask : (part[at] as number) & ~mask;
  }
}

const WRITING_KINDS: readonly string[] = ['set', 'incrby'];
const READ_AND_WRITTEN: readonly string[] = ['RW', 'access', 'update'];
const ONLY_READ: readonly string[] = ['RO', 'access'];
const BITFIELD = {
  arity: -2,
  group: 'bitmap',
  complexity: 'O(N) for N operations, plus the value length for a write',
  run: runBitfield,
} as const;

export const BITFIELD_COMMANDS: readonly CommandDefinition[] = [
  {
    ...BITFIELD,
    id: 205,
    name: 'bitfield',
    editsString: true,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW access update variable_flags')],
    keyFlags: (args) => (hasWord(args, FIRST_ACTION_AT, WRITING_KINDS) ? READ_AND_WRITTEN : ONLY_READ),
    since: '3.2.0',
    leastGrowth: storesAll,
    summary: 'Read and write integers of arbitrary bit width in a value',
    growth: growthOfBitfield,
  },
  {
    ...BITFIELD,
    id: 206,
    name: 'bitfield_ro',
    flags: ['readonly', 'fast'],
    keys: [key(1, 'RO access')],
    since: '6.0.0',
    summary: 'Read integers of arbitrary bit width in a value',
  },
];
