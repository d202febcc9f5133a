/**
 * Applies committed entries to the state machine of a replica, and sends the results to the clients. Between
 * entries it answers reads whose read index is applied. An entry with large values takes effect at once, and the machine
 * copies them in pieces, over as many turns as that takes, before the next entry is applied.
 *
 * An entry with long requests pauses, so that heartbeats and other shards continue. It counts as applied only at its end,
 * and nothing reads the state until then. A long read pauses too, and no entry is applied meanwhile.
 *
 * Invariants: entries are applied in index order without gaps; the reply to a write leaves only after the
 * write was applied here; a batch is applied only after the reads that were sent earlier on the same
 * connections were answered.
 */
import { assert, type LogIndex, type MonoMs, type NodeId, type ReplicaId } from '../base/index.js';
import type { EntryResults } from '../ports/index.js';
import { EntryKind, homeOf, SMALL_ENTRIES_BYTES_MAX, type Configuration, type Entry } from '../raft/index.js';
import type { ChangeSubscriptions } from './change-subscriptions.js';
import type { HostServices } from './host-services.js';
import { MachineFailure } from './machine.js';
import type { ReadExecutor } from './reads.js';
import type { ReplicaContext } from './replica-context.js';
import type { ReplicaCheckpoints } from './snapshots/replica-checkpoints.js';
import type { WriteAdmission } from './writes/write-admission.js';
import { isReadAt, type WriteBatch } from './writes/write-batch.js';
import type { Proposals } from './writes/write-queue.js';

export interface EntryApplierDeps {
  readonly proposals: Proposals;
  readonly reads: ReadExecutor;
  readonly admission: WriteAdmission;
  readonly membership: Membership;
  readonly checkpoints: ReplicaCheckpoints;
  readonly feed: ChangeSubscriptions;
}

/** Slices of long requests in one turn, whatever the clock says. */
const SLICES_PER_TURN_MAX = 8;

export class EntryApplier implements EntryResults {
  private queue: Entry[] = [];
  /** The next entry of `queue` to be applied. */
  private head = 0;
  /** The entry that is being applied, or is paused. */
  private entry: Entry | null = null;
  /** Its batch; null when another replica proposed it. */
  private batch: WriteBatch | null = null;
  /** The time that it has taken, without its pauses. */
  private entryMs = 0;
  /** To be called when the paused entry is finished. */
  private waiting: (() => void)[] = [];
  /** The newest batch of reads that waited for the last long entry; 0 once those have had their turn. */
  private overdueReads = 0;
  private stopped = false;
  private readonly wake = (): void => {
    if (!this.stopped) this.replica.markDirty();
  };

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly deps: EntryApplierDeps,
    public appliedIndex: LogIndex,
  ) {}

  /** Whether an entry waits, or the last one is not finished. */
  get hasEntries(): boolean {
    return this.head < this.queue.length || this.replica.machine.isApplying === true;
  }

  get isNextLarge(): boolean {
    return (this.queue[this.head]?.data.length ?? 0) > SMALL_ENTRIES_BYTES_MAX;
  }

  add(entries: readonly Entry[]): void {
    for (const entry of entries) this.queue.push(entry);
    if (entries.length > 0) this.host.stages?.onCommitted(this.replica);
  }

  /** A snapshot up to this index has replaced the state. */
  reset(index: LogIndex): void {
    this.queue = [];
    this.head = 0;
    this.appliedIndex = index;
    this.entry = this.batch = null;
    this.callWaiting();
  }

  stop(): void {
    this.stopped = true;
    this.host.largeRequestSlot.release(this.replica.machine);
    this.callWaiting();
  }

  /** See `ReplicaContext.betweenEntries`. */
  betweenEntries(run: () => void): void {
    if (this.replica.machine.isPaused === true && !this.stopped) this.waiting.push(run);
    else run();
  }

  private callWaiting(): void {
    if (this.waiting.length > 0) for (const run of this.waiting.splice(0)) run();
  }

  /**
   * Applies entries and answers reads until `untilMonoMs`, at least one of each. Returns true when the next
   * turn should continue. Throws `MachineFailure` if the state machine throws: the entry was not applied then,
   * and no later one must be.
   */
  run(untilMonoMs: MonoMs): boolean {
    const { replica } = this;
    const { clock } = this.host;
    const { proposals, reads, membership, checkpoints, feed } = this.deps;
    if (!this.hasEntries && !reads.canRun) return false;
    const { machine } = replica;
    const appliedBefore = this.appliedIndex;
    let stepCount = 0;
    let hasYielded = false;
    /**
     * The next entry changes the configuration, and its record is not durable yet. The replica is woken when it
     * is durable. The same holds while the disk of the shard's cold tier is behind.
     */
    let waitsForDisk =
      this.hasEntries &&
      this.entry === null &&
      machine.memory?.coldTier?.deps.store.mustWait(this.wake) === true;
    for (let slices = 0; this.hasEntries && !replica.isInstalling && !waitsForDisk && !reads.isPaused;) {
      const wasPaused = this.entry !== null;
      if (wasPaused) {
        if (++slices > SLICES_PER_TURN_MAX || !this.host.largeRequestSlot.mayContinue(machine)) break;
        this.continueEntry();
      } else if (machine.isApplying === true) {
        this.continueApply();
      } else if (this.mustYieldToReads()) {
        hasYielded = true;
        break;
      } else {
        const entry = this.queue[this.head] as Entry;
        const batch = proposals.peek(entry.index, entry.term);
        if (batch !== null && !this.answerReadsBefore(entry, batch.readBarrier, untilMonoMs)) break;
        waitsForDisk = entry.kind === EntryKind.configuration && !membership.isDurable(entry);
        if (waitsForDisk) break;
        this.head++;
        this.apply(entry, batch);
      }
      if (this.stopped) return false;
      stepCount++;
      const hasEndedLongEntry = wasPaused && this.entry === null;
      if (hasEndedLongEntry) this.overdueReads = reads.barrier;
      if (clock.monoMs() >= untilMonoMs || hasEndedLongEntry) break;
    }
    if (this.head === this.queue.length && this.head > 0) {
      this.queue = [];
      this.head = 0;
    }
    if (stepCount > 0 && this.appliedIndex > appliedBefore) replica.raft.onApplied(this.appliedIndex);
    if (this.entry !== null) return !replica.isInstalling;
    if (stepCount > 0) {
      if (machine.isApplying !== true) checkpoints.maybeStart();
      feed.afterSlice();
    }
    // At least one batch of reads, also when applying took all of the time: many writes would else keep reads
    // waiting for ever. After a long read it is the entries' turn.
    const wasReadPaused = reads.isPaused;
    while (reads.run(untilMonoMs) && !wasReadPaused && clock.monoMs() < untilMonoMs) {
      /* each call runs one batch */
    }
    if (reads.isPaused) this.overdueReads = 0;
    const isTimeOver = clock.monoMs() >= untilMonoMs;
    const canApplyMore =
      this.hasEntries && !waitsForDisk && (stepCount > 0 || isTimeOver || wasReadPaused || hasYielded);
    return canApplyMore || reads.canRun;
  }

  /** Reads that waited for a long entry run before the next entry, since that one may keep them waiting again. */
  private mustYieldToReads(): boolean {
    if (this.overdueReads !== 0 && !this.deps.reads.canRunUpTo(this.overdueReads)) this.overdueReads = 0;
    return this.overdueReads !== 0;
  }

  /**
   * Answers the reads that the entry must not overtake. Returns false when some are left: the time is over, or
   * they wait for their read index, which wakes the replica.
   */
  private answerReadsBefore(entry: Entry, readBarrier: number, untilMonoMs: MonoMs): boolean {
    const { reads } = this.deps;
    while (reads.hasUnanswered(readBarrier)) {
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
      assert(false, `group ${replica.group}: entry ${index} after ${this.appliedIndex}`);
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
      this.deps.feed.pass(index, term);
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
      this.replica.machine.continueApply?.();
    } catch (error) {
      throw this.failure(error);
    }
  }

  /** The state machine threw in the running entry, or in the last one. Answers the commands that still wait. */
  private failure(cause: unknown): MachineFailure {
    if (this.host.isExiting === true) throw cause;
    const { replica, batch } = this;
    const index = this.entry?.index ?? this.appliedIndex;
    const term = this.entry?.term ?? replica.raft.termAt(index);
    const position = replica.machine.runningPosition ?? -1;
    if (batch !== null) this.deps.proposals.fail(position);
    // A read in the log runs only where its client waits, so a replay gets past it.
    const isRead = batch !== null && position >= 0 && isReadAt(batch, position);
    return new MachineFailure(cause, isRead ? null : { index, term, position });
  }

  private afterSlice(entry: Entry, beganMs: MonoMs): void {
    const { replica, host, batch } = this;
    const { proposals, admission, membership, checkpoints } = this.deps;
    const { index } = entry;
    const nowMs = host.clock.monoMs();
    this.entryMs += nowMs - beganMs;
    if (replica.machine.isPaused === true) return;
    this.entry = this.batch = null;
    if (batch !== null) {
      host.metrics.proposeLatency.observe((nowMs - proposals.take(index)) / 1000);
      host.metrics.readsInLog.inc(batch.reads);
      admission.release(batch);
    }
    if (entry.kind === EntryKind.configuration) membership.apply(entry);
    this.appliedIndex = index;
    admission.onApplied(index);
    if (replica.halt !== null) return;
    checkpoints.onApplied(entry.data.length, this.entryMs);
    const { machine } = replica;
    host.observer?.onApply(host.nodeId, replica.group, replica.id, entry, () => machine.stateHash(), machine);
    this.callWaiting();
  }

  /** The result of the n-th command of the entry that is being applied. */
  onResult(position: number, bytes: Uint8Array, start: number, end: number): void {
    this.deps.proposals.answer(position, bytes, start, end);
  }
}

/** Bounds `otherHomes`. It rarely holds more than the leader that created this replica. */
const OTHER_HOMES_MAX = 16;

/**
 * The members of a group as one replica knows them: on which node each lives, and how a committed
 * configuration takes effect.
 *
 * A configuration is in force only after its record is durable (docs/decisions/0005-membership.md). Until
 * then no later entry is applied; that costs one fsync for each change of the members.
 */
export class Membership {
  private savingIndex: LogIndex = 0;
  private savedIndex: LogIndex = 0;
  /** The configuration before the one in force: messages from and to its members may still be on their way. */
  private previous: Configuration | null = null;
  /** Nodes of replicas that are in neither configuration, learned from their messages. */
  private readonly otherHomes = new Map<ReplicaId, NodeId>();

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    /** Another configuration is in force. */
    private readonly onChange: () => void,
  ) {}

  /** The node on which a replica of the group lives; 0 when it is not known. */
  homeOf(id: ReplicaId): NodeId {
    const home = homeOf(this.replica.configuration, id);
    if (home !== 0) return home;
    const previousHome = this.previous === null ? 0 : homeOf(this.previous, id);
    return previousHome !== 0 ? previousHome : (this.otherHomes.get(id) ?? 0);
  }

  /** A message came from a replica whose home was not known. */
  noteHome(id: ReplicaId, node: NodeId): void {
    if (this.otherHomes.size >= OTHER_HOMES_MAX && !this.otherHomes.has(id)) this.otherHomes.clear();
    this.otherHomes.set(id, node);
  }

  /**
   * Whether a committed configuration may be applied. If not, its record is being written, and the replica is
   * woken after that.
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
