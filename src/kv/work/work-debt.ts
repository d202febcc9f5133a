/**
 * Bounds the work of a whole entry, and of entries that follow each other closely (docs/decisions/0072-work-budget.md).
 *
 * Every request gets `FREE_STEPS`. Whatever it uses beyond that is debt, which is paid off as the log's time passes. As
 * the debt approaches `DEBT_STEPS_MAX`, requests get smaller budgets.
 */
import { REQUEST_STEPS_MAX } from './work-budget.js';

/** Enough for a script or a transaction of about a hundred commands. */
export const FREE_STEPS = 50_000;
export const DEBT_STEPS_MAX = 3 * REQUEST_STEPS_MAX;
/** Faster than any CPU works, so a client that waits for its replies never runs into the limit. */
const PAID_STEPS_PER_MS = 500_000;

export class WorkDebt {
  steps = 0;

  /** The budget of the next request, in steps. */
  get allowance(): number {
    return Math.min(REQUEST_STEPS_MAX, FREE_STEPS + Math.max(0, DEBT_STEPS_MAX - this.steps));
  }

  onRequest(usedSteps: number): void {
    if (usedSteps > FREE_STEPS) this.steps = Math.min(DEBT_STEPS_MAX, this.steps + usedSteps - FREE_STEPS);
  }

  onTime(elapsedMs: number): void {
    if (this.steps > 0) this.steps = Math.max(0, this.steps - elapsedMs * PAID_STEPS_PER_MS);
  }
}
