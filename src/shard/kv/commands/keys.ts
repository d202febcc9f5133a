/** Commands on keys of any type. Commands on the whole keyspace are in keyspace.ts. DUMP and RESTORE are in dump.ts. */
import {
  EMPTY_BYTES,
  equalBytes,
  PlacementHint,
  expiryToWall,
  type WallMs,
} from '../../../foundation/base/index.js';
import {
  DATABASE_COUNT,
  INT64_MIN,
  int64At,
  integerAt,
  isWord,
  KvError,
  NOT_AN_INTEGER,
  parseInteger,
  putArray,
  putError,
  putInt,
  putNil,
  putOk,
  putString,
  putText,
  quoted,
  reject,
  rejectOverLimit,
  SYNTAX_ERROR,
  type Arguments,
} from '../../protocol/index.js';
import { chargeOfItem, Item, typeNameOf, valueTypeWithCode } from '../../store/index.js';
import { EventKind, EventName } from '../feed/feed-events.js';
import { stepsForWrite, type RemainingWork } from '../../compute/index.js';
import { EXPIRY_MS_MAX, invalidExpireText, type CommandContext } from './command-context.js';
import { key, keysFrom, type CommandDefinition, type Growth } from './command.js';
import { LONG_VALUE_BYTES } from '../long-values.js';

// DEL and EXISTS.

function deleteAndCount(c: CommandContext, keyAt: number): void {
  if (!c.find(keyAt)) return;
  c.deleteFound();
  c.command.count++;
}

/** A key that is named twice counts twice. */
function countIfFound(c: CommandContext, keyAt: number): void {
  if (c.find(keyAt)) c.command.count++;
}

function putKeyCounts(c: CommandContext): void {
  putInt(c.out, c.command.count);
}

// Expiry. Changing an item's expiry gives it a new version.

const ABSENT = -2;
const NEVER = -1;

/** Sets the expiry of the item that was found, or deletes the item if the expiry is in the past. */
export function expireFound(c: CommandContext, expiryMs: number): void {
  if (expiryMs <= c.state.timestampMs) c.deleteFound();
  else rewriteFound(c, expiryMs);
}

/**
 * Removes the expiry of the item that was found. Returns false if it has none, or if a rule configured for the key's
 * prefix requires one.
 */
export function persistFound(c: CommandContext): boolean {
  const { found, rules } = c.state;
  if (found.expiryMs === 0 || !rules.mayPersist(found)) return false;
  rewriteFound(c, 0);
  return true;
}

/** Stores the item that was found again, with a new expiry. The cost grows with the size of its value. */
function rewriteFound(c: CommandContext, expiryMs: number): void {
  const { state } = c;
  c.checkLease(state.found, expiryMs, true);
  state.work.ensure(stepsForWrite(state.found));
  state.putFoundWithExpiry(expiryMs);
}

/**
 * The TTL of the item that was found, or -1 if it has no expiry. The shard's timestamp comes from its log and advances
 * only with writes, so the TTL is measured from that timestamp or the leader's clock, whichever is later. If the item
 * has expired by the leader's clock but not by the timestamp, this result is discarded, and the read is repeated once
 * the timestamp has caught up (see `ShardState.find`).
 */
export function ttlMsOfFound({ state, request }: CommandContext): number {
  const { expiryMs } = state.found;
  return expiryMs === 0 ? NEVER : Math.max(0, expiryMs - Math.max(request.nowMs, state.timestampMs));
}

function expiryMsOfFound({ state, entry }: CommandContext): WallMs {
  const { expiryMs } = state.found;
  return expiryMs === 0 ? NEVER : expiryToWall(expiryMs, entry.aheadOfWallMs);
}

/** Appends a key's TTL or expiry time in units of `unitMs`. Seconds are rounded, as in Redis. */
function putTime(c: CommandContext, timeMsOfFound: (c: CommandContext) => number, unitMs: number): void {
  const timeMs = c.find(1) ? timeMsOfFound(c) : ABSENT;
  putInt(c.out, timeMs < 0 || unitMs === 1 ? timeMs : Math.floor((timeMs + unitMs / 2) / unitMs));
}

/** For GT and LT, a key without an expiry counts as one that never expires. */
function runExpire(c: CommandContext, unitMs: number, isAbsolute: boolean): void {
  const { args } = c;
  let nx = false;
  let xx = false;
  let gt = false;
  let lt = false;
  for (let at = 3; at < args.count; at++) {
    if (isWord(args, at, 'nx')) nx = true;
    else if (isWord(args, at, 'xx')) xx = true;
    else if (isWord(args, at, 'gt')) gt = true;
    else if (isWord(args, at, 'lt')) lt = true;
    else reject(`ERR Unsupported option ${quoted(args, at)}`);
  }
  if (nx && (xx || gt || lt)) reject('ERR NX and XX, GT or LT options at the same time are not compatible');
  if (gt && lt) reject('ERR GT and LT options at the same time are not compatible');
  const time = int64At(args, 2);
  const timeMs = Number(time) * unitMs;
  // Redis keeps times as 64-bit integers of milliseconds.
  if (timeMs > EXPIRY_MS_MAX || (time < 0 && BigInt(time) * BigInt(unitMs) < INT64_MIN))
    reject(invalidExpireText(c.command.name));
  const expiryMs = c.expiryOf(timeMs, isAbsolute);

  if (!c.find(1)) return putInt(c.out, 0);
  const presentMs = c.state.found.expiryMs || Infinity;
  const isRejected =
    (presentMs === Infinity ? xx : nx) || (gt && expiryMs <= presentMs) || (lt && expiryMs >= presentMs);
  if (!isRejected) expireFound(c, expiryMs);
  putInt(c.out, isRejected ? 0 : 1);
}

// COPY, RENAME and MOVE.

const INT32_MIN = -(2 ** 31);
const INT32_MAX = 2 ** 31 - 1;
const OTHER_DATABASE_ELSEWHERE =
  'CROSSSLOT in the other database this key belongs to another shard; nothing was applied. ' +
  'Run the command outside the script';
const SCRIPT_ACROSS_SHARDS =
  'CROSSSLOT a script that runs across shards cannot use MOVE or COPY ... DB; nothing was applied. ' +
  'Run the command outside the script';
const SAME_OBJECT = 'ERR source and destination objects are the same';

/**
 * Parses argument `at`, a database number, as a 32-bit integer.
 * @throws ArgumentError
 */
export function int32At(args: Arguments, at: number, errorText = ''): number {
  const number = integerAt(args, at, errorText || NOT_AN_INTEGER);
  if (number >= INT32_MIN && number <= INT32_MAX) return number;
  return reject(errorText || `ERR value is out of range, value must between ${INT32_MIN} and ${INT32_MAX}`);
}

/** @throws ArgumentError unless there is such a database. */
export function checkDatabase(database: number): number {
  return database >= 0 && database < DATABASE_COUNT ? database : reject('ERR DB index is out of range');
}

/**
 * Holds the old key and the value length of the item that is being moved. They are needed to check the move against the
 * rules configured for key prefixes.
 */
const moved = new Item();

/**
 * Copies the value found under the key in argument 1, with its expiry, to another key. Returns whether it was copied,
 * or null after writing an error. Moving a key to itself changes nothing, and counts as a success only if `replaces` is
 * set.
 */
function copyFound(
  c: CommandContext,
  targetAt: number,
  database: number,
  replaces: boolean,
  isMove: boolean,
): boolean | null {
  const { args, state } = c;
  if (c.request.script !== null && c.outer !== null && database !== state.database)
    rejectOverLimit(SCRIPT_ACROSS_SHARDS);
  const targetSlot = state.placements.slotOf(database, args.bytes, args.start(targetAt), args.end(targetAt));
  if (!state.ownsSlot(targetSlot)) {
    const hint = new PlacementHint().addDatabase(state.database).addDatabase(database);
    rejectOverLimit(`${OTHER_DATABASE_ELSEWHERE}. ${hint.text()}`);
  }
  const { found, draft } = state;
  const { isCold } = found;
  const length = c.storedLength;
  const movedLeaseBytes = isMove ? c.foundLeaseBytes : 0;
  const sourceDatabase = state.database;
  const isMoveToDatabase = isMove && targetAt === 1;
  draft.setValueOf(found);
  draft.isValueRetainable = isLongString(c);
  draft.expiryMs = found.expiryMs;
  try {
    state.select(database);
    const exists = c.find(targetAt);
    if (exists && (!replaces || (database === sourceDatabase && isFirstKey(args, targetAt)))) return replaces;
    // Moving a key takes no additional memory, unless the key comes from disk.
    if ((!isMove || isCold) && !c.hasMemoryToReplace(exists, length)) {
      putError(c.out, c.lackOfMemory().error);
      return null;
    }
    if (draft.forest === null) c.chargeBytes(length);
    draft.setKey(args.bytes, args.start(targetAt), args.end(targetAt));
    c.checkLease(draft, draft.expiryMs, exists, movedLeaseBytes);
    moved.setKey(args.bytes, args.start(1), args.end(1));
    moved.setValue(EMPTY_BYTES, 0, length);
    if (!isMove) state.putDraft(null, EventName.copy_to);
    else state.putDraft(moved, isMoveToDatabase ? EventName.move_to : EventName.rename_to);
  } finally {
    moved.release();
    draft.release();
    state.select(sourceDatabase);
  }
  if (isMove && c.find(1))
    state.removeFound(EventKind.deleted, isMoveToDatabase ? EventName.move_from : EventName.rename_from);
  return true;
}

/** Whether the target borrows the value that was found. A removed source's buffer doesn't change meanwhile. */
function isLongString(c: CommandContext): boolean {
  return c.foundLength > LONG_VALUE_BYTES && c.state.canEditFound;
}

function isFirstKey(args: Arguments, at: number): boolean {
  return equalBytes(args.bytes, args.bytes, args.start(1), args.end(1), args.start(at), args.end(at));
}

function putFlag(c: CommandContext, isDone: boolean | null): void {
  if (isDone !== null) putInt(c.out, isDone ? 1 : 0);
}

function runRename(c: CommandContext, replaces: boolean): void {
  if (!c.find(1)) return putError(c.out, KvError.noSuchKey);
  const isDone = copyFound(c, 2, c.state.database, replaces, true);
  if (!replaces) putFlag(c, isDone);
  else if (isDone) putOk(c.out);
}

function copyOptionsOf(args: Arguments): { replaces: boolean; database: number | undefined } {
  let replaces = false;
  let database: number | undefined;
  for (let at = 3; at < args.count; at++) {
    if (isWord(args, at, 'replace')) replaces = true;
    else if (isWord(args, at, 'db') && at + 1 < args.count) database = checkDatabase(int32At(args, ++at));
    else reject(SYNTAX_ERROR);
  }
  return { replaces, database };
}

function runCopy(c: CommandContext): RemainingWork {
  const { args } = c;
  const { replaces, database = c.state.database } = copyOptionsOf(args);
  const isSameKey = equalBytes(
    args.bytes,
    args.bytes,
    args.start(1),
    args.end(1),
    args.start(2),
    args.end(2),
  );
  if (isSameKey && database === c.state.database) reject(SAME_OBJECT);
  if (!c.find(1)) return putFlag(c, false);
  const isBorrowed = isLongString(c);
  putFlag(c, copyFound(c, 2, database, replaces, false));
  // The next command may edit the source in place.
  if (isBorrowed) return c.state.copyBorrowedValues();
}

function clusterModeErrorOfCopy(args: Arguments): string {
  for (let at = 3; at + 1 < args.count; at++) {
    if (isWord(args, at, 'db') && parseInteger(args.bytes, args.start(at + 1), args.end(at + 1)) > 0)
      return 'ERR Copying to another database is not allowed in cluster mode';
  }
  return '';
}

function databaseAt(args: Arguments, at: number): number {
  const database = at < args.count ? parseInteger(args.bytes, args.start(at), args.end(at)) : -1;
  return database >= 0 && database < DATABASE_COUNT ? database : -1;
}

function targetDatabaseOfCopy(args: Arguments): number {
  let database = -1;
  for (let at = 3; at < args.count; at++) if (isWord(args, at, 'db')) database = databaseAt(args, ++at);
  return database;
}

function runMove(c: CommandContext): void {
  const database = checkDatabase(int32At(c.args, 2));
  if (database === c.state.database) reject(SAME_OBJECT);
  putFlag(c, c.find(1) && copyFound(c, 1, database, false, true));
}

// OBJECT and MEMORY USAGE.

/** The longest string that Redis reports as `embstr`. It stores longer strings separately from their object headers. */
const EMBEDDED_BYTES_MAX = 44;

/** Runs `put` for the key in argument `keyAt`, if it exists. This doesn't count as a use of the key. */
function inspect(put: (c: CommandContext) => void, keyAt = 2): (c: CommandContext) => void {
  return (c) => {
    c.state.countReads(false);
    if (c.find(keyAt, false)) put(c);
    else putNil(c.out);
  };
}

function putKeyInfo(c: CommandContext): void {
  const { out } = c;
  const { type, version } = c.state.found;
  const valueType = valueTypeWithCode(type);
  putArray(out, 5);
  putString(out, typeNameOf(type));
  putInt(out, c.foundLength);
  putInt(out, valueType === undefined ? 0 : c.openFound(1, valueType).size);
  putInt(out, version);
  putInt(out, ttlMsOfFound(c));
}

/** Returns the encoding name that Redis would report for a newly set value. */
function putEncoding(c: CommandContext): void {
  const valueType = valueTypeWithCode(c.state.found.type);
  if (valueType !== undefined) putString(c.out, c.openFound(2, valueType).encoding);
  else if (c.foundInteger !== null) putString(c.out, 'int');
  else putString(c.out, c.foundLength <= EMBEDDED_BYTES_MAX ? 'embstr' : 'raw');
}

/**
 * OBJECT FREQ reports the count of uses that is kept for eviction. The counts differ between replicas, and a write must
 * have the same result on all of them.
 * OBJECT FREQ therefore fails in a transaction or script that may write.
 */
function putFrequency({ state, local, out }: CommandContext): void {
  if (local?.state.countsUses !== true) return putError(out, KvError.frequencyNotCounted);
  putInt(out, local.state.evictor?.uses?.countOf(state.found.hash) ?? 0);
}

/** Idle times differ between replicas too, so a request that may write knows only those that came with its script. */
function putIdleTime({ state, local, out, request }: CommandContext): void {
  if (local?.state.deferAtFollower() === true) {
    // The leader gets this node's reads before it gets the command.
    local.state.followerReads.flush();
    return putInt(out, 0);
  }
  const seconds =
    local === null
      ? request.script?.facts?.idleSecondsOf(state.found)
      : local.state.idleTimes.secondsOf(state.lookupHash, request.nowMs, local.state.databases.itemCount);
  if (seconds === undefined) putError(out, KvError.idleTimeNotMeasured);
  else putInt(out, seconds);
}

const putMemoryUsage = inspect((c) => putInt(c.out, chargeOfItem(c.state.found)));

/** SAMPLES has no effect, because the bytes that a key counts against the memory limit are known exactly. */
function runMemoryUsage(c: CommandContext): void {
  const { args } = c;
  for (let at = 3; at < args.count; at += 2) {
    if (!isWord(args, at, 'samples') || at + 1 === args.count || integerAt(args, at + 1) < 0)
      reject(SYNTAX_ERROR);
  }
  putMemoryUsage(c);
}

const OBJECT_HELP = [
  'OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:',
  'ENCODING <key>',
  '    Get the name of the Redis encoding that is closest to how the value is stored.',
  'FREQ <key>',
  '    Get a counter from 0 to 15 that shows how often the key is used. Requires the lfu eviction policy.',
  'IDLETIME <key>',
  '    Get the number of seconds since the key was last used. It may be too low.',
  'REFCOUNT <key>',
  '    Always 1 for an existing key, because keys never share a value.',
  'HELP',
  '    Show this list of subcommands.',
];

// Definitions.

const GENERIC = { group: 'generic', since: '1.0.0' } as const;
const MANY = {
  ...GENERIC,
  arity: -2,
  tips: ['request_policy:multi_shard', 'response_policy:agg_sum'],
  complexity: 'O(N) for N keys',
  acrossShards: 'sum',
} as const;
const DEL = {
  ...MANY,
  keys: [keysFrom(1, 'RM delete')],
  growth: null,
  metric: 'delete',
  run: (c: CommandContext) => c.forEachKey(1, deleteAndCount, putKeyCounts),
} as const;
const EXISTS = {
  ...MANY,
  flags: ['readonly', 'fast'],
  keys: [keysFrom(1, 'RO')],
  run: (c: CommandContext) => c.forEachKey(1, countIfFound, putKeyCounts),
} as const;
const EXPIRE = {
  ...GENERIC,
  arity: -3,
  flags: ['write', 'fast'],
  keys: [key(1, 'RW update')],
  growth: null,
} as const;
const READ = { ...GENERIC, arity: 2, flags: ['readonly', 'fast'], keys: [key(1, 'RO access')] } as const;
const COPYING = {
  ...GENERIC,
  arity: 3,
  flags: ['write', 'fast'],
  complexity: 'O(N) for a string of N bytes, O(1) for a collection',
} as const;
const RENAME = {
  ...COPYING,
  growth(growth: Growth, _args: Arguments, keyAt: number) {
    if (keyAt === 2) growth.copy(1, 2, true);
  },
} as const;
const OBJECT = {
  ...GENERIC,
  arity: 3,
  flags: ['readonly'],
  keys: [key(2, 'RO')],
  tips: ['nondeterministic_output'],
  since: '2.2.3',
} as const;

export const KEY_COMMANDS: readonly CommandDefinition[] = [
  { ...DEL, id: 100, name: 'del', flags: ['write'], summary: 'Delete keys' },
  { ...DEL, id: 101, name: 'unlink', flags: ['write', 'fast'], since: '4.0.0', summary: 'The same as DEL' },
  { ...EXISTS, id: 102, name: 'exists', summary: 'Count the keys that exist' },
  {
    ...EXISTS,
    id: 103,
    name: 'touch',
    since: '3.2.1',
    summary: 'Count the keys that exist, and reset their idle times',
  },
  {
    ...EXPIRE,
    id: 104,
    name: 'expire',
    summary: "Set a key's time to live in seconds",
    run: (c) => runExpire(c, 1000, false),
  },
  {
    ...EXPIRE,
    id: 105,
    name: 'pexpire',
    since: '2.6.0',
    summary: "Set a key's time to live in milliseconds",
    run: (c) => runExpire(c, 1, false),
  },
  {
    ...EXPIRE,
    id: 106,
    name: 'expireat',
    since: '1.2.0',
    summary: "Set a key's expiry as a Unix time in seconds",
    run: (c) => runExpire(c, 1000, true),
  },
  {
    ...EXPIRE,
    id: 107,
    name: 'pexpireat',
    since: '2.6.0',
    summary: "Set a key's expiry as a Unix time in milliseconds",
    run: (c) => runExpire(c, 1, true),
  },
  {
    ...EXPIRE,
    id: 108,
    name: 'persist',
    arity: 2,
    since: '2.2.0',
    summary: "Remove a key's expiry",
    run: (c) => putFlag(c, c.find(1) && persistFound(c)),
  },
  {
    ...READ,
    id: 109,
    name: 'expiretime',
    since: '7.0.0',
    summary: "Get a key's expiry as a Unix time in seconds",
    run: (c) => putTime(c, expiryMsOfFound, 1000),
  },
  {
    ...READ,
    id: 110,
    name: 'pexpiretime',
    since: '7.0.0',
    summary: "Get a key's expiry as a Unix time in milliseconds",
    run: (c) => putTime(c, expiryMsOfFound, 1),
  },
  {
    ...READ,
    id: 111,
    name: 'ttl',
    tips: ['nondeterministic_output'],
    summary: "Get a key's time to live in seconds",
    run: (c) => putTime(c, ttlMsOfFound, 1000),
  },
  {
    ...READ,
    id: 112,
    name: 'pttl',
    tips: ['nondeterministic_output'],
    since: '2.6.0',
    summary: "Get a key's time to live in milliseconds",
    run: (c) => putTime(c, ttlMsOfFound, 1),
  },
  {
    ...READ,
    id: 113,
    name: 'type',
    keys: [key(1, 'RO')],
    summary: "Get the type of a key's value",
    run: (c) => putText(c.out, c.find(1) ? typeNameOf(c.state.found.type) : 'none'),
  },
  {
    ...RENAME,
    id: 114,
    name: 'rename',
    flags: ['write'],
    keys: [key(1, 'RW access delete'), key(2, 'OW update')],
    summary: 'Rename a key',
    run: (c) => runRename(c, true),
  },
  {
    ...RENAME,
    id: 115,
    name: 'renamenx',
    keys: [key(1, 'RW access delete'), key(2, 'OW insert')],
    summary: 'Rename a key, unless the new name already exists',
    run: (c) => runRename(c, false),
  },
  {
    ...COPYING,
    id: 116,
    name: 'copy',
    arity: -3,
    flags: ['write', 'denyoom'],
    keys: [key(1, 'RO access'), key(2, 'OW update')],
    since: '6.2.0',
    summary: 'Copy a value to another key',
    growth: (growth, args) => growth.copy(1, 2, false, copyOptionsOf(args).database),
    targetDatabaseOf: targetDatabaseOfCopy,
    clusterModeError: clusterModeErrorOfCopy,
    run: runCopy,
  },
  {
    ...COPYING,
    id: 117,
    name: 'move',
    keys: [key(1, 'RW access update')],
    summary: 'Move a key to another database',
    growth: (growth, args) => growth.copy(1, 1, true, checkDatabase(int32At(args, 2))),
    targetDatabaseOf: (args) => (args.count === 3 ? databaseAt(args, 2) : -1),
    clusterModeError: () => 'ERR MOVE is not allowed in cluster mode',
    movesValues: true,
    isDeleting: true,
    run: runMove,
  },
  {
    ...OBJECT,
    id: 118,
    name: 'object|encoding',
    summary: 'Get the name of the encoding that Redis would use for a value',
    run: inspect(putEncoding),
  },
  {
    ...OBJECT,
    id: 119,
    name: 'object|freq',
    summary: 'Get how often a key was used recently',
    run: inspect(putFrequency),
  },
  {
    ...OBJECT,
    id: 120,
    name: 'object|idletime',
    summary: 'Get the number of seconds since a key was last used',
    run: inspect(putIdleTime),
  },
  {
    ...OBJECT,
    id: 121,
    name: 'object|refcount',
    summary: 'Get the number of references to a value, which is always 1',
    run: inspect((c) => putInt(c.out, 1)),
  },
  {
    ...GENERIC,
    id: 122,
    name: 'object|help',
    arity: 2,
    flags: ['loading', 'stale'],
    since: '6.2.0',
    summary: 'List the subcommands of OBJECT',
    run({ out }) {
      putArray(out, OBJECT_HELP.length);
      for (const line of OBJECT_HELP) putText(out, line);
    },
  },
  {
    id: 123,
    name: 'memory|usage',
    arity: -3,
    flags: ['readonly'],
    keys: [key(2, 'RO')],
    group: 'server',
    since: '4.0.0',
    summary: 'Get the bytes that a key counts against the memory limit',
    run: runMemoryUsage,
  },
  {
    ...READ,
    id: 129,
    name: 'key-info',
    isInternal: true,
    summary: 'KEY: nil, or [type, bytes, elements, version, time to live in milliseconds or -1]',
    run: inspect(putKeyInfo, 1),
  },
];
