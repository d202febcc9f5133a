/** One deadline for a call that takes several steps. */
import type { ClientDeps } from '../client-deps.js';
import { callOptionsOf, readSignal, type CallOptions } from '../client-options.js';
import { deadlinePassed } from '../dispatch/failures.js';

export interface SharedDeadline extends CallOptions {
  /** The milliseconds that are left, and at least 1. */
  readonly deadline: number;
}

/** Options for all steps of a call that begins now. Throws INVALID_ARGUMENT. */
export function sharedDeadline(
  { clock, runner }: ClientDeps,
  options: CallOptions | undefined,
): SharedDeadline {
  const endsAt = clock.monoMs() + runner.timeoutOf(options);
  const signal = readSignal(options?.signal);
  return {
    get deadline() {
      return Math.max(1, Math.floor(endsAt - clock.monoMs()));
    },
    ...(signal !== null && { signal }),
  };
}

/** Settles like `work`, unless the deadline passes or the signal fires first. `what` names the work in the error. */
export function beforeDeadline<T>(
  { waits, dispatcher }: ClientDeps,
  call: SharedDeadline,
  what: string,
  work: Promise<T>,
): Promise<T> {
  const late = (): Error => deadlinePassed(`while waiting for ${what}`, dispatcher.whyUnreachable);
  return waits.within(work, call.deadline, late, call.signal ?? null);
}

/**
 * For calls that may take much longer than the client's default deadline. A deadline of their own is for the whole call.
 * Without one, each step has the default.
 */
export function sharedDeadlineIfGiven(deps: ClientDeps, options: CallOptions | undefined): CallOptions {
  return options?.deadline === undefined ? callOptionsOf(options) : sharedDeadline(deps, options);
}
