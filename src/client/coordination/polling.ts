/** Waits between attempts at something that another process has to finish first. */
import type { AbortSource } from '../calls/abort-signals.js';
import type { ClientDeps } from '../client-deps.js';
import { backoffMs } from '../connections/backoff.js';

const PAUSE_MS_MIN = 4;
const PAUSE_MS_MAX = 200;

export class Polling {
  private readonly endsAt: number;
  private attempts = 0;

  constructor(
    private readonly deps: ClientDeps,
    waitMs: number,
    private readonly signal: AbortSource | null = null,
  ) {
    this.endsAt = deps.clock.monoMs() + waitMs;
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
