/**
 * Protects popped elements while a subscriber is being closed. A Celery worker that loses its subscriber closes all its
 * connections, without reading a job that has just arrived on one. So the subscriber is closed only after the
 * application has had time to read earlier replies, and no pop's reply is passed on until it has had time to react.
 */
import { TICK_MS } from './options.js';

const CLOSE_DELAY_MS = 500;
const HOLD_MS = 2_000;
/** Neither stalled commands nor further subscribers extend a hold beyond this. */
const HOLD_MS_MAX = 12_000;

export class PopHold {
  /** Stops while a command is stalled, as in a failover, because a worker that waits for it reads nothing else. */
  private clockMs = 0;
  private endMs = 0;
  private heldMs = 0;

  get isActive(): boolean {
    return this.clockMs < this.endMs;
  }

  /** Starts or extends the hold. Returns the time at which the subscriber may be closed, for `hasReached`. */
  begin(): number {
    if (!this.isActive) this.heldMs = 0;
    this.endMs = this.clockMs + HOLD_MS;
    return this.clockMs + CLOSE_DELAY_MS;
  }

  hasReached(timeMs: number): boolean {
    return this.clockMs >= timeMs;
  }

  /** Called every `TICK_MS` while the hold is active. */
  tick(isAnyCommandStalled: boolean): void {
    if ((this.heldMs += TICK_MS) >= HOLD_MS_MAX) this.clockMs = this.endMs;
    else if (!isAnyCommandStalled) this.clockMs += TICK_MS;
  }
}
