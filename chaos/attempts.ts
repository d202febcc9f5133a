/**
 * Runs the steps of a chaos run that may fail without aborting the run. Each step has a time limit, and failures are
 * recorded for the verdict. This ensures that even a badly failed run produces a report.
 */
import { setTimeout as sleep } from 'node:timers/promises';

export class Attempts {
  /** Descriptions of the failures. */
  readonly errors: string[] = [];

  /** Returns null if the work failed or timed out. Work that times out isn't canceled. */
  async run<T>(what: string, work: Promise<T>, withinMs = Infinity): Promise<T | null> {
    const over = new AbortController();
    const waits: Promise<T>[] = [work];
    if (withinMs < Infinity) {
      const { signal } = over;
      waits.push(
        sleep(withinMs, undefined, { signal }).then(() => {
          throw new Error(`did not finish within ${withinMs / 1000} s`);
        }),
      );
    }
    try {
      return await Promise.race(waits);
    } catch (error) {
      this.errors.push(`${what}: ${error instanceof Error ? error.message : String(error)}`);
      return null;
    } finally {
      over.abort();
    }
  }
}
