/**
 * What the state machine needs to run scripts. Redis' commands are far above it, so the runner is handed in.
 *
 * Every replica runs every script, and must get the same result and the same changes. So a runner may use nothing but what
 * it gets here: no clock, no random numbers, no settings of the node, and nothing that it remembers from other scripts.
 */
import type { ByteWriter } from '../../base/index.js';
import type { Script } from '../encoding/script-encoding.js';
import type { Pausable, RestOfWork } from '../work/work-budget.js';
import type { ScriptArguments, ScriptInput } from './script-engine.js';

/** A script that is to be run. `bytes` are those of its command, in the encoding of script-encoding.ts. */
export interface ScriptCall extends ScriptInput {
  readonly script: Script;
  /** The same object for all scripts of a transaction, and only for those; null outside of transactions. */
  readonly transaction: object | null;
  /** The rules of the script's user; an empty range if it may do everything. */
  readonly rulesStart: number;
  readonly rulesEnd: number;
  /** Commands that write are refused. */
  readonly isReadOnly: boolean;
  /** The time that the script sees, in milliseconds since the epoch. */
  readonly nowMs: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
  readonly clusterVersion: number;
  /** The database that is selected when the script begins. */
  readonly database: number;
  /**
   * Runs a command of the state machine, `bytes[start, end)`, and appends its result to `out`.
   * @throws BudgetExceededError
   */
  run(bytes: Uint8Array, start: number, end: number, out: ByteWriter): RestOfWork;
  /**
   * Publishes a message to a channel, or a shard channel, once the script has succeeded. `args` has both, as arguments 1 and
   * 2. Returns false if the script's messages would be too long together.
   */
  publish(toShardChannel: boolean, args: ScriptArguments): boolean;
}

export interface ScriptRunner {
  /**
   * Appends the script's reply to `reply`, in RESP3. Returns false if it failed, and so must be rolled back. Scripts of
   * several shards may be paused at the same time.
   * @throws BudgetExceededError
   */
  run(call: ScriptCall, reply: ByteWriter): Pausable<boolean>;
}
