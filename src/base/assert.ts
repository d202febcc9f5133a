/**
 * Assertions. They are on in production, because a broken invariant in a replicated log is worse than a crash.
 *
 * A failed assertion is always a bug, never an operating error (a full disk, a malformed frame, a lost peer): those
 * are values or `QuorateError`s. `InvariantError` is caught only by the composition root, which logs it and exits
 * with code 70, and by the simulator, which reports the seed.
 */

export class InvariantError extends Error {
  override readonly name = 'InvariantError';
}

/**
 * Throws `InvariantError` with `message` unless `condition` holds. The message should contain the values: the log
 * keeps nothing else. The message is built even if the condition holds, so code that runs for each command or entry
 * says `if (…) assert(false, …)`.
 */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new InvariantError(message);
}

/** For the default of a `switch` over a union: it doesn't compile while a member isn't handled. */
export function assertNever(value: never, what: string): never {
  throw new InvariantError(`${what}: unexpected ${String(value)}`);
}

/** Returns `value`, or fails naming `what` when it is null or undefined. */
export function must<T>(value: T | null | undefined, what: string): T {
  if (value === null || value === undefined) throw new InvariantError(`missing ${what}`);
  return value;
}

/**
 * Exit codes, one for each reason why a process ends by itself (after sysexits.h), so that a supervisor or operator
 * can tell a full disk from a bug. `fatal` is for errors of the environment, `assert` for bugs.
 */
export const EXIT_CODES = {
  /** The node was removed from its cluster while it ran: nothing is wrong. */
  removed: 0,
  usage: 2,
  port_in_use: 69,
  internal: 70,
  disk: 74,
  refused: 78,
} as const;
export type FatalReason = keyof typeof EXIT_CODES;

/** Logs the message and ends the process with the reason's exit code. */
export type Fatal = (reason: FatalReason, message: string, cause?: unknown) => void;
