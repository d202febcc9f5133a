/** A client that detects rejected, lost or duplicated writes while a cluster changes. */
import { pace } from '../real-time.mjs';

/** The pause between a client's increments, which limits the load on the machine. */
const THINK_MS = 4;
const SLOW_THINK_MS = 50;

/** Increments sequentially from 1, and stops at the first reply that isn't the next number. */
export class Counter {
  count = 0;
  worstMs = 0;
  wrong: string | null = null;
  /** Reduces the load, for when a test only waits for a process to start. */
  isSlow = false;
  private isStopped = false;
  private readonly finished: Promise<void>;

  constructor(private readonly increment: () => Promise<unknown>) {
    this.finished = this.run();
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await this.finished;
  }

  private async run(): Promise<void> {
    while (!this.isStopped && this.wrong === null) {
      const sinceMs = performance.now();
      const reply = await this.increment().catch((error: unknown) => String(error));
      this.worstMs = Math.max(this.worstMs, performance.now() - sinceMs);
      if (reply === this.count + 1) this.count++;
      else this.wrong = `${JSON.stringify(reply)} after ${this.count}`;
      await pace(this.isSlow ? SLOW_THINK_MS : THINK_MS);
    }
  }
}
