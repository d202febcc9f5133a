/**
 * Commands on HyperLogLogs (types/hyperloglog.ts). Each works on a dense copy in the context's scratch buffer, and
 * stores it at the end. `c.command.options` is `IS_DENSE` if the result must be stored in that form.
 *
 * PFCOUNT uses a count that Redis has cached in the value, but stores none, because counting takes much less than a write to
 * the log. Storing the count in each PFADD would slow down writes, and the bytes would still differ from Redis'.
 *
 * A PFADD that changes a register stores the whole value, which has about 12 KiB at most. That is affordable, because most
 * calls on a large count change nothing.
 */
import { KeyUse } from '../acl/index.js';
import {
  INT64_MAX,
  lengthOf,
  putArray,
  putInt,
  putOk,
  putString,
  putText,
  quoted,
  reject,
  rejectOverLimit,
  wordAt,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { forEachPiece } from '../long-values.js';
import {
  cachedCountOf,
  DENSE_BYTES,
  ElementHash,
  EMPTY_HYPERLOGLOG,
  estimateOf,
  forEachRun,
  isHyperLogLog,
  isSparse,
  loadInto,
  markStale,
  mergeInto,
  REGISTER_COUNT,
  registerOf,
  SPARSE_BYTES_MAX,
  toSparse,
} from '../../store/index.js';
import type { Pausable, RemainingWork } from '../../compute/index.js';
import { KEEP_EXPIRY, valueTooLongText, type CommandContext } from './command-context.js';
import { key, keysFrom, type CommandDefinition, type Growth } from './command.js';

const NOT_A_HYPERLOGLOG = 'WRONGTYPE Key is not a valid HyperLogLog string value.';
const CORRUPT = 'INVALIDOBJ Corrupted HLL object detected';
const IS_DENSE = 1;
const COPY_STEPS = 100;
/** The cost of one pass over the registers. */
const PASS_STEPS = 2000;
const ELEMENT_STEPS = 10;
/** In the sparse form, a new element may split a run in three. */
const ELEMENT_BYTES_MAX = 3;
/** The leader can't always foresee that a value becomes dense, so that may exceed the memory limit by this much. */
const OVERDRAFT_BYTES = 1024 * 1024;

const sharedHash = new ElementHash();

/** A missing key has the value `EMPTY_HYPERLOGLOG`. The result is valid until the next lookup or pause. */
function valueAt(c: CommandContext, keyAt: number): Uint8Array {
  const value = c.findString(keyAt) ? c.foundValue : EMPTY_HYPERLOGLOG;
  return isHyperLogLog(value) ? value : reject(NOT_A_HYPERLOGLOG);
}

function stepsForDecoding(value: Uint8Array): number {
  return Math.min(value.length, REGISTER_COUNT);
}

function load(c: CommandContext, value: Uint8Array): Uint8Array {
  const dense = c.scratch(DENSE_BYTES);
  c.command.options = isSparse(value) ? 0 : IS_DENSE;
  c.work.charge(COPY_STEPS + (isSparse(value) ? stepsForDecoding(value) : 0));
  return loadInto(dense, value) ? dense : reject(CORRUPT);
}

function mergeKey(c: CommandContext, dense: Uint8Array, keyAt: number): void {
  const value = valueAt(c, keyAt);
  if (!isSparse(value)) c.command.options = IS_DENSE;
  c.work.charge(stepsForDecoding(value));
  if (!mergeInto(dense, value)) reject(CORRUPT);
}

function save(c: CommandContext, keyAt: number, dense: Uint8Array, event: EventName): void {
  if (c.command.options !== IS_DENSE) c.work.charge(PASS_STEPS);
  const sparse = c.command.options === IS_DENSE ? null : toSparse(dense);
  const length = sparse?.length ?? DENSE_BYTES;
  if (length > c.valueBytesMax) rejectOverLimit(valueTooLongText(c.valueBytesMax));
  const exists = c.find(keyAt, false);
  const becomesDense = sparse === null && !(exists && c.storedLength === length);
  if (
    becomesDense &&
    !c.state.rules.hasTier &&
    !c.state.isDraining &&
    !c.hasMemoryFor(length - OVERDRAFT_BYTES)
  )
    throw c.lackOfMemory();
  c.store(exists, KEEP_EXPIRY, sparse ?? dense, 0, length, event);
}

/** `c.command.count` becomes the reply: 1 if the key is new or a register has changed. */
function runPfadd(c: CommandContext): RemainingWork {
  const { args } = c;
  const value = valueAt(c, 1);
  const dense = load(c, value);
  c.command.count = value === EMPTY_HYPERLOGLOG ? 1 : 0;
  if (!c.isShort) return addMany(c, dense);
  for (let at = 2; at < args.count; at++) {
    if (beginElement(c, sharedHash, at).update(args.bytes, args.start(at), args.end(at)).addTo(dense))
      c.command.count = 1;
  }
  finishAdd(c, dense);
}

function beginElement({ args, work }: CommandContext, hash: ElementHash, at: number): ElementHash {
  work.charge(ELEMENT_STEPS + (lengthOf(args, at) >>> 1));
  return hash.begin(lengthOf(args, at));
}

function* addMany(c: CommandContext, dense: Uint8Array): Pausable<void> {
  const { args } = c;
  const hash = new ElementHash();
  const update = (from: number, to: number): void => void hash.update(args.bytes, from, to);
  for (let at = 2; at < args.count; at++) {
    beginElement(c, hash, at);
    yield* forEachPiece(c.work, args.start(at), args.end(at), update);
    if (hash.addTo(dense)) c.command.count = 1;
    if (c.shouldPause()) yield;
  }
  finishAdd(c, dense);
}

function finishAdd(c: CommandContext, dense: Uint8Array): void {
  markStale(dense);
  if (c.command.count > 0) save(c, 1, dense, EventName.pfadd);
  putInt(c.out, c.command.count);
}

/** Declaring the dense size for every call would make a long pipeline evict keys needlessly. */
function growthOfAdd(growth: Growth, args: Arguments, keyAt: number): void {
  const length = growth.valueLengthOf(keyAt);
  const added = EMPTY_HYPERLOGLOG.length + ELEMENT_BYTES_MAX * (args.count - 2);
  growth.addElements(keyAt, length + added > SPARSE_BYTES_MAX ? Math.max(0, DENSE_BYTES - length) : added);
}

function runPfcount(c: CommandContext): RemainingWork {
  const value = valueAt(c, 1);
  const cached = c.args.count === 2 ? cachedCountOf(value) : null;
  if (cached !== null) return putInt(c.out, cached);
  return c.repeat(load(c, value), 2, c.args.count, mergeKey, putEstimate);
}

function putEstimate(c: CommandContext, dense: Uint8Array): void {
  c.work.charge(PASS_STEPS);
  const count = estimateOf(dense);
  putInt(c.out, count < INT64_MAX ? BigInt(count) : INT64_MAX);
}

function finishMerge(c: CommandContext, dense: Uint8Array): void {
  markStale(dense);
  save(c, 1, dense, EventName.pfadd);
  putOk(c.out);
}

function describeRun(runs: string[], _index: number, length: number, value: number): void {
  runs.push(value > 0 ? `v:${value},${length}` : `${length > 64 ? 'Z' : 'z'}:${length}`);
}

function runPfdebug(c: CommandContext): void {
  const { args, out } = c;
  const value = valueAt(c, 2);
  if (value === EMPTY_HYPERLOGLOG) reject('ERR The specified key does not exist');
  const wasSparse = isSparse(value);
  const word =
    wordAt(args, 1, ['encoding', 'decode', 'todense', 'getreg']) ??
    reject(`ERR Unknown PFDEBUG subcommand '${quoted(args, 1)}'`);
  if (word === 'encoding') return putText(out, wasSparse ? 'sparse' : 'dense');
  c.work.charge(2 * REGISTER_COUNT);
  if (word === 'decode') {
    if (!wasSparse) reject('ERR HLL encoding is not sparse');
    const runs: string[] = [];
    return forEachRun(value, runs, describeRun) ? putString(out, runs.join(' ')) : reject(CORRUPT);
  }
  const dense = load(c, value);
  c.command.options = IS_DENSE;
  if (wasSparse) save(c, 2, dense, EventName.silent);
  if (word === 'todense') return putInt(out, Number(wasSparse));
  putArray(out, REGISTER_COUNT);
  for (let index = 0; index < REGISTER_COUNT; index++) putInt(out, registerOf(dense, index));
}

const GROUP = { group: 'hyperloglog', since: '2.8.9', arity: -2 } as const;
const mayBecomeDense: CommandDefinition['growth'] & {} = (growth, _args, keyAt) =>
  growth.extend(keyAt, DENSE_BYTES);

export const HYPERLOGLOG_COMMANDS: readonly CommandDefinition[] = [
  {
    ...GROUP,
    id: 600,
    name: 'pfadd',
    editsString: true,
    flags: ['write', 'denyoom', 'fast'],
    keys: [key(1, 'RW insert')],
    complexity: 'O(1) for each element',
    summary: 'Add elements to a HyperLogLog',
    growth: growthOfAdd,
    run: runPfadd,
  },
  {
    ...GROUP,
    id: 601,
    name: 'pfcount',
    flags: ['readonly'],
    // Redis reports RW because it stores the count.
    keys: [{ ...keysFrom(1, 'RW access'), isWritten: false }],
    complexity: 'O(K) for K keys',
    summary: 'Estimate the number of distinct elements in the union of HyperLogLogs',
    run: runPfcount,
  },
  {
    ...GROUP,
    id: 602,
    name: 'pfmerge',
    editsString: true,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RW access insert'), keysFrom(2, 'RO access')],
    complexity: 'O(K) for K keys',
    summary: 'Add the elements of other HyperLogLogs to the first one',
    growth: mayBecomeDense,
    run: (c) => c.repeat(load(c, valueAt(c, 1)), 2, c.args.count, mergeKey, finishMerge),
  },
  {
    ...GROUP,
    id: 603,
    name: 'pfdebug',
    arity: 3,
    flags: ['write', 'denyoom', 'admin'],
    keys: [{ ...key(2, 'RW access'), uses: KeyUse.both }],
    summary: 'Inspect the encoding of a HyperLogLog, or make it dense',
    returnsValues: true,
    isTaking: true,
    growth: mayBecomeDense,
    run: runPfdebug,
  },
];
