/**
 * Writes, loads and deletes a replica's checkpoints, and truncates the log that they cover. snapshot-sender.ts sends
 * checkpoints to followers as Raft snapshots.
 *
 * A checkpoint is written when enough has been applied since the previous one (`CheckpointDue`), on request, and when
 * the previous one is old. The two newest checkpoints are kept. The log is truncated up to the older of the two.
 * However, the entries after a snapshot are kept while that snapshot is being streamed, and while its receiver is
 * catching up. A shard with `--storage memory` keeps less (in-memory-checkpoints.ts).
 */
import {
  assert,
  unknownVersionIn,
  type GroupId,
  type LogIndex,
  type MonoMs,
  type ReplicaId,
} from '../../../foundation/base/index.js';
import type { Logger, SnapshotLoader } from '../../../foundation/ports/index.js';
import type { SnapshotMeta } from '../../raft/index.js';
import type { CheckpointMeta, CheckpointPace, CheckpointPointer } from '../../storage/index.js';
import { CatchUpPacer } from '../catch-up-pacer.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';
import { SnapshotStreams, type CheckpointSource } from './snapshot-sender.js';

export interface CheckpointLimits {
  readonly bytes: number;
  readonly entries: number;
  /** How many bytes of log to retain from before the older checkpoint, for slow snapshot receivers and for backups. */
  readonly logBytesMax: number;
  /** Set for a shard with `--storage memory`: how much log it keeps when no follower or backup needs more. */
  readonly inMemoryLogBytes?: number;
}

/**
 * How many received snapshots to remember until one is installed. Remembering only the latest isn't enough, because the
 * Raft core may reject that snapshot and install an earlier one.
 */
const RECEIVED_MAX = 4;

/**
 * During a slot migration, the state counts as this many times its size (see `LARGE_STATE_BYTES`). A checkpoint would
 * compete with the copy, and would write keys that are about to be dropped and keep them in memory.
 */
const MIGRATING_WEIGHT = 4;
/** A shard can't tell whether another slice follows, so it assumes one for this long. */
const BETWEEN_SLICES_MS = 2000;

export class ReplicaCheckpoints implements CheckpointSource {
  /** Whether the checkpoints and the log always suffice to rebuild the state. */
  readonly canRecover: boolean = true;
  readonly streams: SnapshotStreams;
  /** The replica's checkpoints, newest first. There are at most two. */
  pointers: readonly CheckpointPointer[] = [];
  /** The largest charge since the newest checkpoint began. A restart would pass through it. */
  replayedCharge = 0;
  private limits!: DueLimits;
  private readonly pacer: CatchUpPacer;
  protected readonly due = new CheckpointDue();
  protected readonly requests = new CheckpointRequests();
  /** When the newest checkpoint was started, or when the replica started if it hasn't written one since. */
  protected newestAtMs: MonoMs;
  /** Log bytes between the older checkpoint and the newest. */
  private bytesBetween = 0;
  /** The largest size of the state from the older checkpoint to the newest, and since then. See `measureShrinkage`. */
  private peakBytesBetween = 0;
  private peakBytesSince = 0;
  private writing = false;
  /** The index of the checkpoint in progress, once it has left the queue and has its view of the state. */
  protected viewIndex: LogIndex | null = null;
  /** Whether the checkpoint in progress is routine: nothing is waiting for it, and it may be throttled. */
  private isRoutine = false;
  private migratingUntilMs = -Infinity;
  protected stopped = false;
  /** A backup still has to read the entries after this index. */
  protected keptAfter = Infinity;
  /** Fully received snapshot files, for `loadReceived`. */
  protected received: { readonly meta: CheckpointMeta; readonly pointer: CheckpointPointer }[] = [];
  written = 0;

  constructor(
    protected readonly replica: ReplicaContext,
    protected readonly host: HostServices,
    private readonly logger: Logger,
    limits: CheckpointLimits,
  ) {
    this.streams = new SnapshotStreams(replica, host, logger, this, limits.logBytesMax);
    this.pacer = new CatchUpPacer(host);
    this.setLimits(limits);
    this.newestAtMs = host.clock.monoMs();
  }

  setLimits({ bytes, entries, logBytesMax }: CheckpointLimits): void {
    this.limits = { bytes, entries: staggered(entries, this.replica.group, this.replica.id) };
    this.streams.logBytesMax = logBytesMax;
  }

  /**
   * Restores the checkpoints that recovery found, newest first. `bytes` is the size of the newest checkpoint. The log
   * entries after it haven't been applied yet.
   */
  restore(pointers: readonly CheckpointPointer[], bytes: number): void {
    this.pointers = [...pointers];
    this.due.clear(bytes);
    this.replayedCharge = this.charge;
    const newest = pointers[0];
    const { store } = this.host;
    if (newest !== undefined)
      this.bytesBetween =
        store.logBytes(this.replica.group) - store.logBytes(this.replica.group, newest.index);
    // The state's earlier sizes are unknown, but a state is rarely smaller than its checkpoint, or than half of a long log.
    this.peakBytesSince = Math.max(bytes, store.logBytes(this.replica.group) / 2 - this.limits.bytes);
    // Remove files left over from earlier runs.
    this.prune();
  }

  onApplied(entryBytes: number, tookMs: number): void {
    this.due.onApplied(entryBytes, tookMs);
    // A full shard often exceeds its budget briefly, which must not cause a checkpoint each time.
    this.replayedCharge = Math.max(this.replayedCharge, Math.min(this.charge, this.replica.size.chargeMax));
  }

  private get charge(): number {
    return this.replica.size.charge;
  }

  maybeStart(): void {
    const { due, limits } = this;
    const { size } = this.replica;
    // Most calls end here, without measuring the state.
    if (!due.isDue(limits) || this.host.postponesCheckpoints) return;
    const nowMs = this.host.clock.monoMs();
    if (size.isMigrating || size.isDroppingMigrated) this.migratingUntilMs = nowMs + BETWEEN_SLICES_MS;
    const isMigrating = nowMs < this.migratingUntilMs;
    const bytes = size.bytes * (isMigrating ? MIGRATING_WEIGHT : 1);
    if (due.isDue(limits, bytes) && due.isWorthWriting(size.coldBytes))
      this.start(isMigrating || !due.isLogLong(limits, bytes));
  }

  /** Writes a checkpoint if the newest is older than `ageMs` and entries were applied since. */
  startIfOlder(ageMs: number, nowMs: MonoMs): void {
    if (this.due.hasNewEntries && nowMs - this.newestAtMs >= ageMs) this.start(true);
  }

  /**
   * Returns how much smaller the state is than at its peak since the older checkpoint, if it has shrunk to less than
   * half, and otherwise 0. Two new checkpoints would free about that much disk space. Call it regularly.
   */
  measureShrinkage(): number {
    const bytes = this.notePeak();
    const peakBytes = Math.max(this.peakBytesBetween, this.peakBytesSince);
    return peakBytes > 2 * bytes ? peakBytes - bytes : 0;
  }

  /** Returns the state's size, including its items' overhead, which a checkpoint has too. */
  private notePeak(): number {
    const bytes = this.charge + this.replica.size.coldBytes;
    this.peakBytesSince = Math.max(this.peakBytesSince, bytes);
    return bytes;
  }

  /** Whether a checkpoint would have a new index. */
  get hasNewEntries(): boolean {
    return this.wouldBeNewest(this.replica.appliedIndex);
  }

  /** How much time a checkpoint would save on the next restart, divided by the time needed to write it. */
  get gain(): number {
    return this.due.gain(this.stateBytes);
  }

  /** The estimated time to write a checkpoint. */
  get costMs(): number {
    return writeMs(this.stateBytes);
  }

  private get stateBytes(): number {
    const { bytes, coldBytes } = this.replica.size;
    return bytes + coldBytes;
  }

  /**
   * Requests a checkpoint that includes everything applied so far. `reply` is called exactly once, possibly before
   * `request` returns.
   */
  request(reply: (outcome: CheckpointOutcome) => void): void {
    const { suspect, halt, appliedIndex } = this.replica;
    const newest = this.pointers[0];
    if (this.stopped) reply({ kind: 'rejected', reason: 'the replica has stopped' });
    else if (halt !== null) reply({ kind: 'rejected', reason: `the replica halted at entry ${halt.index}` });
    else if (suspect !== null) reply({ kind: 'rejected', reason: `the replica is suspect: ${suspect}` });
    else if (newest !== undefined && !this.wouldBeNewest(appliedIndex))
      reply({ kind: 'done', isNew: false, pointer: newest, bytes: this.due.checkpointBytes });
    else if (appliedIndex === 0) reply({ kind: 'empty' });
    else {
      this.requests.add(appliedIndex, reply);
      this.start();
    }
  }

  /**
   * Writes a checkpoint of the applied state, unless one is already in progress. A replica never writes a checkpoint if
   * it is suspect (it may have lost or corrupted data) or has halted (stopped applying entries). Its state may be
   * wrong, and the next startup would trust the file. `isRoutine` means that the checkpoint isn't urgent. Writing is
   * then throttled, unless something starts waiting for the checkpoint.
   */
  start(isRoutine = false): void {
    this.isRoutine = isRoutine && (this.isRoutine || !this.writing);
    if (this.writing || this.stopped || this.replica.suspect !== null || this.replica.halt !== null) return;
    this.writing = true;
    this.host.queueCheckpoint((done) => {
      const finished = (): void => {
        this.writing = false;
        done();
      };
      this.replica.betweenEntries(() => this.write(finished));
    });
  }

  protected onWritten(pointer: CheckpointPointer, bytes: number): void {
    this.requests.onCheckpoint(pointer, bytes);
    // Serve the requests that arrived while this checkpoint was being written.
    if (this.requests.any) this.start();
  }

  private write(finished: () => void): void {
    const replica = this.replica;
    if (this.stopped || replica.isInstalling || !this.wouldBeNewest(replica.appliedIndex)) {
      this.onNothingToWrite();
      finished();
      return;
    }
    const index = replica.appliedIndex;
    const meta: CheckpointMeta = {
      group: replica.group,
      index,
      term: replica.raft.termAt(index),
      configuration: replica.configuration,
      stateHash: replica.machine.stateHash(),
    };
    if (meta.term === 0) {
      // A snapshot has replaced the log and is about to be installed. It will become the newest checkpoint.
      this.onNothingToWrite();
      finished();
      return;
    }
    this.due.begin();
    const stateBytes = this.notePeak();
    const peakBytes = this.peakBytesSince;
    this.peakBytesBetween = Math.max(this.peakBytesBetween, peakBytes);
    this.peakBytesSince = stateBytes;
    this.replayedCharge = this.charge;
    this.newestAtMs = this.host.clock.monoMs();
    this.viewIndex = index;
    const written = (error: Error | null, pointer: CheckpointPointer | null, bytes: number): void => {
      this.viewIndex = null;
      finished();
      if (this.stopped) return;
      if (error !== null || pointer === null) {
        this.host.fatal('disk', `failed to write a checkpoint for group ${replica.group}`, error);
        return;
      }
      // A newer snapshot may have been installed in the meantime. In that case this file is pruned later.
      if (!this.wouldBeNewest(pointer.index)) return this.requests.any ? this.start() : undefined;
      this.bytesBetween = this.due.end(bytes);
      this.peakBytesBetween = peakBytes;
      this.written++;
      this.host.store.saveCheckpoint(replica.group, pointer);
      this.pointers = [pointer, ...this.pointers.filter((p) => p.index < pointer.index)].slice(0, 2);
      this.truncate();
      this.prune();
      replica.markDirty();
      this.streams.onCheckpoint(pointer);
      this.host.whenDurable(() => this.onWritten(pointer, bytes));
    };
    this.host.checkpoints.write(meta, replica.machine.snapshot(), written, () => this.pace);
  }

  /**
   * How fast to write the checkpoint. While another node restarts, this node carries part of that node's load, so only
   * urgent checkpoints continue.
   */
  protected get pace(): CheckpointPace {
    const { host } = this;
    if (host.hasWaitingCheckpoints || this.stopped || this.requests.any || this.streams.isWantedByVoter)
      return 'full';
    if (host.isNodeRestarting) return 'paused';
    return this.isRoutine ? 'throttled' : 'full';
  }

  /** Called if the newest checkpoint already covers all applied entries, or if a snapshot is being installed. */
  private onNothingToWrite(): void {
    const newest = this.pointers[0];
    if (newest !== undefined) this.requests.onCheckpoint(newest, this.due.checkpointBytes);
    this.requests.rejectAll('the replica is installing a snapshot; try again later');
  }

  /**
   * Whether a checkpoint at this index would be newer than all existing checkpoints, or would replace the newest
   * checkpoint because that file is unreadable.
   */
  private wouldBeNewest(index: LogIndex): boolean {
    const newest = this.pointers[0];
    if (newest === undefined) return index > 0;
    return index > newest.index || (index === newest.index && this.streams.isBad(newest));
  }

  /** Truncates the log up to the older checkpoint, unless a snapshot stream or a backup still needs those entries. */
  truncate(): void {
    const older = this.pointers[1];
    if (older === undefined || this.stopped) return;
    const { replica, host } = this;
    if (replica.raft.status().firstIndex > older.index) return;
    // Entries before the older checkpoint are kept only for streams and backups.
    const bytesForStreams = host.store.logBytes(replica.group) - this.bytesBetween - this.due.bytes;
    if (this.streams.holdsLog(older.index, bytesForStreams)) return;
    const isKept = this.keptAfter < older.index && bytesForStreams <= this.streams.logBytesMax;
    const index = isKept ? this.keptAfter : older.index;
    if (index < replica.raft.status().firstIndex) return;
    host.store.truncatePrefix(replica.group, index, isKept ? replica.raft.termAt(index) : older.term);
    replica.raft.onCompacted(index);
  }

  /**
   * Gets rid of a corrupt log entry by truncating the log up to the newest checkpoint. A follower that needs the entry
   * then gets a snapshot. Returns false if no checkpoint covers the entry.
   */
  discardCorruptEntry(index: LogIndex): boolean {
    const [newest, older] = this.pointers;
    if (newest === undefined || index > newest.index) return false;
    const { replica, host } = this;
    if (index < replica.raft.status().firstIndex) return true;
    // The older checkpoint is useless without the entries after it.
    if (older !== undefined) host.store.dropCheckpoint(replica.group, older.file);
    this.pointers = [newest];
    this.bytesBetween = 0;
    host.store.truncatePrefix(replica.group, newest.index, newest.term);
    replica.raft.onCompacted(newest.index);
    return true;
  }

  /** Retains the entries after this index for a backup, up to `logBytesMax`. Pass Infinity to release them. */
  keepLogAfter(index: LogIndex): void {
    const isReleased = index > this.keptAfter;
    this.keptAfter = index;
    if (!isReleased || this.replica.isInstalling) return;
    this.truncate();
    this.replica.markDirty();
  }

  /** Drops the entries and files that snapshot streams or backups still needed at the last checkpoint. */
  dropUnused(): void {
    if (this.replica.isInstalling) return;
    this.truncate();
    this.prune();
  }

  /** Deletes all other checkpoint files once the new pointers are durable. Until then, recovery needs the old files. */
  private prune(): void {
    const { pointers } = this;
    const { group } = this.replica;
    this.host.whenDurable(() => {
      if (this.stopped) return;
      this.host.checkpoints.prune(group, pointers, (error) => {
        if (error !== null)
          this.logger.warn('failed to delete old checkpoints', { group, error: String(error) });
      });
    });
  }

  /**
   * Whether entries must wait for the checkpoint in progress, or for other shards to shrink. A leader holds back writes before
   * the append instead.
   */
  holdsBackEntries(wake: () => void): boolean {
    const { raft, size } = this.replica;
    if (raft.role === 'leader') return false;
    return (this.viewIndex !== null && size.pinsTooMuch) || this.pacer.mustWait(this.charge, wake);
  }

  /** Whether a follower ignores new entries until it has applied more of those that it has. */
  get refusesEntries(): boolean {
    return false;
  }

  /** Whether a leader's writes wait, so that a follower can catch up. The next tick proposes them. */
  get holdsBackWrites(): boolean {
    return false;
  }

  onProposed(_bytes: number): void {
    // A log on a disk has room for the writes during a transfer.
  }

  get isWriting(): boolean {
    return this.writing;
  }

  get isFarBehind(): boolean {
    return this.due.isFarBehind;
  }

  /** Whether no checkpoint is being written or streamed, so that the group may quiesce. */
  get isQuiet(): boolean {
    return !this.streams.isBusy && !this.writing && !this.holdsBackWrites;
  }

  // ---- receiving -----------------------------------------------------------------------------------------------

  /** Registers a received snapshot whose file is on disk and verified. The core decides whether to install it. */
  onReceived(meta: CheckpointMeta, pointer: CheckpointPointer): void {
    // Keep several files. The core may reject this snapshot if it is from a former leader, and install one that arrived
    // earlier, even one with a lower index.
    this.received = [...this.received.slice(1 - RECEIVED_MAX), { meta, pointer }];
  }

  /** Loads the received file into the state machine. */
  loadReceived(snapshot: SnapshotMeta, done: (pointer: CheckpointPointer) => void): void {
    const received = this.received.findLast(
      ({ meta }) => meta.index === snapshot.index && meta.term === snapshot.term,
    );
    assert(
      received !== undefined,
      `group ${this.replica.group}: no received file for snapshot ${snapshot.index}`,
    );
    this.received = [];
    this.replica.machine.discardState();
    const loader = this.replica.machine.loader();
    const onLoaded = (error: Error | null, meta: CheckpointMeta | null, bytes: number): void => {
      if (this.stopped) return;
      const unknown = unknownVersionIn(error);
      if (unknown !== null) {
        this.host.fatal(
          'rejected',
          `cannot load a snapshot for group ${this.replica.group}: ${unknown.message}`,
          unknown,
        );
        return;
      }
      if (error !== null || meta === null) {
        // The file was verified moments ago, so the disk can't be trusted. Nothing was installed, and the next startup
        // recovers from the old state.
        this.host.fatal('disk', `failed to load a received snapshot for group ${this.replica.group}`, error);
        return;
      }
      assert(
        this.replica.machine.stateHash() === received.meta.stateHash,
        `group ${this.replica.group}: the state hash of snapshot ${snapshot.index} differs from the sender's`,
      );
      this.pointers = [received.pointer];
      this.due.clear(bytes);
      this.newestAtMs = this.host.clock.monoMs();
      this.bytesBetween = this.peakBytesBetween = this.peakBytesSince = 0;
      this.requests.onCheckpoint(received.pointer, bytes);
      done(received.pointer);
      this.prune();
    };
    const paced: SnapshotLoader = {
      push: (chunk) => loader.push(chunk),
      finish: () => loader.finish(),
      drop: () => loader.drop(),
      mustWait: (wake) =>
        loader.mustWait?.(wake) === true || this.pacer.mustWait(this.replica.size.loadingCharge, wake),
    };
    this.host.checkpoints.load(this.replica.group, received.pointer, paced, onLoaded, 'gentle');
  }

  stop(): void {
    this.stopped = true;
    this.requests.rejectAll('the replica has stopped');
    this.streams.stop();
  }
}

/** A checkpoint is due once replaying the log after a restart would take longer than this. */
const REPLAY_MS_MAX = 1000;
/**
 * Above this size of the state, the limits on replay time and entries grow in proportion, as the cost of a checkpoint
 * does. With fixed limits, a large shard would write checkpoints all the time.
 */
const LARGE_STATE_BYTES = 64 * 1024 * 1024;

/** A rough cost model for writing a checkpoint: a fixed cost for the file and its fsyncs, plus a cost per byte. */
const WRITE_MS = 15;
const WRITE_BYTES_PER_MS = 20_000;
/**
 * The replay speed for small commands, which are the slowest per byte. `gain` normally expects a replay to take as long
 * as applying the entries did. If they were applied more slowly than this speed, `gain` assumes a delay that won't
 * recur, and uses this speed instead.
 */
const REPLAY_BYTES_PER_MS = 10_000;

/**
 * For a follower that is catching up, one log byte costs as much as this many checkpoint bytes, because the follower
 * must both apply the entries and write them to its own log.
 */
const LOG_BYTE_COST = 4;
/**
 * With fewer log bytes than this after a checkpoint, a follower catches up almost instantly, so a fresh checkpoint
 * isn't worth writing.
 */
const FAR_BYTES_MIN = 4 * 1024 * 1024;
const GOLDEN_RATIO = 1.618034;

/** Estimates how many milliseconds it takes to write a checkpoint of this size. */
function writeMs(stateBytes: number): number {
  return WRITE_MS + stateBytes / WRITE_BYTES_PER_MS;
}

function limitScale(stateBytes: number): number {
  return Math.max(1, stateBytes / LARGE_STATE_BYTES);
}

export interface DueLimits {
  readonly bytes: number;
  readonly entries: number;
}

/**
 * Lowers the entry limit by up to 25%, in steps of 100, by a different amount for each replica. Otherwise, under an
 * even load, all replicas of all shards would write their checkpoints at the same time.
 */
export function staggered(entries: number, group: GroupId, replica: ReplicaId): number {
  // The fractional parts of the multiples of an irrational number are evenly distributed.
  const share = (group * GOLDEN_RATIO + replica * Math.SQRT2) % 1;
  return entries - 100 * Math.floor((share * entries) / 400);
}

/**
 * Tracks what was applied since the last checkpoint and decides when the next one is due. A checkpoint is due if any of
 * these is true:
 * - The log is larger than both the byte limit and the last checkpoint.
 * - The log has more entries than the entry limit.
 * - Replaying the log after a restart would take too long.
 *
 * Only entries applied by this process are counted. Entries from earlier runs are counted when they are replayed.
 */
export class CheckpointDue {
  /** Log bytes since the newest checkpoint. */
  bytes = 0;
  private entries = 0;
  /** The time spent applying entries, including replying to clients. */
  private workMs = 0;
  /** The size of the newest checkpoint file, or 0 if there is none. */
  checkpointBytes = 0;
  private begun = { bytes: 0, entries: 0, workMs: 0 };

  onApplied(bytes: number, tookMs: number): void {
    this.bytes += bytes;
    this.entries++;
    this.workMs += tookMs;
  }

  get hasNewEntries(): boolean {
    return this.entries > 0;
  }

  isDue(limits: DueLimits, stateBytes = 0): boolean {
    return this.entries > limits.entries * limitScale(stateBytes) || this.isLogLong(limits, stateBytes);
  }

  isLogLong(limits: DueLimits, stateBytes = 0): boolean {
    return (
      this.bytes > Math.max(limits.bytes, this.checkpointBytes) ||
      this.workMs > REPLAY_MS_MAX * limitScale(stateBytes)
    );
  }

  /**
   * Whether a checkpoint is worth its cost. A checkpoint must include all of the shard's cold items (those stored on
   * disk). So it is worth writing only once the log is as large as the cold data, or once applying the log has taken as
   * long as writing that data would.
   */
  isWorthWriting(coldBytes: number): boolean {
    return this.bytes >= coldBytes || this.workMs >= coldBytes / WRITE_BYTES_PER_MS;
  }

  /** Returns the time needed to replay the log, divided by the time needed to write a checkpoint. */
  gain(stateBytes: number): number {
    return Math.min(this.workMs, this.bytes / REPLAY_BYTES_PER_MS) / writeMs(stateBytes);
  }

  /** Whether a new follower would catch up faster from a fresh checkpoint than from the latest one plus the log. */
  get isFarBehind(): boolean {
    return this.bytes > FAR_BYTES_MIN && this.bytes * LOG_BYTE_COST > this.checkpointBytes;
  }

  /** Called when a checkpoint of the current state is started. */
  begin(): void {
    const { bytes, entries, workMs } = this;
    this.begun = { bytes, entries, workMs };
  }

  /** Called when the checkpoint is complete. Returns the log bytes between it and the previous checkpoint. */
  end(checkpointBytes: number): number {
    const { begun } = this;
    this.bytes -= begun.bytes;
    this.entries -= begun.entries;
    this.workMs -= begun.workMs;
    this.checkpointBytes = checkpointBytes;
    return begun.bytes;
  }

  /** Resets the counters after a snapshot has replaced the state. */
  clear(checkpointBytes: number): void {
    this.bytes = 0;
    this.entries = 0;
    this.workMs = 0;
    this.checkpointBytes = checkpointBytes;
  }
}

export type CheckpointOutcome =
  /** `isNew` is true if the checkpoint was written for this request. */
  | {
      readonly kind: 'done';
      readonly isNew: boolean;
      readonly pointer: CheckpointPointer;
      readonly bytes: number;
    }
  /** Nothing was ever applied, so there is no checkpoint. */
  | { readonly kind: 'empty' }
  | { readonly kind: 'rejected'; readonly reason: string };

type Reply = (outcome: CheckpointOutcome) => void;

const WAITING_MAX = 64;

/**
 * Pending checkpoint requests. Each waits for a checkpoint that covers everything that was applied when the request
 * arrived. Every request is answered exactly once, whatever happens to the replica. Requests beyond `WAITING_MAX` are
 * rejected.
 */
class CheckpointRequests {
  private waiting: { readonly index: LogIndex; readonly reply: Reply }[] = [];

  get any(): boolean {
    return this.waiting.length > 0;
  }

  add(index: LogIndex, reply: Reply): void {
    if (this.waiting.length < WAITING_MAX) this.waiting.push({ index, reply });
    else reply({ kind: 'rejected', reason: `${WAITING_MAX} requests are already waiting for a checkpoint` });
  }

  /** A checkpoint was written or received. */
  onCheckpoint(pointer: CheckpointPointer, bytes: number): void {
    const served = this.waiting.filter(({ index }) => index <= pointer.index);
    this.waiting = this.waiting.filter(({ index }) => index > pointer.index);
    for (const { reply } of served) reply({ kind: 'done', isNew: true, pointer, bytes });
  }

  rejectAll(reason: string): void {
    const rejected = this.waiting;
    this.waiting = [];
    for (const { reply } of rejected) reply({ kind: 'rejected', reason });
  }
}
