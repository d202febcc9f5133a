/**
 * The checkpoints of one replica: writes, loads and deletes them, and truncates the log behind them.
 * snapshot-sender.ts decides which followers get a checkpoint as a snapshot.
 *
 * A checkpoint is written when enough was applied since the last one (`CheckpointDue`), when it is
 * requested, and when the last one is old. The newest two are kept. The log is truncated to the older one,
 * but not past a snapshot that is being streamed or whose receiver is still catching up.
 */
import {
  assert,
  unknownVersionIn,
  type GroupId,
  type LogIndex,
  type MonoMs,
  type ReplicaId,
} from '../../base/index.js';
import type { Logger } from '../../ports/index.js';
import type { SnapshotMeta } from '../../raft/index.js';
import type { CheckpointMeta, CheckpointPace, CheckpointPointer } from '../../storage/index.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';
import { SnapshotStreams, type CheckpointSource } from './snapshot-sender.js';

export interface CheckpointLimits {
  readonly bytes: number;
  readonly entries: number;
  /** How much of the log is kept for slow receivers of snapshots and for backups, besides the entries behind the older checkpoint. */
  readonly logBytesMax: number;
}

/**
 * How many received snapshots are kept until the core decides. It installs at most one, the last that it was
 * told of.
 */
const RECEIVED_MAX = 4;

export class ReplicaCheckpoints implements CheckpointSource {
  readonly streams: SnapshotStreams;
  /** Newest first; at most two. */
  pointers: readonly CheckpointPointer[] = [];
  private readonly limits: DueLimits;
  private readonly logBytesMax: number;
  private readonly due = new CheckpointDue();
  private readonly requests = new CheckpointRequests();
  /** When the newest checkpoint was begun, or the replica started. */
  private newestAtMs: MonoMs;
  /** Log bytes between the older checkpoint and the newest. */
  private bytesBetween = 0;
  private writing = false;
  /** Nothing waits for the checkpoint that is being written, and the log is still short. */
  private isRoutine = false;
  private stopped = false;
  /** A backup has yet to read the entries after this index. */
  private keptAfter = Infinity;
  /** Complete files of received snapshots, for `loadReceived`. */
  private received: { readonly meta: CheckpointMeta; readonly pointer: CheckpointPointer }[] = [];
  written = 0;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly logger: Logger,
    limits: CheckpointLimits,
  ) {
    this.limits = { bytes: limits.bytes, entries: staggered(limits.entries, replica.group, replica.id) };
    this.logBytesMax = limits.logBytesMax;
    this.streams = new SnapshotStreams(replica, host, logger, this, limits.logBytesMax);
    this.newestAtMs = host.clock.monoMs();
  }

  /**
   * The checkpoints that recovery found, newest first; `bytes` is the size of the newest. The log behind it
   * is not applied yet.
   */
  restore(pointers: readonly CheckpointPointer[], bytes: number): void {
    this.pointers = [...pointers];
    this.due.clear(bytes);
    const newest = pointers[0];
    const { store } = this.host;
    if (newest !== undefined)
      this.bytesBetween =
        store.logBytes(this.replica.group) - store.logBytes(this.replica.group, newest.index);
    // Removes files that earlier processes left.
    this.prune();
  }

  onApplied(entryBytes: number, tookMs: number): void {
    this.due.onApplied(entryBytes, tookMs);
  }

  maybeStart(): void {
    if (this.due.isDue(this.limits) && this.due.isWorth(this.replica.machine.figures?.().coldBytes ?? 0))
      this.start(!this.due.isLogLong(this.limits));
  }

  /** Writes a checkpoint if the newest is older than `ageMs` and entries were applied since. */
  startIfOlder(ageMs: number, nowMs: MonoMs): void {
    if (this.due.hasNews && nowMs - this.newestAtMs >= ageMs) this.start(true);
  }

  /** How much a checkpoint would shorten the next restart, divided by its own cost. */
  get gain(): number {
    return this.due.gain(this.stateBytes);
  }

  /** About how long the node takes to write a checkpoint. */
  get costMs(): number {
    return writeMs(this.stateBytes);
  }

  private get stateBytes(): number {
    const figures = this.replica.machine.figures?.();
    return figures === undefined ? 0 : figures.bytes + figures.coldBytes;
  }

  /**
   * Requests a checkpoint with everything that is applied now. `answer` is called once, perhaps before
   * `request` returns.
   */
  request(answer: (outcome: CheckpointOutcome) => void): void {
    const { suspect, halt, appliedIndex } = this.replica;
    const newest = this.pointers[0];
    if (this.stopped) answer({ kind: 'refused', reason: 'the replica has stopped' });
    else if (halt !== null) answer({ kind: 'refused', reason: `the replica halted at entry ${halt.index}` });
    else if (suspect !== null) answer({ kind: 'refused', reason: `the replica is suspect: ${suspect}` });
    else if (newest !== undefined && !this.wouldBeNewest(appliedIndex))
      answer({ kind: 'done', isNew: false, pointer: newest, bytes: this.due.checkpointBytes });
    else if (appliedIndex === 0) answer({ kind: 'empty' });
    else {
      this.requests.add(appliedIndex, answer);
      this.start();
    }
  }

  /**
   * Writes a checkpoint of the applied state, unless one is being written. A suspect or halted replica writes
   * none: the next start would trust it. A routine checkpoint is written slowly, until there is another reason for it.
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

  private onWritten(pointer: CheckpointPointer, bytes: number): void {
    this.requests.onCheckpoint(pointer, bytes);
    // Requests that came while this one was being written.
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
      // A snapshot has replaced the log and is about to be installed: that is the newer checkpoint.
      this.onNothingToWrite();
      finished();
      return;
    }
    this.due.begin();
    this.newestAtMs = this.host.clock.monoMs();
    const written = (error: Error | null, pointer: CheckpointPointer | null, bytes: number): void => {
      finished();
      if (this.stopped) return;
      if (error !== null || pointer === null) {
        this.host.fatal('disk', `writing a checkpoint of group ${replica.group} failed`, error);
        return;
      }
      // A snapshot that was installed meanwhile is newer. This file is then pruned.
      if (!this.wouldBeNewest(pointer.index)) return;
      this.bytesBetween = this.due.end(bytes);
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
   * While another node restarts, this one does its work too. Writing pauses then, unless the checkpoint is
   * needed now.
   */
  private get pace(): CheckpointPace {
    const { host } = this;
    if (host.hasWaitingCheckpoints || this.stopped || this.requests.any || this.streams.isWantedByVoter)
      return 'full';
    if (host.isNodeRestarting) return 'paused';
    return this.isRoutine ? 'throttled' : 'full';
  }

  /** The newest checkpoint contains all applied entries, or the replica is installing a snapshot. */
  private onNothingToWrite(): void {
    const newest = this.pointers[0];
    if (newest !== undefined) this.requests.onCheckpoint(newest, this.due.checkpointBytes);
    this.requests.refuseAll('the replica is installing a snapshot: try again');
  }

  /** Whether a checkpoint at this index would be the newest, or replace one that can't be read. */
  private wouldBeNewest(index: LogIndex): boolean {
    const newest = this.pointers[0];
    if (newest === undefined) return index > 0;
    return index > newest.index || (index === newest.index && this.streams.isBad(newest));
  }

  /** Truncates the log to the older checkpoint, unless a snapshot stream or a backup needs more of it. */
  truncate(): void {
    const older = this.pointers[1];
    if (older === undefined || this.stopped) return;
    const { replica, host } = this;
    if (replica.raft.status().firstIndex > older.index) return;
    // Entries before the older checkpoint are kept only for streams and backups.
    const bytesForStreams = host.store.logBytes(replica.group) - this.bytesBetween - this.due.bytes;
    if (this.streams.holdsLog(older.index, bytesForStreams)) return;
    const isKept = this.keptAfter < older.index && bytesForStreams <= this.logBytesMax;
    const index = isKept ? this.keptAfter : older.index;
    if (index < replica.raft.status().firstIndex) return;
    host.store.truncatePrefix(replica.group, index, isKept ? replica.raft.termAt(index) : older.term);
    replica.raft.onCompacted(index);
  }

  /** Keeps the entries after this index for a backup, as long as they fit into `logBytesMax`. Infinity ends that. */
  keepLogAfter(index: LogIndex): void {
    const isReleased = index > this.keptAfter;
    this.keptAfter = index;
    if (!isReleased || this.replica.isInstalling) return;
    this.truncate();
    this.replica.markDirty();
  }

  /** Removes all other files, once the new pointers are durable: after a crash before that, the old ones are needed. */
  private prune(): void {
    const { pointers } = this;
    const { group } = this.replica;
    this.host.whenDurable(() => {
      if (this.stopped) return;
      this.host.checkpoints.prune(group, pointers, (error) => {
        if (error !== null) this.logger.warn('pruning checkpoints failed', { group, error: String(error) });
      });
    });
  }

  get isWriting(): boolean {
    return this.writing;
  }

  get isFarBehind(): boolean {
    return this.due.isFarBehind;
  }

  /** Whether no checkpoint is being written or streamed: the group may quiesce. */
  get isQuiet(): boolean {
    return !this.streams.isBusy && !this.writing;
  }

  // ---- receiving -----------------------------------------------------------------------------------------------

  /** A snapshot was received: its file is on disk and verified. The core decides whether to install it. */
  onReceived(meta: CheckpointMeta, pointer: CheckpointPointer): void {
    // Several files are kept, because the core may refuse the snapshot of a former leader and install another one
    // with a lower index.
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
        this.host.fatal('refused', `a snapshot of group ${this.replica.group}: ${unknown.message}`, unknown);
        return;
      }
      if (error !== null || meta === null) {
        // The file was verified a moment ago, so the disk can't be trusted. Nothing was installed: the next
        // start begins anew.
        this.host.fatal('disk', `loading a received snapshot of group ${this.replica.group} failed`, error);
        return;
      }
      assert(
        this.replica.machine.stateHash() === received.meta.stateHash,
        `group ${this.replica.group}: snapshot ${snapshot.index} gives another state than its sender's`,
      );
      this.pointers = [received.pointer];
      this.due.clear(bytes);
      this.newestAtMs = this.host.clock.monoMs();
      this.bytesBetween = 0;
      this.requests.onCheckpoint(received.pointer, bytes);
      done(received.pointer);
      this.prune();
    };
    this.host.checkpoints.load(this.replica.group, received.pointer, loader, onLoaded, 'gentle');
  }

  stop(): void {
    this.stopped = true;
    this.requests.refuseAll('the replica has stopped');
    this.streams.stop();
  }
}

/** How long a restart may take to apply the log again, on the same machine. */
const REPLAY_MS_MAX = 1000;

/** The cost of writing a checkpoint, roughly: a fixed part for the file and its fsyncs, and its bytes. */
const WRITE_MS = 15;
const WRITE_BYTES_PER_MS = 20_000;
/**
 * The speed of a replay with small commands, which are the slowest. If applying took longer, something else
 * delayed it.
 */
const REPLAY_BYTES_PER_MS = 10_000;

/**
 * A byte of the log costs a follower that catches up as much as this many bytes of a checkpoint: it also
 * writes it to its own log.
 */
const LOG_BYTE_COST = 4;
/** A follower catches up with less than this in no time. */
const FAR_BYTES_MIN = 4 * 1024 * 1024;
const GOLDEN_RATIO = 1.618034;

/** About how many milliseconds a node takes to write a checkpoint of a state of this size. */
function writeMs(stateBytes: number): number {
  return WRITE_MS + stateBytes / WRITE_BYTES_PER_MS;
}

export interface DueLimits {
  readonly bytes: number;
  readonly entries: number;
}

/**
 * Lowers the limit of entries by up to a quarter, in steps of 100, and differently for each replica. Under an even load all replicas
 * of all shards would otherwise write their checkpoints at the same moment.
 */
export function staggered(entries: number, group: GroupId, replica: ReplicaId): number {
  // The fractional parts of multiples of an irrational number are spread evenly.
  const share = (group * GOLDEN_RATIO + replica * Math.SQRT2) % 1;
  return entries - 100 * Math.floor((share * entries) / 400);
}

/**
 * Counts what was applied since the last checkpoint, and says when that is enough for another one: the log
 * has more bytes than the limit and than the last checkpoint, or more entries than their limit, or applying
 * it again at a restart would take too long.
 *
 * Only what this process applied is counted. Entries of earlier processes count when they are applied again.
 */
export class CheckpointDue {
  /** Log bytes since the newest checkpoint. */
  bytes = 0;
  private entries = 0;
  /** How long applying took, replies to clients included. */
  private workMs = 0;
  /** Size of the newest checkpoint's file; 0 while there is none. */
  checkpointBytes = 0;
  private begun = { bytes: 0, entries: 0, workMs: 0 };

  onApplied(bytes: number, tookMs: number): void {
    this.bytes += bytes;
    this.entries++;
    this.workMs += tookMs;
  }

  get hasNews(): boolean {
    return this.entries > 0;
  }

  isDue(limits: DueLimits): boolean {
    return this.entries > limits.entries || this.isLogLong(limits);
  }

  isLogLong(limits: DueLimits): boolean {
    return this.bytes > Math.max(limits.bytes, this.checkpointBytes) || this.workMs > REPLAY_MS_MAX;
  }

  /**
   * A checkpoint has all cold items, and a restart has to load them. So a shard with much on disk waits until its log is as
   * large as these, or takes as long to apply.
   */
  isWorth(coldBytes: number): boolean {
    return this.bytes >= coldBytes || this.workMs >= coldBytes / WRITE_BYTES_PER_MS;
  }

  /** The time that a restart would take to replay the log, divided by the time that writing a checkpoint takes. */
  gain(stateBytes: number): number {
    return Math.min(this.workMs, this.bytes / REPLAY_BYTES_PER_MS) / writeMs(stateBytes);
  }

  /** Whether a follower without a state gets one sooner from a new checkpoint than from the newest one and the log. */
  get isFarBehind(): boolean {
    return this.bytes > FAR_BYTES_MIN && this.bytes * LOG_BYTE_COST > this.checkpointBytes;
  }

  /** A checkpoint of the present state is being written. */
  begin(): void {
    const { bytes, entries, workMs } = this;
    this.begun = { bytes, entries, workMs };
  }

  /** The checkpoint is written. Returns the log bytes between it and the one before. */
  end(checkpointBytes: number): number {
    const { begun } = this;
    this.bytes -= begun.bytes;
    this.entries -= begun.entries;
    this.workMs -= begun.workMs;
    this.checkpointBytes = checkpointBytes;
    return begun.bytes;
  }

  /** A snapshot has replaced the state. */
  clear(checkpointBytes: number): void {
    this.bytes = 0;
    this.entries = 0;
    this.workMs = 0;
    this.checkpointBytes = checkpointBytes;
  }
}

export type CheckpointOutcome =
  /** `isNew`: the checkpoint was written for this request. */
  | {
      readonly kind: 'done';
      readonly isNew: boolean;
      readonly pointer: CheckpointPointer;
      readonly bytes: number;
    }
  /** Nothing was ever applied, so there is no checkpoint. */
  | { readonly kind: 'empty' }
  | { readonly kind: 'refused'; readonly reason: string };

type Answer = (outcome: CheckpointOutcome) => void;

const WAITING_MAX = 64;

/**
 * Requests for a checkpoint, each waiting for one that holds everything that was applied when the request
 * came. Every request is answered once, whatever happens to the replica. Past `WAITING_MAX` requests are
 * refused.
 */
class CheckpointRequests {
  private waiting: { readonly index: LogIndex; readonly answer: Answer }[] = [];

  get any(): boolean {
    return this.waiting.length > 0;
  }

  add(index: LogIndex, answer: Answer): void {
    if (this.waiting.length < WAITING_MAX) this.waiting.push({ index, answer });
    else answer({ kind: 'refused', reason: `${WAITING_MAX} requests wait for a checkpoint already` });
  }

  /** A checkpoint was written or received. */
  onCheckpoint(pointer: CheckpointPointer, bytes: number): void {
    const served = this.waiting.filter(({ index }) => index <= pointer.index);
    this.waiting = this.waiting.filter(({ index }) => index > pointer.index);
    for (const { answer } of served) answer({ kind: 'done', isNew: true, pointer, bytes });
  }

  refuseAll(reason: string): void {
    const refused = this.waiting;
    this.waiting = [];
    for (const { answer } of refused) answer({ kind: 'refused', reason });
  }
}
