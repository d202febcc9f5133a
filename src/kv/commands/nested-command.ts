/**
 * Runs a command that is part of a transaction or a script, and charges the request's work budget for it.
 *
 * A nested command has a database of its own. It sees what those before it changed, and runs at the same time of the log.
 * It has no flags, so no session and no version in its result. One that can't be read changes nothing, and has the result
 * `malformed`.
 */
import { ShortBytesError, type ByteWriter } from '../../base/index.js';
import { databaseOf, isWriteOp, Op } from '../encoding/command-encoding.js';
import { KvError, putError } from '../encoding/result.js';
import { PREFIX_FULL } from '../rules/shard-rules.js';
import { NESTED_COMMAND_STEPS, stepsForBytes } from '../work/command-costs.js';
import type { Pausable, RestOfWork } from '../work/work-budget.js';
import { WrongShardError, type CommandContext } from './command-context.js';
import { malformed, readOp } from './operands.js';
import { runRead } from './read-commands.js';
import { runWrite } from './write-commands.js';

/** Runs the command whose operands `context.reader` is at, and writes its result to `context.out`. */
export type CommandFunction = (context: CommandContext, op: number) => RestOfWork;

/**
 * Runs the command `bytes[start, end)` by `run`, and appends its result to `out`. Leaves `context.reader` and
 * `context.out` at the nested command.
 *
 * @throws BudgetExceededError The command may have changed something, so the request must be rolled back.
 */
export function runNested(
  context: CommandContext,
  bytes: Uint8Array,
  start: number,
  end: number,
  out: ByteWriter,
  run: CommandFunction,
): RestOfWork {
  const { state } = context;
  const mark = out.length;
  context.out = out;
  state.work.charge(NESTED_COMMAND_STEPS + stepsForBytes(end - start));
  try {
    const op = readOp(context.reader.reset(bytes, start, end));
    if (bytes[start + 1] !== 0) throw malformed('flags of a nested command');
    context.isWrite = isWriteOp(op);
    state.select(databaseOf(bytes, start), !context.isWrite);
    state.countReads(!context.isWrite);
    const rest = run(context, op);
    if (rest !== undefined) return finishNested(context, rest, out, mark);
  } catch (error) {
    putRefusal(error, out, mark);
  }
  chargeResult(context, out.length - mark);
}

function* finishNested(
  context: CommandContext,
  rest: Pausable<void>,
  out: ByteWriter,
  mark: number,
): Pausable<void> {
  try {
    yield* rest;
  } catch (error) {
    putRefusal(error, out, mark);
  }
  chargeResult(context, out.length - mark);
}

/** Commands throw these errors before they change anything. */
function putRefusal(error: unknown, out: ByteWriter, mark: number): void {
  out.length = mark;
  if (error === PREFIX_FULL) putError(out, KvError.prefixFull);
  else if (error instanceof WrongShardError) putError(out, KvError.keyOfOtherShard);
  else if (error instanceof ShortBytesError) putError(out, KvError.malformed);
  else throw error;
}

function chargeResult({ state: { work } }: CommandContext, resultBytes: number): void {
  work.spend(stepsForBytes(resultBytes));
  work.check();
}

/** Runs any command that a client may send, except for those that have nested commands. */
export function runPlainCommand(context: CommandContext, op: number): RestOfWork {
  if (op >= Op.reap) throw malformed(`op ${op} is internal`);
  return isWriteOp(op) ? runWrite(context, op) : runRead(context, op);
}
