/**
 * The registry of all commands, by name for API listeners and scripts, and by id for the log. To add a data command,
 * add its definition to the file for its data type. A new file also needs a line in `DEFINITIONS`. CONTRIBUTING.md has
 * an example.
 */
import {
  assert,
  encodeUtf8,
  must,
  ShortBytesError,
  type ByteReader,
  type ByteWriter,
  PlacementHint,
} from '../../../foundation/base/index.js';
import {
  ArgumentError,
  KvError,
  LimitError,
  lower,
  malformed,
  Op,
  putError,
  putErrorText,
  reject,
  Rejection,
  Tag,
  wrongArityText,
  type Arguments,
  type EncodedArguments,
} from '../../protocol/index.js';
import {
  ARGUMENT_STEPS,
  NESTED_COMMAND_STEPS,
  REJECTION_STEPS,
  stepsForBytes,
  type Pausable,
  type RemainingWork,
} from '../../compute/index.js';
import { BITFIELD_COMMANDS } from './bitfield.js';
import { BITMAP_COMMANDS } from './bitmaps.js';
import { KeysApartError, WrongShardError, type CommandContext } from './command-context.js';
import { CATEGORIES, Command, firstKeyAt, lastKeyAt, type CommandDefinition } from './command.js';
import { COPY_COMMANDS } from './copies.js';
import { DUMP_COMMANDS } from './dump.js';
import { GEO_COMMANDS } from './geo.js';
import { mayGrow } from './growth.js';
import { PrefixPlan } from './prefix-plan.js';
import { KEY_COMMANDS } from './keys.js';
import { KEYSPACE_COMMANDS } from './keyspace.js';
import { HASH_EXPIRY_COMMANDS } from './hash-expiry.js';
import { HASH_COMMANDS } from './hashes.js';
import { HYPERLOGLOG_COMMANDS } from './hyperloglogs.js';
import { INCREX_COMMAND } from './increx.js';
import { LCS_COMMAND } from './lcs.js';
import { LIST_COMMANDS } from './lists.js';
import { ALGEBRA_COMMANDS } from './set-algebra.js';
import { SET_COMMANDS } from './sets.js';
import { SORT_COMMANDS } from './sort.js';
import { SORTED_SET_COMMANDS } from './sorted-sets.js';
import { NODE_COMMANDS } from './node-commands.js';
import { PLACEMENT_COMMANDS } from './placed-keys.js';
import { POP_RANGE_COMMANDS } from './pop-ranges.js';
import { PUBLISH_WITH_COMMAND } from './publishing.js';
import { isRedisCommand, isUnservedAclName } from './redis-names.js';
import { STREAM_GROUP_COMMANDS } from './stream-groups.js';
import { STREAM_IDEMPOTENCE_COMMANDS } from './stream-idempotence.js';
import { STREAM_INFO_COMMANDS } from './stream-info.js';
import { STREAM_REFERENCE_COMMANDS } from './stream-references.js';
import { STREAM_COMMANDS } from './streams.js';
import { STRING_COMMANDS } from './strings.js';
import { READINESS_COMMAND } from './waiting.js';
import { WATCH_COMMANDS } from './watching.js';
import { KEY_IMAGE_COMMANDS } from './key-images.js';

const DEFINITIONS: readonly CommandDefinition[] = [
  ...STRING_COMMANDS,
  INCREX_COMMAND,
  LCS_COMMAND,
  ...BITMAP_COMMANDS,
  ...BITFIELD_COMMANDS,
  ...LIST_COMMANDS,
  ...HASH_COMMANDS,
  ...HASH_EXPIRY_COMMANDS,
  ...SET_COMMANDS,
  ...SORTED_SET_COMMANDS,
  ...ALGEBRA_COMMANDS,
  ...GEO_COMMANDS,
  ...HYPERLOGLOG_COMMANDS,
  ...SORT_COMMANDS,
  ...STREAM_COMMANDS,
  ...STREAM_REFERENCE_COMMANDS,
  ...STREAM_IDEMPOTENCE_COMMANDS,
  ...STREAM_GROUP_COMMANDS,
  ...STREAM_INFO_COMMANDS,
  ...KEY_COMMANDS,
  ...WATCH_COMMANDS,
  ...DUMP_COMMANDS,
  ...COPY_COMMANDS,
  ...KEY_IMAGE_COMMANDS,
  ...KEYSPACE_COMMANDS,
  ...PLACEMENT_COMMANDS,
  ...POP_RANGE_COMMANDS,
  READINESS_COMMAND,
  PUBLISH_WITH_COMMAND,
];

/** The commands and subcommands that run on a shard, including internal ones. */
export const DATA_COMMAND_LIST: readonly Command[] = DEFINITIONS.map((each) => new Command(each, each));

const byName = new Map<string, Command>();
const byId: (Command | undefined)[] = [];
for (const command of [...DATA_COMMAND_LIST, ...NODE_COMMANDS.map((facts) => new Command(facts, null))]) {
  assert(!byName.has(command.name), `two commands are named ${command.name}`);
  byName.set(command.name, command);
}
/** The same commands under their other ids. Only the gateway sends them. */
const WITH_COMPRESSED_VALUES = DEFINITIONS.flatMap((each) =>
  each.compressed === undefined ? [] : [new Command(each, { ...each, id: each.compressed.id })],
);
for (const command of [...DATA_COMMAND_LIST, ...WITH_COMPRESSED_VALUES]) {
  assert(command.id > 0 && command.id <= 0xffff, `the id of ${command.name} is out of range`);
  assert(byId[command.id] === undefined, `${command.name} and ${byId[command.id]?.name} have the same id`);
  byId[command.id] = command;
}
for (const command of byName.values()) {
  if (command.container !== command.name) commandNamed(command.container).subcommands.push(command);
}

/** The commands that clients can send. Subcommands aren't listed. A command's index here is its `commandIndex`. */
export const COMMANDS: readonly Command[] = [...byName.values()].filter(
  ({ name, container, definition }) => name === container && definition?.isInternal !== true,
);

/** For the server's own calls. `name` is in lower case, and must exist. */
export function commandNamed(name: string): Command {
  return must(byName.get(name), `the command ${name}`);
}

/** Undefined if this build has no such command. */
export function commandWithId(id: number): Command | undefined {
  return byId[id];
}

/** The form of a command whose values are as in compressed-values.ts. It must have one. */
export function withCompressedValues({ definition, name }: Command): Command {
  return must(byId[definition?.compressed?.id ?? 0], `the compressed form of ${name}`);
}

const LOWEST_ID_WITH_OTHER_KEYS = Math.min(
  ...DEFINITIONS.filter(({ readsOtherKeys }) => readsOtherKeys !== undefined).map(({ id }) => id),
);

/** The gateway calls this for every request, so common commands are ruled out by their IDs alone. */
export function readsOtherKeysOf(id: number): Command['readsOtherKeys'] {
  return id < LOWEST_ID_WITH_OTHER_KEYS ? undefined : byId[id]?.readsOtherKeys;
}

/**
 * Decodes a command that was encoded as `Op.call` or `Op.callRead`, and reads its arguments into `args`. Returns
 * undefined for a command that this build doesn't have.
 * @throws ShortBytesError
 */
export function readCall(reader: ByteReader, op: number, args: EncodedArguments): Command | undefined {
  const command = byId[reader.u16()];
  if (command !== undefined && command.isWrite !== (op === Op.call))
    throw malformed(`op ${op} for ${command.name}`);
  args.read(reader.buffer, reader.position, reader.end);
  return command;
}

/** Whether an ACL rule may name this command, `command|subcommand` or `@category`. */
export function isRedisName(name: string): boolean {
  if (isUnservedAclName(name)) return true;
  if (name.startsWith('@')) return CATEGORIES.includes(name.slice(1));
  const command = byName.get(name);
  return command === undefined ? isRedisCommand(name) : command.definition?.isInternal !== true;
}

// An open-addressed hash table of the names, so that finding a command creates no string.

/** A power of two, several times the number of commands. */
const SLOTS = 1024;
const indexesByHash = new Int16Array(SLOTS).fill(-1);
/** All names in one buffer, which takes few cache lines. Name `i` ends where name `i + 1` starts. */
const NAMES = encodeUtf8(COMMANDS.map(({ name }) => name).join(''));
const nameStarts = new Uint16Array(COMMANDS.length + 1);
COMMANDS.forEach(({ name }, commandIndex) => {
  const start = nameStarts[commandIndex] as number;
  let slot = hashName(NAMES, start, (nameStarts[commandIndex + 1] = start + name.length));
  while (indexesByHash[slot] !== -1) slot = (slot + 1) % SLOTS;
  indexesByHash[slot] = commandIndex;
});

/** Returns the index in `COMMANDS` of the command named by the first argument (case-insensitive), or -1. */
export function findCommandIndex(args: Arguments): number {
  const { bytes } = args;
  const start = args.start(0);
  const end = args.end(0);
  for (let slot = hashName(bytes, start, end); ; slot = (slot + 1) % SLOTS) {
    const commandIndex = indexesByHash[slot] as number;
    if (commandIndex === -1 || isNamed(commandIndex, bytes, start, end)) return commandIndex;
  }
}

function isNamed(commandIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
  let at = nameStarts[commandIndex] as number;
  if (at + end - start !== nameStarts[commandIndex + 1]) return false;
  for (let i = start; i < end; i++) if (lower(bytes[i] as number) !== NAMES[at++]) return false;
  return true;
}

/** Hashes the length, the first three letters and the last letter, which spreads the names well enough. */
function hashName(bytes: Uint8Array, start: number, end: number): number {
  if (end - start < 3) return 0;
  const a = (bytes[start] as number) | 32;
  const b = (bytes[start + 1] as number) | 32;
  const c = (bytes[start + 2] as number) | 32;
  return (end - start + a * 31 + b * 7 + c * 67 + ((bytes[end - 1] as number) | 32) * 13) % SLOTS;
}

// Running a command, by itself or inside a transaction or a script.

/**
 * Runs a data command in the selected database, and appends its result to `c.out`. `command` is undefined if this build
 * doesn't have it.
 * @throws ArgumentError, WrongShardError, Rejection before it changes anything; BudgetExceededError
 */
export function runCommand(c: CommandContext, command: Command | undefined, args: Arguments): RemainingWork {
  const { state } = c;
  if (command === undefined || command.clusterVersion > state.clusterVersion)
    return putError(c.out, KvError.notServedYet);
  if (!command.fitsArity(args.count) || !command.hasWholeKeys(args.count))
    reject(wrongArityText(command.name));
  const run = command.run as CommandDefinition['run'];
  c.closeCollections();
  const { isNoTouch } = c.request;
  const touchesKeys = isNoTouch ? command.name === 'touch' : command.touchesKeys;
  c.command.begin(command, touchesKeys, c.out.length);
  c.args = args;
  if (isNoTouch && !touchesKeys) state.countReads(false);
  state.work.spend(ARGUMENT_STEPS * args.count);
  // Looking up a key also checks it, for example that this shard owns it. That is enough for a command with one key.
  // With several keys, all must be checked up front, before the first write.
  if (command.onlyKeyAt !== 0) return run(c);
  if (!c.isShort || (state.rules.hasLimits && mayGrow(command))) return runWithManyKeys(c, command, run);
  checkKeys(c, command, args);
  return run(c);
}

/** @throws WrongShardError, ArgumentError */
export function checkKeys(c: CommandContext, command: Command, args: Arguments): void {
  for (const spec of keysInOwnDatabase(command, args)) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
      c.checkKey(args.bytes, args.start(at), args.end(at));
  }
}

/**
 * The key specs to check up front. If the command writes to another database, as COPY can, the destination key is left
 * out, because its slot may be different in that database. The command checks that key during its lookup.
 */
function keysInOwnDatabase({ keys, definition }: Command, args: Arguments): Command['keys'] {
  return (definition?.targetDatabaseOf?.(args) ?? -1) < 0 ? keys : keys.slice(0, 1);
}

/** Like `checkKeys`, but may pause. */
export function* checkManyKeys(c: CommandContext, command: Command, args: Arguments): Pausable<void> {
  for (const spec of keysInOwnDatabase(command, args)) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
      c.checkKey(args.bytes, args.start(at), args.end(at));
      if (c.shouldPause()) yield;
    }
  }
}

function* runWithManyKeys(
  c: CommandContext,
  command: Command,
  run: CommandDefinition['run'],
): Pausable<void> {
  const { args, state } = c;
  yield* checkManyKeys(c, command, args);
  // A `PrefixPlan` checks up front that all of the writes fit within the limits of their key prefixes. A command that
  // stores a single value needs none, because the limits are checked when the value is stored, with its exact size.
  const storesMany = command.keys.some(
    ({ isWritten, last, isCounted }) => isWritten && (last !== 0 || isCounted),
  );
  if (state.rules.hasLimits && mayGrow(command) && (storesMany || !command.definition?.growth)) {
    const { database } = state;
    const plan = new PrefixPlan(state);
    yield* plan.add(command, args, database);
    if (!plan.fits()) return putError(c.out, KvError.prefixFull);
    state.select(database);
  }
  const rest = run(c);
  if (rest !== undefined) yield* rest;
}

/**
 * Runs one command of a transaction or script by calling `run`, and appends the result to `out`. The work counts
 * against the request's work budget. The command sees the changes of earlier commands. If it is rejected, its result is
 * the error, and the request continues, except as `endNested` says.
 *
 * @param bytes The size of the command.
 * @throws BudgetExceededError, KeysApartError, LimitError, Rejection The request must be rolled back.
 */
export function runNested(
  c: CommandContext,
  bytes: number,
  out: ByteWriter,
  run: (c: CommandContext) => RemainingWork,
): RemainingWork {
  const mark = out.length;
  c.out = out;
  c.state.work.charge(NESTED_COMMAND_STEPS + stepsForBytes(bytes));
  try {
    const rest = run(c);
    if (rest !== undefined) return finishNested(c, rest, out, mark);
  } catch (error) {
    putRejection(c, error, out, mark);
  }
  endNested(c, out, mark);
}

/** Selects the database for a nested command. */
export function beginNested(c: CommandContext, database: number, isWrite: boolean): void {
  c.request.isWrite = isWrite;
  c.state.isDraining = false;
  c.state.select(database, !isWrite);
  c.state.countReads(!isWrite);
}

function* finishNested(
  c: CommandContext,
  rest: Pausable<void>,
  out: ByteWriter,
  mark: number,
): Pausable<void> {
  try {
    yield* rest;
  } catch (error) {
    putRejection(c, error, out, mark);
  }
  endNested(c, out, mark);
}

function putRejection(c: CommandContext, error: unknown, out: ByteWriter, mark: number): void {
  if (error instanceof WrongShardError && error.key !== null) {
    const { key } = error;
    if (c.request.script !== null) {
      c.usedKeys.add(c.state.placements, c.state.database, key, 0, key.length);
      throw new KeysApartError(otherShardText(c, key), c.usedKeys.scriptLink());
    }
    error = new LimitError(otherShardText(c, key));
  }
  if (error instanceof LimitError && c.state.canRollBack) throw error;
  // Charge for building the reply, even if it turned out to be too large.
  c.state.work.spend(REJECTION_STEPS + stepsForBytes(out.length - mark));
  out.length = mark;
  if (error instanceof ArgumentError) putErrorText(out, error.text);
  else if (error instanceof Rejection) putError(out, error.error);
  else if (error instanceof ShortBytesError) putError(out, KvError.malformed);
  else throw error;
}

/** The error for a script that uses a key in another shard. It starts with Redis' error text. */
function otherShardText({ state, request }: CommandContext, key: Uint8Array): string {
  return (
    'ERR Script attempted to access a non local key in a cluster node: the key is in another shard than the keys of the script. ' +
    (request.script?.placementHint() ?? new PlacementHint()).add(state.database, key).text()
  );
}

const MEMORY_ERRORS: readonly number[] = [KvError.outOfMemory, KvError.shardFull, KvError.shareExceeded];
/** Errors that depend on the state of the whole shard, not only on a command's keys. */
const SHARD_ERRORS: readonly number[] = [
  ...MEMORY_ERRORS,
  KvError.lowMemory,
  KvError.leasesFull,
  KvError.resultsFull,
  KvError.prefixFull,
  KvError.notServedYet,
];
/** The errors for size limits that Redis doesn't have. */
const SIZE_ERRORS: readonly number[] = [KvError.tooLarge, KvError.valueTooLong, KvError.tooLargeAcrossShards];

/**
 * Fails the whole request if it writes, and the command got an error that it wouldn't get in Redis. Other commands may
 * otherwise delete the data that this one failed to return or to store. In a cross-shard transaction, the `SHARD_ERRORS`
 * always fail the request, because the run at commit wouldn't get them.
 */
function endNested({ state, part, request }: CommandContext, out: ByteWriter, mark: number): void {
  state.work.spend(stepsForBytes(out.length - mark));
  state.work.check();
  if (out.length === mark || out.buffer[mark] !== Tag.error) return;
  const error = out.buffer[mark + 1] as KvError;
  if (part.guard !== null && SHARD_ERRORS.includes(error)) throw new Rejection(error);
  if (!state.canRollBack || (MEMORY_ERRORS.includes(error) && request.script?.canCatchOutOfMemory === true))
    return;
  if (SIZE_ERRORS.includes(error) || SHARD_ERRORS.includes(error)) throw new Rejection(error);
}
