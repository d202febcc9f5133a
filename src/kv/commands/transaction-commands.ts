/**
 * Transactions (docs/decisions/0040-transactions.md): compares the versions of the watched keys, and then runs all
 * commands, or none.
 *
 * All keys are checked first. So a transaction with a key of another shard, or with bytes that can't be read, changes
 * nothing. A command that fails has its error in the result, and the others run all the same, as in Redis. A transaction
 * that exceeds its work budget is rolled back as a whole.
 */
import { readU32, type ByteReader } from '../../base/index.js';
import { DATABASE_COUNT, isWriteOp } from '../encoding/command-encoding.js';
import { KvError, putArray, putError } from '../encoding/result.js';
import { isScript } from '../encoding/script-encoding.js';
import { NESTED_LENGTH_BYTES, WRITER_DATABASE } from '../encoding/transaction-encoding.js';
import { WritePlan } from '../rules/planned-writes.js';
import type { Pausable } from '../work/work-budget.js';
import type { CommandContext } from './command-context.js';
import { RESULT_BYTES_MAX } from './key-lists.js';
import { checkKeySlots } from './key-places.js';
import { runNested } from './nested-command.js';
import { expectEnd, malformed, readKey, readOp } from './operands.js';
import { noteSentScript, runReadOrScript, runWriteOrScript } from './script-commands.js';

const ABSENT = 0;
/** Reading the head of a nested command. */
const CHECK_STEPS = 10;

export function* runTransaction(context: CommandContext, isRead: boolean): Pausable<void> {
  const { reader, state, out } = context;
  const { work } = state;
  const { buffer, end } = reader;
  context.useWallClock(reader.u64());
  let watched = reader.u32();
  const writer = watched > 0 ? readWriter(reader) : 0;
  if (writer !== 0) watched--;
  let isUnchanged = writer === 0 || writer === state.readOnly.writer;
  for (let left = watched; left > 0; left--) {
    if (!hasWatchedVersion(context)) isUnchanged = false;
    work.check();
    if (work.shouldPause) yield;
  }
  const count = reader.u32();
  const commandsAt = reader.position;
  for (let left = count; left > 0; left--) {
    checkNested(context);
    if (work.shouldPause) yield;
  }
  expectEnd(reader);
  if (!isUnchanged) return context.putNil();
  if (!isRead && state.rules.hasLimits && !(yield* commandsFit(context, commandsAt)))
    return putError(out, KvError.prefixFull);

  if (!isRead) state.savepoint();
  const mark = out.length;
  const run = isRead ? runReadOrScript : runWriteOrScript;
  putArray(out, count);
  let isFull = false;
  for (let at = commandsAt; at < end;) {
    const start = at + NESTED_LENGTH_BYTES;
    at = start + readU32(buffer, at);
    const resultAt = out.length;
    // A read whose result has no room needn't run.
    if (!isFull || isWriteOp(buffer[start] as number)) {
      const rest = runNested(context, buffer, start, at, out, run);
      if (rest !== undefined) yield* rest;
    }
    isFull ||= out.length - mark > RESULT_BYTES_MAX;
    if (isFull) {
      out.length = resultAt;
      putError(out, KvError.transactionTooLarge);
    }
    if (work.shouldPause) yield;
  }
}

/** Reads the watched key that stands for a writer, and returns its token; 0 if the next one is an ordinary key. */
function readWriter(reader: ByteReader): number {
  if (reader.remaining === 0 || reader.buffer[reader.position] !== WRITER_DATABASE) return 0;
  reader.skip(1);
  const writer = reader.u64();
  if (writer === 0 || reader.u16() !== 0) throw malformed('writer of a transaction');
  return writer;
}

/** Checks the keys of the nested command whose length the reader is at, and leaves the reader behind the command. */
function checkNested(context: CommandContext): void {
  const { reader } = context;
  const { end } = reader;
  const length = reader.u32();
  const start = reader.position;
  reader.skip(length);
  reader.reset(reader.buffer, start, start + length);
  const op = readOp(reader);
  if (isScript(op)) noteSentScript(context);
  else checkKeySlots(context, op);
  context.state.work.charge(CHECK_STEPS);
  reader.reset(reader.buffer, start + length, end);
}

/** Reads a watched key, and compares its version. */
function hasWatchedVersion(context: CommandContext): boolean {
  const { reader, state } = context;
  const database = reader.u8();
  if (database >= DATABASE_COUNT) throw malformed('database of a watched key');
  state.select(database, true);
  const expected = reader.u64();
  const exists = context.find(readKey(reader), reader.position);
  return (exists ? state.found.version : ABSENT) === expected;
}

/** Whether the commands from `commandsAt` on fit into the limits of their keys' prefixes. */
function* commandsFit({ reader, state }: CommandContext, commandsAt: number): Pausable<boolean> {
  const { buffer, end } = reader;
  const plan = new WritePlan(state, reader);
  for (let at = commandsAt; at < end;) {
    const start = at + NESTED_LENGTH_BYTES;
    at = start + readU32(buffer, at);
    yield* plan.addCommand(buffer, start, at);
    state.work.charge(CHECK_STEPS);
    if (state.work.shouldPause) yield;
  }
  return plan.fits();
}
