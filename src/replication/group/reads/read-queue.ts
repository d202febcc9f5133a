/**
 * A replica's pending reads, in batches. Reads share a batch if they arrive in the same event loop turn and get their
 * read index from the same source. A batch goes through these states:
 *
 *   open       collecting the reads of the current turn
 *   requested  waiting for its read index
 *   confirmed  has its read index, and runs once the replica has applied the log up to that index
 *
 * A read may find an item that has expired by the clock, but not yet by log time (the timestamp of the last applied
 * entry). The leader then proposes a "time entry", which has no commands and only advances the log time, and the read
 * waits for that entry.
 *
 * A follower runs its clients' reads as soon as they have a read index. Those that an unapplied entry may change move to
 * a batch of their own, which waits for that index. Reads that the follower can't serve are *withdrawn*: they are
 * rejected in order, together with their clients' other reads, and the gateway sends them to the leader.
 */
import {
  ByteWriter,
  InFlightMap,
  keepShape,
  type Counter,
  type ErrorReason,
  type LogIndex,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import {
  CommandFlag,
  hasFlag,
  NO_QUEUE,
  replyWithInternalError,
  ReadIndexSource,
  type CommandSink,
} from '../commands.js';
import { MachineFailure } from '../machine.js';

const SOURCES: readonly ReadIndexSource[] = [
  ReadIndexSource.quorum,
  ReadIndexSource.follower,
  ReadIndexSource.leader,
  ReadIndexSource.leaderForStale,
  ReadIndexSource.learned,
  ReadIndexSource.learnedNotApplied,
  ReadIndexSource.applied,
];

/**
 * Whether the read index came from a leader on another node. If so, the entries up to that index may arrive late or
 * never.
 */
function isFromRemoteLeader(source: ReadIndexSource): boolean {
  return (
    source === ReadIndexSource.leader ||
    source === ReadIndexSource.leaderForStale ||
    source === ReadIndexSource.learnedNotApplied
  );
}

/**
 * A batch's smallest buffer size. V8 allocates buffers up to this size on its own heap, which is far cheaper than
 * allocating larger buffers.
 */
const BATCH_BYTES_MIN = 64;
const BATCH_BYTES_RESERVED_MAX = 32 * 1024;

/**
 * A read keeps its order with the reads that have the same sink and *line*, which is its connection's queue ID. An
 * independent read's line is negative, because a forwarded command's queue ID includes its node's ID and leaves no bit
 * free.
 */
export function lineOf(queueId: number, flags: number): number {
  return hasFlag(flags, CommandFlag.independent) ? -1 - queueId : queueId;
}

export function queueIdOf(line: number): number {
  return line < 0 ? -1 - line : line;
}

/** Replaces the sink of a read that has been withdrawn. */
export const WITHDRAWN: CommandSink = { onResult: () => undefined, onRejected: () => undefined };

/** The connections and keys that a batch of waiting reads holds up. */
export class HeldLines {
  /** Each line's keys, as locks (shard/kv/lock-table.ts). Null stands for all keys. */
  private readonly bySink = new Map<CommandSink, Map<number, Set<number> | null>>();

  /** `keys` is null if all of the line's later reads have to follow this one. */
  add(sink: CommandSink, line: number, keys: readonly number[] | null): void {
    const lines = this.bySink.get(sink) ?? new Map<number, Set<number> | null>();
    this.bySink.set(sink, lines);
    const held = keys === null || lines.get(line) === null ? null : (lines.get(line) ?? new Set<number>());
    for (const key of keys ?? []) held?.add(key);
    lines.set(line, held);
  }

  /** Whether a read has to follow one of those that were added. */
  holdsUp(sink: CommandSink, line: number, keysOf: () => readonly number[] | null): boolean {
    const held = this.bySink.get(sink)?.get(line);
    return held !== undefined && (held === null || (keysOf()?.some((key) => held.has(key)) ?? true));
  }
}

export class ReadBatch {
  readonly commands: ByteWriter;
  readonly ends: number[] = [];
  readonly sinks: CommandSink[] = [];
  readonly tokens: number[] = [];
  readonly lines: number[] = [];
  /** Once the batch is confirmed, the index that must be applied before it runs. */
  index: LogIndex = 0;
  /** For a follower's batch, the read index. It is above `index` until a read turns out to depend on those entries. */
  readIndex: LogIndex = 0;
  requestedAtMs: MonoMs = -Infinity;
  /** For a follower's batch, counts the reads that it answers. */
  answered: Counter | null = null;
  /** Whether one of the reads must not rely on a lease. */
  needsQuorum = false;
  /**
   * For reads that reuse an index learned from the leader, the time as of which the state is known to be up to date.
   */
  asOfMs: MonoMs = -Infinity;
  /**
   * Set for reads that have to wait for an entry: a leader's "time reads" for a time entry, and a follower's for their
   * read index. It says which later reads queue behind them.
   */
  heldLines: HeldLines | null = null;
  /** For time reads, the log time that they are waiting for. */
  awaitedMs = 0;
  /** The number of reads answered so far. A batch with large results takes several turns. */
  replied = 0;
  /** Whether the next read is long-running and has paused. The batch then stays at the head of the queue. */
  isPaused = false;
  /**
   * If nonzero, the timestamp of the next entry to be applied. The reads then run just before that entry, as of this
   * time (`ReadExecutor.runBefore`).
   */
  stampMs = 0;

  constructor(
    readonly id: number,
    readonly source: ReadIndexSource = ReadIndexSource.quorum,
    expectedBytes = 0,
  ) {
    this.commands = new ByteWriter(
      Math.max(BATCH_BYTES_MIN, Math.min(BATCH_BYTES_RESERVED_MAX, expectedBytes)),
    );
  }

  get count(): number {
    return this.ends.length;
  }

  get isWaiting(): boolean {
    return this.heldLines !== null;
  }

  add(command: Uint8Array, start: number, end: number, sink: CommandSink, token: number, line: number): void {
    this.lines.push(line);
    this.commands.bytes(command, start, end);
    this.ends.push(this.commands.length);
    this.sinks.push(sink);
    this.tokens.push(token);
  }

  startOf(position: number): number {
    return position === 0 ? 0 : (this.ends[position - 1] as number);
  }

  /**
   * Handles an exception in the read at `position`. That read fails, and the rest can be retried on another replica.
   */
  fail(position: number, cause: unknown): MachineFailure {
    this.replied = position + 1;
    replyWithInternalError(this.sinks[position] as CommandSink, this.tokens[position] as number);
    this.reject('UNAVAILABLE', 0);
    return new MachineFailure(cause, null);
  }

  reject(reason: ErrorReason, leaderNode: NodeId): void {
    for (let i = this.replied; i < this.count; i++) {
      (this.sinks[i] as CommandSink).onRejected(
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

keepShape(new ReadBatch(0));

export class ReadQueue {
  /** The open batch for each `ReadIndexSource`, or null. */
  private readonly open: (ReadBatch | null)[] = SOURCES.map(() => null);
  private lastId = 0;
  private lastBatchBytes = 0;
  private readonly requested = new InFlightMap<number, ReadBatch>();
  /** The batches that have a read index, sorted by read index and then by id. */
  private confirmed: ReadBatch[] = [];
  /** The number of reads in open batches. */
  openReadCount = 0;
  /**
   * The follower's batch that is running, and the batch for those of its reads that have to wait. A client may respond to a
   * result with a write, and its other reads are then withdrawn from these.
   */
  running: ReadBatch | null = null;
  splitOff: ReadBatch | null = null;

  get hasAny(): boolean {
    const { openReadCount, requested, confirmed, running } = this;
    return openReadCount > 0 || requested.size > 0 || confirmed.length > 0 || running !== null;
  }

  /** Whether a batch is waiting for its read index. */
  get hasRequested(): boolean {
    return this.requested.size > 0;
  }

  /**
   * The id of the newest batch. A write that must not overtake earlier reads waits until all batches up to this id are
   * answered.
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
    needsQuorum = false,
    line = 0,
  ): void {
    const batch = (this.open[source] ??= new ReadBatch(this.nextId(), source, 2 * this.lastBatchBytes));
    if (needsQuorum) batch.needsQuorum = true;
    batch.add(command, start, end, sink, token, line);
    this.openReadCount++;
  }

  /** Returns a new, unique id. */
  nextId(): number {
    return ++this.lastId;
  }

  /** Removes and returns the next batch that needs a read index, or null if there is none. */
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
    this.lastBatchBytes = batch.commands.length;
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

  /** Adds a batch whose `index` is set. The batch can run once that index is applied. */
  addConfirmed(batch: ReadBatch): void {
    let at = this.confirmed.length;
    while (at > 0 && isBefore(batch, this.confirmed[at - 1] as ReadBatch)) at--;
    if (at === this.confirmed.length) this.confirmed.push(batch);
    else this.confirmed.splice(at, 0, batch);
  }

  /** Puts a batch that couldn't finish in this turn back at the head of the queue. */
  requeue(batch: ReadBatch): void {
    this.confirmed.unshift(batch);
  }

  /**
   * Removes and returns the oldest batch of this source that is waiting for its read index. Returns null if there is none,
   * or if it needs a quorum.
   */
  takeRequestedForLease(source: ReadIndexSource): ReadBatch | null {
    const batch = this.oldestRequested(source);
    return batch === null || batch.needsQuorum ? null : this.takeRequested(batch.id);
  }

  oldestRequested(source: ReadIndexSource): ReadBatch | null {
    if (this.requested.size === 0) return null;
    for (const batch of this.requested.values()) if (batch.source === source) return batch;
    return null;
  }

  /** Whether a batch that is waiting for an entry to be applied passes the test. */
  hasWaiting(test: (batch: ReadBatch) => boolean): boolean {
    for (const batch of this.confirmed) if (batch.isWaiting && test(batch)) return true;
    return false;
  }

  /** The batches that have a read index, in the order in which they will run. */
  get confirmedBatches(): readonly ReadBatch[] {
    return this.confirmed;
  }

  /**
   * Rejects a follower's reads whose queue ID passes the test, in the order in which they were submitted. `cancelPaused`
   * is called if one of them has paused.
   */
  withdraw(test: (queueId: number) => boolean, leaderNode: NodeId, cancelPaused: () => void): void {
    const open = this.open[ReadIndexSource.follower] ?? null;
    // A waiting batch has the id of the batch that it was split from, and has that batch's earlier reads.
    const batches = [this.running, ...this.confirmed, this.splitOff, ...this.requested.values(), open]
      .filter((batch): batch is ReadBatch => batch?.source === ReadIndexSource.follower)
      .sort((a, b) => a.id - b.id || Number(b.isWaiting) - Number(a.isWaiting));
    // A sink may submit reads while it handles a rejection, so all batches are updated first.
    const withdrawn = new ReadBatch(0);
    for (const batch of batches) {
      const { sinks, lines, tokens, ends, commands } = batch;
      let hasOthers = false;
      for (let i = batch.replied; i < batch.count; i++) {
        const sink = sinks[i] as CommandSink;
        if (sink === WITHDRAWN) continue;
        const line = lines[i] as number;
        if (!test(queueIdOf(line))) {
          hasOthers = true;
          continue;
        }
        if (batch.isPaused && i === batch.replied) {
          batch.isPaused = false;
          cancelPaused();
        }
        withdrawn.add(commands.buffer, batch.startOf(i), ends[i] as number, sink, tokens[i] as number, line);
        sinks[i] = WITHDRAWN;
      }
      if (!hasOthers && batch !== this.running && batch !== this.splitOff) this.remove(batch);
    }
    withdrawn.reject('NOT_LEADER', leaderNode);
  }

  private remove(batch: ReadBatch): void {
    if (batch === this.open[batch.source]) this.takeOpenFrom(batch.source);
    else if (batch === this.requested.get(batch.id)) this.requested.delete(batch.id);
    else this.confirmed.splice(this.confirmed.indexOf(batch), 1);
  }

  /** Whether a read has paused. */
  get isPaused(): boolean {
    return this.confirmed[0]?.isPaused === true;
  }

  /** The queue ID of the follower's read that has paused, or `NO_QUEUE`. */
  get pausedQueueId(): number {
    const first = this.confirmed[0];
    if (first?.isPaused !== true || first.source !== ReadIndexSource.follower) return NO_QUEUE;
    return queueIdOf(first.lines[first.replied] as number);
  }

  /** Whether the next batch's index has been applied and its id is at most `barrier`. */
  isRunnable(applied: LogIndex, barrier = Infinity): boolean {
    const first = this.confirmed[0];
    return first !== undefined && first.index <= applied && first.id <= barrier;
  }

  /** Removes and returns the next batch if its index has been applied. Otherwise returns null. */
  takeRunnable(applied: LogIndex): ReadBatch | null {
    const first = this.confirmed[0];
    if (first === undefined || first.index > applied) return null;
    this.confirmed.shift();
    return first;
  }

  /**
   * Removes and returns a batch that was requested before `requestedBeforeMs` and is still waiting for entries from a
   * remote leader. Returns null if there is none.
   */
  takeStuck(requestedBeforeMs: MonoMs, applied: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex(
      (batch) =>
        batch.requestedAtMs < requestedBeforeMs && batch.index > applied && isFromRemoteLeader(batch.source),
    );
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /**
   * Removes and returns a batch of time reads that would deadlock with the entry at `index`, or null if there is none.
   * The entry must not overtake earlier reads, so it waits for all batches with an id up to `barrier`. A deadlock
   * arises if one of those batches is waiting for this entry or a later one. The caller serves the reads as of the
   * entry's timestamp.
   */
  takeTimeReadUpTo(barrier: number, index: LogIndex): ReadBatch | null {
    const at = this.confirmed.findIndex((batch) => batch.id <= barrier && batch.index >= index);
    return at < 0 ? null : (this.confirmed.splice(at, 1)[0] as ReadBatch);
  }

  /** Whether a batch up to this id has pending reads. */
  hasAnyUpTo(barrier: number): boolean {
    if (barrier === 0) return false;
    for (const batch of this.open) if (batch !== null && batch.id <= barrier) return true;
    for (const batch of this.requested.values()) if (batch.id <= barrier) return true;
    for (const batch of this.confirmed) if (batch.id <= barrier) return true;
    return false;
  }

  /** Rejects all reads that don't have a read index yet. */
  rejectUnconfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = [...this.requested.values()];
    this.requested.clear();
    for (let batch = this.takeOpen(); batch !== null; batch = this.takeOpen()) batches.push(batch);
    for (const batch of batches) batch.reject(reason, leaderNode);
  }

  /** Rejects the reads in open batches that only a leader can serve. */
  rejectOpenForLeader(reason: ErrorReason, leaderNode: NodeId): void {
    this.takeOpenFrom(ReadIndexSource.quorum)?.reject(reason, leaderNode);
  }

  rejectConfirmed(reason: ErrorReason, leaderNode: NodeId): void {
    const batches = this.confirmed;
    this.confirmed = [];
    for (const batch of batches) batch.reject(reason, leaderNode);
  }
}

export function isAny(): boolean {
  return true;
}

export function isEqualTo(queueId: number): (other: number) => boolean {
  return (other) => other === queueId;
}

function isBefore(a: ReadBatch, b: ReadBatch): boolean {
  if (b.isPaused || b.stampMs !== 0) return false;
  return a.index < b.index || (a.index === b.index && a.id < b.id);
}
