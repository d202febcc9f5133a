/**
 * A command declares its growth: how much data it may add to each key (`CommandDefinition.growth`). The declaration is
 * used to estimate the command's effect on the shard's memory budget (growth-estimate.ts), to check it against key prefix
 * limits (prefix-plan.ts), and to enforce a node's value size limit (size-limits.ts).
 */
import { ArgumentError, lengthOf, type Arguments } from '../../protocol/index.js';
import { firstKeyAt, lastKeyAt, type Command, type Growth, type KeySpec } from './command.js';

/** Whether the command may need more memory, depending on its arguments. */
export function mayGrow({ isWrite, definition }: Command): boolean {
  return isWrite && definition?.growth !== null;
}

/**
 * Reports what the command adds to one key. Returns false if the arguments are invalid, in which case the command adds
 * nothing.
 */
export function declareKey(
  growth: Growth,
  command: Command,
  args: Arguments,
  spec: KeySpec,
  keyAt: number,
): boolean {
  const declare = command.definition?.growth;
  try {
    if (declare) declare(growth, args, keyAt);
    else growth.append(keyAt, argumentBytesOf(args, spec, keyAt));
    return true;
  } catch (error) {
    if (error instanceof ArgumentError) return false;
    throw error;
  }
}

/**
 * The total size of the arguments that belong to a key. If keys alternate with other arguments, as in MSET, these are
 * the arguments before the next key. Otherwise they are all arguments except for the key itself.
 */
function argumentBytesOf(args: Arguments, { step }: KeySpec, keyAt: number): number {
  if (step > 1) return args.end(Math.min(keyAt + step, args.count) - 1) - args.end(keyAt);
  return args.end(args.count - 1) - args.end(0) - lengthOf(args, keyAt);
}

/** Reports what the command adds to each of its keys. */
export function declareGrowth(growth: Growth, command: Command, args: Arguments): void {
  if (!mayGrow(command) || !command.fitsArity(args.count)) return;
  for (const spec of command.keys) {
    if (!spec.isWritten) continue;
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
      if (!declareKey(growth, command, args, spec, at)) return;
  }
}

/** Whether the command may move a value away from its key without freeing its memory, as RENAME does. */
export function mayMove(command: Command): boolean {
  return command.definition?.movesValues ?? command.keys.length > 1;
}
