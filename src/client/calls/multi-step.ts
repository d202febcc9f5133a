/** Building blocks for calls that take several steps: a shared deadline, polling with backoff, and a queue per key. */
import { Backoff } from '../../foundation/base/index.js';
import type { ClientDeps } from '../client-deps.js';
import { callOptionsOf, DEFAULT_DEADLINE, readSignal, type CallOptions } from '../client-options.js';
import { deadlinePassed } from '../connections/operation.js';
import type { AbortSource } from './waits.js';

export interface SharedDeadline extends CallOptions {
  /** The remaining milliseconds, at least 1. */
  readonly deadline: number;
}

/** Returns options that give all steps of a call one deadline, starting now. Throws INVALID_ARGUMENT. */
export function sharedDeadline(deps: ClientDeps, options: CallOptions | undefined): SharedDeadline {
  return new RunningDeadline(deps, options);
}

/**
 * Its options are own properties, so spreading it takes a snapshot of them. All instances share one getter, because V8
 * would give each object with a getter of its own a slow layout.
 */
class RunningDeadline implements SharedDeadline {
  static readonly #DEADLINE: PropertyDescriptor = {
    enumerable: true,
    get(this: RunningDeadline): number {
      const { clock, dispatcher } = this.#deps;
      const extraMs = this[DEFAULT_DEADLINE] ? dispatcher.waitedMs - this.#waitedBeforeMs : 0;
      return Math.max(1, Math.floor(this.#endsAt + extraMs - clock.monoMs()));
    },
  };

  declare readonly deadline: number;
  declare readonly signal?: AbortSource;
  declare readonly [DEFAULT_DEADLINE]?: true;
  readonly #deps: ClientDeps;
  readonly #endsAt: number;
  readonly #waitedBeforeMs: number;

  constructor(deps: ClientDeps, options: CallOptions | undefined) {
    const { clock, runner, dispatcher } = (this.#deps = deps);
    this.#endsAt = clock.monoMs() + runner.timeoutOf(options);
    this.#waitedBeforeMs = dispatcher.waitedMs;
    const signal = readSignal(options?.signal);
    Object.defineProperty(this, 'deadline', RunningDeadline.#DEADLINE);
    if (runner.hasDefaultDeadline(options)) this[DEFAULT_DEADLINE] = true;
    if (signal !== null) this.signal = signal;
  }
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
 * Returns the options for the steps of a call that may take much longer than the client's default deadline. If the
 * caller passed a deadline, it covers the whole call. Otherwise each step gets the default deadline.
 */
export function sharedDeadlineIfGiven(deps: ClientDeps, options: CallOptions | undefined): CallOptions {
  return options?.deadline === undefined ? callOptionsOf(options) : sharedDeadline(deps, options);
}

const POLL_BACKOFF = new Backoff(4, 200);

/** Waits between attempts while another process finishes something. */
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

  /**
   * Creates the polling for a call with a `wait` option. If the caller passed a deadline, that also limits the wait.
   */
  static of(deps: ClientDeps, waitMs: number, options: CallOptions | undefined): Polling {
    const deadlineMs = options?.deadline === undefined ? Infinity : deps.runner.timeoutOf(options);
    return new Polling(deps, Math.min(waitMs, deadlineMs), readSignal(options?.signal));
  }

  /** Sleeps a little longer each time, and returns true. Returns false immediately once the time is up. */
  async next(): Promise<boolean> {
    const { clock, entropy, waits } = this.deps;
    const leftMs = this.endsAt - clock.monoMs();
    if (leftMs <= 0) return false;
    await waits.sleep(Math.min(leftMs, POLL_BACKOFF.jitteredMs(++this.attempts, entropy)), this.signal);
    return true;
  }
}

/** Runs each key's tasks one at a time, in call order. Keys without tasks use no memory. */
export class KeyedQueue {
  /** For each key, a promise that resolves when its last task finishes. It never rejects. */
  private readonly ends = new Map<string, Promise<void>>();

  /**
   * Runs `task` after the key's earlier tasks, or synchronously if there are none. `limit` can cut the wait short, for
   * example at a deadline. It receives a promise that resolves when the earlier tasks finish, and returns the promise
   * to wait for instead. If the returned promise rejects, the task never runs. `isLast` is true if no other task is
   * queued after this one.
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
    // If this task gave up waiting, the next task must still wait for the earlier tasks.
    const end: Promise<void> = result.then(forget, () => (earlier ?? Promise.resolve()).then(forget));
    this.ends.set(key, end);
    return result;
  }

  has(key: string): boolean {
    return this.ends.has(key);
  }
}
