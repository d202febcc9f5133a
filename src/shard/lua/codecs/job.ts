/**
 * Conversions between Lua values and formats such as JSON or RESP are written as jobs, which do their work in small
 * pieces. A job with a small input finishes without the cost of a generator, and a job with a large input can pause.
 */
import type { Pausable, WorkBudget } from '../../compute/index.js';
import type { Results, Task } from '../values.js';

/** The maximum number of string bytes that one `advance` converts or scans. */
export const PIECE_BYTES = 4096;
/** The cost of creating a job and its result. */
export const SETUP_STEPS = 10;
/**
 * The cost of a table that a decoder creates, apart from its memory. Such a table usually survives several garbage
 * collections.
 */
export const TABLE_STEPS = 24;
/**
 * A job that needs more steps than this continues in a generator. The threshold is a fixed number of steps because
 * every replica must switch to a generator at the same point, no matter where it pauses the request.
 */
const BATCH_STEPS = 4000;

export interface Job {
  /** Does a small, bounded part of the work and charges for it. Returns true when all of it is done. */
  advance(): boolean;
}

/** Advances a job for a short time. Returns whether it is done. */
export function runBatch(job: Job, budget: WorkBudget): boolean {
  const batchEnd = budget.stepsLeft - BATCH_STEPS;
  while (!job.advance()) if (budget.stepsLeft < batchEnd) return false;
  return true;
}

export function* finishJob(job: Job, budget: WorkBudget): Pausable<void> {
  do {
    if (budget.shouldPause) yield;
  } while (!runBatch(job, budget));
}

/** A job that is the body of a library function. */
export interface FunctionJob extends Job {
  /** Called once, when the job is done. */
  results(): Results;
}

export function runJob(job: FunctionJob, budget: WorkBudget): Results | Task {
  return runBatch(job, budget) ? job.results() : continueJob(job, budget);
}

function* continueJob(job: FunctionJob, budget: WorkBudget): Task {
  yield* finishJob(job, budget);
  return job.results();
}

/** Charges for a JavaScript loop over the bytes of a string, which is much slower than a native copy. */
export function chargeScan(budget: WorkBudget, bytes: number): void {
  budget.charge(1 + (bytes >> 2));
}
