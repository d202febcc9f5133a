/**
 * Runs a command that is part of another one, such as a transaction or a script.
 *
 * A nested command has a database of its own. It sees what those before it changed, and runs at the same time of the log. It has no flags, so no
 * session and no version in its result. One that can't be read changes nothing, and has the result `malformed`.
 */
import { ShortBytesError, type ByteWriter } from '../../base/index.js';
import { databaseOf, isWriteOp, Op } from '../encoding/command-encoding.js';
import { KvError, putError } from '../encoding/result.js';
import type { CommandContext } from './command-context.js';
import { malformed, readOp } from './operands.js';
import { runRead } from './read-commands.js';
import { runWrite } from './write-commands.js';

/** Runs the command whose operands `context.reader` is at, and writes its result to `context.out`. */
export type CommandFunction = (context: CommandContext, op: number) => void;

/**
 * Runs the command `bytes[start, end)` by `run`, and appends its result to `out`. Afterwards the context reads and
 * writes as before, so that the outer command can go on. Throws `WrongShardError`, before the nested command has changed
 * anything, if a key of it belongs to another shard.
 */
export function runNested(
  context: CommandContext,
  bytes: Uint8Array,
  start: number,
  end: number,
  out: ByteWriter,
  run: CommandFunction,
): void {
  const { reader, out: outerOut } = context;
  const { buffer, position, end: outerEnd } = reader;
  const mark = out.length;
  context.out = out;
  try {
    const op = readOp(reader.reset(bytes, start, end));
    if (bytes[start + 1] !== 0) throw malformed('flags of a nested command');
    context.isWrite = isWriteOp(op);
    context.state.select(databaseOf(bytes, start), !context.isWrite);
    run(context, op);
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
    out.length = mark;
    putError(out, KvError.malformed);
  } finally {
    reader.reset(buffer, position, outerEnd);
    context.out = outerOut;
  }
}

/** Runs any command that a client may send, except for those that have nested commands. */
export function runPlainCommand(context: CommandContext, op: number): void {
  if (op >= Op.reap) throw malformed(`op ${op} is internal`);
  if (isWriteOp(op)) runWrite(context, op);
  else runRead(context, op);
}
