/**
 * The reads of one replica that are not answered yet, in batches. Reads of one turn that get their read index
 * from the same source share a batch.
 *
 *   open       collects the reads of this turn
 *   requested  waits for its read index
 *   confirmed  has its read index, and runs once the replica has applied the log up to it
 *
 * A read may see an item that has expired by the clock, but not yet by the time of the log. The leader then
 * proposes a time entry, which has no commands and only advances the log's time, and the read waits for it.
 */
import {
  ByteWriter,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type Term,
} from '../../base/index.js';
import { MachineFailure } from '../machine.js';
import { answerInternalError, type CommandSink } from '../command-sink.js';

/** Where a batch gets its read index from (reads/read-index.ts). */
export const ReadIndexSource = {
  /** This replica leads the group, and asks a quorum whether it still does. */
  quorum: 0,
  /** This replica leads the group, and its lease says that no other one can. */
  lease: 1,
  /** This replica asks the group's leader. */
  leader: 2,
  /** As `leader`, for a read with a bound on its staleness: if it fails, the error is `TOO_STALE`. */
  leaderForStale: 3,
  /** An index that this replica learned from the leader, recently enough for the bound, and has applied. */
  learned: 4,
  /** As `learned`, but this replica has not applied it yet. */
  learnedNotApplied: 5,
  /** Whatever this replica has applied, for a stale read of any age. */
  applied: 6,
} as const;
export type ReadIndexSource = (typeof ReadIndexSource)[keyof typeof ReadIndexSource];

const SOURCES: readonly ReadIndexSource[] = [
  ReadIndexSource.quorum,
  ReadIndexSource.lease,
  ReadIndexSource.leader,
  ReadIndexSource.leaderForStale,
  ReadIndexSource.learned,
  ReadIndexSource.learnedNotApplied,
  ReadIndexSource.applied,
];

/** Whether the index came from a leader on another node: the entries up to it may arrive late, or never. */
export function isFromRemoteLeader(source: ReadIndexSource): boolean {
  return (
    source === ReadIndexSource.leader ||
    source === ReadIndexSource.leaderForStale ||
    source === ReadIndexSource.learnedNotApplied
  );
}

export class ReadBatch {
  readonly commands = new ByteWriter(256);
  readonly ends: number[] = [];
  readonly sinks: CommandSink[] = [];
  readonly tokens: number[] = [];
  /** The read index, once the batch is confirmed. */
  index: LogIndex = 0;
  requestedAtMs: MonoMs = 0;
  /** With a lease: the term in which the leader holds it. */
  term: Term = 0;
  /** With a learned index: the state that the reads see is not older than this. */
  asOfMs: MonoMs = 0;
  /**
   * The reads of this batch wait for a time entry (reads/read-executor.ts). Later reads of their connections
   * wait behind them.
   */
  isTimeRead = false;
  /** For time reads: the log time that they wait for. */
  awaitedMs = 0;
  /** How many of its reads are answered. A batch with large results runs over several turns. */
  answered = 0;
  /** Its next read is long, and has paused. The batch stays the first to run. */
  isPaused = false;
  /** If not 0, the reads run as of this stamp, right before the entry that has it (`ReadExecutor.runBefore`). */
  stampMs = 0;

  constructor(
    readonly id: number,
    public source: ReadIndexSource = ReadIndexSource.quorum,
  ) {}

  get count(): number {
    return this.ends.length;
  }

  add(command: Uint8Array, start: number, end: number, sink: CommandSink, token: number): void {
    this.commands.bytes(command, start, end);
    this.ends.push(this.commands.length);
    this.sinks.push(sink);
    this.tokens.push(token);
  }

  /** Whether an unanswered read of this sink is in the batch. */
  hasSink(sink: CommandSink): boolean {
    return this.sinks.indexOf(sink, this.answered) >= 0;
  }

  startOf(position: number): number {
    return position === 0 ? 0 : (this.ends[position - 1] as number);
  }

  /** The read at this position threw. It gets an error, and the reads after it may go to another replica. */
  fail(position: number, cause: unknown): MachineFailure {
    this.answered = position + 1;
    answerInternalError(this.sinks[position] as CommandSink, this.tokens[position] as number);
    this.refuse('UNAVAILABLE', 0);
    return new MachineFailure(cause, null);
  }

  refuse(reason: ErrorReason, leaderNode: NodeId): void {
    for (let i = this.answered; i < this.count; i++) {
      (this.sinks[i] as CommandSink).onRefused(
        this.tokens[i] as number,
        reason,
        leaderNode,
        this.commands.buffer,
        this.startOf(i),
        this.ends[i] as number,
      );
    }
  }
}

export class ReadQueue {
  /** By source. */
  private readonly open: (ReadBatch | null)[] = SOURCES.map(() => null);
  private lastId = 0;
  private readonly requested = new Map<number, ReadBatch>();
  /** By read index, and by id where that is the same. */
  private confirmed: ReadBatch[] = [];
  /** Reads in open batches. */
  openReadCount = 0;

  get hasAny(): boolean {
    return this.openReadCount > 0 || this.requested.size > 0 || this.confirmed.length > 0;
  }

  /**
   * The newest batch. A write that must not overtake the reads before it waits until all batches up to this
   * id are answered.
   */
  get barrier(): number {
    return this.lastId;
  }

  add(
    command: Uint8Array,
    start: number,
    end: number,
    sink: CommandSink,
    token: number,
    source: ReadIndexSource = ReadIndexSource.quorum,
  ): void {
    const batch = (this.open[source] ??= new ReadBatch(this.nextId(), source));
    batch.add(command, start, end, sink, token);
    this.openReadCount++;
  }

  /** An id that was never used before. */
  nextId(): number {
    return ++this.lastId;
  }

  /** The next batch that needs a read index; null when there is none. */
  takeOpen(): ReadBatch | null {
    if (this.openReadCount === 0) return null;
    for (const source of SOURCES) {
      const batch = this.takeOpenFrom(source);
      if (batch !== null) return batch;
    }
    return null;
  }

  private takeOpenFrom(source: ReadIndexSource): ReadBatch | null {
    const batch = this.open[source] ?? null;
    if (batch === null) return null;
    this.open[source] = null;
    this.openReadCount -= batch.count;
    return batch;
  }

  addRequested(batch: ReadBatch): void {
    this.requested.set(batch.id, batch);
  }

  takeRequested(id: number): ReadBatch | null {
    const batch = this.requested.get(id) ?? null;
    this.requested.delete(id);
    return batch;
  }

  /** `batch.index` is set: the batch may run once that is applied. */
  addConfirmed(batch: ReadBatch): void {
    let at = this.confirmed.length;
    while (at > 0 && isBefore(batch, this.confirmed[at - 1] as ReadBatch)) at--;
    this.confirmed.splice(at, 0, batch);
  }

  /** The batch could not be run to its end in this turn. It is the first to continue. */
  putBack(batch: ReadBatch): void {
    this.confirmed.unshift(batch);
  }

  /** Whether earlier reads of the same sinks still wait for a quorum. */
  isAheadOfRequested(batch: ReadBatch): boolean {
    for (const { id, source, sinks } of this.requested.values()) {
      if (id >= batch.id || source !== ReadIndexSource.quorum) continue;
      if ([...new Set(sinks)].some((sink) => batch.hasSink(sink))) return true;
    }
    return false;
  }

  /** Whether a read of this sink waits for its time entry to be applied. */
  hasTimeReadOf(sink: CommandSink): boolean {
    return this.confirmed.some((batch) => batch.isTimeRead && batch.hasSink(sink));
  }

  /** Whether a read has paused. */
  get isPaused(): boolean {
    return this.confirmed[0]?.isPaused === true;
  }

  /** Whether the index of the next batch is applied, and its id is at most `barrier`. */
  isRunnable(applied: LogIndex, barrier = Infinity): boolean {
    const first = this.confirmed[0];
    return first !== undefined && first.index <= applied && first.id <= barrier;
  }

  /** The next batch whose index is applied, or null. */
  takeRunnable(applied: LogIndex): ReadBatch | null {
    const first = this.confirmed[0];
    if (first === undefined || first.index > applied) return null;
    this.confirmed.shift();
    return first;
  }

  /**
   * Takes out a batch that has waited since before `requestedBeforeMs` for entries up to an index of a remote
   * leader. Returns null when there is none.
   */
  takeStuck(requestedBeforeMs: MonoMs, applied: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex(
      (batch) =>
        batch.requestedAtMs < requestedBeforeMs && batch.index > applied && isFromRemoteLeader(batch.source),
    );
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /**
   * Takes out a batch of time reads that the entry at `index` must not overtake: its id is at most `barrier`.
   * The time entry for which it waits is this entry or a later one, so the two would wait for each other. The
   * caller answers the reads as of the time stamp of the entry at `index`. Returns null when there is none.
   */
  takeTimeReadUpTo(barrier: number, index: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex((batch) => batch.id <= barrier && batch.index >= index);
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /** Whether a batch up to this id has unanswered reads. */
  hasAnyUpTo(barrier: number): boolean {
    if (barrier === 0) return false;
    for (const batch of this.open) if (batch !== null && batch.id <= barrier) return true;
    for (const id of this.requested.keys()) if (id <= barrier) return true;
    for (const batch of this.confirmed) if (batch.id <= barrier) return true;
    return false;
  }

  /** Refuses all reads that have no read index yet. */
  refuseUnconfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = [...this.requested.values()];
    this.requested.clear();
    for (let batch = this.takeOpen(); batch !== null; batch = this.takeOpen()) batches.push(batch);
    for (const batch of batches) batch.refuse(reason, leaderNode);
  }

  /** Refuses the reads in open batches that only a leader may answer. */
  refuseOpenForLeader(reason: ErrorReason, leaderNode: NodeId): void {
    this.takeOpenFrom(ReadIndexSource.quorum)?.refuse(reason, leaderNode);
    this.takeOpenFrom(ReadIndexSource.lease)?.refuse(reason, leaderNode);
  }

  refuseConfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = this.confirmed;
    this.confirmed = [];
    for (const batch of batches) batch.refuse(reason, leaderNode);
  }
}

function isBefore(a: ReadBatch, b: ReadBatch): boolean {
  if (b.isPaused || b.stampMs !== 0) return false;
  return a.index < b.index || (a.index === b.index && a.id < b.id);
}
