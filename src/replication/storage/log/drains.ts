/**
 * The log's recent changes are kept in memory and in a write-ahead file, the journal. A drain writes them to the
 * LevelDB stores, so that their space in the journal can be reused. A drain also deletes old generations. A generation
 * is one of the stores that hold log entries (docs/design/storage.md#the-log). A drain has these steps,
 * and it is safe to crash after any of them:
 *
 *   1. Write the entries to the current generation, and sync it.
 *   2. Write the log's other records, which refer to those entries, to the state store, and sync it.
 *   3. Release the journal segment for reuse.
 *   4. Delete the generations that the new state doesn't refer to.
 *
 * Invariants: a drain includes all changes up to the end of one batch and none from the next. Drains run in order. Any
 * error is fatal.
 */
import type { BatchNumber, Counter, LogIndex, MetricsRegistry } from '../../../foundation/base/index.js';
import type { EntryPack } from '../../codec/index.js';
import type { CancelTimer, Done, Logger, Timers } from '../../../foundation/ports/index.js';
import { runSteps, type Step } from '../atomic-file.js';
import { StorageError } from '../errors.js';
import { RELOCATION_DELAY_MS, type Generation, type Generations } from './generations.js';
import type { Journal } from './journal.js';
import type { RunTable } from './run-table.js';
import type { Run } from './run.js';
import type { StateStore } from './state-store.js';

const RELOCATED_PAGE_BYTES = 512 * 1024;

export interface DrainsDeps {
  readonly journal: Journal;
  readonly state: StateStore;
  readonly generations: Generations;
  readonly runs: RunTable;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
}

export class Drains {
  /** The first error. */
  failure: Error | null = null;
  finishedCount = 0;
  /** The running drain, followed by the queued drains. */
  private readonly queue: (() => void)[] = [];
  private removalsInFlight = 0;
  /**
   * The stage of the current relocation, which copies an old generation's remaining runs to the current generation. A
   * run is a range of consecutive entries (run.ts). The runs are first read into memory, and then wait for a drain.
   */
  private relocation: 'none' | 'reading' | 'read' = 'none';
  private cancelRelocationTimer: CancelTimer | null = null;
  private onStopped: (() => void) | null = null;
  private isStopped = false;
  private readonly relocatedBytes: Counter;

  /** `onIdle` is called when the last drain finishes, and when `isWanted` becomes true. */
  constructor(
    private readonly deps: DrainsDeps,
    private readonly onIdle: () => void,
  ) {
    const { metrics, generations } = deps;
    metrics.gaugeValue(
      'log_generations',
      'Number of log entry generations on disk.',
      () => generations.count,
    );
    this.relocatedBytes = metrics.counter(
      'log_relocated_bytes_total',
      'Bytes of log entries that were rewritten to free an old generation.',
    );
  }

  get isBusy(): boolean {
    return this.queue.length > 0;
  }

  get startedCount(): number {
    return this.finishedCount + this.queue.length;
  }

  /** Whether relocated runs are waiting for a drain. */
  get isWanted(): boolean {
    return this.relocation === 'read';
  }

  /** Drains all changes so far, which must end with `batch`. `done` is called once they are durable. */
  start(batch: BatchNumber, done: Done): void {
    const { journal, state, generations, runs } = this.deps;
    const placed = runs.placeAll();
    const changes = state.takeChanges();
    const unused = generations.findUnused();
    const { position } = journal;
    if (this.relocation === 'read') this.relocation = 'none';
    const steps: Step[] = [
      (next) => next(this.failure),
      (next) => generations.write(placed, next),
      (next) => state.write(changes, batch, next),
    ];
    const onWritten: Done = (error) => {
      this.failure ??= error;
      if (!error) {
        for (const run of placed) runs.freePacks(run);
        journal.onDrained(position);
        const { trace } = this.deps.logger;
        if (trace?.isOn === true) trace.write('journal drained', { batch });
        for (const generation of unused) this.remove(generation);
      }
      this.queue.shift();
      this.finishedCount++;
      this.queue[0]?.();
      done(error);
      this.proceed();
    };
    this.queue.push(() => runSteps(steps, onWritten));
    if (this.queue.length === 1) this.queue[0]?.();
  }

  /** Stops starting relocations, and calls back once nothing is in flight. */
  stop(done: () => void): void {
    this.isStopped = true;
    this.onStopped = done;
    this.proceed();
  }

  private remove(generation: Generation): void {
    this.removalsInFlight++;
    this.deps.generations.remove(generation, (error) => {
      this.removalsInFlight--;
      // Removal is retried at the next startup or purge.
      if (error) this.deps.logger.warn('failed to delete an old log generation', { error: String(error) });
      if (this.isStopped) this.proceed();
    });
  }

  private proceed(): void {
    this.cancelRelocationTimer?.();
    this.cancelRelocationTimer = null;
    if (this.isBusy) return;
    if (this.isStopped) {
      if (this.removalsInFlight > 0 || this.relocation === 'reading') return;
      const { onStopped } = this;
      this.onStopped = null;
      return onStopped?.();
    }
    if (this.failure !== null) return;
    if (this.relocation === 'none') this.relocateIfSparse();
    this.onIdle();
  }

  // ---- relocation ------------------------------------------------------------------------------------------------

  /**
   * If old generations are mostly empty, reads about one journal segment's worth of their runs back into memory. The
   * next drain writes those runs to the current generation, and relocation then continues.
   */
  private relocateIfSparse(): void {
    const { generations, journal, timers } = this.deps;
    const sparse = generations.findSparse();
    if (sparse === 'later')
      this.cancelRelocationTimer = timers.after(RELOCATION_DELAY_MS, () => this.proceed());
    if (sparse === 'later' || sparse === null) return;
    const steps: Step[] = [];
    let bytes = 0;
    for (const run of sparse.runs) {
      steps.push((next) => timers.soon(() => this.relocate(run, [], run.firstIndex, next)));
      if ((bytes += run.bytes) >= journal.segmentBytes) break;
    }
    this.relocation = 'reading';
    runSteps(steps, (error) => {
      this.relocation = 'read';
      if (error instanceof StorageError) {
        // Don't mark the replica as suspect (possibly corrupt) here. That happens when the replica needs the corrupt
        // entry, or at the next startup.
        sparse.isDamaged = true;
        this.deps.logger.error('corrupt log records', { error: error.message });
      } else this.failure ??= error;
      this.proceed();
    });
  }

  /**
   * Reads a run back into memory, starting at index `from`. `packs` contains the entries before `from`, which were
   * already read. The run may be trimmed or dropped between reads.
   */
  private relocate(run: Run, packs: EntryPack[], from: LogIndex, done: Done): void {
    const { generations, runs } = this.deps;
    if (run.count === 0 || this.isStopped) return done(null);
    // Truncated entries must not be copied, because they may hold values that are being erased.
    if ((packs[0]?.firstIndex ?? from) < run.firstIndex) return this.relocate(run, [], run.firstIndex, done);
    if (from >= run.endIndex) {
      this.relocatedBytes.inc(run.bytes);
      runs.relocate(run, packs);
      return done(null);
    }
    generations.read(run, from, run.endIndex, RELOCATED_PAGE_BYTES, (error, entries) => {
      if (entries === null) return done(error);
      for (const entry of entries) runs.pack(packs, entry);
      this.relocate(run, packs, from + entries.length, done);
    });
  }
}
