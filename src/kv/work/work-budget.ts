/**
 * The work budget of one request (docs/decisions/0072-work-budget.md). Scripts, transactions and the commands that they
 * run all draw on it.
 *
 * Work is counted in steps, never in time, so every replica stops a request at the same point. A step is one Lua
 * instruction, or about 10 ns of other work. The limits and all charges decide results: changing them needs a new cluster
 * version.
 */

/** Steps that one request may use. */
export const REQUEST_STEPS_MAX = 100_000_000;
/** Bytes that the scripts of one request may allocate in total. Garbage counts too, since collection isn't deterministic. */
export const REQUEST_MEMORY_BYTES_MAX = 256 * 1024 * 1024;
/** Steps after which a request pauses, so that the node can send heartbeats. Has no effect on results. */
export const SLICE_STEPS = 200_000;
/** Bytes that are copied or compared in one step, by code that V8 runs natively. */
export const BYTES_PER_STEP = 32;

/** Work that may take long. Each `yield` is a point at which it can be paused; it has no effect on the result. */
export type Pausable<T> = Generator<undefined, T, unknown>;

/** The request has used up its budget. Scripts cannot catch this. */
export class BudgetExceededError extends Error {
  override readonly name = 'BudgetExceededError';

  constructor(readonly resource: 'steps' | 'memory') {
    super(`the request exceeded its budget of ${resource}`);
  }
}

export class WorkBudget {
  /** Negative once the budget is exceeded. */
  stepsLeft = 0;
  /** The current slice ends when `stepsLeft` drops below this. Never negative. */
  sliceEnd = 0;
  memoryBytesLeft = 0;

  constructor(steps = REQUEST_STEPS_MAX, memoryBytes = REQUEST_MEMORY_BYTES_MAX) {
    this.reset(steps, memoryBytes);
  }

  reset(steps: number, memoryBytes = REQUEST_MEMORY_BYTES_MAX): void {
    this.stepsLeft = steps;
    this.memoryBytesLeft = memoryBytes;
    this.beginSlice();
  }

  beginSlice(steps = SLICE_STEPS): void {
    this.sliceEnd = Math.max(0, this.stepsLeft - steps);
  }

  /** Whether the running `Pausable` should yield. Results must not depend on it. */
  get shouldPause(): boolean {
    return this.stepsLeft < this.sliceEnd;
  }

  /**
   * @param steps A whole number.
   * @throws BudgetExceededError
   */
  charge(steps: number): void {
    if ((this.stepsLeft -= steps) < 0) throw new BudgetExceededError('steps');
  }

  /**
   * Charges for copying or comparing bytes.
   * @throws BudgetExceededError
   */
  chargeBytes(bytes: number): void {
    this.charge(Math.ceil(bytes / BYTES_PER_STEP));
  }

  /**
   * Charges for memory, and for the steps to fill it. Call it before allocating.
   * @throws BudgetExceededError
   */
  allocate(bytes: number): void {
    if ((this.memoryBytesLeft -= bytes) < 0) throw new BudgetExceededError('memory');
    this.chargeBytes(bytes);
  }
}
