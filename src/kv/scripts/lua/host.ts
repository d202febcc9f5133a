/** The interface between the Lua interpreter and the code that runs scripts for a shard. */
import type { ByteWriter } from '../../../base/index.js';
import type { CreateSha1 } from '../../../ports/index.js';
import type { Arguments } from '../../encoding/arguments.js';
import type { Pausable, WorkBudget } from '../../work-budget.js';

/** What a script is given, as positions in `bytes`. */
export interface ScriptInput {
  readonly bytes: Uint8Array;
  /** u32 number of keys | u32 number of arguments | u32 length and bytes of each. Already validated. */
  readonly argumentsStart: number;
  /** For random numbers; below 2^32. */
  readonly seed: number;
  readonly budget: WorkBudget;
}

/** What a script can reach. */
export interface ScriptHost {
  /** For `redis.sha1hex`. */
  readonly createSha1: CreateSha1;
  /**
   * Runs a command and appends its reply in that version of RESP. Returns null when the reply is complete, or else the
   * rest of the work. Charges the budget for the command, but not for converting arguments and reply.
   * Returning the rest costs steps, so whether it does must not depend on `shouldPause`.
   * @throws BudgetExceededError
   */
  call(args: Arguments, version: 2 | 3, reply: ByteWriter): Pausable<void> | null;
  /** Whether the script's user may run the command. Undefined if there is no such command. */
  isAllowed(args: Arguments): boolean | undefined;
}
