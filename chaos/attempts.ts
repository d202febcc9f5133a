/**
 * The parts of a chaos run that may fail without ending it: each is bounded in time, and what goes wrong is kept for the
 * verdict. The worse a run went, the more its report matters.
 */
import { setTimeout as sleep } from 'node:timers/promises';

export class Attempts {
  /** What went wrong, in words. */
  readonly mishaps: string[] = [];

  /** Null: it failed, or took longer. What takes longer is left alone. */
  async run<T>(what: string, work: Promise<T>, withinMs = Infinity): Promise<T | null> {
    const over = new AbortController();
    const waits: Promise<T>[] = [work];
    if (withinMs < Infinity) {
      const { signal } = over;
      waits.push(
        sleep(withinMs, undefined, { signal }).then(() => {
          throw new Error(`not over within ${withinMs / 1000} s`);
        }),
      );
    }
    try {
      return await Promise.race(waits);
    } catch (error) {
      this.mishaps.push(`${what}: ${error instanceof Error ? error.message : String(error)}`);
      return null;
    } finally {
      over.abort();
    }
  }
}
