/**
 * The leader's side of snapshot transfers. A snapshot is a checkpoint (a file with the group's state at one log index)
 * that is sent to another replica. `SnapshotStreams` decides which file to send to which follower, and each
 * `SnapshotSender` is one attempt to send it.
 */
import {
  Backoff,
  ByteWriter,
  type LogIndex,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../../foundation/base/index.js';
import { BUSY_REASONS, encodeBulkFrame, type BulkFrame } from '../../codec/index.js';
import type { Logger } from '../../../foundation/ports/index.js';
import type { CheckpointPointer, CheckpointStream } from '../../storage/index.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';

/** How long the log is retained for a follower that is catching up after its snapshot. */
const CATCH_UP_MS = 60_000;
/** How long the file and the log are retained so that an interrupted stream can resume. */
const RESUME_MS = 60_000;
const DOUBLINGS_MAX = 3;
/**
 * After this many consecutive failed attempts, `status` shows why the receiver rejects the snapshot. That many attempts
 * take a few minutes.
 */
const ATTEMPTS_MAX = 30;
/** A follower that is at most this many entries behind has caught up. */
const CAUGHT_UP_ENTRIES = 64;
const RETRY_BACKOFF = new Backoff(200, 5_000);

/** A follower that needs a snapshot or is catching up after one. */
interface Follower {
  readonly id: ReplicaId;
  /** The Raft core requested a snapshot, but the stream hasn't started yet. */
  wanted: boolean;
  sender: SnapshotSender | null;
  /** The open file of an interrupted stream. The next attempt resumes with it. */
  kept: {
    readonly pointer: CheckpointPointer;
    readonly stream: CheckpointStream;
    readonly untilMs: MonoMs;
  } | null;
  /** When the follower received its snapshot, or null if it hasn't yet. */
  sentAtMs: MonoMs | null;
  /** The index of that snapshot. */
  sentIndex: LogIndex;
  /**
   * The index of the checkpoint that was too far behind to send, so a fresh one was requested for this follower. Null
   * if there was no such request.
   */
  outdated: LogIndex | null;
  /** The number of consecutive failed attempts. */
  failures: number;
  /** Why the receiver rejected the last attempt. Empty if the receiver didn't reject it, or was only busy. */
  rejection: string;
  /** The number of transfers that were wasted because the log entries after the snapshot were no longer available. */
  restarts: number;
  /** The earliest time for the next attempt. */
  notBeforeMs: MonoMs;
}

export interface StreamStatus {
  readonly to: ReplicaId;
  readonly state: 'waiting' | 'streaming' | 'catching_up';
  readonly index: LogIndex;
  readonly sentBytes: number;
  readonly totalBytes: number;
  readonly resumedFrom: number;
  readonly restarts: number;
  /** If the receiver has been rejecting every attempt for minutes, the reason that it gives. Otherwise empty. */
  readonly rejection: string;
}

/** The part of the replica's checkpoint manager that the streams use. */
export interface CheckpointSource {
  /** The replica's checkpoints, newest first. */
  readonly pointers: readonly CheckpointPointer[];
  /** A checkpoint is being written or is queued. */
  readonly isWriting: boolean;
  /** True if the log after the newest checkpoint is so long that it is cheaper to write and send a new checkpoint. */
  readonly isFarBehind: boolean;
  /** Writes a checkpoint if anything was applied since the newest one. */
  start(): void;
  /** Truncates the log, as far as `holdsLog` allows. */
  truncate(): void;
}

/**
 * Sends snapshots to followers that need entries that are no longer in the leader's log. This class chooses the file
 * for each follower and decides how much log to retain in the meantime. The core requests a snapshot through `streamTo`
 * and gets the result through `onSnapshotSent`.
 *
 *   wanted --file ready, backoff over--> streaming --sent--> catching up --caught up--> forgotten
 *     ^                                    |                     |
 *     |     interrupted (file stays open) -+                     |
 *     +---- the core requests it again ----+-- log truncated ----+    counts as a restart
 *
 * A restart means that the follower needs a new snapshot, because the log after its snapshot was truncated. Restarts
 * must be rare, because each one wastes a whole transfer. Each of the first three restarts doubles both the log
 * retained for the follower and the time it gets to catch up. Further restarts are logged as errors, and the backoff
 * between attempts grows.
 */
export class SnapshotStreams {
  private readonly followers = new Map<ReplicaId, Follower>();
  /** Files that couldn't be read or that a receiver found corrupt. They are never sent again. */
  private readonly bad = new Set<string>();
  private stopped = false;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly logger: Logger,
    private readonly source: CheckpointSource,
    public logBytesMax: number,
  ) {}

  // ---- events from the core, the checkpoints and the host ------------------------------------------------------

  /** Called when the core determines that a follower needs a snapshot. */
  streamTo(id: ReplicaId): void {
    const follower = this.followerOf(id);
    const isLogGone = follower.sentIndex < this.replica.raft.status().firstIndex - 1;
    if (follower.sentAtMs !== null && isLogGone)
      this.countRestart(follower, 'the log after the snapshot was already truncated');
    follower.sentAtMs = null;
    this.stopSender(follower);
    follower.wanted = true;
    this.maybeBegin(follower);
  }

  /** Called when a new checkpoint exists. It may have replaced a bad file with the same name. */
  onCheckpoint(pointer: CheckpointPointer): void {
    this.bad.delete(pointer.file);
    for (const follower of this.followers.values()) this.maybeBegin(follower);
  }

  isBad(pointer: CheckpointPointer): boolean {
    return this.bad.has(pointer.file);
  }

  /**
   * Whether a snapshot is being sent, in which case the group must not quiesce (stop its ticks while idle). Followers
   * that are waiting or catching up don't count. A live follower keeps the group awake anyway until it has all entries,
   * and a follower that is down may never return.
   */
  get isBusy(): boolean {
    for (const { sender } of this.followers.values()) if (sender !== null) return true;
    return false;
  }

  /** Whether a voter is waiting for a snapshot. The group's availability may depend on that voter. */
  get isWantedByVoter(): boolean {
    const { learners } = this.replica.configuration;
    for (const { id, wanted } of this.followers.values()) if (wanted && !learners.includes(id)) return true;
    return false;
  }

  /** Closes the retained files when the group quiesces, because there will be no ticks to close them later. */
  onQuiesced(): void {
    this.forgetServed();
    for (const follower of this.followers.values()) this.dropKept(follower);
  }

  tick(nowMs: MonoMs): void {
    if (this.followers.size === 0) return;
    this.forgetServed();
    for (const follower of [...this.followers.values()]) {
      follower.sender?.tick(nowMs);
      if (follower.kept !== null && nowMs > follower.kept.untilMs) this.dropKept(follower);
      this.maybeBegin(follower);
    }
    this.source.truncate();
  }

  onLinkDown(node: NodeId): void {
    for (const { sender } of [...this.followers.values()]) if (sender?.node === node) sender.fail('cut_off');
  }

  onBulkDrain(node: NodeId): void {
    for (const { sender } of [...this.followers.values()]) if (sender?.node === node) sender.pump();
  }

  senderOf(transfer: number): SnapshotSender | null {
    for (const { sender } of this.followers.values()) if (sender?.transfer === transfer) return sender;
    return null;
  }

  /**
   * Whether a follower still needs any of the log entries up to `index`. `logBytes` is the size of those entries.
   *
   * This method also enforces the retention limits. It aborts any stream that needs more log than its limit allows, and
   * stops waiting for any follower that hasn't caught up in time. Such a follower will need another snapshot.
   */
  holdsLog(index: LogIndex, logBytes: number): boolean {
    let holds = false;
    for (const follower of [...this.followers.values()]) {
      if (this.needsLog(follower, index) && !this.isPastLimit(follower, logBytes)) holds = true;
    }
    return holds;
  }

  /** Whether a transfer is in progress after one of its first restarts. A follower that is down doesn't count for long. */
  get isRetrying(): boolean {
    if (this.followers.size === 0) return false;
    const nowMs = this.host.clock.monoMs();
    for (const { restarts, wanted, sender, sentAtMs } of this.followers.values()) {
      const isCatchingUp = sentAtMs !== null && nowMs - sentAtMs <= CATCH_UP_MS * limitFactor(restarts);
      if (restarts > 0 && restarts <= DOUBLINGS_MAX && (wanted || sender !== null || isCatchingUp))
        return true;
    }
    return false;
  }

  /** Whether a follower has yet to get its snapshot. */
  get needsCheckpoint(): boolean {
    for (const { sentAtMs } of this.followers.values()) if (sentAtMs === null) return true;
    return false;
  }

  /**
   * Like `holdsLog`, for a log in memory. Returns the lowest index after which a stream needs the entries, or Infinity.
   * A stream whose entries don't fit is aborted.
   */
  oldestNeeded(fits: (after: LogIndex) => boolean): LogIndex {
    let oldest = Infinity;
    for (const follower of [...this.followers.values()]) {
      const { id, sender, kept, sentAtMs, sentIndex } = follower;
      const match = this.replica.raft.status().followers.find((f) => f.id === id)?.match ?? Infinity;
      const index =
        sender?.index ?? kept?.pointer.index ?? (sentAtMs === null ? Infinity : Math.max(sentIndex, match));
      if (fits(index)) oldest = Math.min(oldest, index);
      else {
        sender?.fail('log_bound');
        this.dropKept(follower);
      }
    }
    return oldest;
  }

  status(): StreamStatus[] {
    return [...this.followers.values()].map((follower) => {
      const { sender, kept } = follower;
      return {
        to: follower.id,
        state: follower.sentAtMs !== null ? 'catching_up' : sender === null ? 'waiting' : 'streaming',
        index: sender?.index ?? kept?.pointer.index ?? follower.sentIndex,
        sentBytes: sender?.ackedBytes ?? 0,
        totalBytes: sender?.totalBytes ?? kept?.stream.bytes ?? 0,
        resumedFrom: sender?.resumedFrom ?? 0,
        restarts: follower.restarts,
        rejection: follower.failures >= ATTEMPTS_MAX && sender?.isAccepted !== true ? follower.rejection : '',
      };
    });
  }

  /** Drops all streams when this replica loses leadership. The new leader sends its own snapshots. */
  clear(): void {
    for (const follower of [...this.followers.values()]) this.forget(follower);
  }

  stop(): void {
    this.stopped = true;
    this.clear();
  }

  // ---- per-follower state --------------------------------------------------------------------------------------

  private followerOf(id: ReplicaId): Follower {
    let follower = this.followers.get(id);
    if (follower === undefined) {
      follower = {
        id,
        wanted: false,
        sender: null,
        kept: null,
        sentAtMs: null,
        sentIndex: 0,
        outdated: null,
        failures: 0,
        rejection: '',
        restarts: 0,
        notBeforeMs: 0,
      };
      this.followers.set(id, follower);
    }
    return follower;
  }

  /** Stops tracking the followers that no longer need a snapshot or retained log. */
  private forgetServed(): void {
    if (this.followers.size === 0) return;
    const { followers, commit } = this.replica.raft.status();
    for (const follower of [...this.followers.values()]) {
      const progress = followers.find((f) => f.id === follower.id);
      // `isServed` means that the core is replicating from the log again. That can also happen after an interrupted
      // stream, if the core has since found that the follower doesn't need the snapshot.
      const isServed = follower.sender === null && progress?.state === 'replicate';
      const isCaughtUp =
        (follower.sentAtMs !== null || isServed) && commit - (progress?.match ?? 0) <= CAUGHT_UP_ENTRIES;
      if (progress === undefined || isCaughtUp) this.forget(follower);
    }
  }

  private forget(follower: Follower): void {
    this.followers.delete(follower.id);
    this.stopSender(follower);
    this.dropKept(follower);
  }

  private stopSender(follower: Follower): void {
    follower.sender?.stop();
    follower.sender = null;
    this.host.snapshotTraffic.slots.release(follower);
  }

  private maybeBegin(follower: Follower): void {
    if (!follower.wanted || this.stopped || this.host.clock.monoMs() < follower.notBeforeMs) return;
    if (yieldsToRestart(this.host, this.replica, follower.id)) return;
    if (this.pointerFor(follower) === null || this.needsNewer(follower)) this.source.start();
    else this.host.snapshotTraffic.slots.acquire(follower, () => this.begin(follower));
  }

  /**
   * Whether the follower should wait for a fresh checkpoint because the newest one is far behind. In a busy group,
   * every checkpoint soon falls behind again. Each transfer therefore requests at most one fresh checkpoint, and the
   * follower waits only while that checkpoint is being written.
   */
  private needsNewer(follower: Follower): boolean {
    const newest = this.source.pointers[0]?.index ?? 0;
    if (follower.outdated === null) {
      if (follower.kept !== null || !this.source.isFarBehind) return false;
      follower.outdated = newest;
      return true;
    }
    return follower.outdated === newest && this.source.isWriting;
  }

  private pointerFor(follower: Follower): CheckpointPointer | null {
    return follower.kept?.pointer ?? this.source.pointers.find((p) => !this.isBad(p)) ?? null;
  }

  /**
   * Starts the stream once the follower has one of the node's stream slots. The file is chosen only now, so that no log
   * has to be retained while waiting for a slot.
   */
  private begin(follower: Follower): void {
    const { kept } = follower;
    const pointer = this.pointerFor(follower);
    // A quiesced group has no ticks to time out an unresponsive receiver, so the slot would leak. The core requests the
    // snapshot again when it wakes up.
    if (pointer === null || this.replica.raft.quiesced) {
      this.host.snapshotTraffic.slots.release(follower);
      return;
    }
    follower.wanted = false;
    follower.kept = null;
    const node = this.host.nodeOf(this.replica.group, follower.id);
    const sender = new SnapshotSender(this.host, this.replica, follower.id, node, pointer, (outcome) =>
      this.onEnded(follower, sender, outcome, kept?.untilMs ?? 0),
    );
    follower.sender = sender;
    sender.start(kept?.stream ?? null);
  }

  /**
   * Handles the end of an attempt. If the attempt was interrupted, its file stays open so that the next attempt can
   * resume. The file stays open for `RESUME_MS` if the interrupted attempt made progress, or until `untilMs` if not.
   */
  private onEnded(follower: Follower, sender: SnapshotSender, outcome: SendOutcome, untilMs: MonoMs): void {
    follower.sender = null;
    this.host.snapshotTraffic.slots.release(follower);
    const stream = sender.takeStream();
    const { pointer, ackedBytes, resumedFrom } = sender;
    const nowMs = this.host.clock.monoMs();
    this.logger.info('snapshot stream ended', {
      group: this.replica.group,
      to: follower.id,
      index: pointer.index,
      outcome,
      bytes: ackedBytes,
      resumedFrom,
      ...(sender.reason === '' ? {} : { reason: sender.reason }),
    });
    const hasProgressed = ackedBytes > resumedFrom;
    follower.failures = outcome === 'sent' || hasProgressed ? 0 : follower.failures + 1;
    follower.rejection = outcome === 'rejected' && !isBusy(sender.reason) ? sender.reason : '';
    const keptUntilMs = hasProgressed ? nowMs + RESUME_MS : untilMs;
    if (outcome === 'cut_off' && stream !== null && nowMs < keptUntilMs)
      follower.kept = { pointer, stream, untilMs: keptUntilMs };
    else stream?.release();
    if (outcome === 'sent') {
      follower.sentAtMs = nowMs;
      follower.sentIndex = pointer.index;
    } else if (outcome === 'bad_file') this.onBadFile(pointer);
    else if (outcome === 'log_bound') this.countRestart(follower, 'the retained log exceeded its size limit');
    follower.notBeforeMs =
      nowMs + backoffMs(Math.max(follower.failures - 1, follower.restarts - DOUBLINGS_MAX));
    this.replica.raft.onSnapshotSent(follower.id, pointer.index, outcome === 'sent');
    if (outcome !== 'log_bound') this.source.truncate(); // for `log_bound`, the caller is `truncate` itself
    this.replica.markDirty();
  }

  private onBadFile(pointer: CheckpointPointer): void {
    this.bad.add(pointer.file);
    this.host.metrics.snapshotsFailed('send').inc();
    this.logger.error('cannot send the checkpoint; writing a new one', {
      group: this.replica.group,
      file: pointer.file,
    });
    this.source.start();
  }

  private countRestart(follower: Follower, why: string): void {
    follower.restarts++;
    follower.outdated = null;
    this.host.metrics.snapshotsFailed('log_bound').inc();
    const fields = {
      group: this.replica.group,
      to: follower.id,
      why,
      restarts: follower.restarts,
      logBytesKept: this.logBytesMax * limitFactor(follower.restarts),
    };
    if (follower.restarts > DOUBLINGS_MAX)
      this.logger.error(
        'a follower cannot catch up; increase log.bytesMax or moves.bytesPerSecondMax',
        fields,
      );
    else this.logger.warn('restarting snapshot transfer', fields);
  }

  // ---- log retention -------------------------------------------------------------------------------------------

  private needsLog(follower: Follower, index: LogIndex): boolean {
    const { sender, kept } = follower;
    if (sender !== null) return sender.index < index;
    if (kept !== null) return kept.pointer.index < index;
    if (follower.sentAtMs === null) return false;
    const progress = this.replica.raft.status().followers.find((f) => f.id === follower.id);
    if (progress === undefined || progress.match >= index) {
      this.followers.delete(follower.id);
      return false;
    }
    return true;
  }

  /** Whether a follower has exceeded its log retention limit. If so, its stream is aborted and its file is closed. */
  private isPastLimit(follower: Follower, logBytes: number): boolean {
    const factor = limitFactor(follower.restarts);
    const { sentAtMs, sender } = follower;
    const isLate = sentAtMs !== null && this.host.clock.monoMs() - sentAtMs > CATCH_UP_MS * factor;
    if (!isLate && logBytes <= this.logBytesMax * factor) return false;
    if (sender !== null) sender.fail('log_bound');
    this.dropKept(follower);
    return true;
  }

  private dropKept(follower: Follower): void {
    follower.kept?.stream.release();
    follower.kept = null;
  }
}

/** Returns the factor by which a follower's limits are raised after this many restarts. */
function limitFactor(restarts: number): number {
  return 2 ** Math.min(restarts, DOUBLINGS_MAX);
}

function isBusy(reason: string): boolean {
  return Object.values<string>(BUSY_REASONS).includes(reason);
}

/** Returns the backoff before the next attempt: none at first, then 200 ms, doubling up to 5 s. */
function backoffMs(count: number): number {
  return count <= 0 ? 0 : RETRY_BACKOFF.delayMs(count);
}

const CHUNK_BYTES = 128 * 1024;
/** The maximum bytes sent but not yet acknowledged. This limits memory use on both sides. */
const WINDOW_BYTES = 1024 * 1024;
/** The stream fails if the receiver sends nothing for this long. The core then requests another snapshot. */
const SILENCE_MS = 5000;
const NOTHING = new Uint8Array(0);

export type SendOutcome =
  /** The receiver has the whole file and has verified it. */
  | 'sent'
  /** The link failed or the receiver timed out. Another attempt can resume the transfer. */
  | 'cut_off'
  /** The receiver rejected the snapshot, possibly only temporarily. */
  | 'rejected'
  /** The file is unreadable or corrupt. It won't be sent again. */
  | 'bad_file'
  /** The log retained for this transfer exceeded its limit. */
  | 'log_bound';

/**
 * Whether a stream should pause because some node is restarting, which puts extra load on the remaining nodes. Only
 * streams to learners pause, since learners belong to replica moves, which can wait.
 */
function yieldsToRestart(host: HostServices, replica: ReplicaContext, to: ReplicaId): boolean {
  return host.isNodeRestarting && isLearner(replica, to);
}

function isLearner({ configuration }: ReplicaContext, id: ReplicaId): boolean {
  return configuration.learners.includes(id);
}

/**
 * One attempt to stream a checkpoint file to one follower.
 *
 *   offer -> resume at an offset -> chunks, each acknowledged -> done (the file is verified and on disk)
 *
 * A window limits the bytes in flight, and all streams share the node's rate limit. The file isn't deleted while it is
 * open. Each attempt calls `finished(outcome)` exactly once. After an interruption, `takeStream` hands the open file to
 * the next attempt.
 */
class SnapshotSender {
  readonly transfer: number;
  /** The offset at which the receiver asked to start. It is above 0 if the receiver already had part of the file. */
  resumedFrom = 0;
  /** Why the receiver rejected the file. */
  reason = '';
  private stream: CheckpointStream | null = null;
  private sentTo = 0;
  private ackedTo = 0;
  private offered = false;
  private accepted = false;
  private reading = false;
  private waitsForRate = false;
  /** A chunk that has been read but not sent, because the link is full. */
  private unsent: { offset: number; bytes: Uint8Array } | null = null;
  /** The buffer for all chunks. It can be reused because the link copies each chunk. */
  private readonly chunk = new Uint8Array(CHUNK_BYTES);
  private ended = false;
  private lastHeardMs: MonoMs;
  private readonly w = new ByteWriter(1024);

  constructor(
    private readonly host: HostServices,
    private readonly replica: ReplicaContext,
    private readonly to: ReplicaId,
    readonly node: NodeId,
    readonly pointer: CheckpointPointer,
    private readonly finished: (outcome: SendOutcome) => void,
  ) {
    this.transfer = host.nextTransferId();
    this.lastHeardMs = host.clock.monoMs();
  }

  get index(): LogIndex {
    return this.pointer.index;
  }

  get isAccepted(): boolean {
    return this.accepted;
  }

  get ackedBytes(): number {
    return this.ackedTo;
  }

  get totalBytes(): number {
    return this.stream?.bytes ?? 0;
  }

  /** `stream` is the open file from an earlier attempt, if any. */
  start(stream: CheckpointStream | null): void {
    this.stream = stream;
    if (stream !== null) this.offer();
    else this.open();
  }

  /** Transfers ownership of the open file to the caller after this attempt has finished. */
  takeStream(): CheckpointStream | null {
    const stream = this.stream;
    this.stream = null;
    return stream;
  }

  private open(): void {
    this.host.checkpoints.openStream(this.replica.group, this.pointer, (error, stream) => {
      if (this.ended) {
        stream?.release();
        return;
      }
      if (error !== null || stream === null) {
        this.end('bad_file');
        return;
      }
      this.stream = stream;
      this.lastHeardMs = this.host.clock.monoMs();
      this.offer();
    });
  }

  private offer(): void {
    const { stream, pointer } = this;
    if (stream === null) return;
    this.offered = true;
    const sent = this.send({
      kind: 'offer',
      transfer: this.transfer,
      group: this.replica.group,
      from: this.replica.id,
      to: this.to,
      term: this.replica.raft.term,
      snapshot: { index: pointer.index, term: pointer.term, configuration: stream.meta.configuration },
      bytes: stream.bytes,
      crc: stream.crc,
    });
    if (!sent) this.end('cut_off');
  }

  /** Handles a frame from the receiver. */
  onFrame(frame: BulkFrame): void {
    if (this.ended || this.stream === null) return;
    this.lastHeardMs = this.host.clock.monoMs();
    switch (frame.kind) {
      case 'resume':
        if (this.accepted) return;
        if (frame.offset > this.stream.bytes) {
          this.end('rejected');
          return;
        }
        this.accepted = true;
        this.resumedFrom = this.sentTo = this.ackedTo = frame.offset;
        if (frame.offset > 0) this.host.metrics.snapshotsResumed.inc();
        this.pump();
        return;
      case 'ack':
        this.ackedTo = Math.max(this.ackedTo, Math.min(this.sentTo, frame.nextOffset));
        this.pump();
        return;
      case 'done':
        this.reason = frame.reason;
        if (frame.ok) this.end('sent');
        else this.end(this.isFileBad() ? 'bad_file' : 'rejected');
        return;
      case 'offer':
      case 'chunk':
        return; // only a sender sends these
    }
  }

  /** Sends as much as the window, the link and the rate limit allow. */
  pump(): void {
    const { stream, host } = this;
    if (this.ended || !this.accepted || stream === null) return;
    if (this.unsent !== null) {
      const { offset, bytes } = this.unsent;
      if (!this.send({ kind: 'chunk', transfer: this.transfer, offset, bytes })) return;
      this.unsent = null;
      this.sentTo = offset + bytes.length;
      host.metrics.snapshotStreamBytes('out').inc(bytes.length);
      if (isLearner(this.replica, this.to)) host.metrics.migrationBytes.inc(bytes.length);
    }
    if (this.reading || this.waitsForRate || this.yields) return;
    if (this.sentTo >= stream.bytes || this.sentTo - this.ackedTo >= WINDOW_BYTES) return;
    const offset = this.sentTo;
    const length = Math.min(CHUNK_BYTES, stream.bytes - offset);
    if (!host.snapshotTraffic.out.take(length, host.clock.monoMs())) {
      this.waitsForRate = true;
      host.snapshotTraffic.out.wait(this.onRate);
      return;
    }
    this.reading = true;
    stream.read(offset, this.chunk.subarray(0, length), (error, bytes) => {
      this.reading = false;
      if (this.ended) return;
      if (error !== null || bytes.length === 0) {
        this.end('bad_file');
        return;
      }
      this.unsent = { offset, bytes };
      this.pump();
    });
  }

  private get yields(): boolean {
    return yieldsToRestart(this.host, this.replica, this.to);
  }

  private readonly onRate = (): void => {
    this.waitsForRate = false;
    this.pump();
  };

  tick(nowMonoMs: MonoMs): void {
    if (!this.offered) return; // the file is being opened
    if (nowMonoMs - this.lastHeardMs > SILENCE_MS) {
      this.end('cut_off');
      return;
    }
    // While the stream is paused, empty chunks and their acknowledgments serve as keepalives in both directions.
    if ((this.waitsForRate || this.yields) && this.accepted && this.unsent === null)
      this.send({ kind: 'chunk', transfer: this.transfer, offset: this.sentTo, bytes: NOTHING });
    this.pump();
  }

  fail(outcome: SendOutcome): void {
    this.end(outcome);
  }

  /** Aborts the attempt without calling `finished`, because another stream replaces it or the node is shutting down. */
  stop(): void {
    if (this.ended) return;
    this.close();
    this.takeStream()?.release();
  }

  private end(outcome: SendOutcome): void {
    if (this.ended) return;
    this.close(outcome === 'sent');
    this.finished(outcome);
  }

  /** Whether the receiver got the whole file in this attempt and found it corrupt. Resending it wouldn't help. */
  private isFileBad(): boolean {
    return this.accepted && this.resumedFrom === 0 && this.ackedTo === this.totalBytes;
  }

  private close(isSent = false): void {
    this.ended = true;
    if (!isSent && this.offered)
      this.send({
        kind: 'done',
        transfer: this.transfer,
        ok: false,
        reason: 'the sender aborted the transfer',
      });
  }

  private send(frame: BulkFrame): boolean {
    return this.host.sendBulk(this.node, encodeBulkFrame(this.w, frame));
  }
}
