/** One deadline for a call that takes several steps. */
import { QuorateError } from '../../base/index.js';
import type { ClientDeps } from '../client-deps.js';
import { readSignal, type CallOptions } from '../client-options.js';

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
  const late = (): Error => {
    const message = `the deadline passed while waiting for ${what}`;
    if (dispatcher.isConnected) return new QuorateError('DEADLINE_EXCEEDED', message);
    const cause = new QuorateError('UNAVAILABLE', dispatcher.lastFailure);
    return new QuorateError('DEADLINE_EXCEEDED', `${message} (${cause.message})`, {}, { cause });
  };
  return waits.within(work, call.deadline, late, call.signal ?? null);
}
