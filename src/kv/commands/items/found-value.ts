/** Finding the item of a command's only key, and the value of the item that was found last. */
import { putBytes } from '../../encoding/result.js';
import { stepsForBytes } from '../../work/command-costs.js';
import type { CommandContext } from '../command-context.js';
import { expectEnd, readKey } from '../operands.js';

/**
 * Writes the value of the item that was found. Call it before the command changes anything.
 * @throws BudgetExceededError
 */
export function putFoundValue(context: CommandContext): void {
  const { found, work } = context.state;
  work.ensure(stepsForBytes(found.valueEnd - found.valueStart));
  putBytes(context.out, found.valueBytes, found.valueStart, found.valueEnd);
}

export function foundValueLength(context: CommandContext): number {
  return context.state.found.valueEnd - context.state.found.valueStart;
}

/** For commands with a single key as their last operand: reads it, and finds its item. */
export function findOnlyKey(context: CommandContext): boolean {
  const start = readKey(context.reader);
  expectEnd(context.reader);
  return context.find(start, context.reader.position);
}
