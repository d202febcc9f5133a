/** CLIENT PAUSE: for some time no command of a Redis client of this node runs, or none that writes. */
import type { MonoMs } from '../../../base/index.js';
import type { CancelTimer, Clock, Timers } from '../../../ports/index.js';

export interface ClientPauseDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  /** Clients whose commands were held may go on. */
  readonly onEnd: () => void;
}

export class ClientPause {
  isActive = false;
  private holdsAll = false;
  private endMs: MonoMs = 0;
  private cancel: CancelTimer = () => undefined;

  constructor(private readonly deps: ClientPauseDeps) {}

  /** Begins a pause, or makes the one that is under way longer, or stricter. */
  begin(durationMs: number, holdsAll: boolean): void {
    if (durationMs === 0) return;
    const endMs = this.deps.clock.monoMs() + durationMs;
    this.endMs = this.isActive ? Math.max(this.endMs, endMs) : endMs;
    this.holdsAll = holdsAll || (this.isActive && this.holdsAll);
    this.isActive = true;
    this.cancel();
    this.cancel = this.deps.timers.after(this.endMs - this.deps.clock.monoMs(), () => this.end());
  }

  end(): void {
    this.cancel();
    if (!this.isActive) return;
    this.isActive = false;
    this.deps.onEnd();
  }

  /** Whether the command has to wait for the end of the pause. */
  holds(isWrite: boolean): boolean {
    return this.isActive && (this.holdsAll || isWrite);
  }
}
