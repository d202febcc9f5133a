/**
 * Lets transactions that start together also finish together. Their primary shards reply at different times, so each
 * one's `finish` would otherwise need its own log entry in every shard.
 */
import type { MonoMs } from '../../../foundation/base/index.js';
import type { CancelTimer, Timers } from '../../../foundation/ports/index.js';

/** A commit keeps its locks for at most as long again as it took, and never longer than this. */
const WAIT_MS_MAX = 100;

export class Wave {
  /** Null once nothing waits anymore. */
  private waiting: (() => void)[] | null = [];
  private cancelTimer: CancelTimer | null = null;
  private undecided = 0;

  constructor(
    private readonly timers: Timers,
    private readonly startMs: MonoMs,
  ) {}

  onStart(): void {
    this.undecided++;
  }

  onOutcome(): void {
    if (--this.undecided === 0) this.end();
  }

  /** Calls `finish` when all transactions have an outcome, or the rest are taking too long. */
  afterOutcomes(nowMs: MonoMs, finish: () => void): void {
    if (this.waiting === null) return finish();
    this.waiting.push(finish);
    this.cancelTimer ??= this.timers.after(Math.min(WAIT_MS_MAX, Math.ceil(nowMs - this.startMs)), () =>
      this.end(),
    );
  }

  private end(): void {
    const { waiting } = this;
    this.waiting = null;
    this.cancelTimer?.();
    for (const finish of waiting ?? []) finish();
  }
}
