/** Commands on lists. A blocking command runs here in its non-blocking form, as it does in a transaction. */
import {
  integerAt,
  isWord,
  KvError,
  putArray,
  putError,
  putErrorText,
  putInt,
  putNil,
  putNullArray,
  putOk,
  reject,
  SYNTAX_ERROR,
  wordAt,
  wrongArityText,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { LIST, type List } from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import {
  ADDS,
  addsElements,
  elementBytesOf,
  INSPECTS,
  integerFrom,
  isSameArgument,
  multiPopOf,
  MUST_BE_POSITIVE,
  negatableAt,
  popFromFirst,
  POPS,
  putArgument,
  putElement,
  rangeOf,
  READS,
  REMOVES,
  replyCount,
  timeoutMsAt,
  waitsForMany,
  waitsForOne,
} from './collections.js';
import type { CommandContext, ReplyContext } from './command-context.js';
import { countedKeys, key, type CommandDefinition, type Push } from './command.js';
import { beginCounted, setCount } from './stream-arguments.js';
import { checkReplyBytes, putOrStream } from './streamed-result.js';

const ENDS = ['left', 'right'] as const;

function insertArgument({ args }: CommandContext, list: List, index: number, at: number): void {
  list.insert(index, args.bytes, args.start(at), args.end(at));
}

function isArgumentAt({ args }: CommandContext, list: List, index: number, at: number): boolean {
  return list.isAt(index, args.bytes, args.start(at), args.end(at));
}

function putAt(c: ReplyContext, list: List, index: number): void {
  const { bytes, start, end } = list.at(index);
  putElement(c, bytes, start, end);
}

// Pushing and popping.

function pusher(isLeft: boolean, needsKey: boolean): CommandDefinition['run'] {
  const push = (c: CommandContext, list: List, at: number): void =>
    insertArgument(c, list, isLeft ? 0 : list.size, at);
  const finish = (c: CommandContext, list: List): void => {
    c.save(list, isLeft ? EventName.lpush : EventName.rpush);
    putInt(c.out, list.size);
  };
  return (c) => {
    const list = c.open(1, LIST);
    return needsKey && !list.exists ? putInt(c.out, 0) : c.repeat(list, 2, c.args.count, push, finish);
  };
}

function removeAtEnd(c: CommandContext, list: List, isLeft: boolean, count: number): void {
  if (isLeft) list.remove(0, count);
  else list.remove(list.size - count, list.size);
  c.save(list, isLeft ? EventName.lpop : EventName.rpop);
}

function popOne(c: CommandContext, list: List, isLeft: boolean): void {
  putAt(c, list, isLeft ? 0 : list.size - 1);
  removeAtEnd(c, list, isLeft, 1);
}

function* popMany(c: CommandContext, list: List, isLeft: boolean, countMax: number): Pausable<void> {
  const count = replyCount(c, Math.min(countMax, list.size));
  putArray(c.out, count);
  for (let i = 0; i < count; i++) {
    putAt(c, list, isLeft ? i : list.size - 1 - i);
    if (c.shouldPause()) yield;
  }
  removeAtEnd(c, list, isLeft, count);
}

function runPop(c: CommandContext, isLeft: boolean): RemainingWork {
  const { args, out } = c;
  if (args.count > 3) reject(wrongArityText(c.command.name));
  const count = args.count === 3 ? integerFrom(args, 2, 0, MUST_BE_POSITIVE) : null;
  if (!c.find(1)) return count === null ? putNil(out) : putNullArray(out);
  const list = c.openFound(1, LIST);
  return count === null ? popOne(c, list, isLeft) : popMany(c, list, isLeft, count);
}

function blockingPopper(isLeft: boolean): CommandDefinition['run'] {
  const pop = (c: CommandContext, keyAt: number): void => popOne(c, openNamed(c, keyAt), isLeft);
  return (c) => {
    timeoutMsAt(c.args, c.args.count - 1);
    return popFromFirst(c, 1, c.args.count - 1, pop);
  };
}

function runMultiPop(c: CommandContext, hasTimeout: boolean): RemainingWork {
  const { firstAt, endAt, isFirstEnd, count } = multiPopOf(c.args, hasTimeout ? 2 : 1, ENDS);
  if (hasTimeout) timeoutMsAt(c.args, 1);
  return popFromFirst(c, firstAt, endAt, (_, keyAt) => popMany(c, openNamed(c, keyAt), isFirstEnd, count));
}

/** Opens the list that was found, and starts a reply of two parts with its key. */
function openNamed(c: CommandContext, keyAt: number): List {
  const list = c.openFound(keyAt, LIST);
  putArray(c.out, 2);
  putArgument(c, keyAt);
  return list;
}

/**
 * Creates `requeue` for LMPOP or BLMPOP. It chooses the push command that restores the popped elements if the reply
 * can't be written. Argument `numkeysAt` holds the number of keys.
 */
function pushAtEnd(numkeysAt: number): (args: Arguments) => Push {
  return (args) => (multiPopOf(args, numkeysAt, ENDS).isFirstEnd ? 'lpush' : 'rpush');
}

function isLeftAt(args: Arguments, at: number): boolean {
  return (wordAt(args, at, ENDS) ?? reject(SYNTAX_ERROR)) === 'left';
}

/** Stores the element in the target before removing it from the source, because only storing can be rejected. */
function runMove(c: CommandContext, fromLeft: boolean, toLeft: boolean, timeoutAt = 0): void {
  const { args, out } = c;
  if (timeoutAt !== 0) timeoutMsAt(args, timeoutAt);
  if (!c.find(1)) return putNil(out);
  const source = c.openFound(1, LIST);
  const target = isSameArgument(args, 1, 2) ? source : c.open(2, LIST);
  c.beginDraining();
  const index = fromLeft ? 0 : source.size - 1;
  const { bytes, start, end } = source.at(index);
  putElement(c, bytes, start, end);
  target.insert(toLeft ? 0 : target.size, out.buffer, out.length - (end - start), out.length);
  c.save(target, toLeft ? EventName.lpush : EventName.rpush);
  removeAtEnd(c, source, fromLeft, 1);
}

// By index.

/** The index in argument 2, counted from the start; -1 if the list has no such element. */
function indexIn(list: List, args: Arguments): number {
  const given = integerAt(args, 2);
  const index = given < 0 ? list.size + given : given;
  return index >= 0 && index < list.size ? index : -1;
}

function runLindex(c: CommandContext): void {
  const list = c.open(1, LIST);
  const index = list.exists ? indexIn(list, c.args) : -1;
  if (index < 0) putNil(c.out);
  else putAt(c, list, index);
}

function runLset(c: CommandContext): void {
  const list = c.open(1, LIST);
  if (!list.exists) return putError(c.out, KvError.noSuchKey);
  const index = indexIn(list, c.args);
  if (index < 0) return putErrorText(c.out, 'ERR index out of range');
  list.remove(index, index + 1);
  insertArgument(c, list, index, 3);
  c.save(list, EventName.lset);
  putOk(c.out);
}

function runLrange(c: CommandContext): RemainingWork {
  const first = integerAt(c.args, 2);
  const last = integerAt(c.args, 3);
  const list = c.open(1, LIST);
  const { from, to } = rangeOf(first, last, list.size);
  putArray(c.out, to - from);
  return putOrStream(c, list, to - from, putAt, from);
}

function runLtrim(c: CommandContext): void {
  const first = integerAt(c.args, 2);
  const last = integerAt(c.args, 3);
  const list = c.open(1, LIST);
  const { from, to } = rangeOf(first, last, list.size);
  // As in Redis, it counts as a change even if it removes nothing.
  if (list.exists) list.beforeEdit();
  list.remove(to, list.size);
  list.remove(0, from);
  c.save(list, EventName.ltrim);
  putOk(c.out);
}

// By value.

interface Search {
  readonly isBackwards?: boolean;
  /** Number of matches to skip. */
  readonly skipped?: number;
  /** The maximum number of matches to return, and the maximum number of elements to compare. 0 means no limit. */
  readonly countMax: number;
  readonly comparedMax?: number;
}

/** Calls `visit` with the index of each element that equals argument `at`. Returns the number of these elements. */
function* forEachMatch(
  c: CommandContext,
  list: List,
  at: number,
  search: Search,
  visit: (index: number) => void,
): Pausable<number> {
  const { isBackwards = false, countMax, comparedMax = 0 } = search;
  let { skipped = 0 } = search;
  let count = 0;
  for (let i = 0, end = Math.min(list.size, comparedMax || Infinity); i < end; i++) {
    const index = isBackwards ? list.size - 1 - i : i;
    if (isArgumentAt(c, list, index, at) && --skipped < 0) {
      visit(index);
      if (++count === countMax) break;
    }
    if (c.shouldPause()) yield;
  }
  return count;
}

function* runLinsert(c: CommandContext): Pausable<void> {
  const side = wordAt(c.args, 2, ['before', 'after']) ?? reject(SYNTAX_ERROR);
  const list = c.open(1, LIST);
  let index = -1;
  yield* forEachMatch(c, list, 3, { countMax: 1 }, (match) => (index = match));
  if (index < 0) return putInt(c.out, list.exists ? -1 : 0);
  insertArgument(c, list, side === 'before' ? index : index + 1, 4);
  c.save(list, EventName.linsert);
  putInt(c.out, list.size);
}

function runLrem(c: CommandContext): RemainingWork {
  const count = Number(negatableAt(c.args, 2));
  const list = c.open(1, LIST);
  if (!list.isPacked) return removeMatches(c, list, count);
  // A packed list is too short to need a pause.
  const { size } = list;
  const sizeMin = count === 0 ? 0 : size - Math.abs(count);
  for (let kept = 0; kept < list.size && list.size > sizeMin;) {
    const index = count < 0 ? list.size - 1 - kept : kept;
    if (isArgumentAt(c, list, index, 3)) list.remove(index, index + 1);
    else kept++;
  }
  c.save(list, EventName.lrem);
  putInt(c.out, size - list.size);
}

function* removeMatches(c: CommandContext, list: List, count: number): Pausable<void> {
  const { args } = c;
  let from = list.size;
  let to = 0;
  const search = { isBackwards: count < 0, countMax: Math.abs(count) };
  const matches = yield* forEachMatch(c, list, 3, search, (index) => {
    from = Math.min(from, index);
    to = Math.max(to, index + 1);
  });
  if (matches > 0)
    yield* list.removeEqual(args.bytes.subarray(args.start(3), args.end(3)), from, to, matches);
  c.save(list, EventName.lrem);
  putInt(c.out, matches);
}

const RANK_IS_ZERO =
  "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list";

function* runLpos(c: CommandContext): Pausable<void> {
  const { args, out } = c;
  let rank = 1;
  let count: number | null = null;
  let comparedMax = 0;
  for (let at = 3; at < args.count; at += 2) {
    if (at + 1 === args.count) reject(SYNTAX_ERROR);
    if (isWord(args, at, 'rank')) rank = Number(negatableAt(args, at + 1)) || reject(RANK_IS_ZERO);
    else if (isWord(args, at, 'count')) count = integerFrom(args, at + 1, 0, "ERR COUNT can't be negative");
    else if (isWord(args, at, 'maxlen'))
      comparedMax = integerFrom(args, at + 1, 0, "ERR MAXLEN can't be negative");
    else reject(SYNTAX_ERROR);
  }
  const search = { isBackwards: rank < 0, skipped: Math.abs(rank) - 1, countMax: count ?? 1, comparedMax };
  const list = c.open(1, LIST);
  const begunAt = count === null ? 0 : beginCounted(c);
  const matches = yield* forEachMatch(c, list, 2, search, (index) => {
    replyCount(c, ++c.command.replyElements);
    checkReplyBytes(c);
    putInt(out, index);
    c.work.spend(2);
  });
  if (count !== null) setCount(c, begunAt, matches);
  else if (matches === 0) putNil(out);
}

// Definitions.

const GROUP = { group: 'list', since: '1.0.0' } as const;
const LOGARITHMIC = 'O(log N)';
const PUSH = {
  ...GROUP,
  ...ADDS,
  arity: -3,
  complexity: 'O(log N) for each element',
  growth: addsElements(LIST, 2),
  leastGrowth: (args: Arguments) => elementBytesOf(args, 2),
} as const;
const PUSH_IF_PRESENT = {
  ...PUSH,
  leastGrowth: (args: Arguments, exists: boolean) => (exists ? elementBytesOf(args, 2) : null),
} as const;
const POP = { ...GROUP, ...POPS, arity: -2, complexity: 'O(log N + M) for M elements' } as const;
const BLOCKING_POP = {
  ...POP,
  arity: -3,
  flags: ['write', 'blocking'],
  keys: [key(1, 'RW access delete', -2)],
  since: '2.0.0',
  complexity: 'O(K + log N) for K keys',
  waitOf: waitsForOne('list'),
} as const;
const MULTI_POP = {
  ...POP,
  since: '7.0.0',
  complexity: 'O(K + log N + M) for K keys and M elements',
} as const;
const MOVE = {
  ...POP,
  flags: ['write', 'denyoom'],
  keys: [key(1, 'RW access delete'), key(2, 'RW insert')],
  complexity: LOGARITHMIC,
} as const;
const BLOCKING_MOVE = { ...MOVE, flags: ['write', 'denyoom', 'blocking'] } as const;
const waitsForSource = waitsForOne('list', 1);

export const LIST_COMMANDS: readonly CommandDefinition[] = [
  { ...PUSH, id: 215, name: 'lpush', summary: 'Prepend elements to a list', run: pusher(true, false) },
  { ...PUSH, id: 216, name: 'rpush', summary: 'Append elements to a list', run: pusher(false, false) },
  {
    ...PUSH_IF_PRESENT,
    id: 217,
    name: 'lpushx',
    since: '2.2.0',
    summary: 'Prepend elements to a list that exists',
    run: pusher(true, true),
  },
  {
    ...PUSH_IF_PRESENT,
    id: 218,
    name: 'rpushx',
    since: '2.2.0',
    summary: 'Append elements to a list that exists',
    run: pusher(false, true),
  },
  {
    ...POP,
    id: 219,
    name: 'lpop',
    requeue: 'lpush',
    summary: 'Remove and get the first elements of a list',
    run: (c) => runPop(c, true),
  },
  {
    ...POP,
    id: 220,
    name: 'rpop',
    requeue: 'rpush',
    summary: 'Remove and get the last elements of a list',
    run: (c) => runPop(c, false),
  },
  {
    ...BLOCKING_POP,
    id: 221,
    name: 'blpop',
    requeue: 'lpush',
    summary: 'Remove and get the first element of a list, or wait for one',
    run: blockingPopper(true),
  },
  {
    ...BLOCKING_POP,
    id: 222,
    name: 'brpop',
    requeue: 'rpush',
    summary: 'Remove and get the last element of a list, or wait for one',
    run: blockingPopper(false),
  },
  {
    ...MULTI_POP,
    id: 223,
    name: 'lmpop',
    requeue: pushAtEnd(1),
    arity: -4,
    flags: ['write', 'movablekeys'],
    keys: [countedKeys(1, 'RW access delete')],
    summary: 'Remove and get elements from the first non-empty list',
    waitOf: waitsForMany('list', ENDS, false),
    run: (c) => runMultiPop(c, false),
  },
  {
    ...MULTI_POP,
    id: 224,
    name: 'blmpop',
    requeue: pushAtEnd(2),
    arity: -5,
    flags: ['write', 'blocking', 'movablekeys'],
    keys: [countedKeys(2, 'RW access delete')],
    summary: 'Remove and get elements from the first non-empty list, or wait for one',
    waitOf: waitsForMany('list', ENDS, true),
    run: (c) => runMultiPop(c, true),
  },
  {
    ...MOVE,
    id: 225,
    name: 'lmove',
    arity: 5,
    since: '6.2.0',
    summary: 'Move an element from one list to another',
    run: (c) => runMove(c, isLeftAt(c.args, 3), isLeftAt(c.args, 4)),
  },
  {
    ...BLOCKING_MOVE,
    id: 226,
    name: 'blmove',
    arity: 6,
    since: '6.2.0',
    summary: 'Move an element from one list to another, or wait for one',
    waitOf(args) {
      for (const at of [3, 4]) isLeftAt(args, at);
      return waitsForSource(args);
    },
    run: (c) => runMove(c, isLeftAt(c.args, 3), isLeftAt(c.args, 4), 5),
  },
  {
    ...MOVE,
    id: 227,
    name: 'rpoplpush',
    arity: 3,
    since: '1.2.0',
    summary: 'The same as LMOVE with RIGHT LEFT',
    run: (c) => runMove(c, false, true),
  },
  {
    ...BLOCKING_MOVE,
    id: 228,
    name: 'brpoplpush',
    arity: 4,
    since: '2.2.0',
    summary: 'The same as BLMOVE with RIGHT LEFT',
    waitOf: waitsForSource,
    run: (c) => runMove(c, false, true, 3),
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 229,
    name: 'llen',
    arity: 2,
    summary: 'Get the length of a list',
    run: (c) => putInt(c.out, c.open(1, LIST).size),
  },
  {
    ...GROUP,
    ...READS,
    id: 230,
    name: 'lindex',
    arity: 3,
    complexity: LOGARITHMIC,
    summary: 'Get the element of a list at an index',
    run: runLindex,
  },
  {
    ...GROUP,
    ...READS,
    id: 231,
    name: 'lrange',
    arity: 4,
    complexity: 'O(log N + M) for M elements',
    summary: 'Get a range of elements of a list',
    run: runLrange,
  },
  {
    ...GROUP,
    ...READS,
    id: 232,
    name: 'lpos',
    arity: -3,
    since: '6.0.6',
    complexity: 'O(N)',
    summary: 'Get the indexes of matching elements of a list',
    run: runLpos,
  },
  {
    ...GROUP,
    id: 233,
    name: 'lset',
    arity: 4,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW update')],
    complexity: LOGARITHMIC,
    summary: 'Set the element of a list at an index',
    growth: addsElements(LIST, 3),
    run: runLset,
  },
  {
    ...GROUP,
    ...ADDS,
    id: 234,
    name: 'linsert',
    arity: 5,
    flags: ['write', 'denyoom'],
    since: '2.2.0',
    complexity: 'O(N)',
    summary: 'Insert an element before or after another one',
    growth: addsElements(LIST, 4),
    run: runLinsert,
  },
  {
    ...GROUP,
    ...REMOVES,
    id: 235,
    name: 'lrem',
    arity: 4,
    complexity: 'O(N)',
    summary: 'Remove matching elements from a list',
    run: runLrem,
  },
  {
    ...GROUP,
    ...REMOVES,
    id: 236,
    name: 'ltrim',
    arity: 4,
    complexity: LOGARITHMIC,
    summary: 'Remove all but a range of elements from a list',
    run: runLtrim,
  },
];
