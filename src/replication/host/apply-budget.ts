/**
 * How long a turn may apply entries and serve reads. A fixed time would starve a backlog, such as the log after a restart:
 * clients can keep the rest of the event loop busy for far longer, above all while they retry because of that backlog. So
 * after a turn that ran out of time, the next one gets as much as everything else has taken in between.
 */
import type { MonoMs } from '../../foundation/base/index.js';

const USUAL_MS = 8;
/** One tick by default. Heartbeats wait this much longer, and an election timeout is only six ticks. */
const MS_MAX = 50;

export class ApplyBudget {
  private untilMs: MonoMs = 0;
  /** When the last turn stopped with work left because its time was up, or Infinity. */
  private ranOutAtMs: MonoMs = Infinity;

  /** Returns when the turn has to stop. */
  begin(nowMs: MonoMs): MonoMs {
    return (this.untilMs = nowMs + Math.min(MS_MAX, Math.max(USUAL_MS, nowMs - this.ranOutAtMs)));
  }

  /** Call it after each `begin`. `nowMs` is null if no work is left. */
  end(nowMs: MonoMs | null): void {
    this.ranOutAtMs = nowMs !== null && nowMs >= this.untilMs ? nowMs : Infinity;
  }
}
