/**
 * Assertions. They stay enabled in production, because a broken invariant in a replicated log is worse than a crash.
 *
 * A failed assertion is always a bug. Operational errors (a full disk, a malformed frame, a lost peer) are return
 * values or `QuorateError`s instead. An `InvariantError` normally reaches the server's top-level handler, which logs it
 * and exits with code 70. The simulator reports the seed instead. If a shard's state machine throws one, the process
 * keeps running (docs/design/raft.md#apply-failures).
 */

export class InvariantError extends Error {
  override readonly name = 'InvariantError';
}

/**
 * Throws `InvariantError` unless `condition` is true. Include the relevant values in `message`, because nothing else is
 * logged. The message is built even if the condition is true, so hot paths should write `if (…) assert(false, …)`.
 */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new InvariantError(message);
}

/** For the default case of a `switch` over a union. The call compiles only if every member is handled. */
export function assertNever(value: never, what: string): never {
  throw new InvariantError(`${what}: unexpected ${String(value)}`);
}

/** Returns `value`. If it is null or undefined, throws an `InvariantError` that mentions `what`. */
export function must<T>(value: T | null | undefined, what: string): T {
  if (value === null || value === undefined) throw new InvariantError(`missing ${what}`);
  return value;
}

/**
 * The process's exit codes, modeled on sysexits.h, so that a supervisor or operator can distinguish a full disk from a
 * bug. Use `fatal` for problems in the environment and `assert` for bugs.
 */
export const EXIT_CODES = {
  /** The node was removed from its cluster while it was running. This isn't an error. */
  removed: 0,
  usage: 2,
  port_in_use: 69,
  internal: 70,
  disk: 74,
  rejected: 78,
} as const;
export type FatalReason = keyof typeof EXIT_CODES;

/** Logs the message and exits the process with the reason's exit code. */
export type Fatal = (reason: FatalReason, message: string, cause?: unknown) => void;
