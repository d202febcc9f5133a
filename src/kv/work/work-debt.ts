/**
 * Bounds the work of a whole entry, and of entries that follow each other closely (docs/decisions/0072-work-budget.md).
 *
 * Every request gets `FREE_STEPS`. Whatever it uses beyond that is debt, which is paid off as the log's time passes. As
 * the debt approaches `DEBT_STEPS_MAX`, requests get smaller budgets.
 */
import { REQUEST_MEMORY_BYTES_MAX, REQUEST_STEPS_MAX } from './work-budget.js';

/** Enough for a script or a transaction of about a hundred commands. */
export const FREE_STEPS = 50_000;
export const DEBT_STEPS_MAX = 3 * REQUEST_STEPS_MAX;
/** Faster than any CPU works, so a client that waits for its replies never runs into the limit. */
const PAID_STEPS_PER_MS = 500_000;

export const WORK_LIMITS = {
  requestStepsMax: REQUEST_STEPS_MAX,
  requestMemoryBytesMax: REQUEST_MEMORY_BYTES_MAX,
  freeSteps: FREE_STEPS,
  debtStepsMax: DEBT_STEPS_MAX,
  paidStepsPerMs: PAID_STEPS_PER_MS,
};

export class WorkDebt {
  steps = 0;

  constructor(private readonly limits: Readonly<typeof WORK_LIMITS> = WORK_LIMITS) {}

  /** The budget of the next request, in steps. */
  get allowance(): number {
    const { requestStepsMax, freeSteps, debtStepsMax } = this.limits;
    return Math.min(requestStepsMax, freeSteps + Math.max(0, debtStepsMax - this.steps));
  }

  onRequest(usedSteps: number): void {
    const { freeSteps, debtStepsMax } = this.limits;
    if (usedSteps > freeSteps) this.steps = Math.min(debtStepsMax, this.steps + usedSteps - freeSteps);
  }

  onTime(elapsedMs: number): void {
    if (this.steps > 0) this.steps = Math.max(0, this.steps - elapsedMs * this.limits.paidStepsPerMs);
  }
}
