/**
 * What the state machine needs to run scripts. The Lua engine and Redis' commands are far above it, and are handed in.
 *
 * Every replica runs every script, and must get the same result and the same changes. So a runner may use nothing but what
 * it gets here: no clock, no random numbers, no settings of the node, and nothing that it remembers from other scripts.
 */
import type { ByteWriter } from '../../base/index.js';
import type { ScriptArguments } from './script-engine.js';

/** A script that is to be run. `bytes` are those of its command, in the encoding of script-encoding.ts. */
export interface ScriptCall {
  readonly bytes: Uint8Array;
  readonly scriptStart: number;
  readonly scriptEnd: number;
  /** Where `keyCount` is; keys and arguments follow, up to `end`. */
  readonly argumentsStart: number;
  readonly end: number;
  /** The rules of the script's user; an empty range if it may do everything. */
  readonly rulesStart: number;
  readonly rulesEnd: number;
  /** Commands that write are refused. */
  readonly isReadOnly: boolean;
  /** The time that the script sees, in milliseconds since the epoch. */
  readonly nowMs: number;
  /** For random numbers: equal on all replicas, and different for each script. */
  readonly seed: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
  readonly clusterVersion: number;
  /** The database that is selected when the script begins. */
  readonly database: number;
  /**
   * Runs a command of the state machine, `bytes[start, end)`, and appends its result to `out`. Throws
   * `ScriptLimitError` when the script has read or written too much.
   */
  run(bytes: Uint8Array, start: number, end: number, out: ByteWriter): void;
  /**
   * Publishes a message to a channel, or a shard channel, once the script has succeeded. `args` has both, as arguments 1 and 2.
   * Throws `ScriptLimitError` when the messages of the script are too long.
   */
  publish(toShardChannel: boolean, args: ScriptArguments): void;
}

export interface ScriptRunner {
  /** Appends the script's reply to `reply`, in RESP3. Returns false if it failed, and so must have changed nothing. */
  run(call: ScriptCall, reply: ByteWriter): boolean;
}

/** Thrown by `ScriptCall.run`. It must end the script. */
export class ScriptLimitError extends Error {
  override readonly name = 'ScriptLimitError';
}
