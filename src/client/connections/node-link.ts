/**
 * The stream of operations to one node. It opens on demand, and reopens with backoff. The operations from one turn of
 * the event loop are sent as one message, or as several messages of at most 256 KiB or 1,024 operations each.
 *
 * Nothing is written before the stream is open. So an operation that was written to the stream may have arrived, and
 * any other operation definitely didn't.
 */
import { Backoff, type MonoMs } from '../../base/index.js';
import { PipelineRequestWriter, type SessionMessage } from '../../codec/cache/index.js';
import type { ClientStream, ClientTransport, Clock, Entropy } from '../../ports/index.js';
import { isRead, operationBytes, writeOperation, type ClientOperation } from './operation.js';
import { ReplyParts } from './reply-parts.js';

const BATCH_OPERATIONS_MAX = 1024;
const BATCH_BYTES_MAX = 256 * 1024;
const REOPEN_BACKOFF = new Backoff(20, 1000);
/**
 * The server gets an earlier deadline than the client's own, so that its response arrives in time. This is the largest
 * difference between the two.
 */
const REPLY_MS = 50;
/** The largest deadline that fits into the request header. */
const DEADLINE_MS_MAX = 0xffffffff;
/**
 * All operations in a message share one deadline. An operation joins a message only if the ratio of its own timeout to
 * the message's timeout is within these bounds.
 */
const SHARED_DEADLINE_MIN = 0.5;
const SHARED_DEADLINE_MAX = 1.1;

/** A window that stays full for this long may be held by one shard, so the other shards can use the reserve. */
const STALLED_MS = 200;
/** What the reserve holds. A queue can use it only while it has few operations in flight. */
const RESERVE_COUNT = 64;
const RESERVE_COUNT_PER_QUEUE = 8;
const RESERVE_OPERATION_BYTES_MAX = 1024;
const RESERVE_REPLY_BYTES = 512 * 1024;

export interface NodeLinkPorts {
  readonly clock: Clock;
  readonly entropy: Entropy;
  readonly transport: ClientTransport;
}

export interface NodeLinkOwner {
  /** The cluster whose shard map the client has. Nodes in other clusters reject the client's messages. */
  clusterId(): string;
  /** Operations can be added now, because the stream has opened or has free capacity again. */
  onRoom(link: NodeLink): void;
  onMessage(link: NodeLink, bytes: Uint8Array): void;
  /** The stream closed. Operations that were sent but have no response may have arrived. */
  onLost(link: NodeLink, why: string): void;
}

export type LinkState = 'idle' | 'opening' | 'open';

export class NodeLink {
  state: LinkState = 'idle';
  /** The number of consecutive streams that closed before any message arrived. */
  failures = 0;
  lastFailure = '';
  /** An idle stream isn't opened before this time. */
  retryAt: MonoMs = 0;
  /** When the current attempt to open the stream started. */
  openingSince: MonoMs = 0;
  /** Tracks the operations in flight. */
  private readonly window = new SendWindow();
  /** When the window last became full. */
  private fullSince: MonoMs = 0;
  /** The operations that were sent while the window was full. They don't count toward it, so that it can reopen. */
  private readonly reserve = new Set<ClientOperation>();
  private reserveReadCount = 0;
  /** The in-flight operation whose round-trip time is being measured. */
  private timed: ClientOperation | null = null;
  private timedSince: MonoMs = 0;
  /**
   * When the current wait for a message began. It is reset whenever a message arrives, and whenever an operation is
   * sent with nothing else in flight.
   */
  waitingSince: MonoMs = 0;
  /** The size of the message that the node has announced and is sending, or 0. */
  arrivingBytes = 0;
  /** The long replies that are arriving on the current stream. */
  parts = new ReplyParts();
  /** The node has been unresponsive, so other nodes are preferred until it sends a message. */
  isSuspect = false;
  /** The stream gets no more operations (see `LinkPool.retire`). */
  isRetired = false;
  /** The stream's buffer is full. */
  isFull = false;
  private attempt = 0;
  private stream: ClientStream | null = null;
  private readonly writer = new PipelineRequestWriter();
  private batchCount = 0;
  private batchBytes = 0;
  private batchLeftMs = 0;
  private readonly header = {
    deadlineMs: 0,
    waitsForLongRequests: false,
    acceptsLargeValues: true,
    session: 0,
    consistency: 0,
    mapVersion: 0,
    traceParent: '',
    maxStalenessMs: 0,
    sessionGrantedMs: 0,
    clusterId: '',
  };

  constructor(
    readonly address: string,
    private readonly ports: NodeLinkPorts,
    private readonly owner: NodeLinkOwner,
  ) {}

  get isUsable(): boolean {
    return this.state === 'open' && !this.isSuspect && !this.isRetired;
  }

  get sentCount(): number {
    return this.window.count + this.reserve.size;
  }

  /** Whether more operations can be sent now. If not, `owner.onRoom` is called when they can. */
  get hasRoom(): boolean {
    return !this.isFull && !this.window.isFull;
  }

  /**
   * Whether this operation can be sent although the window is full. `queueSentCount` is the number of operations that its
   * queue has in flight. The caller must ask again periodically, because no event marks the start of a stall.
   */
  hasReserveFor(operation: ClientOperation, queueSentCount: number, now: MonoMs): boolean {
    const { window } = this;
    return (
      now - this.fullSince >= STALLED_MS &&
      queueSentCount < RESERVE_COUNT_PER_QUEUE &&
      this.reserve.size < RESERVE_COUNT &&
      !window.isOverrun &&
      operationBytes(operation) <= RESERVE_OPERATION_BYTES_MAX &&
      (!isRead(operation) || (this.reserveReadCount + 1) * window.valueBytesMean <= RESERVE_REPLY_BYTES)
    );
  }

  /** Records that a sent operation of this size is no longer waiting for a response. */
  settle(operation: ClientOperation, bytes: number): void {
    if (operation === this.timed) {
      this.timed = null;
      this.window.noteRoundTrip(this.ports.clock.monoMs() - this.timedSince);
    }
    if (this.reserve.size > 0 && this.reserve.delete(operation)) {
      if (isRead(operation)) this.reserveReadCount--;
      // Waking every queue lets them take turns. Otherwise the queue that got the response would refill the reserve.
      if (this.reserve.size === RESERVE_COUNT - 1) this.owner.onRoom(this);
    } else if (this.window.remove(bytes, isRead(operation))) this.owner.onRoom(this);
  }

  /** Records the size of a read's response, to estimate the size of later responses. */
  noteValue(valueBytes: number): void {
    this.window.noteValue(valueBytes);
  }

  mayOpen(now: MonoMs): boolean {
    return this.state === 'idle' && now >= this.retryAt;
  }

  open(now: MonoMs): void {
    const attempt = ++this.attempt;
    this.state = 'opening';
    this.openingSince = now;
    this.arrivingBytes = 0;
    this.isSuspect = false;
    this.isFull = false;
    const isCurrent = (): boolean => attempt === this.attempt;
    this.stream = this.ports.transport.openPipeline(this.address, {
      onOpen: () => {
        if (!isCurrent()) return;
        this.state = 'open';
        this.owner.onRoom(this);
      },
      onMessage: (bytes) => {
        if (!isCurrent()) return;
        this.failures = 0;
        this.isSuspect = false;
        this.waitingSince = this.ports.clock.monoMs();
        this.owner.onMessage(this, bytes);
      },
      onDrain: () => {
        if (!isCurrent()) return;
        this.isFull = false;
        this.owner.onRoom(this);
      },
      onEnd: (failure) => {
        if (isCurrent()) this.lose(failure.message);
      },
    });
  }

  /** Closes the stream, and handles that like a broken connection. */
  lose(why: string): void {
    this.close();
    this.failures++;
    this.lastFailure = why;
    this.retryAt = this.ports.clock.monoMs() + REOPEN_BACKOFF.jitteredMs(this.failures, this.ports.entropy);
    this.owner.onLost(this, why);
  }

  /** Closes the stream without notifying the owner. */
  close(): void {
    this.attempt++;
    this.stream?.close();
    this.stream = null;
    this.parts = new ReplyParts();
    this.state = 'idle';
    this.isSuspect = false;
  }

  /** Requests a session, which arrives in a later response. */
  askForSession(): void {
    this.flush();
    this.writer.begin({ wantSession: true, clusterId: this.owner.clusterId() });
    if (this.stream !== null && !this.stream.write(this.writer.finish())) this.isFull = true;
  }

  /** Tells a shard that the results of the session's writes below this sequence number have arrived, or closes it there. */
  release({ session, grantedMs }: SessionMessage, shard: number, below: number | 'close'): void {
    this.flush();
    this.writer.begin({
      session,
      sessionGrantedMs: grantedMs,
      releaseShard: shard,
      releaseBelow: below === 'close' ? 0 : below,
      closeSession: below === 'close',
      clusterId: this.owner.clusterId(),
    });
    if (this.stream !== null && !this.stream.write(this.writer.finish())) this.isFull = true;
  }

  /**
   * Adds an operation to the message that `flush` sends. `leftMs` is the time until its deadline. `sequence` and
   * `lowestPending` apply only to a write in a session (see `RequestHeader` in cache.proto). See
   * `PipelineRequestWriter.inShard` for `shard` and `isResolve`.
   */
  add(
    id: number,
    operation: ClientOperation,
    leftMs: number,
    mapVersion: number,
    session: SessionMessage | null = null,
    sequence = 0,
    lowestPending = 0,
    shard = 0,
    isResolve = false,
  ): void {
    const bytes = operationBytes(operation);
    if (this.batchCount > 0 && !this.fits(operation, bytes, leftMs, session)) this.flush();
    if (this.batchCount === 0) {
      this.batchLeftMs = leftMs;
      this.header.deadlineMs = Math.max(1, Math.min(DEADLINE_MS_MAX, serverMs(leftMs)));
      this.header.waitsForLongRequests = wantsWaitReports(operation);
      this.header.consistency = operation.consistency;
      this.header.maxStalenessMs = operation.maxStalenessMs ?? 0;
      this.header.traceParent = operation.traceParent ?? '';
      this.header.mapVersion = mapVersion;
      this.header.clusterId = this.owner.clusterId();
      // Otherwise the header keeps the last session, so that writes can join a message that starts with a read.
      if (session !== null) this.setSession(session);
      this.writer.begin(this.header);
    }
    if (session !== null) this.writer.inSession(sequence, lowestPending);
    this.writer.inShard(shard, isResolve);
    writeOperation(this.writer, id, operation);
    this.batchCount++;
    this.batchBytes += bytes;
    if (this.sentCount === 0) this.waitingSince = this.ports.clock.monoMs();
    this.countInFlight(operation, bytes);
    if (this.batchCount >= BATCH_OPERATIONS_MAX || this.batchBytes >= BATCH_BYTES_MAX) this.flush();
  }

  flush(): void {
    if (this.batchCount === 0) return;
    this.batchCount = 0;
    this.batchBytes = 0;
    const message = this.writer.finish();
    if (this.stream !== null && !this.stream.write(message)) this.isFull = true;
  }

  private countInFlight(operation: ClientOperation, bytes: number): void {
    if (this.window.isFull) {
      this.reserve.add(operation);
      if (isRead(operation)) this.reserveReadCount++;
      return;
    }
    this.window.add(bytes, isRead(operation));
    if (this.window.isFull) this.fullSince = this.ports.clock.monoMs();
    // The reserve isn't timed, because its fast responses would enlarge a window that a stuck shard holds.
    if (this.timed === null) {
      this.timed = operation;
      this.timedSince = this.ports.clock.monoMs();
    }
  }

  private setSession(session: SessionMessage): void {
    const { header } = this;
    header.session = session.session;
    header.sessionGrantedMs = session.grantedMs;
  }

  /**
   * Whether the operation can join the current message. A message has at most one session, but may also contain
   * operations without a session.
   */
  private fits(
    operation: ClientOperation,
    bytes: number,
    leftMs: number,
    session: SessionMessage | null,
  ): boolean {
    return (
      (session === null || session.session === this.header.session) &&
      this.batchBytes + bytes <= BATCH_BYTES_MAX &&
      wantsWaitReports(operation) === this.header.waitsForLongRequests &&
      operation.consistency === this.header.consistency &&
      (operation.maxStalenessMs ?? 0) === this.header.maxStalenessMs &&
      (operation.traceParent ?? '') === this.header.traceParent &&
      leftMs >= this.batchLeftMs * SHARED_DEADLINE_MIN &&
      leftMs <= this.batchLeftMs * SHARED_DEADLINE_MAX
    );
  }
}

function wantsWaitReports({ hasDefaultDeadline, isProbe }: ClientOperation): boolean {
  return hasDefaultDeadline === true || isProbe === true;
}

function serverMs(leftMs: number): number {
  return Math.floor(leftMs - Math.min(REPLY_MS, leftMs / 10));
}

/** The send window's limits. */
const COUNT_MAX = 8192;
const BYTES_MAX = 4 * 1024 * 1024;
const REPLY_BYTES_MAX = 8 * 1024 * 1024;
/** A window admits a request of any size. If that exceeds its limit by this much, the window counts as overrun. */
const OVERRUN_BYTES = 512 * 1024;
/** The fraction of these limits that a new stream gets, and the smallest fraction that a slow stream gets. */
const PART_FIRST = 1 / 4;
const PART_MIN = 1 / 64;
/**
 * Each measured round trip is compared with the fastest one so far. The response counts as fast if it took less than
 * `QUICK_MS` longer, and as slow if it took more than `SLOW_MS` longer. The thresholds are relative because a node may
 * be far away.
 */
const QUICK_MS = 200;
const SLOW_MS = 400;
const QUICKEST_MS_MAX = 500;
/** The expected size of a response, until the first response arrives. */
const FIRST_VALUE_BYTES = 1024;
/** The weight of each response in the moving average of response sizes. */
const WEIGHT = 1 / 16;

/**
 * Limits the in-flight operations on one stream by count, by size, and by the expected size of their responses. The
 * expected size is the average of recent responses. Operations beyond the limits wait in the client, where they are
 * certain to have had no effect.
 *
 * A node stops reading requests from a stream while too many await their responses. The limits roughly match that
 * point. A slow node gets a smaller window, because operations that aren't served within a fraction of a second could
 * time out in the node's queue. The window is halved after a slow response, and doubled after a fast response if it was
 * full.
 */
export class SendWindow {
  count = 0;
  private bytes = 0;
  private readCount = 0;
  valueBytesMean = FIRST_VALUE_BYTES;
  private part = PART_FIRST;
  private quickestMs = QUICKEST_MS_MAX;
  /** Stays true until half of the window is free, so that the queues aren't checked after every response. */
  isFull = false;
  private wasFull = false;
  /** The size at which the window is overrun. It is set when the window fills, because the window may shrink later. */
  private overrunAtBytes = Infinity;
  /** Whether the node has stopped reading the stream. It resumes when half of its limits are free. */
  private isNodePaused = false;

  /**
   * Whether a further request might wait behind a long upload, or go unread because the node has paused the stream. A
   * write that times out there has an unknown outcome.
   */
  get isOverrun(): boolean {
    return this.isNodePaused || this.bytes >= this.overrunAtBytes;
  }

  add(bytes: number, isRead: boolean): void {
    this.count++;
    this.bytes += bytes;
    if (isRead) this.readCount++;
    if (this.use < 1) return;
    this.isFull = true;
    this.wasFull = true;
    this.overrunAtBytes = BYTES_MAX * this.part + OVERRUN_BYTES;
    if (this.bytes >= BYTES_MAX) this.isNodePaused = true;
  }

  /** Removes an operation that is no longer waiting for a response. Returns true if more operations can now be sent. */
  remove(bytes: number, isRead: boolean): boolean {
    this.count--;
    this.bytes -= bytes;
    if (isRead) this.readCount--;
    if (this.bytes <= BYTES_MAX / 2 && this.count <= COUNT_MAX / 2) this.isNodePaused = false;
    if (!this.isFull || (this.use > 0.5 && this.count > 0)) return false;
    this.isFull = false;
    return true;
  }

  /** Records the size of the value in a read's response. */
  noteValue(valueBytes: number): void {
    this.valueBytesMean += (valueBytes - this.valueBytesMean) * WEIGHT;
  }

  /** Records the time between sending an operation and receiving its response. */
  noteRoundTrip(ms: number): void {
    this.quickestMs = Math.min(this.quickestMs, ms);
    const waitedMs = ms - this.quickestMs;
    if (waitedMs > SLOW_MS) this.part = Math.max(PART_MIN, this.part / 2);
    else if (waitedMs < QUICK_MS && this.wasFull) this.part = Math.min(1, this.part * 2);
    this.wasFull = this.isFull;
  }

  /** The fraction of the window in use. The window is full at 1 or more. */
  private get use(): number {
    const most = Math.max(
      this.count / COUNT_MAX,
      this.bytes / BYTES_MAX,
      (this.readCount * this.valueBytesMean) / REPLY_BYTES_MAX,
    );
    return most / this.part;
  }
}
