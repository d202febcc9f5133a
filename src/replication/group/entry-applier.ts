/**
 * Applies committed entries to a replica's state machine and sends the results to clients. Between entries, it serves
 * the reads whose read index has been applied. An entry with large values takes effect immediately, because the state
 * machine serves those values from the entry's own bytes at first. The next entry waits until the state machine has
 * copied and hashed them. That work is spread over as many turns of the node's main loop as needed.
 *
 * An entry with long-running requests pauses regularly, so that heartbeats and other shards aren't blocked. It counts
 * as applied only when it finishes, and nothing reads the state until then. A long-running read also pauses, and no
 * entry is applied until it finishes.
 *
 * Invariants: entries are applied in index order without gaps. The reply to a write is sent only after this replica has
 * applied the write. If a connection sends a read and then a write, the read is answered before the write is applied.
 */
import {
  assert,
  BUFFERS,
  NO_ITEMS,
  NodeTooSmallError,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { EntryResults } from '../../foundation/ports/index.js';
import { EntryKind, homeOf, SMALL_ENTRIES_BYTES_MAX, type Configuration, type Entry } from '../raft/index.js';
import type { HostServices } from './host-services.js';
import { MachineFailure } from './machine.js';
import type { ReadExecutor } from './reads/read-executor.js';
import type { ReplicaContext } from './replica-context.js';
import type { ReplicaCheckpoints } from './snapshots/replica-checkpoints.js';
import { isReadAt, type WriteBatch } from './writes/write-batch.js';
import type { Proposals } from './writes/write-queue.js';

export interface EntryApplierDeps {
  readonly proposals: Proposals;
  readonly reads: ReadExecutor;
  readonly membership: Membership;
  readonly checkpoints: ReplicaCheckpoints;
  /** Called for an entry that the state machine doesn't get, such as a configuration. */
  onSkipped(entry: Entry): void;
  /** Called after a turn has applied entries, unless one is paused. */
  onProgress(): void;
}

/**
 * A long-running request runs in slices, with a pause after each. A turn runs at most this many slices, even if it has
 * time left.
 */
const SLICES_PER_TURN_MAX = 8;

export class EntryApplier implements EntryResults {
  /** The applier holds the buffers of these entries from `head` on, and that of `entry`. */
  private queue: readonly Entry[] = NO_ITEMS;
  /** The position in `queue` of the next entry to apply. */
  private head = 0;
  /** The entry that is being applied, or is paused. */
  private entry: Entry | null = null;
  /** The write batch for `entry`, or null if another replica proposed the entry. */
  private batch: WriteBatch | null = null;
  /** The time spent applying `entry`, excluding pauses. */
  private entryMs = 0;
  /** Callbacks to run when the paused entry finishes. */
  private waiting: (() => void)[] = [];
  /**
   * The id of the newest read batch that had to wait for the last long-running entry. That batch and earlier ones run
   * before the next entry. 0 if there are no such batches left.
   */
  private overdueReads = 0;
  private stopped = false;
  private readonly stateHash = (): string => this.replica.machine.stateHash();
  private readonly wake = (): void => {
    if (!this.stopped) this.replica.markDirty();
  };

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly deps: EntryApplierDeps,
    public appliedIndex: LogIndex,
  ) {}

  /** Whether an entry is queued or still being applied. */
  get hasEntries(): boolean {
    return this.head < this.queue.length || this.replica.machine.isApplying;
  }

  get isNextLarge(): boolean {
    return (this.queue[this.head]?.data.length ?? 0) > SMALL_ENTRIES_BYTES_MAX;
  }

  add(entries: readonly Entry[]): void {
    if (entries.length === 0 || this.stopped) return;
    for (const { data } of entries) BUFFERS.hold(data);
    this.queue = this.queue.length === 0 ? entries : [...this.queue, ...entries];
    this.host.stages?.onCommitted(this.replica);
  }

  /** Resets the applier after a snapshot at this index has replaced the state. */
  reset(index: LogIndex): void {
    this.dropEntries();
    this.appliedIndex = index;
    this.entry = this.batch = null;
    this.callWaiting();
  }

  stop(): void {
    this.stopped = true;
    this.dropEntries();
    this.host.largeRequestSlot.release(this.replica.machine);
    this.callWaiting();
  }

  private dropEntries(): void {
    // The state machine may be in the middle of this one.
    if (this.entry !== null) BUFFERS.disown(this.entry.data);
    for (const { data } of this.queue.slice(this.head)) BUFFERS.give(data);
    this.queue = NO_ITEMS;
    this.head = 0;
  }

  /** See `ReplicaContext.betweenEntries`. */
  betweenEntries(run: () => void): void {
    if (this.replica.machine.isPaused && !this.stopped) this.waiting.push(run);
    else run();
  }

  private callWaiting(): void {
    if (this.waiting.length > 0) for (const run of this.waiting.splice(0)) run();
  }

  /**
   * Applies entries and serves reads until `untilMonoMs`, but handles at least one entry and one read batch if they are
   * ready. Returns true if there is more work for the next turn. Throws `MachineFailure` if the state machine throws.
   * In that case the entry wasn't applied, and no later entry may be applied.
   */
  run(untilMonoMs: MonoMs): boolean {
    const { replica } = this;
    const { clock } = this.host;
    const { proposals, reads, membership, checkpoints } = this.deps;
    if (!this.hasEntries && !reads.canRun) return false;
    const { machine } = replica;
    const appliedBefore = this.appliedIndex;
    let stepCount = 0;
    let hasYielded = false;
    /**
     * Applying waits for the disk if the cold tier's writes are backed up, if a checkpoint pins too much memory, or if
     * the next entry is a configuration change whose record isn't durable yet. The replica is woken once it can continue.
     */
    let waitsForDisk = this.hasEntries && this.entry === null && replica.size.mustWaitForDisk(this.wake);
    for (let slices = 0; this.hasEntries && !replica.isInstalling && !waitsForDisk && !reads.isPaused;) {
      const wasPaused = this.entry !== null;
      if (wasPaused) {
        if (++slices > SLICES_PER_TURN_MAX || !this.host.largeRequestSlot.mayContinue(machine)) break;
        this.continueEntry();
      } else if (machine.isApplying) {
        this.continueApply();
      } else if (this.mustYieldToReads()) {
        hasYielded = true;
        break;
      } else {
        const entry = this.queue[this.head] as Entry;
        const batch = proposals.peek(entry.index, entry.term);
        if (batch !== null && !this.replyToReadsBefore(entry, batch.readBarrier, untilMonoMs)) break;
        waitsForDisk =
          checkpoints.holdsBackEntries(this.wake) ||
          (entry.kind === EntryKind.configuration && !membership.isDurable(entry));
        if (waitsForDisk) break;
        this.head++;
        this.apply(entry, batch);
      }
      if (this.stopped) return false;
      stepCount++;
      const hasEndedLongEntry = wasPaused && this.entry === null;
      if (hasEndedLongEntry) this.overdueReads = reads.barrier;
      if (hasEndedLongEntry || !this.hasEntries || clock.monoMs() >= untilMonoMs) break;
    }
    if (this.head === this.queue.length && this.head > 0) {
      this.queue = NO_ITEMS;
      this.head = 0;
    }
    if (stepCount > 0 && this.appliedIndex > appliedBefore) replica.raft.onApplied(this.appliedIndex);
    if (this.entry !== null) return !replica.isInstalling;
    if (stepCount > 0) {
      if (!machine.isApplying) checkpoints.maybeStart();
      this.deps.onProgress();
    }
    // Run at least one read batch even if applying used up the time, so that writes can't starve reads. If a
    // long-running read was resumed, run no further batches, so that entries can be applied next.
    const wasReadPaused = reads.isPaused;
    while (reads.run(untilMonoMs) && !wasReadPaused && clock.monoMs() < untilMonoMs) {
      /* each call runs one batch */
    }
    if (reads.isPaused) this.overdueReads = 0;
    const canApplyMore =
      this.hasEntries &&
      !waitsForDisk &&
      (stepCount > 0 || wasReadPaused || hasYielded || clock.monoMs() >= untilMonoMs);
    return canApplyMore || reads.canRun;
  }

  /**
   * Whether reads that waited for a long-running entry can run now. They go before the next entry, which could be
   * long-running too and delay them again.
   */
  private mustYieldToReads(): boolean {
    if (this.overdueReads !== 0 && !this.deps.reads.canRunUpTo(this.overdueReads)) this.overdueReads = 0;
    return this.overdueReads !== 0;
  }

  /**
   * Serves the reads that the entry must not overtake. Returns false if some remain, either because time ran out or
   * because they are waiting for a read index. The replica is woken when the read index arrives.
   */
  private replyToReadsBefore(entry: Entry, readBarrier: number, untilMonoMs: MonoMs): boolean {
    const { reads } = this.deps;
    while (reads.hasPending(readBarrier)) {
      if (reads.run(untilMonoMs)) continue;
      if (reads.canRun || this.host.clock.monoMs() >= untilMonoMs || !reads.runBefore(entry, readBarrier))
        return false;
    }
    return true;
  }

  private apply(entry: Entry, batch: WriteBatch | null): void {
    const { replica, host } = this;
    const { index, term, data } = entry;
    if (index !== this.appliedIndex + 1)
      assert(
        false,
        `group ${replica.group}: entry ${index} does not follow applied index ${this.appliedIndex}`,
      );
    this.entry = entry;
    this.batch = batch;
    this.entryMs = 0;
    const beganMs = host.clock.monoMs();
    if (entry.kind === EntryKind.normal && replica.halt === null) {
      if (batch !== null) host.stages?.onRunning();
      try {
        replica.machine.apply(index, term, data, batch === null ? null : this);
      } catch (error) {
        throw this.failure(error);
      }
    } else {
      this.deps.onSkipped(entry);
    }
    this.afterSlice(entry, beganMs);
  }

  private continueEntry(): void {
    const beganMs = this.host.clock.monoMs();
    this.continueApply();
    this.afterSlice(this.entry as Entry, beganMs);
  }

  private continueApply(): void {
    try {
      this.replica.machine.continueApply();
    } catch (error) {
      throw this.failure(error);
    }
  }

  /**
   * Handles an exception that the state machine threw while applying an entry or copying the last entry's large values.
   * Fails the entry's pending commands.
   */
  private failure(cause: unknown): MachineFailure {
    if (this.host.isExiting === true) throw cause;
    const { replica, batch } = this;
    const index = this.entry?.index ?? this.appliedIndex;
    const term = this.entry?.term ?? replica.raft.termAt(index);
    const position = replica.machine.runningPosition;
    // An entry can also contain reads. Such a read runs only on the replica where its client is waiting. No client
    // waits when the entry is replayed, so the read is skipped then and can't throw again. So if a read threw, the
    // replica doesn't have to halt.
    const isRead = batch !== null && position >= 0 && isReadAt(batch, position);
    if (batch !== null) this.deps.proposals.fail(position);
    const need = cause instanceof NodeTooSmallError && { neededBytes: cause.neededBytes };
    return new MachineFailure(cause, isRead ? null : { index, term, position, ...need });
  }

  private afterSlice(entry: Entry, beganMs: MonoMs): void {
    const { replica, host, batch } = this;
    const { proposals, membership, checkpoints } = this.deps;
    const { index } = entry;
    const nowMs = host.clock.monoMs();
    this.entryMs += nowMs - beganMs;
    if (replica.machine.isPaused) return;
    this.entry = this.batch = null;
    if (batch !== null) {
      host.metrics.proposeLatency.observe((nowMs - proposals.take(index)) / 1000);
      host.metrics.readsInLog.inc(batch.reads);
      replica.admission.release(batch);
    }
    if (entry.kind === EntryKind.configuration) membership.apply(entry);
    this.appliedIndex = index;
    replica.admission.onApplied(index);
    if (replica.halt === null) {
      checkpoints.onApplied(entry.data.length, this.entryMs);
      host.observer?.onApply(host.nodeId, replica.group, replica.id, entry, this.stateHash, replica.machine);
      this.callWaiting();
    }
    BUFFERS.give(entry.data);
  }

  /** Delivers the result of the command at `position` in the entry that is being applied. */
  onResult(position: number, bytes: Uint8Array, start: number, end: number): void {
    this.deps.proposals.reply(position, bytes, start, end);
  }
}

/** The maximum size of `Membership.otherHomes`. That map usually contains only the leader that created this replica. */
const OTHER_HOMES_MAX = 16;

/**
 * A replica's view of its group's membership. Maps members to nodes and activates committed configurations.
 *
 * A committed configuration is also written to the log store as a separate record, and takes effect only after that
 * record is durable (docs/design/raft.md#membership-changes). No later entry is applied until then, so each membership
 * change costs one fsync.
 */
export class Membership {
  private savingIndex: LogIndex = 0;
  private savedIndex: LogIndex = 0;
  /** The previous configuration. Messages to and from its members may still be in flight. */
  private previous: Configuration | null = null;
  /**
   * For each replica that is in neither the active nor the previous configuration, the node that its messages came
   * from.
   */
  private readonly otherHomes = new Map<ReplicaId, NodeId>();

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    /** Called when a new configuration takes effect. */
    private readonly onChange: () => void,
  ) {}

  /** Returns the node that hosts a replica, or 0 if it is unknown. */
  homeOf(id: ReplicaId): NodeId {
    const home = homeOf(this.replica.configuration, id);
    if (home !== 0) return home;
    const previousHome = this.previous === null ? 0 : homeOf(this.previous, id);
    return previousHome !== 0 ? previousHome : (this.otherHomes.get(id) ?? 0);
  }

  /** Remembers the node of a previously unknown replica that sent a message. */
  noteHome(id: ReplicaId, node: NodeId): void {
    if (this.otherHomes.size >= OTHER_HOMES_MAX && !this.otherHomes.has(id)) this.otherHomes.clear();
    this.otherHomes.set(id, node);
  }

  /**
   * Whether a committed configuration's record is durable, so that the entry can be applied. If the record isn't
   * durable, this method starts writing the record and wakes the replica when the write completes.
   */
  isDurable(entry: Entry): boolean {
    if (entry.index === this.savedIndex) return true;
    if (entry.index === this.savingIndex) return false;
    const { replica, host } = this;
    const target = replica.raft.targetOf(entry);
    if (target === null) return true;
    this.savingIndex = entry.index;
    host.store.saveConfiguration(replica.group, entry.index, target);
    host.whenDurable(() => {
      this.savedIndex = entry.index;
      replica.markDirty();
    });
    return false;
  }

  apply(entry: Entry): void {
    const { raft } = this.replica;
    const target = raft.targetOf(entry);
    if (target === null) return;
    this.previous = raft.configuration;
    raft.applyConfiguration(target);
    this.otherHomes.clear();
    this.onChange();
  }
}
