/**
 * Limits the work that Pub/Sub messages cause in one event loop turn. That work depends on all clients' subscriptions,
 * and much of it comes from other nodes, so a per-command limit couldn't bound it.
 *
 * A unit of work is one step of pattern matching or a few copied bytes, and takes a few nanoseconds.
 */
import type { Timers } from '../../../../foundation/ports/index.js';

export const TURN_UNITS_MAX = 4_000_000;
/** The memory limit for all queued jobs. Each job counts as its data plus `JOB_BYTES` of overhead. */
export const WAITING_BYTES_MAX = 64 * 1024 * 1024;
const JOB_BYTES = 512;

/** The work of sending a message of `bytes` bytes to one client. */
export function unitsToSend(bytes: number): number {
  return 64 + (bytes >>> 1);
}

export class TurnBudget {
  private units = 0;
  private readonly renew = (): void => {
    this.units = 0;
    this.onRenewed();
  };

  /** `onRenewed` is called in the turn after any turn that did work. */
  constructor(
    private readonly timers: Timers,
    private readonly onRenewed: () => void = () => undefined,
  ) {}

  get isSpent(): boolean {
    return this.units >= TURN_UNITS_MAX;
  }

  /** Returns whether the budget is spent now. */
  charge(units: number): boolean {
    if (this.units === 0 && units > 0) this.timers.soon(this.renew);
    this.units += units;
    return this.isSpent;
  }
}

/** A job charges its work to the queue's budget, and yields whenever the budget is spent. */
export type Job = Generator<void, void, void>;

interface QueuedJob {
  readonly job: Job;
  readonly bytes: number;
  isDone: boolean;
}

/** Runs jobs in order. A job runs immediately if the turn has budget left, and otherwise in later turns. */
export class JobQueue {
  readonly budget: TurnBudget;
  /** The jobs from `head` on are unfinished. */
  private jobs: QueuedJob[] = [];
  private head = 0;
  private waitingBytes = 0;
  private isRunning = false;

  constructor(timers: Timers) {
    this.budget = new TurnBudget(timers, () => this.run());
  }

  /** If true, new work must be rejected or dropped. */
  get isFull(): boolean {
    return this.waitingBytes >= WAITING_BYTES_MAX;
  }

  /** `bytes` is the memory that the job holds. Returns whether the job has already finished. */
  add(job: Job, bytes: number): boolean {
    const queued = { job, bytes: JOB_BYTES + bytes, isDone: false };
    this.jobs.push(queued);
    this.waitingBytes += queued.bytes;
    this.run();
    return queued.isDone;
  }

  private run(): void {
    if (this.isRunning) return;
    this.isRunning = true;
    for (let next = this.jobs[this.head]; next !== undefined; next = this.jobs[this.head]) {
      if (this.budget.isSpent || next.job.next().done !== true) break;
      this.waitingBytes -= next.bytes;
      next.isDone = true;
      this.head++;
    }
    if (this.head > 0 && this.head * 2 >= this.jobs.length) {
      this.jobs = this.jobs.slice(this.head);
      this.head = 0;
    }
    this.isRunning = false;
  }
}
