/**
 * Transactions (docs/decisions/0040-transactions.md): compares the versions of the watched keys, and then runs all
 * commands, or none.
 *
 * All keys are checked first. So a transaction with a key of another shard, or with bytes that can't be read, changes
 * nothing. A command that fails has its error in the result, and the others run all the same, as in Redis.
 */
import { readU32, type ByteReader } from '../../base/index.js';
import { DATABASE_COUNT, isWriteOp } from '../encoding/command-encoding.js';
import { KvError, putArray, putError } from '../encoding/result.js';
import { NESTED_LENGTH_BYTES, WRITER_DATABASE } from '../encoding/transaction-encoding.js';
import { commandsFit } from '../rules/planned-writes.js';
import type { CommandContext } from './command-context.js';
import { checkKeySlots } from './key-places.js';
import { runNested } from './nested-command.js';
import { expectEnd, malformed, readKey, readOp } from './operands.js';
import { RESULT_BYTES_MAX } from './read-commands.js';
import { runReadOrScript, runWriteOrScript } from './script-commands.js';

const ABSENT = 0;

export function runTransaction(context: CommandContext, isRead: boolean): void {
  const { reader, state } = context;
  let watched = reader.u32();
  const writer = watched > 0 ? readWriter(reader) : 0;
  if (writer !== 0) watched--;
  const watchedAt = reader.position;
  for (let left = watched; left > 0; left--) {
    if (reader.u8() >= DATABASE_COUNT) throw malformed('database of a watched key');
    reader.skip(8);
    context.checkSlot(readKey(reader), reader.position);
  }
  const count = reader.u32();
  const commandsAt = reader.position;
  for (let left = count; left > 0; left--) checkNested(context);
  expectEnd(reader);

  if (writer !== 0 && writer !== state.readOnly.writer) return context.putNil();
  reader.position = watchedAt;
  if (!areUnchanged(context, watched)) return context.putNil();
  if (!isRead && state.rules.hasLimits && !commandsFit(state, reader.buffer, commandsAt, reader.end))
    return putError(context.out, KvError.prefixFull);
  runAll(context, count, commandsAt, isRead);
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
  checkKeySlots(context, readOp(reader));
  reader.reset(reader.buffer, start + length, end);
}

function areUnchanged(context: CommandContext, watched: number): boolean {
  const { reader, state } = context;
  let areSame = true;
  for (let left = watched; left > 0; left--) {
    state.select(reader.u8(), true);
    const expected = reader.u64();
    const exists = context.find(readKey(reader), reader.position);
    if ((exists ? state.found.version : ABSENT) !== expected) areSame = false;
  }
  return areSame;
}

function runAll(context: CommandContext, count: number, commandsAt: number, isRead: boolean): void {
  const { out } = context;
  const { buffer } = context.reader;
  const mark = out.length;
  const run = isRead ? runReadOrScript : runWriteOrScript;
  putArray(out, count);
  let at = commandsAt;
  let isFull = false;
  for (let left = count; left > 0; left--) {
    const start = at + NESTED_LENGTH_BYTES;
    at = start + readU32(buffer, at);
    const resultAt = out.length;
    // A read whose result has no room needn't run.
    if (!isFull || isWriteOp(buffer[start] as number)) runNested(context, buffer, start, at, out, run);
    isFull ||= out.length - mark > RESULT_BYTES_MAX;
    if (!isFull) continue;
    out.length = resultAt;
    putError(out, KvError.transactionTooLarge);
  }
}
