/** Waits between attempts at something that another process has to finish first. */
import type { AbortSource } from '../calls/abort-signals.js';
import type { ClientDeps } from '../client-deps.js';
import { readSignal, type CallOptions } from '../client-options.js';
import { backoffMs } from '../connections/backoff.js';

const PAUSE_MS_MIN = 4;
const PAUSE_MS_MAX = 200;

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
