/**
 * Paces the cleanup that a shard's leader proposes on its own (docs/design/memory.md#background-work). The leader adds
 * one batch to each write of its log, without waiting for the earlier batches to commit. While clients write, it adds as
 * much work again as their writes took.
 *
 * Work is counted in steps (shard/compute/work-budget.ts). Nothing here is replicated, and every command is safe to
 * lose or repeat, so a new leader simply starts over.
 */
import { ByteReader, ByteWriter } from '../../../foundation/base/index.js';
import type { FeedCapacity } from '../../../shard/kv/index.js';
import { Tag } from '../../../shard/protocol/index.js';
import type { CommandSink } from '../../group/index.js';

/** The work in one batch, which removes about 500 keys. */
export const BATCH_STEPS = 40_000;
/** A batch adds about this many events to the change feed, or fewer events with this many bytes of keys. */
const BATCH_EVENTS = 512;
export const BATCH_KEY_BYTES = 64 * 1024;
/** The limit on the batches in flight that clients' writes haven't paid for. */
const BATCHES_IN_FLIGHT_MAX = 64;
/** The most work that clients' writes can pay for at once. It is about what one turn of the host's loop applies. */
const CREDIT_BATCHES_MAX = 20;

/**
 * The limit on the batches in flight. They all commit at once after the followers have stalled, and mustn't then push
 * unread events out of the change feed. `feed` is null if it has no readers.
 */
export function batchesInFlightMax(feed: FeedCapacity | null): number {
  if (feed === null) return BATCHES_IN_FLIGHT_MAX;
  const feedBatches = Math.min(feed.events / BATCH_EVENTS, feed.keyBytes / BATCH_KEY_BYTES);
  return Math.max(1, Math.min(BATCHES_IN_FLIGHT_MAX, feedBatches / 2));
}

export interface BackgroundCommand {
  /** About how much work the command is. Above 0. */
  readonly steps: number;
  /** Called once, with the command's result if that is a number, and otherwise with 0. */
  readonly onDone?: (count: number) => void;
}

export interface BackgroundTask {
  /** Whether the task has work left that should keep the group from quiescing. */
  readonly isBusy: boolean;
  tick?(): void;
  /** Writes the next command to `out`, or returns null. It is called in every turn, so returning null must be cheap. */
  next(out: ByteWriter): BackgroundCommand | null;
}

export interface BackgroundLog {
  mayPropose(): boolean;
  /** Whether committed entries are waiting to be applied. */
  isApplyBehind(): boolean;
  /** See `batchesInFlightMax`. */
  batchesMax(): number;
  /** See `Kv.takeWriteSteps`. */
  takeWriteSteps(): number;
  /** Copies the command. */
  submit(command: ByteWriter, sink: CommandSink): void;
  /** Makes the next command begin a new entry. */
  endEntry(): void;
}

export class BackgroundWork {
  /** Whether the next log write has no batch yet. */
  private isBatchDue = true;
  /** The work that clients' writes have paid for. */
  private creditSteps = 0;
  private unpaidStepsInFlight = 0;
  private commandsInFlight = 0;
  private isPaused = false;
  private turn = 0;
  private readonly out = new ByteWriter(64);

  constructor(
    private readonly tasks: readonly BackgroundTask[],
    private readonly log: BackgroundLog,
  ) {}

  get isBusy(): boolean {
    return this.commandsInFlight > 0 || this.tasks.some((task) => task.isBusy);
  }

  /** Call it when the queued commands go into a log write. */
  onProposed(): void {
    this.isBatchDue = true;
  }

  /** Queues nothing more until the next tick, because a command has failed or a reader of the change feed is behind. */
  pause(): void {
    this.isPaused = true;
  }

  tick(): void {
    this.isBatchDue = true;
    this.isPaused = false;
    for (const task of this.tasks) task.tick?.();
    this.poll();
  }

  /** Queues the batches that are due. Call it after applying entries. */
  poll(): void {
    const { log } = this;
    if (this.isPaused || !log.mayPropose()) return;
    const batchesMax = log.batchesMax();
    // While committed entries are waiting, further batches would only delay the clients' writes.
    const unpaidBatchesMax = log.isApplyBehind() ? 1 : batchesMax;
    if (this.isBatchDue && this.unpaidStepsInFlight < unpaidBatchesMax * BATCH_STEPS)
      this.isBatchDue = this.submitBatch(false) === 0;
    const creditStepsMax = Math.min(CREDIT_BATCHES_MAX, batchesMax) * BATCH_STEPS;
    this.creditSteps = Math.min(creditStepsMax, this.creditSteps + log.takeWriteSteps());
    while (this.creditSteps >= BATCH_STEPS) {
      const steps = this.submitBatch(true);
      // Unused credit isn't saved up, because spending it all at once would delay clients.
      this.creditSteps = steps < BATCH_STEPS ? 0 : this.creditSteps - steps;
    }
  }

  /** Takes commands from the tasks in turn, until the batch is full or no task has one. Returns their steps. */
  private submitBatch(isPaid: boolean): number {
    const { tasks, out } = this;
    let steps = 0;
    for (let idleCount = 0; idleCount < tasks.length && steps < BATCH_STEPS; idleCount++) {
      this.turn = (this.turn + 1) % tasks.length;
      const command = (tasks[this.turn] as BackgroundTask).next(out);
      if (command === null) continue;
      this.submit(command, isPaid ? 0 : command.steps);
      steps += command.steps;
      idleCount = -1;
    }
    if (steps >= BATCH_STEPS) this.log.endEntry();
    return steps;
  }

  private submit({ onDone }: BackgroundCommand, unpaidSteps: number): void {
    const finish = (count: number, hasFailed: boolean): void => {
      this.commandsInFlight--;
      this.unpaidStepsInFlight -= unpaidSteps;
      if (hasFailed) this.pause();
      onDone?.(count);
    };
    this.commandsInFlight++;
    this.unpaidStepsInFlight += unpaidSteps;
    this.log.submit(this.out, {
      onResult: (_token, bytes, start, end) => {
        const isCount = bytes[start] === Tag.int;
        finish(
          isCount ? new ByteReader(bytes, start + 1, end).u64() : 0,
          !isCount && bytes[start] !== Tag.ok,
        );
      },
      onRejected: () => finish(0, true),
    });
    this.out.reset();
  }
}
