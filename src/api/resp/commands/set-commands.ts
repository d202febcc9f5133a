/**
 * SET, the older commands that it replaces (SETNX, SETEX, PSETEX, GETSET), and GETEX, which has the same options of
 * expiry.
 */
import {
  beginSet,
  beginSetIf,
  encodeGetEx,
  ExpiryKind,
  Op,
  putKey,
  putValue,
  SetFlag,
} from '../../../kv/index.js';
import { EXPIRY_MS_MAX } from '../../../gateway/index.js';
import { checkKey, checkValue, isWord, NOT_AN_INTEGER, SYNTAX_ERROR } from '../dispatch/arguments.js';
import type { CommandContext } from '../dispatch/command-context.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { runKeyCommand, submitForKey } from '../dispatch/shard-submission.js';
import { invalidExpireText } from '../protocol/error-table.js';
import { parseInteger } from '../protocol/integers.js';
import type { Arguments } from '../protocol/parser.js';
import { Shape } from '../protocol/result-encoder.js';
import { conditionAt, putCompared } from './values/compare-commands.js';

/** The options of expiry: seconds or milliseconds, from now or since 1970. */
const ExpireOption = { none: 0, ex: 1, px: 2, exat: 3, pxat: 4 } as const;
type ExpireOption = (typeof ExpireOption)[keyof typeof ExpireOption];

function expireOptionAt(args: Arguments, index: number): ExpireOption {
  if (isWord(args, index, 'ex')) return ExpireOption.ex;
  if (isWord(args, index, 'px')) return ExpireOption.px;
  if (isWord(args, index, 'exat')) return ExpireOption.exat;
  if (isWord(args, index, 'pxat')) return ExpireOption.pxat;
  return ExpireOption.none;
}

function expiryKindOf(option: ExpireOption): number {
  switch (option) {
    case ExpireOption.none:
      return ExpiryKind.none;
    case ExpireOption.ex:
    case ExpireOption.px:
      return ExpiryKind.relative;
    case ExpireOption.exat:
    case ExpireOption.pxat:
      return ExpiryKind.absolute;
  }
}

/**
 * The time in argument `index` in milliseconds. Replies with the error of command `name` and returns 0 when it is not
 * valid.
 */
function readExpiryMs(c: CommandContext, index: number, option: ExpireOption, name: string): number {
  const { args } = c;
  const time = parseInteger(args.bytes, args.start(index), args.end(index));
  if (Number.isNaN(time)) {
    c.replyError(NOT_AN_INTEGER);
    return 0;
  }
  const expiryMs = option === ExpireOption.ex || option === ExpireOption.exat ? time * 1000 : time;
  if (expiryMs > 0 && expiryMs <= EXPIRY_MS_MAX) return expiryMs;
  c.replyError(invalidExpireText(name));
  return 0;
}

/** Sets the key in argument 1 to the value in argument `valueAt`. */
function submitSet(
  c: CommandContext,
  flags: number,
  expiryKind: number,
  expiryMs: number,
  valueAt: number,
): void {
  beginSet(c.server.scratch, flags, expiryKind, expiryMs);
  putKeyAndValue(c, valueAt);
  submitForKey(c);
}

function putKeyAndValue(c: CommandContext, valueAt: number): void {
  const { args } = c;
  const w = c.server.scratch;
  putKey(w, args.bytes, args.start(1), args.end(1));
  putValue(w, args.bytes, args.start(valueAt), args.end(valueAt));
}

function runSet(c: CommandContext): void {
  if (!checkKey(c, 1) || !checkValue(c, 2)) return;
  const { args } = c;
  let flags = 0;
  let expire: ExpireOption = ExpireOption.none;
  let timeAt = 0;
  let condition = -1;
  let comparedAt = 0;
  for (let i = 3; i < args.count; i++) {
    const unit = expireOptionAt(args, i);
    if (unit !== ExpireOption.none) {
      // The same unit twice is fine in Redis, and the last counts; two different ones are not.
      const clash = (expire !== ExpireOption.none && expire !== unit) || (flags & SetFlag.keepTtl) !== 0;
      if (clash || i + 1 >= args.count) return c.replyError(SYNTAX_ERROR);
      expire = unit;
      timeAt = ++i;
      continue;
    }
    const flag = setOption(c, i);
    if (flag === 0) {
      const isFirst = condition < 0 && (flags & (SetFlag.ifAbsent | SetFlag.ifPresent)) === 0;
      condition = conditionAt(args, i);
      if (condition < 0 || !isFirst || i + 1 >= args.count) return c.replyError(SYNTAX_ERROR);
      comparedAt = ++i;
      continue;
    }
    const clash =
      (condition >= 0 && (flag === SetFlag.ifAbsent || flag === SetFlag.ifPresent)) ||
      (flag === SetFlag.ifAbsent && (flags & SetFlag.ifPresent) !== 0) ||
      (flag === SetFlag.ifPresent && (flags & SetFlag.ifAbsent) !== 0) ||
      (flag === SetFlag.keepTtl && expire !== ExpireOption.none);
    if (clash) return c.replyError(SYNTAX_ERROR);
    flags |= flag;
  }

  const expiryMs = expire === ExpireOption.none ? 0 : readExpiryMs(c, timeAt, expire, 'set');
  if (expiryMs === 0 && expire !== ExpireOption.none) return;
  if (condition < 0) return submitSet(c, flags, expiryKindOf(expire), expiryMs, 2);
  beginSetIf(c.server.scratch, condition, flags, expiryKindOf(expire), expiryMs);
  putKeyAndValue(c, 2);
  if (putCompared(c, condition, comparedAt)) submitForKey(c);
}

/** The flag that argument `index` sets; 0 when it is not an option. */
function setOption(c: CommandContext, index: number): number {
  if (isWord(c.args, index, 'nx')) return SetFlag.ifAbsent;
  if (isWord(c.args, index, 'xx')) return SetFlag.ifPresent;
  if (isWord(c.args, index, 'get')) return SetFlag.returnOld;
  if (isWord(c.args, index, 'keepttl')) return SetFlag.keepTtl;
  return 0;
}

function runSetWithFlags(c: CommandContext, flags: number): void {
  if (!checkKey(c, 1) || !checkValue(c, 2)) return;
  submitSet(c, flags, ExpiryKind.none, 0, 2);
}

/** The arguments are key, time and value. */
function runSetWithTime(c: CommandContext, unit: ExpireOption, name: string): void {
  if (!checkKey(c, 1) || !checkValue(c, 3)) return;
  const expiryMs = readExpiryMs(c, 2, unit, name);
  if (expiryMs > 0) submitSet(c, 0, expiryKindOf(unit), expiryMs, 3);
}

/** Without an option GETEX is sent as GET: a read costs less than a write. */
function runGetex(c: CommandContext): void {
  if (!checkKey(c, 1)) return;
  const { args } = c;
  let expire: ExpireOption = ExpireOption.none;
  let timeAt = 0;
  let persist = false;
  for (let i = 2; i < args.count; i++) {
    const unit = expireOptionAt(args, i);
    if (unit === ExpireOption.none) {
      if (!isWord(args, i, 'persist') || expire !== ExpireOption.none) return c.replyError(SYNTAX_ERROR);
      persist = true;
      continue;
    }
    const clash = persist || (expire !== ExpireOption.none && expire !== unit);
    if (clash || i + 1 >= args.count) return c.replyError(SYNTAX_ERROR);
    expire = unit;
    timeAt = ++i;
  }
  if (expire === ExpireOption.none && !persist) return runKeyCommand(c, Op.get);

  const expiryMs = expire === ExpireOption.none ? 0 : readExpiryMs(c, timeAt, expire, 'getex');
  if (expiryMs === 0 && expire !== ExpireOption.none) return;
  const kind = expiryKindOf(expire);
  encodeGetEx(c.server.scratch, kind, expiryMs, persist, args.bytes, args.start(1), args.end(1));
  submitForKey(c);
}

const STRING = {
  keys: [1, 1, 1],
  group: 'string',
  since: '1.0.0',
  complexity: 'O(1)',
  shape: Shape.plain,
  cache: 'put',
} as const;
const WRITE = ['write', 'denyoom'] as const;
const FAST_WRITE = ['write', 'denyoom', 'fast'] as const;

export const SET_COMMANDS: readonly CommandSpec[] = [
  {
    ...STRING,
    name: 'set',
    arity: -3,
    flags: WRITE,
    summary: 'Set the value of a key',
    run: runSet,
  },
  {
    ...STRING,
    name: 'setnx',
    arity: 3,
    flags: FAST_WRITE,
    summary: 'Set the value of a key unless it is there',
    shape: Shape.flag,
    run: (c) => runSetWithFlags(c, SetFlag.ifAbsent),
  },
  {
    ...STRING,
    name: 'setex',
    arity: 4,
    flags: WRITE,
    since: '2.0.0',
    summary: 'Set the value of a key, and its time to live in seconds',
    run: (c) => runSetWithTime(c, ExpireOption.ex, 'setex'),
  },
  {
    ...STRING,
    name: 'psetex',
    arity: 4,
    flags: WRITE,
    since: '2.6.0',
    summary: 'Set the value of a key, and its time to live in milliseconds',
    run: (c) => runSetWithTime(c, ExpireOption.px, 'psetex'),
  },
  {
    ...STRING,
    name: 'getset',
    returnsValues: true,
    arity: 3,
    flags: FAST_WRITE,
    summary: 'Set the value of a key, and get the one before',
    run: (c) => runSetWithFlags(c, SetFlag.returnOld),
  },
  {
    ...STRING,
    name: 'getex',
    returnsValues: true,
    arity: -2,
    flags: ['write', 'fast'],
    since: '6.2.0',
    summary: 'Get the value of a key, and set or take its expiry',
    cache: 'get',
    run: runGetex,
  },
];
