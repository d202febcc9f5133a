/** Commands on the expiry of hash fields, and HGETDEL (docs/design/data.md#field-expiry). */
import { toWallMs } from '../../../foundation/base/index.js';
import {
  integerAt,
  isWord,
  lengthOf,
  putArray,
  putInt,
  putNil,
  quoted,
  reject,
  SYNTAX_ERROR,
  wordAt,
  wrongArityText,
  type Arguments,
} from '../../protocol/index.js';
import { EventName } from '../feed/feed-events.js';
import { ABSENT, chargeOfRecord, HASH, PAGE_BYTES, type Hash } from '../../store/index.js';
import type { RemainingWork } from '../../compute/index.js';
import { findArgument, integerFrom, POPS, RANDOM } from './collections.js';
import { invalidExpireText, KEEP_EXPIRY, NO_EXPIRY, type CommandContext } from './command-context.js';
import { key, type CommandDefinition, type Growth } from './command.js';
import { putValue, setField } from './hashes.js';
import { RankSet } from './rank-set.js';

/** Redis' limits. The time is in the year 4199. */
const FIELD_EXPIRY_MS_MAX = 2 ** 46 - 1;
const FIELD_COUNT_MAX = 2 ** 31 - 1;
/** The most that a record of an expiring field takes besides the field and its value. */
const RECORD_HEAD_BYTES = 17;

/** What a command replies for each field. */
const Outcome = { absent: -2, persistent: -1, unchanged: 0, changed: 1, deleted: 2 } as const;

const TIME_FORMS = ['ex', 'px', 'exat', 'pxat'] as const;
type TimeForm = (typeof TIME_FORMS)[number];
const EXPIRY_CONDITIONS = ['nx', 'xx', 'gt', 'lt'] as const;
const FIELD_CONDITIONS = ['fnx', 'fxx'] as const;
const KEY_CONDITIONS = ['nx', 'xx'] as const;

const unitMsOf = (form: TimeForm): number => (form.startsWith('p') ? 1 : 1000);
const isAbsolute = (form: TimeForm): boolean => form.endsWith('at');

// Arguments. The parsers throw `ArgumentError`. They also declare a command's growth, and then get no context.

/** A command's parsed arguments, and the state that it keeps across pauses. */
class FieldCall {
  hash!: Hash;
  /** The first field's argument, and the number of fields. */
  firstAt = 0;
  count = 0;
  /** A time on the shard's clock, `NO_EXPIRY` or `KEEP_EXPIRY`. */
  expiryMs = KEEP_EXPIRY;
  form: TimeForm = 'ex';
  condition = '';
  keyCondition = '';
  isRejected = false;
  /** The ranks of the fields that are in the reply, and will be deleted. */
  taken: RankSet | null = null;
}

function expiryAt(c: CommandContext | null, args: Arguments, at: number, form: TimeForm): number {
  const timeMs = integerAt(args, at) * unitMsOf(form);
  if (timeMs < 0) reject('ERR invalid expire time, must be >= 0');
  if (c === null) return timeMs;
  if (timeMs + (isAbsolute(form) ? 0 : c.wallMs) > FIELD_EXPIRY_MS_MAX)
    reject(invalidExpireText(c.command.name));
  return c.expiryOf(timeMs, isAbsolute(form));
}

/** Reads `FIELDS count`, which is followed by `width` arguments for each field. Returns the last of those arguments. */
function readFields(call: FieldCall, args: Arguments, at: number, width: number, errorText: string): number {
  call.firstAt = at + 2;
  call.count = integerFrom(args, at + 1, 1, errorText);
  if (call.count > FIELD_COUNT_MAX) reject(errorText);
  const lastAt = at + 1 + width * call.count;
  return lastAt < args.count ? lastAt : reject('ERR wrong number of arguments');
}

/** Rejects argument `at` unless it is the command's first FIELDS. */
function expectFields(call: FieldCall, args: Arguments, at: number): void {
  if (!isWord(args, at, 'fields')) reject(`ERR unknown argument: ${quoted(args, at)}`);
  if (call.count > 0) reject('ERR FIELDS keyword specified multiple times');
}

/** Opens the hash of a command without options: `key FIELDS count field…`. */
function openPlainCall(c: CommandContext): FieldCall {
  const { args } = c;
  const call = new FieldCall();
  call.hash = c.open(1, HASH);
  if (!isWord(args, 2, 'fields'))
    reject('ERR Mandatory argument FIELDS is missing or not at the right position');
  call.firstAt = 4;
  call.count = args.count - 4;
  if (integerFrom(args, 3, 1, 'ERR Number of fields must be a positive integer') !== call.count)
    reject('ERR The `numfields` parameter must match the number of arguments');
  return call;
}

/** `key time [NX | XX | GT | LT] FIELDS count field…`. The condition may also come last. */
function expireCallOf(c: CommandContext | null, args: Arguments, form: TimeForm): FieldCall {
  const call = new FieldCall();
  call.expiryMs = expiryAt(c, args, 2, form);
  let hasConflict = false;
  for (let at = 3; at < args.count; at++) {
    const condition = wordAt(args, at, EXPIRY_CONDITIONS);
    if (condition !== undefined) hasConflict ||= (call.condition ||= condition) !== condition;
    else {
      expectFields(call, args, at);
      if (at + 2 >= args.count) reject('ERR FIELDS requires at least numfields and one field argument');
      at = readFields(call, args, at, 1, 'ERR Parameter `numFields` should be greater than 0');
    }
  }
  if (call.count === 0) reject('ERR missing FIELDS argument');
  return hasConflict ? reject('ERR Multiple condition flags specified') : call;
}

/** The arguments of HSETEX or HGETEX, in any order. NX and XX are Valkey's. */
function accessCallOf(c: CommandContext | null, args: Arguments, isSet: boolean): FieldCall {
  const call = new FieldCall();
  const timelessWord = isSet ? 'keepttl' : 'persist';
  let hasExpiryOption = false;
  if (isSet) call.expiryMs = NO_EXPIRY;
  for (let at = 2; at < args.count; at++) {
    const form = wordAt(args, at, TIME_FORMS);
    const condition = isSet ? wordAt(args, at, FIELD_CONDITIONS) : undefined;
    const keyCondition = isSet ? wordAt(args, at, KEY_CONDITIONS) : undefined;
    if (form !== undefined || isWord(args, at, timelessWord)) {
      if (hasExpiryOption)
        reject(
          `ERR Only one of EX, PX, EXAT, PXAT or ${timelessWord.toUpperCase()} arguments can be specified`,
        );
      hasExpiryOption = true;
      if (form === undefined) call.expiryMs = isSet ? KEEP_EXPIRY : NO_EXPIRY;
      else
        call.expiryMs = ++at < args.count ? expiryAt(c, args, at, form) : reject('ERR missing expire time');
    } else if (condition !== undefined) {
      if (call.condition !== '') reject('ERR Only one of FXX or FNX arguments can be specified');
      call.condition = condition;
    } else if (keyCondition !== undefined) {
      if ((call.keyCondition ||= keyCondition) !== keyCondition) reject(SYNTAX_ERROR);
    } else {
      expectFields(call, args, at);
      if (at + 1 === args.count) reject(wrongArityText(isSet ? 'hsetex' : 'hgetex'));
      at = readFields(call, args, at, isSet ? 2 : 1, 'ERR invalid number of fields');
    }
  }
  return call.count > 0 ? call : reject('ERR missing FIELDS argument');
}

/**
 * The most that a hash of `hashBytes` grows when it gets its first expiry. A large hash gets two empty trees. A packed
 * one gets up to 9 bytes for each field, which takes at least 2. A conversion to trees isn't predicted.
 */
function conversionBytesMax(hashBytes: number): number {
  return Math.min(2 * PAGE_BYTES, 5 * hashBytes);
}

function declareFields(
  growth: Growth,
  args: Arguments,
  { firstAt, count, expiryMs }: FieldCall,
  width: 1 | 2,
): void {
  if (width === 1 && expiryMs < 0) return;
  let bytes = expiryMs < 0 ? 0 : conversionBytesMax(growth.valueLengthOf(1));
  for (let at = firstAt; at < firstAt + width * count; at += width) {
    const length = RECORD_HEAD_BYTES + lengthOf(args, at);
    bytes +=
      chargeOfRecord(length, true) +
      chargeOfRecord(width === 2 ? length + lengthOf(args, at + 1) : RECORD_HEAD_BYTES, true);
  }
  growth.addElements(1, bytes);
}

// HEXPIRE and HPERSIST.

/** An expiry that isn't in the future deletes its fields. */
function deletes(c: CommandContext, { expiryMs }: FieldCall): boolean {
  return expiryMs >= 0 && expiryMs <= c.timestampMs;
}

/** For GT and LT, a field without an expiry counts as one that never expires. */
function meetsCondition({ condition, expiryMs, hash }: FieldCall): boolean {
  const presentMs = hash.fieldExpiryMs || Infinity;
  if (condition === 'gt') return expiryMs > presentMs;
  if (condition === 'lt') return expiryMs < presentMs;
  return condition !== (presentMs === Infinity ? 'xx' : 'nx');
}

/** Gives the `i`-th field the call's expiry, and returns the `Outcome`. */
function changeExpiry(c: CommandContext, call: FieldCall, i: number): number {
  const { args } = c;
  const { hash, expiryMs } = call;
  const at = call.firstAt + i;
  const rank = findArgument(c, hash, at);
  if (rank === ABSENT) return Outcome.absent;
  if (expiryMs === NO_EXPIRY && hash.fieldExpiryMs === 0) return Outcome.persistent;
  if (!meetsCondition(call)) return Outcome.unchanged;
  c.state.noteField(args, at);
  if (deletes(c, call)) {
    hash.removeAt(rank);
    return Outcome.deleted;
  }
  hash.setExpiry(args.bytes, args.start(at), args.end(at), Math.max(0, expiryMs));
  return Outcome.changed;
}

function changeAndReply(c: CommandContext, call: FieldCall, i: number): void {
  putInt(c.out, changeExpiry(c, call, i));
}

function saveExpiries(c: CommandContext, call: FieldCall): void {
  if (call.expiryMs === NO_EXPIRY) c.save(call.hash, EventName.hpersist);
  else c.save(call.hash, deletes(c, call) ? EventName.hdel : EventName.hexpire);
}

function runHexpire(c: CommandContext, form: TimeForm): RemainingWork {
  const hash = c.open(1, HASH);
  const call = expireCallOf(c, c.args, form);
  call.hash = hash;
  putArray(c.out, call.count);
  return c.repeat(call, 0, call.count, changeAndReply, saveExpiries);
}

function runHpersist(c: CommandContext): RemainingWork {
  const call = openPlainCall(c);
  call.expiryMs = NO_EXPIRY;
  putArray(c.out, call.count);
  return c.repeat(call, 0, call.count, changeAndReply, saveExpiries);
}

// HTTL and HEXPIRETIME.

/** Uses the same clocks as TTL and EXPIRETIME. But as in Redis, seconds are rounded up. */
function putTime(c: CommandContext, { hash, firstAt, form }: FieldCall, i: number): void {
  if (findArgument(c, hash, firstAt + i) === ABSENT) return putInt(c.out, Outcome.absent);
  if (hash.fieldExpiryMs === 0) return putInt(c.out, Outcome.persistent);
  const timeMs = toWallMs(hash.fieldExpiryMs, c.entry.aheadOfWallMs) - (isAbsolute(form) ? 0 : c.wallMs);
  putInt(c.out, Math.ceil(Math.max(0, timeMs) / unitMsOf(form)));
}

const doNothing = (): void => undefined;

function runHttl(c: CommandContext, form: TimeForm): RemainingWork {
  const call = openPlainCall(c);
  call.form = form;
  putArray(c.out, call.count);
  return c.repeat(call, 0, call.count, putTime, doNothing);
}

// HGETEX and HGETDEL. They write their whole reply first, so nothing changes if it is too large.

function putField(c: CommandContext, { hash, firstAt, taken }: FieldCall, i: number): void {
  const rank = findArgument(c, hash, firstAt + i);
  if (rank === ABSENT || taken?.has(rank) === true) return putNil(c.out);
  taken?.add(rank);
  putValue(c, hash);
}

function changeSilently(c: CommandContext, call: FieldCall, i: number): void {
  changeExpiry(c, call, i);
}

function changeAll(c: CommandContext, call: FieldCall): RemainingWork {
  if (call.expiryMs !== KEEP_EXPIRY) return c.repeat(call, 0, call.count, changeSilently, saveExpiries);
}

function getAndChange(c: CommandContext, call: FieldCall): RemainingWork {
  if (call.count > 1 && deletes(c, call)) call.taken = new RankSet(c.work, call.hash.size, call.count);
  putArray(c.out, call.count);
  return c.repeat(call, 0, call.count, putField, changeAll);
}

function runHgetex(c: CommandContext): RemainingWork {
  const hash = c.open(1, HASH);
  const call = accessCallOf(c, c.args, false);
  call.hash = hash;
  return getAndChange(c, call);
}

function runHgetdel(c: CommandContext): RemainingWork {
  const call = openPlainCall(c);
  call.expiryMs = c.timestampMs;
  return getAndChange(c, call);
}

// HSETEX.

function checkPair(c: CommandContext, call: FieldCall, i: number): boolean {
  const exists = findArgument(c, call.hash, call.firstAt + 2 * i) !== ABSENT;
  call.isRejected ||= call.condition === (exists ? 'fnx' : 'fxx');
  return !call.isRejected;
}

function setPair(c: CommandContext, call: FieldCall, i: number): void {
  const { args } = c;
  const { hash } = call;
  const at = call.firstAt + 2 * i;
  const rank = findArgument(c, hash, at);
  if (deletes(c, call)) {
    c.state.noteField(args, at);
    return rank === ABSENT ? hash.beforeEdit() : hash.removeAt(rank);
  }
  const expiryMs = call.expiryMs === KEEP_EXPIRY ? hash.fieldExpiryMs : Math.max(0, call.expiryMs);
  setField(c, hash, rank, at, args.bytes, args.start(at + 1), args.end(at + 1), expiryMs);
}

function savePairs(c: CommandContext, call: FieldCall): void {
  c.save(call.hash, EventName[call.expiryMs < 0 ? 'hset' : deletes(c, call) ? 'hset hdel' : 'hset hexpire']);
  putInt(c.out, 1);
}

function setPairs(c: CommandContext, call: FieldCall): RemainingWork {
  return call.isRejected ? putInt(c.out, 0) : c.repeat(call, 0, call.count, setPair, savePairs);
}

function runHsetex(c: CommandContext): RemainingWork {
  const call = accessCallOf(c, c.args, true);
  call.hash = c.open(1, HASH);
  call.isRejected = call.keyCondition === (call.hash.exists ? 'nx' : 'xx');
  return c.repeat(call, 0, call.condition === '' ? 0 : call.count, checkPair, setPairs);
}

const GROUP = { group: 'hash', since: '7.4.0', complexity: 'O(log N) for each field', arity: -5 } as const;
const UPDATES = { ...GROUP, flags: ['write', 'fast'], keys: [key(1, 'RW update')] } as const;

function setter(id: number, name: string, form: TimeForm, summary: string): CommandDefinition {
  return {
    ...UPDATES,
    id,
    name,
    arity: -6,
    summary,
    growth: (growth, args) => declareFields(growth, args, expireCallOf(null, args, form), 1),
    run: (c) => runHexpire(c, form),
  };
}

function getter(id: number, name: string, form: TimeForm, summary: string): CommandDefinition {
  return {
    ...GROUP,
    id,
    name,
    flags: ['readonly', 'fast'],
    keys: [key(1, 'RO access')],
    tips: isAbsolute(form) ? [] : RANDOM,
    summary,
    run: (c) => runHttl(c, form),
  };
}

export const HASH_EXPIRY_COMMANDS: readonly CommandDefinition[] = [
  setter(660, 'hexpire', 'ex', 'Set the TTL of hash fields in seconds'),
  setter(661, 'hpexpire', 'px', 'Set the TTL of hash fields in milliseconds'),
  setter(662, 'hexpireat', 'exat', 'Set the expiry of hash fields as a Unix time in seconds'),
  setter(663, 'hpexpireat', 'pxat', 'Set the expiry of hash fields as a Unix time in milliseconds'),
  getter(664, 'httl', 'ex', 'Get the TTL of hash fields in seconds'),
  getter(665, 'hpttl', 'px', 'Get the TTL of hash fields in milliseconds'),
  getter(666, 'hexpiretime', 'exat', 'Get the expiry of hash fields as a Unix time in seconds'),
  getter(667, 'hpexpiretime', 'pxat', 'Get the expiry of hash fields as a Unix time in milliseconds'),
  {
    ...UPDATES,
    id: 668,
    name: 'hpersist',
    summary: 'Remove the expiry of hash fields',
    growth: null,
    run: runHpersist,
  },
  {
    ...UPDATES,
    id: 669,
    name: 'hgetex',
    keys: [key(1, 'RW access update')],
    since: '8.0.0',
    summary: 'Get fields of a hash, and change their expiry',
    returnsValues: true,
    isTaking: true,
    growth: (growth, args) => declareFields(growth, args, accessCallOf(null, args, false), 1),
    run: runHgetex,
  },
  {
    ...UPDATES,
    id: 670,
    name: 'hsetex',
    arity: -6,
    flags: ['write', 'denyoom', 'fast'],
    since: '8.0.0',
    summary: 'Set fields of a hash, with a common expiry or condition',
    growth: (growth, args) => declareFields(growth, args, accessCallOf(null, args, true), 2),
    run: runHsetex,
  },
  {
    ...GROUP,
    ...POPS,
    id: 671,
    name: 'hgetdel',
    since: '8.0.0',
    summary: 'Get fields of a hash, and delete them',
    run: runHgetdel,
  },
];
