/** The log store's in-memory state for one group: the range of its log, its checkpoints, and where its entries are. */
import type { GroupId, LogIndex, ReplicaId, Term } from '../../../foundation/base/index.js';
import type { Entry, HardState, TermRun } from '../../raft/index.js';
import type { CheckpointPointer } from '../api.js';
import type { RunTable } from './run-table.js';
import type { Run } from './run.js';

/** Each run takes a LevelDB scan, and the scans share the thread pool with the log's writes. */
const RUNS_PER_READ_MAX = 16;

/**
 * A run is a range of consecutive entries from one term (run.ts).
 *
 * Invariant: `runs` covers the entries in (truncatedIndex, lastIndex], in order. Gaps are possible only during
 * recovery, which then truncates the log at the first gap.
 */
export class GroupLog implements HardState {
  replica: ReplicaId = 0;
  truncatedIndex: LogIndex = 0;
  truncatedTerm: Term = 0;
  /** The hard state that was last saved, or zeros if none has been saved since startup. */
  term: Term = 0;
  vote: ReplicaId = 0;
  commit: LogIndex = 0;
  /** The promise record (`RaftInitial.promiseMs`). */
  promiseMs = 0;
  /** The two newest checkpoints, in no particular order. */
  readonly checkpoints: (CheckpointPointer | null)[] = [null, null];
  readonly runs: Run[] = [];

  constructor(
    readonly group: GroupId,
    private readonly table: RunTable,
  ) {}

  get lastIndex(): LogIndex {
    const { runs } = this;
    return runs.length === 0 ? this.truncatedIndex : (runs[runs.length - 1] as Run).endIndex - 1;
  }

  /** Appends an entry, first dropping any entries at or after its index. */
  append(entry: Entry): void {
    const { runs, table } = this;
    if (entry.index <= this.lastIndex) this.dropFrom(entry.index);
    let run = runs.at(-1);
    if (run === undefined || !run.isOpen || run.term !== entry.term || run.endIndex !== entry.index)
      runs.push((run = table.begin(this.group, entry.index, entry.term)));
    table.append(run, entry);
  }

  /** Drops the entries from `index` onward. */
  dropFrom(index: LogIndex): void {
    const { runs, table } = this;
    for (let run = runs.at(-1); run !== undefined && run.endIndex > index; run = runs.at(-1)) {
      if (run.firstIndex < index) return table.trim(run, run.firstIndex, index);
      table.drop(run);
      runs.pop();
    }
  }

  /** Drops the entries up to and including `index`. */
  truncate(index: LogIndex, term: Term): void {
    const { runs, table } = this;
    for (const run of runs.splice(0, this.positionOf(index + 1))) table.drop(run);
    const [first] = runs;
    if (first !== undefined && first.firstIndex <= index) table.trim(first, index + 1, first.endIndex);
    this.truncatedIndex = index;
    this.truncatedTerm = term;
  }

  /**
   * Returns the runs for one read of [lo, hi): the run that contains `lo`, which must be in the log, and the following
   * runs that fit in `bytesMax`. They are all from one generation, so that a read opens at most one store.
   */
  runsToRead(lo: LogIndex, hi: LogIndex, bytesMax: number): Run[] {
    const position = this.positionOf(lo);
    const first = this.runs[position] as Run;
    const runs = [first];
    let { bytes } = first;
    for (const run of this.runs.slice(position + 1, position + RUNS_PER_READ_MAX)) {
      bytes += run.bytes;
      if (run.firstIndex >= hi || bytes > bytesMax || run.generation !== first.generation) break;
      runs.push(run);
    }
    return runs;
  }

  /** Returns the size of the entries after `index`, assuming that all entries in a run are the same size. */
  bytesAfter(index: LogIndex): number {
    let bytes = 0;
    for (const run of this.runs) bytes += run.bytesBetween(index + 1, run.endIndex);
    return bytes;
  }

  termRuns(): TermRun[] {
    return this.runs
      .filter((run, i) => run.term !== this.runs[i - 1]?.term)
      .map(({ firstIndex, term }) => ({ index: firstIndex, term }));
  }

  newestCheckpoint(): CheckpointPointer | null {
    const [a, b] = this.checkpoints;
    if (!a || !b) return a ?? b ?? null;
    return a.index > b.index ? a : b;
  }

  /**
   * Returns the checkpoints, newest first. A checkpoint from before the start of the log is omitted, because the
   * entries between it and the start of the log are gone.
   */
  usableCheckpoints(): CheckpointPointer[] {
    return this.checkpoints
      .filter((pointer) => pointer !== null)
      .filter((pointer) => pointer.index >= this.truncatedIndex)
      .sort((a, b) => b.index - a.index);
  }

  /** Chooses the slot for a new checkpoint: the slot with the same index, else an empty slot, else the older slot. */
  slotFor(checkpoint: CheckpointPointer): number {
    const [a, b] = this.checkpoints;
    if (a?.index === checkpoint.index) return 0;
    if (b?.index === checkpoint.index) return 1;
    if (!a) return 0;
    if (!b) return 1;
    return a.index < b.index ? 0 : 1;
  }

  /** The position of the first run that ends after `index`. */
  private positionOf(index: LogIndex): number {
    let low = 0;
    let high = this.runs.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.runs[middle] as Run).endIndex <= index) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
