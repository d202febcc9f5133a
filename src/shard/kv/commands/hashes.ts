/** Commands on hashes. */
import {
  INT64_TEXT_BYTES_MAX,
  int64At,
  KvError,
  parseInt64,
  printInteger,
  putArray,
  putBytes,
  putError,
  putErrorText,
  putInt,
  putMap,
  putNil,
  putOk,
  reject,
  wrongArityText,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { ABSENT, HASH, type Hash } from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import {
  ADDS,
  addsElements,
  addsIfAbsent,
  findArgument,
  inOrder,
  INSPECTS,
  putElement,
  putMember,
  putMemberInOrder,
  RANDOM,
  READS,
  READS_FAST,
  REMOVES,
  runMemberScan,
  runRandomMembers,
  UNORDERED,
} from './collections.js';
import type { CommandContext, ReplyContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';
import { parseDecimal, SUM_TEXT_BYTES_MAX } from './decimal.js';
import { putOrStream, type PutElement } from './streamed-result.js';
import { addFloat, addInt64 } from './strings.js';

export function putValue(c: ReplyContext, { valueBytes, valueStart, valueEnd }: Hash): void {
  putElement(c, valueBytes, valueStart, valueEnd);
}

function putPair(c: ReplyContext, hash: Hash): void {
  putMember(c, hash);
  putValue(c, hash);
}

function putValueOrNil(c: CommandContext, hash: Hash, fieldAt: number): void {
  if (findArgument(c, hash, fieldAt) === ABSENT) putNil(c.out);
  else putValue(c, hash);
}

function runHmget(c: CommandContext): RemainingWork {
  const hash = c.open(1, HASH);
  putArray(c.out, c.args.count - 2);
  return c.repeat(hash, 2, c.args.count, putNextValue, finishHmget);
}

/** Returns false if the result is long, and can be streamed. `c.command.count` counts the fields that it has so far. */
function putNextValue(c: CommandContext, hash: Hash, fieldAt: number): boolean {
  if (
    c.request.streams !== null &&
    c.out.length - c.command.resultAt > c.request.streams.wholeBytesMax &&
    !hash.isPacked
  )
    return false;
  putValueOrNil(c, hash, fieldAt);
  c.command.count++;
  return true;
}

function finishHmget(c: CommandContext, hash: Hash): RemainingWork {
  if (c.command.count < c.args.count - 2) return streamValues(c, hash, 2 + c.command.count);
}

/** A stream has neither the arguments nor the shard's hash function, so it reads the fields by their ranks. */
function* streamValues(c: CommandContext, hash: Hash, firstAt: number): Pausable<void> {
  const ranks = new Int32Array(c.args.count - firstAt);
  c.request.streams?.countBuffer(ranks.byteLength);
  for (let i = 0; i < ranks.length; i++) {
    ranks[i] = findArgument(c, hash, firstAt + i);
    if (c.shouldPause()) yield;
  }
  yield* (
    putOrStream(c, hash, ranks.length, (reply, fields, i) => {
      if (ranks[i] === ABSENT) return putNil(reply.out);
      fields.read(ranks[i] as number);
      putValue(reply, fields);
    }) ?? []
  );
}

const putValueInOrder = inOrder(putValue);
const putPairInOrder = inOrder(putPair);

function runGetAll(c: CommandContext, putHead: typeof putArray, put: PutElement<Hash>): RemainingWork {
  const hash = c.open(1, HASH);
  putHead(c.out, hash.size);
  return putOrStream(c, hash, hash.size, put);
}

function runHstrlen(c: CommandContext): void {
  const hash = c.open(1, HASH);
  putInt(c.out, findArgument(c, hash, 2) === ABSENT ? 0 : hash.valueEnd - hash.valueStart);
}

/** Sets the field named by argument `at`. `rank` is the result of the `findArgument` call that just looked it up. */
export function setField(
  { args, state }: CommandContext,
  hash: Hash,
  rank: number,
  at: number,
  value: Uint8Array,
  start: number,
  end: number,
  expiryMs = 0,
): void {
  state.noteField(args, at);
  hash.set(rank, args.bytes, args.start(at), args.end(at), value, start, end, expiryMs);
}

/** Sets the field in argument `2 * pair`, and counts it if it is new. */
function setPair(c: CommandContext, hash: Hash, pair: number): void {
  const { args } = c;
  const at = 2 * pair;
  const rank = findArgument(c, hash, at);
  if (rank === ABSENT) c.command.count++;
  setField(c, hash, rank, at, args.bytes, args.start(at + 1), args.end(at + 1));
}

function finishSet(c: CommandContext, hash: Hash): void {
  c.save(hash, EventName.hset);
  if (c.command.name === 'hmset') putOk(c.out);
  else putInt(c.out, c.command.count);
}

function runHset(c: CommandContext): RemainingWork {
  if (c.args.count % 2 !== 0) reject(wrongArityText(c.command.name));
  return c.repeat(c.open(1, HASH), 1, c.args.count >>> 1, setPair, finishSet);
}

function runHsetnx(c: CommandContext): void {
  const hash = c.open(1, HASH);
  const { args } = c;
  if (findArgument(c, hash, 2) === ABSENT) {
    c.command.count++;
    setField(c, hash, ABSENT, 2, args.bytes, args.start(3), args.end(3));
  }
  finishSet(c, hash);
}

function deleteField(c: CommandContext, hash: Hash, at: number): void {
  const rank = findArgument(c, hash, at);
  if (rank === ABSENT) return;
  c.state.noteField(c.args, at);
  hash.removeAt(rank);
  c.command.count++;
}

function finishDelete(c: CommandContext, hash: Hash): void {
  c.save(hash, EventName.hdel);
  putInt(c.out, c.command.count);
}

const digits = new Uint8Array(INT64_TEXT_BYTES_MAX);

function runHincrby(c: CommandContext): void {
  const delta = int64At(c.args, 3);
  const hash = c.open(1, HASH);
  const rank = findArgument(c, hash, 2);
  const present = rank === ABSENT ? 0 : parseInt64(hash.valueBytes, hash.valueStart, hash.valueEnd);
  if (present === null) return putErrorText(c.out, 'ERR hash value is not an integer');
  const sum = addInt64(present, delta);
  if (sum === null) return putError(c.out, KvError.overflow);
  setField(c, hash, rank, 2, digits, printInteger(sum, digits), digits.length, hash.fieldExpiryMs);
  c.save(hash, EventName.hincrby);
  putInt(c.out, sum);
}

function runHincrbyfloat(c: CommandContext): void {
  const { args, out } = c;
  const amount = parseDecimal(args.bytes, args.start(3), args.end(3));
  if (amount === null) return putError(out, KvError.notFloat);
  if (amount === 'infinite') reject('ERR value is NaN or Infinity');
  const hash = c.open(1, HASH);
  const rank = findArgument(c, hash, 2);
  const text = addFloat(
    c,
    rank === ABSENT ? null : hash.valueBytes.subarray(hash.valueStart, hash.valueEnd),
    3,
  );
  if (text === KvError.notFloat) return putErrorText(out, 'ERR hash value is not a float');
  if (typeof text === 'number') return putError(out, text);
  setField(c, hash, rank, 2, text, 0, text.length, hash.fieldExpiryMs);
  c.save(hash, EventName.hincrbyfloat);
  putBytes(out, text);
}

const GROUP = { group: 'hash', since: '2.0.0', complexity: 'O(log N)' } as const;
const FOR_EACH_FIELD = 'O(log N) for each field';
const SET = {
  ...GROUP,
  ...ADDS,
  arity: -4,
  keys: [key(1, 'RW update')],
  complexity: FOR_EACH_FIELD,
  growth: addsElements(HASH, 2, 2),
  leastGrowth: addsIfAbsent(2),
  run: runHset,
} as const;
const INCREMENT = {
  ...SET,
  arity: 4,
  keys: [key(1, 'RW access update')],
  complexity: GROUP.complexity,
} as const;
const ALL = { ...GROUP, ...READS, arity: 2, tips: UNORDERED, complexity: 'O(N)' } as const;

export const HASH_COMMANDS: readonly CommandDefinition[] = [
  { ...SET, id: 240, name: 'hset', summary: 'Set fields of a hash' },
  { ...SET, id: 241, name: 'hmset', summary: 'The same as HSET, but replies OK' },
  {
    ...GROUP,
    ...ADDS,
    id: 242,
    name: 'hsetnx',
    arity: 4,
    summary: 'Set a field of a hash unless it exists',
    growth: SET.growth,
    leastGrowth: SET.leastGrowth,
    run: runHsetnx,
  },
  {
    ...INCREMENT,
    id: 243,
    name: 'hincrby',
    summary: 'Increment a hash field by an integer',
    run: runHincrby,
  },
  {
    ...INCREMENT,
    id: 244,
    name: 'hincrbyfloat',
    since: '2.6.0',
    summary: 'Increment a hash field by a decimal number',
    growth: (growth, args) => growth.addElements(1, 2 * (args.end(2) - args.start(2) + SUM_TEXT_BYTES_MAX)),
    run: runHincrbyfloat,
  },
  {
    ...GROUP,
    ...REMOVES,
    id: 245,
    name: 'hdel',
    arity: -3,
    flags: ['write', 'fast'],
    complexity: FOR_EACH_FIELD,
    summary: 'Delete fields of a hash',
    run: (c) => c.repeat(c.open(1, HASH), 2, c.args.count, deleteField, finishDelete),
  },
  {
    ...GROUP,
    ...READS_FAST,
    id: 246,
    name: 'hget',
    arity: 3,
    summary: 'Get the value of a field of a hash',
    run: (c) => putValueOrNil(c, c.open(1, HASH), 2),
  },
  {
    ...GROUP,
    ...READS_FAST,
    id: 247,
    name: 'hmget',
    arity: -3,
    complexity: FOR_EACH_FIELD,
    summary: 'Get the values of several fields of a hash',
    run: runHmget,
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 248,
    name: 'hexists',
    arity: 3,
    summary: 'Check whether a hash has a field',
    run: (c) => putInt(c.out, findArgument(c, c.open(1, HASH), 2) === ABSENT ? 0 : 1),
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 249,
    name: 'hlen',
    arity: 2,
    complexity: 'O(1)',
    summary: 'Count the fields of a hash',
    run: (c) => putInt(c.out, c.open(1, HASH).size),
  },
  {
    ...GROUP,
    ...INSPECTS,
    id: 250,
    name: 'hstrlen',
    arity: 3,
    since: '3.2.0',
    summary: 'Get the length of the value in a hash field',
    run: runHstrlen,
  },
  {
    ...ALL,
    id: 251,
    name: 'hgetall',
    summary: 'Get all fields and values of a hash',
    run: (c) => runGetAll(c, putMap, putPairInOrder),
  },
  {
    ...ALL,
    id: 252,
    name: 'hkeys',
    summary: 'Get all fields of a hash',
    run: (c) => runGetAll(c, putArray, putMemberInOrder),
  },
  {
    ...ALL,
    id: 253,
    name: 'hvals',
    summary: 'Get all values of a hash',
    run: (c) => runGetAll(c, putArray, putValueInOrder),
  },
  {
    ...GROUP,
    ...READS,
    id: 254,
    name: 'hrandfield',
    arity: -2,
    tips: RANDOM,
    since: '6.2.0',
    complexity: FOR_EACH_FIELD,
    summary: 'Get random fields of a hash',
    run: (c) => runRandomMembers(c, HASH, 'withvalues', putPair),
  },
  {
    ...GROUP,
    ...READS,
    id: 255,
    name: 'hscan',
    arity: -3,
    tips: RANDOM,
    since: '2.8.0',
    complexity: 'O(log N) for each call',
    summary: 'Iterate over the fields and values of a hash with a cursor',
    run: (c) => runMemberScan(c, HASH, 2, putPair),
  },
];
