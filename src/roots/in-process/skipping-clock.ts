/**
 * The time of a test cluster. It runs as real time does, and a test may skip ahead.
 *
 * Nodes and clients see a skip in different ways. For nodes only items and sessions age (`skippedMs` of ports/clock.ts), so that
 * leaders stay. For a client it is as if its process had slept: both of its clocks jump, and the timers that are due fire. So
 * whatever it keeps for a limited time ends together with its counterpart in the cluster.
 */
import { systemClock, systemTimers } from '../../adapters/index.js';
import type { MonoMs } from '../../base/index.js';
import type { CancelTimer, Clock, Timers } from '../../ports/index.js';

interface ClientTimer {
  readonly dueMs: MonoMs;
  readonly run: () => void;
  cancel: CancelTimer;
}

export class SkippingClock {
  private readonly nodeClock = {
    skippedMs: 0,
    wallMs: (): number => systemClock.wallMs() + this.nodeClock.skippedMs,
    monoMs: systemClock.monoMs,
  };
  private readonly clientTimers = new Set<ClientTimer>();

  readonly forNodes: Clock = this.nodeClock;

  readonly forClients: { readonly clock: Clock; readonly timers: Timers } = {
    clock: { wallMs: this.nodeClock.wallMs, monoMs: () => this.clientMonoMs() },
    timers: {
      soon: systemTimers.soon,
      after: (delayMs, run) => {
        const timer: ClientTimer = { dueMs: this.clientMonoMs() + delayMs, run, cancel: () => undefined };
        this.clientTimers.add(timer);
        this.schedule(timer);
        return () => this.remove(timer);
      },
    },
  };

  /** Timers of clients that become due fire before this returns, the earliest first. */
  skip(durationMs: number): void {
    this.nodeClock.skippedMs += durationMs;
    const nowMs = this.clientMonoMs();
    for (const timer of [...this.clientTimers].sort((a, b) => a.dueMs - b.dueMs)) {
      if (!this.clientTimers.has(timer)) continue; // an earlier one has cancelled it
      if (timer.dueMs <= nowMs) this.fire(timer);
      else this.schedule(timer);
    }
  }

  private clientMonoMs(): MonoMs {
    return systemClock.monoMs() + this.nodeClock.skippedMs;
  }

  private schedule(timer: ClientTimer): void {
    timer.cancel();
    timer.cancel = systemTimers.after(timer.dueMs - this.clientMonoMs(), () => this.fire(timer));
  }

  private fire(timer: ClientTimer): void {
    this.remove(timer);
    timer.run();
  }

  private remove(timer: ClientTimer): void {
    timer.cancel();
    this.clientTimers.delete(timer);
  }
}
