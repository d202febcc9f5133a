/**
 * What a conformance suite needs from a real or simulated environment: a way to process events until a condition is
 * true.
 */
import { observeQuiet, pace } from '../support/real-time.mjs';

export interface ConformanceWorld {
  /** Processes events until `condition` is true. Fails with `what` on timeout. */
  until(what: string, condition: () => boolean): Promise<void>;
  /**
   * Processes events for a while, to check that something doesn't happen. This costs time only in the real environment.
   */
  observeQuiet(): Promise<void>;
}

/** The timeout in the real environment. It is generous, because other work shares the machine. */
const REAL_LIMIT_MS = 15_000;

/** The real environment. It checks the condition after every turn of the event loop. */
export const realWorld: ConformanceWorld = {
  async until(what, condition) {
    const endMs = performance.now() + REAL_LIMIT_MS;
    while (!condition()) {
      if (performance.now() > endMs) throw new Error(`did not happen: ${what}`);
      await pace(1);
    }
  },
  async observeQuiet() {
    await observeQuiet(200);
  },
};
