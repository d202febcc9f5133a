/** Building blocks for calls that take several steps: a shared deadline, polling with backoff, and a queue per key. */
import type { ClientDeps } from '../client-deps.js';
import { callOptionsOf, readSignal, type CallOptions } from '../client-options.js';
import { backoffMs } from '../connections/backoff.js';
import { deadlinePassed } from '../connections/operation.js';
import type { AbortSource } from './waits.js';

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

const PAUSE_MS_MIN = 4;
const PAUSE_MS_MAX = 200;

/** Waits between attempts at something that another process has to finish first. */
export class Polling {
  private readonly endsAt: number;
  private attempts = 0;

  constructor(
    private readonly deps: ClientDeps,
    readonly waitMs: number,
    private readonly signal: AbortSource | null = null,
  ) {
    this.endsAt = deps.clock.monoMs() + waitMs;
  }

  /** For a call with the option `wait`. A deadline of its own ends the waiting too. */
  static of(deps: ClientDeps, waitMs: number, options: CallOptions | undefined): Polling {
    const deadlineMs = options?.deadline === undefined ? Infinity : deps.runner.timeoutOf(options);
    return new Polling(deps, Math.min(waitMs, deadlineMs), readSignal(options?.signal));
  }

  /** Waits a little longer each time, and returns true. Returns false at once when the time is over. */
  async next(): Promise<boolean> {
    const { clock, entropy, waits } = this.deps;
    const leftMs = this.endsAt - clock.monoMs();
    if (leftMs <= 0) return false;
    await waits.sleep(
      Math.min(leftMs, backoffMs(entropy, ++this.attempts, PAUSE_MS_MIN, PAUSE_MS_MAX)),
      this.signal,
    );
    return true;
  }
}

/** Runs the tasks of one key one after the other, in the order of the calls. Keys without tasks take no memory. */
export class KeyedQueue {
  /** For each key, when its last task has ended. Never rejected. */
  private readonly ends = new Map<string, Promise<void>>();

  /**
   * A key's first task begins within this call. Later ones wait through `limit`, and never run if that rejects. `isLast`: no other
   * task waits behind this one.
   */
  run<T>(
    key: string,
    limit: (turn: Promise<void>) => Promise<void>,
    task: (isLast: boolean) => Promise<T>,
  ): Promise<T> {
    const earlier = this.ends.get(key);
    const result =
      earlier === undefined ? task(true) : limit(earlier).then(() => task(this.ends.get(key) === end));
    const forget = (): void => {
      if (this.ends.get(key) === end) this.ends.delete(key);
    };
    // A task that gave up waiting must not let the next one overtake those before it.
    const end: Promise<void> = result.then(forget, () => (earlier ?? Promise.resolve()).then(forget));
    this.ends.set(key, end);
    return result;
  }

  has(key: string): boolean {
    return this.ends.has(key);
  }
}
