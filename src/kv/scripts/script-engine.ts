import type { ByteWriter } from '../../base/index.js';

/** Arguments of a command that a script calls: positions in `bytes`, valid during the call. */
export interface ScriptArguments {
  readonly bytes: Uint8Array;
  readonly count: number;
  start(index: number): number;
  end(index: number): number;
}

/** What a script is given, as positions in `bytes`. */
export interface ScriptInput {
  readonly bytes: Uint8Array;
  readonly scriptStart: number;
  readonly scriptEnd: number;
  /** u32 number of keys | u32 number of arguments | u32 length and bytes of each, up to `end`. */
  readonly argumentsStart: number;
  readonly end: number;
  /** For random numbers; below 2^32. */
  readonly seed: number;
}

/** What a script can reach. */
export interface ScriptHost {
  /** Runs a command and appends its reply in that version of RESP. What it throws ends the script. */
  call(args: ScriptArguments, version: 2 | 3, reply: ByteWriter): void;
}

/** `tooLong`: it took more steps than allowed. `tooLarge`: it needed more memory. `trapped`: it hit a fault of the engine. */
export type ScriptEnd = 'done' | 'failed' | 'tooLong' | 'tooLarge' | 'trapped';

/**
 * Runs scripts in Lua 5.1. The same input with the same replies of the host gives the same result, the same calls, and the
 * same end on every machine. No script sees what another one left.
 */
export interface ScriptEngine {
  /** The error of a script that can't be compiled; '' for one that can. */
  check(script: Uint8Array): string;
  /** Appends the reply in RESP3; it is an error after `failed`, and there is none after `tooLong`, `tooLarge` and `trapped`. */
  run(input: ScriptInput, host: ScriptHost, reply: ByteWriter): ScriptEnd;
}
