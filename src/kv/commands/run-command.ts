/** Runs a command of the registry, by itself or inside a transaction or a script, after the checks that all commands share. */
import { ShortBytesError, type ByteWriter } from '../../base/index.js';
import { ArgumentError, reject, wrongArityText, type Arguments } from '../encoding/arguments.js';
import { KvError, putError, putErrorText } from '../encoding/result.js';
import { PREFIX_FULL } from '../rules/shard-rules.js';
import {
  ARGUMENT_STEPS,
  NESTED_COMMAND_STEPS,
  REJECTION_STEPS,
  stepsForBytes,
} from '../work/command-costs.js';
import type { Pausable, RestOfWork } from '../work-budget.js';
import { WrongShardError, type CommandContext } from './command-context.js';
import { firstKeyAt, lastKeyAt, type Command, type CommandDefinition } from './command.js';
import { mayGrow, PrefixPlan } from './growth.js';

/**
 * Runs a data command in the selected database, and appends its result to `c.out`. Undefined stands for a command that this
 * build doesn't have.
 * @throws ArgumentError, WrongShardError, PREFIX_FULL before it changes anything; BudgetExceededError
 */
export function runCommand(c: CommandContext, command: Command | undefined, args: Arguments): RestOfWork {
  const { state } = c;
  if (command === undefined || command.clusterVersion > state.clusterVersion)
    return putError(c.out, KvError.notServedYet);
  if (!command.fitsArity(args.count) || !command.hasWholeKeys(args.count))
    reject(wrongArityText(command.name));
  const { run } = command.definition as CommandDefinition;
  c.name = command.name;
  c.args = args;
  state.work.spend(ARGUMENT_STEPS * args.count);
  // Every lookup checks its key. With several keys that would be too late for the first write.
  if (command.onlyKeyAt !== 0) return run(c);
  if (!c.isShort || (state.rules.hasLimits && mayGrow(command))) return runWithManyKeys(c, command, run);
  checkKeys(c, command, args);
  return run(c);
}

/** @throws WrongShardError, ArgumentError */
export function checkKeys(c: CommandContext, command: Command, args: Arguments): void {
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec), last = lastKeyAt(spec, args); at <= last; at += spec.step)
      c.checkKey(args.bytes, args.start(at), args.end(at));
  }
}

function* runWithManyKeys(
  c: CommandContext,
  command: Command,
  run: CommandDefinition['run'],
): Pausable<void> {
  const { args, state } = c;
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
      c.checkKey(args.bytes, args.start(at), args.end(at));
      if (c.shouldPause()) yield;
    }
  }
  // A command that stores a single value is checked when it does so, with the exact size.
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
 * Runs one command of a transaction or a script by `run`, appends its result to `out`, and charges the request for it. The
 * command sees what those before it changed. If it is rejected, its result is the error, and the request continues.
 *
 * @param bytes The size of the command.
 * @throws BudgetExceededError The command may have changed something, so the request must be rolled back.
 */
export function runNested(
  c: CommandContext,
  bytes: number,
  out: ByteWriter,
  run: (c: CommandContext) => RestOfWork,
): RestOfWork {
  const mark = out.length;
  c.out = out;
  c.state.work.charge(NESTED_COMMAND_STEPS + stepsForBytes(bytes));
  try {
    const rest = run(c);
    if (rest !== undefined) return finishNested(c, rest, out, mark);
  } catch (error) {
    putRejection(c, error, out, mark);
  }
  chargeResult(c, out.length - mark);
}

/** Selects the database for a nested command. */
export function beginNested(c: CommandContext, database: number, isWrite: boolean): void {
  c.isWrite = isWrite;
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
  chargeResult(c, out.length - mark);
}

function putRejection(c: CommandContext, error: unknown, out: ByteWriter, mark: number): void {
  out.length = mark;
  c.state.work.spend(REJECTION_STEPS);
  if (error instanceof ArgumentError) putErrorText(out, error.text);
  else if (error === PREFIX_FULL) putError(out, KvError.prefixFull);
  else if (error instanceof WrongShardError) putError(out, KvError.keyOfOtherShard);
  else if (error instanceof ShortBytesError) putError(out, KvError.malformed);
  else throw error;
}

function chargeResult({ state: { work } }: CommandContext, resultBytes: number): void {
  work.spend(stepsForBytes(resultBytes));
  work.check();
}
