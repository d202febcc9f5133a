/**
 * The leader's side of snapshots. `SnapshotStreams` decides which follower gets one and from which file, and a
 * `SnapshotSender` makes one attempt to send it.
 */
import { ByteWriter, type LogIndex, type MonoMs, type NodeId, type ReplicaId } from '../../base/index.js';
import { BUSY_REASONS, encodeBulkFrame, type BulkFrame } from '../../codec/index.js';
import type { Logger } from '../../ports/index.js';
import type { CheckpointPointer, CheckpointStream } from '../../storage/index.js';
import type { HostServices } from '../host-services.js';
import type { ReplicaContext } from '../replica-context.js';

/** How long the log is kept for a follower to catch up behind its snapshot. */
const CATCH_UP_MS = 60_000;
/** How long the file and the log are kept for a stream that was cut off. */
const RESUME_MS = 60_000;
const DOUBLINGS_MAX = 3;
/** After this many failed attempts in a row, which take some minutes, the status reports the receiver's refusal. */
const ATTEMPTS_MAX = 30;
/** A follower that lacks no more entries than this has caught up. */
const CAUGHT_UP_ENTRIES = 64;
const PAUSE_MS_MIN = 200;
const PAUSE_MS_MAX = 5_000;

/** A follower that needs a snapshot, or is catching up behind one. */
interface Follower {
  readonly id: ReplicaId;
  /** The core asked for a snapshot, and its stream has not begun. */
  wanted: boolean;
  sender: SnapshotSender | null;
  /** The open file of a stream that was cut off. The next attempt continues with it. */
  kept: {
    readonly pointer: CheckpointPointer;
    readonly stream: CheckpointStream;
    readonly untilMs: MonoMs;
  } | null;
  /** When the follower got its snapshot; null before. */
  sentAtMs: MonoMs | null;
  /** The index of that snapshot. */
  sentIndex: LogIndex;
  /** The newest checkpoint at the time when a newer one was requested for this follower; null: none was requested. */
  outdated: LogIndex | null;
  /** Failed attempts in a row. */
  failures: number;
  /** Why the receiver refused the last attempt; empty when it was busy, or the attempt ended in another way. */
  refusal: string;
  /** Whole transfers that were useless, because the log behind them was gone. */
  restarts: number;
  /** No attempt begins before this time. */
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
  /** Why the receiver has refused all attempts for minutes; else empty. */
  readonly refusal: string;
}

/** What the streams need of the replica's checkpoints. */
export interface CheckpointSource {
  /** Newest first. */
  readonly pointers: readonly CheckpointPointer[];
  /** A checkpoint is being written, or waits for its turn. */
  readonly isWriting: boolean;
  /** Receivers of the newest checkpoint would have much log to catch up with: writing another one first is cheaper. */
  readonly isFarBehind: boolean;
  /** Writes a checkpoint if anything was applied since the newest. */
  start(): void;
  /** Truncates the log, as far as `holdsLog` allows. */
  truncate(): void;
}

/**
 * Sends snapshots to followers that need entries which the leader's log no longer has: which follower gets
 * one, from which file, and how much of the log is kept meanwhile. The core requests a snapshot (`streamTo`)
 * and is told the result (`onSnapshotSent`).
 *
 *   wanted --file there, pause over--> streaming --sent--> catching up --caught up--> forgotten
 *     ^                                 |                       |
 *     |     cut off: file stays open ---+                       |
 *     +---- the core asks again --------+-- its log is gone ----+    counts as a restart
 *
 * A restart costs a whole transfer, so there must not be many. Each of the first three restarts doubles the log
 * that is kept for the follower and the time that it has to catch up. Every further restart is reported as an
 * error in the log and the metrics, and the attempts come further apart.
 */
export class SnapshotStreams {
  private readonly followers = new Map<ReplicaId, Follower>();
  /** Files that could not be read, or that a receiver found damaged. They are not sent again. */
  private readonly bad = new Set<string>();
  private stopped = false;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly host: HostServices,
    private readonly logger: Logger,
    private readonly source: CheckpointSource,
    private readonly logBytesMax: number,
  ) {}

  // ---- events of the core, the checkpoints and the host -----------------------------------------------------------

  /** The core has found that a follower needs a snapshot. */
  streamTo(id: ReplicaId): void {
    const follower = this.followerOf(id);
    const isLogGone = follower.sentIndex < this.replica.raft.status().firstIndex - 1;
    if (follower.sentAtMs !== null && isLogGone)
      this.countRestart(follower, 'the log behind its snapshot is gone');
    follower.sentAtMs = null;
    this.stopSender(follower);
    follower.wanted = true;
    this.maybeBegin(follower);
  }

  /** There is a new checkpoint. It may have replaced a bad one of the same name. */
  onCheckpoint(pointer: CheckpointPointer): void {
    this.bad.delete(pointer.file);
    for (const follower of this.followers.values()) this.maybeBegin(follower);
  }

  isBad(pointer: CheckpointPointer): boolean {
    return this.bad.has(pointer.file);
  }

  /**
   * Whether a snapshot is being sent, so that the group must not quiesce. Followers that wait for one or catch
   * up don't count: one that is up does not let the group quiesce before it has all entries, and one that is
   * down may never come back.
   */
  get isBusy(): boolean {
    for (const { sender } of this.followers.values()) if (sender !== null) return true;
    return false;
  }

  /** Whether a voter waits for a snapshot: the group may depend on it. */
  get isWantedByVoter(): boolean {
    const { learners } = this.replica.configuration;
    for (const { id, wanted } of this.followers.values()) if (wanted && !learners.includes(id)) return true;
    return false;
  }

  /** The group quiesces. There will be no ticks that would close kept files in time. */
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
   * Whether the entries up to `index`, which have `logBytes`, must be kept for a follower. A stream that
   * needs more of the log than its limit is ended here. So is the wait for a follower that does not catch up
   * in time: it will need another snapshot.
   */
  holdsLog(index: LogIndex, logBytes: number): boolean {
    let holds = false;
    for (const follower of [...this.followers.values()]) {
      if (this.needsLog(follower, index) && !this.isPastLimit(follower, logBytes)) holds = true;
    }
    return holds;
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
        refusal: follower.failures >= ATTEMPTS_MAX && sender?.isAccepted !== true ? follower.refusal : '',
      };
    });
  }

  /** This replica has lost its leadership. The new leader sends the snapshots. */
  clear(): void {
    for (const follower of [...this.followers.values()]) this.forget(follower);
  }

  stop(): void {
    this.stopped = true;
    this.clear();
  }

  // ---- one follower -----------------------------------------------------------------------------------------------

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
        refusal: '',
        restarts: 0,
        notBeforeMs: 0,
      };
      this.followers.set(id, follower);
    }
    return follower;
  }

  /** Forgets the followers that need nothing from here any more. */
  private forgetServed(): void {
    if (this.followers.size === 0) return;
    const { followers, commit } = this.replica.raft.status();
    for (const follower of [...this.followers.values()]) {
      const progress = followers.find((f) => f.id === follower.id);
      // Also after a stream that was cut off: the core may have found out since that the log has what the
      // follower needs.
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
   * Whether the follower waits for a newer checkpoint, because the newest one is far behind. A newer one is
   * requested once for each transfer, and the follower waits only while it is being written: in a busy group
   * every checkpoint is soon behind again.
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

  /** The follower has one of the node's slots. The file is chosen only now, so that waiting for a slot keeps no log. */
  private begin(follower: Follower): void {
    const { kept } = follower;
    const pointer = this.pointerFor(follower);
    // While the group is quiesced, no tick would notice a silent receiver, and the slot would be lost. The core
    // asks again when it wakes.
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

  /** `untilMs`: how long the file is kept if this attempt made no progress. */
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
    follower.refusal = outcome === 'refused' && !isBusy(sender.reason) ? sender.reason : '';
    const keptUntilMs = hasProgressed ? nowMs + RESUME_MS : untilMs;
    if (outcome === 'cut_off' && stream !== null && nowMs < keptUntilMs)
      follower.kept = { pointer, stream, untilMs: keptUntilMs };
    else stream?.release();
    if (outcome === 'sent') {
      follower.sentAtMs = nowMs;
      follower.sentIndex = pointer.index;
    } else if (outcome === 'bad_file') this.onBadFile(pointer);
    else if (outcome === 'log_bound') this.countRestart(follower, 'the log grew past its bound');
    follower.notBeforeMs =
      nowMs + pauseMs(Math.max(follower.failures - 1, follower.restarts - DOUBLINGS_MAX));
    this.replica.raft.onSnapshotSent(follower.id, pointer.index, outcome === 'sent');
    if (outcome !== 'log_bound') this.source.truncate(); // with `log_bound`, `truncate` is the caller
    this.replica.markDirty();
  }

  private onBadFile(pointer: CheckpointPointer): void {
    this.bad.add(pointer.file);
    this.host.metrics.snapshotsFailed('send').inc();
    this.logger.error('checkpoint can not be sent, another one is written', {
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
        'a follower can not be caught up: raise log.bytesMax or snapshot.bytesPerSecondMax',
        fields,
      );
    else this.logger.warn('snapshot starts anew', fields);
  }

  // ---- the log that is kept ---------------------------------------------------------------------------------------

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

  /** Whether a follower that needs the log has reached its limit. If so, its stream and its file are given up. */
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

/** By how much the limits of a follower are raised after restarts. */
function limitFactor(restarts: number): number {
  return 2 ** Math.min(restarts, DOUBLINGS_MAX);
}

function isBusy(reason: string): boolean {
  return Object.values<string>(BUSY_REASONS).includes(reason);
}

/** How long to wait before the next attempt: not at all before the first, then 200 ms, doubled up to 5 s. */
function pauseMs(count: number): number {
  return count <= 0 ? 0 : Math.min(PAUSE_MS_MAX, PAUSE_MS_MIN * 2 ** Math.min(10, count - 1));
}

const CHUNK_BYTES = 128 * 1024;
/** Bytes that were sent and not acknowledged: bounds the memory of both sides. */
const WINDOW_BYTES = 1024 * 1024;
/** The stream ends when the receiver sends nothing for this long. The core then asks for another one. */
const SILENCE_MS = 5000;
const NOTHING = new Uint8Array(0);

export type SendOutcome =
  /** The receiver has the whole file, verified. */
  | 'sent'
  /** The link broke, or the receiver sent nothing for too long. Another attempt may continue. */
  | 'cut_off'
  /** The receiver does not accept it, or not now. */
  | 'refused'
  /** The file can't be read here, or it is damaged. It is not sent again. */
  | 'bad_file'
  /** The log behind the checkpoint grew past its limit. */
  | 'log_bound';

/**
 * Whether a stream pauses because a node is being restarted. Learners, which get a replica of a move, can
 * wait. Until the node is back, the others do its work.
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
 *   offer -> resume at an offset -> chunks, and an ack for each -> done: the file is verified and on disk
 *
 * The bytes under way are bounded by a window, and all streams share the node's rate limit. The open file
 * can't be deleted. An attempt ends exactly once, with `finished(outcome)`. If it was cut off, `takeStream`
 * moves the open file out, and the next attempt continues with it.
 */
class SnapshotSender {
  readonly transfer: number;
  /** The offset from which the receiver asked for chunks: above 0 when it had a part of the file. */
  resumedFrom = 0;
  /** Why the receiver refused the file. */
  reason = '';
  private stream: CheckpointStream | null = null;
  private sentTo = 0;
  private ackedTo = 0;
  private offered = false;
  private accepted = false;
  private reading = false;
  private waitsForRate = false;
  /** A chunk that was read and not sent yet, because the link is full. */
  private unsent: { offset: number; bytes: Uint8Array } | null = null;
  /** Memory for one chunk after the other: the link copies it. */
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

  /** `stream`: the open file that an earlier attempt left, if any. */
  start(stream: CheckpointStream | null): void {
    this.stream = stream;
    if (stream !== null) this.offer();
    else this.open();
  }

  /** Moves the open file out, once this attempt is over. */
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

  /** A frame of the receiver. */
  onFrame(frame: BulkFrame): void {
    if (this.ended || this.stream === null) return;
    this.lastHeardMs = this.host.clock.monoMs();
    switch (frame.kind) {
      case 'resume':
        if (this.accepted) return;
        if (frame.offset > this.stream.bytes) {
          this.end('refused');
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
        else this.end(this.isFileBad() ? 'bad_file' : 'refused');
        return;
      case 'offer':
      case 'chunk':
        return; // only a sender sends these
    }
  }

  /** Sends what window, link and rate allow. */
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
    // While the stream pauses, empty chunks and their acks show each side that the other one is there.
    if ((this.waitsForRate || this.yields) && this.accepted && this.unsent === null)
      this.send({ kind: 'chunk', transfer: this.transfer, offset: this.sentTo, bytes: NOTHING });
    this.pump();
  }

  fail(outcome: SendOutcome): void {
    this.end(outcome);
  }

  /** Ends without calling `finished`: another stream replaces this one, or the node stops. */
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

  /**
   * Whether the receiver got the whole file in this attempt and found it damaged. Sending it again would end
   * in the same way.
   */
  private isFileBad(): boolean {
    return this.accepted && this.resumedFrom === 0 && this.ackedTo === this.totalBytes;
  }

  private close(isSent = false): void {
    this.ended = true;
    if (!isSent && this.offered)
      this.send({ kind: 'done', transfer: this.transfer, ok: false, reason: 'the sender gave up' });
  }

  private send(frame: BulkFrame): boolean {
    return this.host.sendBulk(this.node, encodeBulkFrame(this.w, frame));
  }
}
