/**
 * The checkpoints and the log of a shard's replica with `--storage memory` (docs/design/storage.md#in-memory-storage).
 *
 * Such a replica never restarts, so it has no checkpoint to recover from, and drops entries soon after it has applied
 * them. It writes a checkpoint only for a follower or a request, and deletes it afterward. It keeps older entries only
 * for a follower or a backup, and only while they fit into `roomBytes`. If a snapshot transfer has to restart because
 * they don't, the leader halves the rate of writes for the next one, which would otherwise end in the same way.
 *
 * If its state machine throws after entries were dropped, the replica can't reload its state. It becomes suspect, and
 * its group replaces it. If that happens to all of a shard's replicas, the shard is lost until the nodes restart.
 */
import type { LogIndex, MonoMs } from '../../../foundation/base/index.js';
import type { CheckpointPace, CheckpointPointer } from '../../storage/index.js';
import { ReplicaCheckpoints, type CheckpointLimits } from './replica-checkpoints.js';

/**
 * The checkpoint and the retained log together take at most this multiple of the shard's budget. `BY_STORAGE` in
 * foundation/settings/memory.ts relies on it.
 */
const RETAINED_RATIO = 1.5;
/** A follower may have this multiple of the budget in committed entries that it hasn't applied. */
const UNAPPLIED_RATIO = 1 / 16;
/** What an entry takes in the log besides its data. */
const ENTRY_OVERHEAD_BYTES = 32;
/** Writes wait at most this long for their turn, so that they don't time out. */
const PAUSE_MS_MAX = 1000;

export class InMemoryCheckpoints extends ReplicaCheckpoints {
  override readonly canRecover = false;
  /** Set by the base class's constructor, through `setLimits`. */
  declare private recentBytes: number;
  /** The entries after `olderMark` are the recent ones. A mark is set after half of `recentBytes`. */
  private olderMark: LogIndex = 0;
  private newerMark: LogIndex = 0;
  private bytesSinceMark = 0;
  /** The limit on writes while a restarted transfer runs, and when they may continue. */
  private writeBytesPerMs = Infinity;
  private nextWriteMs: MonoMs = 0;

  override setLimits(limits: CheckpointLimits): void {
    super.setLimits(limits);
    this.recentBytes = limits.inMemoryLogBytes ?? 0;
  }

  override onApplied(entryBytes: number): void {
    this.bytesSinceMark += entryBytes + ENTRY_OVERHEAD_BYTES;
  }

  override maybeStart(): void {
    if (2 * this.bytesSinceMark < this.recentBytes) return;
    const { appliedIndex } = this.replica;
    // After one large entry, the recent ones would take far more than `recentBytes`.
    this.olderMark = this.bytesSinceMark > this.recentBytes ? appliedIndex : this.newerMark;
    this.newerMark = appliedIndex;
    this.bytesSinceMark = 0;
    this.truncate();
  }

  /** Nothing is due by age, but an idle replica may still hold what a follower or a backup needed. */
  override startIfOlder(): void {
    this.truncate();
  }

  override measureShrinkage(): number {
    return 0;
  }

  /** The log grows while the checkpoint is written, so it never pauses. */
  protected override get pace(): CheckpointPace {
    return 'full';
  }

  /** On a disk, these entries would wait for free. Without this, a slow follower's log would grow without limit. */
  override get refusesEntries(): boolean {
    const { group, raft, appliedIndex, halt } = this.replica;
    if (raft.commit <= appliedIndex + 1 || halt !== null) return false;
    const { store } = this.host;
    const bytes = store.logBytes(group, appliedIndex) - store.logBytes(group, raft.commit);
    return bytes > this.recentBytes + UNAPPLIED_RATIO * this.budgetBytes;
  }

  override get holdsBackWrites(): boolean {
    return this.streams.isRetrying && this.host.clock.monoMs() < this.nextWriteMs;
  }

  override onProposed(bytes: number): void {
    if (!this.streams.isRetrying) return;
    const pauseMs = Math.min(PAUSE_MS_MAX, bytes / this.writeBytesPerMs);
    this.nextWriteMs = this.host.clock.monoMs() + pauseMs;
  }

  protected override onWritten(pointer: CheckpointPointer, bytes: number): void {
    super.onWritten(pointer, bytes);
    // A request has opened the file by now, if it needs it. The request may be for a follower that must not get the
    // log (cluster/replicas/halted-replicas.ts), so the recent entries go too.
    this.olderMark = Math.max(this.olderMark, pointer.index);
    this.truncate();
  }

  override truncate(): void {
    const { followers } = this.replica.raft.status();
    const lagging = followers.filter(({ suspect }) => !suspect).map(({ match }) => match);
    this.dropUpTo(this.olderMark, lagging);
  }

  override dropUnused(): void {
    this.dropUpTo(this.replica.appliedIndex, []);
  }

  /** Drops the checkpoint and the entries up to `limit`, except for what is needed and fits. */
  private dropUpTo(limit: LogIndex, lagging: readonly LogIndex[]): void {
    const { replica, host, streams } = this;
    if (this.stopped || replica.isInstalling) return;
    const { group, raft } = replica;
    const truncatedIndex = raft.status().firstIndex - 1;
    // A snapshot that the core has accepted has replaced its log, but not yet the state.
    if (truncatedIndex > replica.appliedIndex) return;
    const fits = (after: LogIndex): boolean =>
      after >= truncatedIndex && host.store.logBytes(group, after) <= this.roomBytes;

    const streamed = streams.oldestNeeded((after) => {
      if (fits(after)) return true;
      const tookMs = Math.max(1, host.clock.monoMs() - this.newestAtMs);
      if (after >= truncatedIndex) this.writeBytesPerMs = host.store.logBytes(group, after) / tookMs / 2;
      return false;
    });
    const [newest] = this.pointers;
    const isNeeded =
      newest !== undefined && (this.requests.any || (streams.needsCheckpoint && fits(newest.index)));
    this.discardCheckpoints(isNeeded ? 1 : 0);

    const wanted = [...lagging, Math.max(this.keptAfter, truncatedIndex)];
    const index = Math.min(
      limit,
      streamed,
      this.viewIndex ?? Infinity,
      this.pointers[0]?.index ?? Infinity,
      ...wanted.filter((after) => after < limit && fits(after)),
    );
    if (index <= truncatedIndex) return;
    host.store.discardPrefix(group, index, raft.termAt(index));
    raft.onCompacted(index);
    replica.markDirty();
  }

  /** Keeps the `keptCount` newest checkpoints. */
  private discardCheckpoints(keptCount: number): void {
    const { group, appliedIndex } = this.replica;
    // The core never installs a snapshot of entries that are already applied.
    const outdated = this.received.filter(({ pointer }) => pointer.index <= appliedIndex);
    this.received = this.received.filter((each) => !outdated.includes(each));
    for (const { file } of [...this.pointers.slice(keptCount), ...outdated.map(({ pointer }) => pointer)]) {
      this.host.store.forgetCheckpoint(group, file);
      this.host.checkpoints.discard(group, file);
    }
    this.pointers = this.pointers.slice(0, keptCount);
  }

  private get budgetBytes(): number {
    const { charge, chargeMax } = this.replica.size;
    return Math.max(charge, chargeMax);
  }

  /** How large the log may grow for followers and backups. */
  private get roomBytes(): number {
    const heldBytes = this.pointers.length === 0 ? 0 : this.due.checkpointBytes;
    const writtenBytes = this.viewIndex === null ? 0 : this.replica.size.charge;
    const freeBytes = Math.max(0, RETAINED_RATIO * this.budgetBytes - heldBytes - writtenBytes);
    return this.recentBytes + Math.min(this.streams.logBytesMax, freeBytes);
  }
}
