/**
 * Runs transactions (docs/design/transactions.md#in-one-shard). It checks the watched keys, and then runs
 * either all commands or none.
 *
 * All keys are checked first, so a transaction that is malformed or has a key from another shard changes nothing. As in
 * Redis, a command that fails puts its error in the result, and the other commands still run. But a transaction is
 * rolled back completely if it hits a limit: its work budget, the shard's memory, or the size of a result.
 */
import { ByteReader, EMPTY_BYTES, readU32, ShortBytesError } from '../../../foundation/base/index.js';
import type { CommandContext } from '../commands/command-context.js';
import { PrefixPlan } from '../commands/prefix-plan.js';
import { hasChangedSince } from '../commands/watching.js';
import {
  beginNested,
  checkKeys,
  readCall,
  readsOtherKeysOf,
  runCommand,
  runNested,
} from '../commands/registry.js';
import {
  DATABASE_COUNT,
  databaseOf,
  EncodedArguments,
  expectEnd,
  forEachNested,
  hasRequestFields,
  isCall,
  isNoTouch,
  isScript,
  isStamped,
  isWriteOp,
  KvError,
  malformed,
  NESTED_LENGTH_BYTES,
  Op,
  operandsAt,
  putArray,
  putError,
  putNil,
  putOk,
  readKey,
  readOp,
  readStampedKey,
  readWatchStamp,
  Rejection,
  REPLY_TOO_LARGE,
  skipWatchedKey,
  Tag,
  WRITER_DATABASE,
} from '../../protocol/index.js';
import { watchedVersionOf } from '../../store/index.js';
import { runEval, TransactionScripts, type ScriptRunner } from '../scripts/script-runner.js';
import { ARGUMENT_STEPS, type Pausable, type RemainingWork } from '../../compute/index.js';

const ABSENT = 0;
const TOO_LARGE = new Rejection(KvError.transactionTooLarge);
/** The cost of reading a nested command's header. */
const CHECK_STEPS = 10;

/**
 * How a transaction runs inside a cross-shard transaction, whose coordinator may take its result apart.
 * - `piece`: with `c.request.streams`, each command gets its own handle. Otherwise the caller may stream the whole result.
 * - `batch`: a result that exceeds a batch's limits fails the request, which is then repeated alone.
 * - `locks`: see `PartFlag.locksOnly`.
 */
export type TransactionMode = 'alone' | 'piece' | 'batch' | 'locks';

export function* runTransaction(
  c: CommandContext,
  isRead: boolean,
  runner: ScriptRunner | null,
  mode: TransactionMode = 'alone',
): Pausable<void> {
  const { reader, state, out } = c;
  const { streams } = c.request;
  const { work } = state;
  const { buffer, end } = reader;
  let watched = reader.u32();
  const writer = watched > 0 ? readWriter(reader) : 0;
  if (writer !== 0) watched--;
  // A read-only shard can exempt one writer, such as an import, which identifies itself with a token. Any other token
  // aborts the transaction, as if a watched key had changed. A cross-shard transaction runs twice, at prepare and at
  // commit. The second run has `ignoresLimits` set and skips the token check, which the first run passed.
  let isUnchanged = writer === 0 || writer === state.readOnly.writer || c.part.ignoresLimits;
  let isKnown = true;
  for (let left = watched; left > 0; left--) {
    const hasChanged = hasWatchedKeyChanged(c);
    if (hasChanged === true) isUnchanged = false;
    else if (hasChanged === null) isKnown = false;
    if (c.shouldPause()) yield;
  }
  const count = reader.u32();
  const commandsAt = reader.position;
  let scripts: TransactionScripts | null = null;
  for (let left = count; left > 0; left--) {
    const length = reader.u32();
    reader.skip(length);
    const commandEnd = reader.position;
    const op = readOp(reader.reset(buffer, commandEnd - length, commandEnd));
    state.select(databaseOf(buffer, commandEnd - length), true);
    if (isScript(op)) (scripts ??= new TransactionScripts()).noteText(reader);
    else {
      work.onArguments(length);
      checkCall(c, op);
    }
    reader.reset(buffer, commandEnd, end);
    work.charge(CHECK_STEPS);
    if (work.shouldPause) yield;
  }
  expectEnd(reader);
  if (!isUnchanged) return putNil(out);
  if (!isKnown) return putError(out, KvError.watchLost);
  if (!isRead && state.rules.hasLimits && !(yield* commandsFit(c, buffer, commandsAt, end)))
    return putError(out, KvError.prefixFull);

  // A transaction that fails takes its whole request with it, so it needs no savepoint inside another one.
  if (!isRead && !state.canRollBack) state.savepoint();
  const mark = out.length;
  let commandStreams = streams;
  const runNext = (): RemainingWork => {
    const start = reader.position;
    const op = readOp(reader);
    if (hasRequestFields(buffer, start)) throw malformed('flags of a nested command');
    if (isRead && isWriteOp(op)) throw malformed('a write in a transaction of reads');
    c.request.isNoTouch = isNoTouch(buffer, start);
    beginNested(c, databaseOf(buffer, start), isWriteOp(op));
    if (mode === 'locks') return lockOtherKeys(c, op);
    if (mode === 'piece') commandStreams = streams?.begin(out) ?? null;
    c.request.streams = isScript(op) ? null : commandStreams;
    if (isScript(op)) return runEval(c, op === Op.evalRead, runner, scripts);
    return runCommand(c, readCall(reader, op, c.decodedArgs), c.decodedArgs);
  };
  putArray(out, count);
  let isFull = false;
  for (let at = commandsAt; at < end;) {
    const start = at + NESTED_LENGTH_BYTES;
    at = start + readU32(buffer, at);
    const resultAt = out.length;
    // A read-only transaction returns the results that fit, and skips the remaining reads.
    if (!isFull) {
      reader.reset(buffer, start, at);
      const rest = runNested(c, at - start, out, runNext);
      if (rest !== undefined) yield* rest;
      work.setHeapBytes(0);
      if (out.buffer[resultAt] === Tag.error) {
        if (mode === 'batch' && out.buffer[resultAt + 1] === KvError.tooLarge) throw REPLY_TOO_LARGE;
        streams?.dropFrom(resultAt);
      } else if (mode === 'piece' && streams !== null) {
        commandStreams?.streamIfBeyondShare();
        if (streams.isNeeded) {
          yield* streams.finish(work);
          continue;
        }
      }
    }
    if (!isFull && out.length - mark > c.replyBytesMax)
      isFull = !(mode === 'piece' ? streams?.mayReturnPart(out.length - mark) : streams?.growTo(out.length));
    if (isFull) {
      if (state.canRollBack) throw TOO_LARGE;
      if (mode === 'batch') throw REPLY_TOO_LARGE;
      out.length = resultAt;
      streams?.dropFrom(resultAt);
      putError(out, KvError.transactionTooLarge);
    }
    if (work.shouldPause) yield;
  }
}

/**
 * Checking a call's keys has locked them. This locks the shard for a command that may use other keys. Running a script
 * wouldn't reveal its keys, because they may depend on the time or on random numbers.
 */
function lockOtherKeys(c: CommandContext, op: number): undefined {
  const command = isScript(op) ? undefined : readCall(c.reader, op, c.decodedArgs);
  if (command === undefined || command.keys.length === 0 || command.readsOtherKeys?.(c.decodedArgs) === true)
    c.checkWholeShard();
  putOk(c.out);
}

/** Returns the number of scripts in the transaction `bytes[start, end)`, or 0 if its head is malformed. */
export function countScripts(bytes: Uint8Array, start: number, end: number): number {
  const reader = new ByteReader(bytes, start, end);
  let count = 0;
  try {
    skipToCommands(reader);
    forEachNested(bytes, reader.position, end, (_, at) => (count += Number(isScript(bytes[at] as number))));
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
  }
  return count;
}

const headReader = new ByteReader(EMPTY_BYTES);

/** Whether `bytes[start, end)` is a script, or a call that may use undeclared keys too. */
export function isLikeScript(bytes: Uint8Array, start: number, end: number): boolean {
  const op = bytes[start] as number;
  if (!isCall(op)) return isScript(op);
  const at = operandsAt(bytes, start);
  const readsOtherKeys = readsOtherKeysOf(((bytes[at] as number) << 8) | (bytes[at + 1] as number));
  if (readsOtherKeys === undefined) return false;
  try {
    return readsOtherKeys(new EncodedArguments().read(bytes, at + 2, end));
  } catch (error) {
    if (error instanceof ShortBytesError) return false;
    throw error;
  }
}

/** Returns where the first command that `isLikeScript` starts in the transaction `bytes[start, end)`, or -1. */
export function firstScriptAt(bytes: Uint8Array, start: number, end: number): number {
  const reader = headReader.reset(bytes, start, end);
  try {
    for (skipToCommands(reader); reader.remaining > 0;) {
      const length = reader.u32();
      const at = reader.position;
      reader.skip(length);
      if (isLikeScript(bytes, at, reader.position)) return at;
    }
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
  } finally {
    reader.reset(EMPTY_BYTES);
  }
  return -1;
}

function skipToCommands(reader: ByteReader): void {
  readOp(reader);
  for (let left = reader.u32(); left > 0; left--) skipWatchedKey(reader);
  reader.u32();
}

/**
 * Reads the writer token, which is encoded as the first watched key (see `WRITER_DATABASE`). Returns 0 if that key is
 * an ordinary key.
 */
function readWriter(reader: ByteReader): number {
  if (reader.remaining === 0 || reader.buffer[reader.position] !== WRITER_DATABASE) return 0;
  reader.skip(1);
  const writer = reader.u64();
  if (writer === 0 || reader.u16() !== 0) throw malformed('writer of a transaction');
  return writer;
}

/** Reads a watched key, and returns whether it has changed, or null if that can't be known. */
function hasWatchedKeyChanged(c: CommandContext): boolean | null {
  const { reader, state } = c;
  if (isStamped(reader.buffer[reader.position])) {
    const { database, stamp, key } = readStampedKey(reader);
    state.select(database, true);
    const exists = c.findKey(key, 0, key.length);
    // In a second run, the key has been locked since the first one, but its marker may be gone.
    return !c.part.ignoresLimits && hasChangedSince(c, exists, readWatchStamp(new ByteReader(stamp)));
  }
  const database = reader.u8();
  if (database >= DATABASE_COUNT) throw malformed('database of a watched key');
  state.select(database, true);
  const expected = reader.u64();
  const exists = c.findKey(reader.buffer, readKey(reader), reader.position);
  return (exists ? watchedVersionOf(state.found, state.timestampMs) : ABSENT) !== expected;
}

/** Checks a nested call's keys. The reader must be positioned at the call's operands. */
function checkCall(c: CommandContext, op: number): void {
  if (!isCall(op)) throw malformed(`op ${op} in a transaction`);
  const command = readCall(c.reader, op, c.decodedArgs);
  c.state.work.spend(ARGUMENT_STEPS * c.decodedArgs.count);
  if (command !== undefined && command.clusterVersion <= c.state.clusterVersion)
    checkKeys(c, command, c.decodedArgs);
}

/** Whether the already checked commands in `bytes[from, end)` fit within the limits of their keys' prefixes. */
function* commandsFit(c: CommandContext, bytes: Uint8Array, from: number, end: number): Pausable<boolean> {
  const { reader, state, decodedArgs: args } = c;
  const plan = new PrefixPlan(state);
  for (let at = from; at < end;) {
    const start = at + NESTED_LENGTH_BYTES;
    at = start + readU32(bytes, at);
    if (readOp(reader.reset(bytes, start, at)) !== Op.call) continue;
    const command = readCall(reader, Op.call, args);
    state.work.charge(CHECK_STEPS + ARGUMENT_STEPS * args.count);
    if (command !== undefined && command.clusterVersion <= state.clusterVersion)
      yield* plan.add(command, args, databaseOf(bytes, start));
    if (state.work.shouldPause) yield;
  }
  return plan.fits();
}
