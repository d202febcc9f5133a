/** The interface between the Lua interpreter and the code that runs scripts for a shard. */
import type { ByteWriter } from '../../foundation/base/index.js';
import type { CreateSha1 } from '../../foundation/ports/index.js';
import type { Arguments } from '../protocol/index.js';
import type { RemainingWork, WorkBudget } from '../compute/index.js';

/** A script's inputs, as positions in `bytes`. */
export interface ScriptInput {
  readonly bytes: Uint8Array;
  /**
   * Where the keys and arguments start. They have already been validated, and their layout is `u32 number of keys | u32
   * number of arguments | u32 length and bytes of each`.
   */
  readonly argumentsStart: number;
  /** If set, the script is a library, and this function of it is called. */
  readonly functionName?: string | undefined;
  readonly budget: WorkBudget;
}

/** The services that are available to a script. */
export interface ScriptHost {
  /** For `redis.sha1hex`. */
  readonly createSha1: CreateSha1;
  /** The result of the last command (shard/protocol/result.ts). */
  readonly result: ByteWriter;
  /**
   * Runs a command, and replaces the contents of `result`. Returns nothing if the result is complete, or else a
   * generator that finishes the work. Charges the budget for the command, but not for converting the arguments and the
   * result. Returning a generator costs budget steps, and every replica must count the same steps. So the decision to
   * return one must not depend on `shouldPause`, which can differ between replicas.
   * @param isUsed False if the script discards any result but an error.
   * @throws BudgetExceededError
   */
  call(args: Arguments, isUsed: boolean): RemainingWork;
  /** Returns the seed for `math.random`, which is below 2^48. Called only if the script needs it. */
  randomSeed(): number;
  /**
   * Called before the script gets an error for a limit that Redis doesn't have. If the request may write, this throws an
   * error that the script can't catch.
   */
  onLimit(message: string): void;
  /** Whether the script's user may run the command. A word says why the command is invalid. */
  isAllowed(args: Arguments): boolean | 'unknown' | 'arity';
}
