/**
 * The stream of operations to one node. It is opened when it is needed, and opened again after a growing wait. The operations
 * of one turn of the event loop are sent as one message, or as several of at most 256 KiB or 1,024 operations.
 *
 * Nothing is written before the stream is open. So an operation that was written to the stream may have arrived. All others
 * certainly did not arrive.
 */
import type { MonoMs } from '../../base/index.js';
import { PipelineRequestWriter, type SessionMessage } from '../../codec/cache/index.js';
import type { ClientStream, ClientTransport, Clock, Entropy } from '../../ports/index.js';
import { backoffMs } from './backoff.js';
import { isRead, operationBytes, writeOperation, type ClientOperation } from './operation.js';

const BATCH_OPERATIONS_MAX = 1024;
const BATCH_BYTES_MAX = 256 * 1024;
const REOPEN_MS_MIN = 20;
const REOPEN_MS_MAX = 1000;
/** The server gets less time than is left, so that its answer arrives before the deadline. */
const ANSWER_MS = 50;
/** The highest value of the header's field. */
const DEADLINE_MS_MAX = 0xffffffff;
/** A message has one deadline for all its operations. An operation joins it when its own is within these factors of that. */
const SHARED_DEADLINE_MIN = 0.5;
const SHARED_DEADLINE_MAX = 1.1;

export interface NodeLinkPorts {
  readonly clock: Clock;
  readonly entropy: Entropy;
  readonly transport: ClientTransport;
}

export interface NodeLinkOwner {
  /** The cluster whose shard map the client has. Nodes of other clusters refuse its messages. */
  clusterId(): string;
  /** Operations may be added now: the stream is open, or has room again. */
  onRoom(link: NodeLink): void;
  onMessage(link: NodeLink, bytes: Uint8Array): void;
  /** The stream ended. What was sent and not answered may have arrived. */
  onLost(link: NodeLink, why: string): void;
}

export type LinkState = 'idle' | 'opening' | 'open';

export class NodeLink {
  state: LinkState = 'idle';
  /** Streams in a row that ended before a message came. */
  failures = 0;
  lastFailure = '';
  /** While idle: the stream is not opened before this time. */
  retryAt: MonoMs = 0;
  /** When the present attempt to open the stream began. */
  openingSince: MonoMs = 0;
  /** Operations sent and not answered. */
  private readonly window = new SendWindow();
  /** The sent operation whose round trip is measured. */
  private timed: ClientOperation | null = null;
  private timedSince: MonoMs = 0;
  /** When the last message came, or, if nothing was unanswered then, when the next operation was sent. */
  waitingSince: MonoMs = 0;
  /** The node was silent for long: others are preferred until a message comes. */
  isSuspect = false;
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
    session: 0,
    consistency: 0,
    mapVersion: 0,
    traceParent: '',
    maxStalenessMs: 0,
    sessionGrantedMs: 0,
    sessionLifetimeMs: 0,
    clusterId: '',
  };

  constructor(
    readonly address: string,
    private readonly ports: NodeLinkPorts,
    private readonly owner: NodeLinkOwner,
  ) {}

  get isUsable(): boolean {
    return this.state === 'open' && !this.isSuspect;
  }

  get sentCount(): number {
    return this.window.count;
  }

  /** Whether more operations may be sent now. If not, `owner.onRoom` is called when they may. */
  get hasRoom(): boolean {
    return !this.isFull && !this.window.isFull;
  }

  /** No answer to an operation that was sent is expected any more. */
  settle(operation: ClientOperation): void {
    if (operation === this.timed) {
      this.timed = null;
      this.window.noteRoundTrip(this.ports.clock.monoMs() - this.timedSince);
    }
    if (this.window.remove(operationBytes(operation), isRead(operation))) this.owner.onRoom(this);
  }

  /** A read was answered with this many bytes: the next answers may be as large. */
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

  /** Ends the stream from here, as if it had broken. */
  lose(why: string): void {
    this.close();
    this.failures++;
    this.lastFailure = why;
    this.retryAt =
      this.ports.clock.monoMs() + backoffMs(this.ports.entropy, this.failures, REOPEN_MS_MIN, REOPEN_MS_MAX);
    this.owner.onLost(this, why);
  }

  /** Ends the stream without calling the owner. */
  close(): void {
    this.attempt++;
    this.stream?.close();
    this.stream = null;
    this.state = 'idle';
    this.isSuspect = false;
  }

  /** Asks for a session; the answer is in a response. */
  askForSession(): void {
    this.flush();
    this.writer.begin({ wantSession: true, clusterId: this.owner.clusterId() });
    if (this.stream !== null && !this.stream.write(this.writer.finish())) this.isFull = true;
  }

  /**
   * Adds an operation to the message that `flush` sends; `leftMs` of its deadline are left. With a session, `sequence` and
   * `lowestUnanswered` are its place there. `shard` and `isResolve` are as for `PipelineRequestWriter.inShard`.
   */
  add(
    id: number,
    operation: ClientOperation,
    leftMs: number,
    mapVersion: number,
    session: SessionMessage | null = null,
    sequence = 0,
    lowestUnanswered = 0,
    shard = 0,
    isResolve = false,
  ): void {
    const bytes = operationBytes(operation);
    if (this.batchCount > 0 && !this.fits(operation, bytes, leftMs, session)) this.flush();
    if (this.batchCount === 0) {
      this.batchLeftMs = leftMs;
      this.header.deadlineMs = Math.max(1, Math.min(DEADLINE_MS_MAX, serverMs(leftMs)));
      this.header.consistency = operation.consistency;
      this.header.maxStalenessMs = operation.maxStalenessMs ?? 0;
      this.header.traceParent = operation.traceParent ?? '';
      this.header.mapVersion = mapVersion;
      this.header.clusterId = this.owner.clusterId();
      this.setSession(session);
      this.writer.begin(this.header);
    }
    if (session !== null) this.writer.inSession(sequence, lowestUnanswered);
    this.writer.inShard(shard, isResolve);
    writeOperation(this.writer, id, operation);
    this.batchCount++;
    this.batchBytes += bytes;
    if (this.sentCount === 0) this.waitingSince = this.ports.clock.monoMs();
    this.window.add(bytes, isRead(operation));
    if (this.timed === null) {
      this.timed = operation;
      this.timedSince = this.ports.clock.monoMs();
    }
    if (this.batchCount >= BATCH_OPERATIONS_MAX || this.batchBytes >= BATCH_BYTES_MAX) this.flush();
  }

  flush(): void {
    if (this.batchCount === 0) return;
    this.batchCount = 0;
    this.batchBytes = 0;
    const message = this.writer.finish();
    if (this.stream !== null && !this.stream.write(message)) this.isFull = true;
  }

  private setSession(session: SessionMessage | null): void {
    const { header } = this;
    header.session = session?.session ?? 0;
    header.sessionGrantedMs = session?.grantedMs ?? 0;
    header.sessionLifetimeMs = session?.lifetimeMs ?? 0;
  }

  /**
   * Whether the operation may join the message. A message has one session at most; operations without a session may be in it,
   * too.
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
      operation.consistency === this.header.consistency &&
      (operation.maxStalenessMs ?? 0) === this.header.maxStalenessMs &&
      (operation.traceParent ?? '') === this.header.traceParent &&
      leftMs >= this.batchLeftMs * SHARED_DEADLINE_MIN &&
      leftMs <= this.batchLeftMs * SHARED_DEADLINE_MAX
    );
  }
}

function serverMs(leftMs: number): number {
  return Math.floor(leftMs - Math.min(ANSWER_MS, leftMs / 10));
}

/** The send window's limits. */
const COUNT_MAX = 8192;
const BYTES_MAX = 4 * 1024 * 1024;
const ANSWER_BYTES_MAX = 8 * 1024 * 1024;
/** The part of these limits that a new stream gets, and the smallest part that a slow one gets. */
const PART_FIRST = 1 / 4;
const PART_MIN = 1 / 64;
/** An answer is quick or slow compared with the quickest one: a node may be far away. */
const QUICK_MS = 200;
const SLOW_MS = 400;
const QUICKEST_MS_MAX = 500;
/** Expected size of an answer until the first one comes. */
const FIRST_VALUE_BYTES = 1024;
/** Weight of each answer in the mean. */
const WEIGHT = 1 / 16;

/**
 * Limits the unanswered operations of one stream: their number, their bytes, and the expected bytes of their answers. The other
 * operations wait in the client, where it is certain that they had no effect.
 *
 * The limits are about as high as the amount that a node reads before it waits until its answers are sent. A slow node gets
 * less: if operations were not answered within a fraction of a second, their deadlines would pass in the node's queue. So the
 * window is halved when an answer takes long, and doubled when answers are quick and the window was full. An answer is expected
 * to be as large as the last ones were.
 */
export class SendWindow {
  count = 0;
  private bytes = 0;
  private readCount = 0;
  private valueBytesMean = FIRST_VALUE_BYTES;
  private part = PART_FIRST;
  private quickestMs = QUICKEST_MS_MAX;
  /** Stays true until half of the window is free, so that the queues are not looked at for each answer. */
  isFull = false;
  private wasFull = false;

  add(bytes: number, isRead: boolean): void {
    this.count++;
    this.bytes += bytes;
    if (isRead) this.readCount++;
    if (this.use < 1) return;
    this.isFull = true;
    this.wasFull = true;
  }

  /** No answer to the operation is expected any more. Returns true when this makes space for others. */
  remove(bytes: number, isRead: boolean): boolean {
    this.count--;
    this.bytes -= bytes;
    if (isRead) this.readCount--;
    if (!this.isFull || (this.use > 0.5 && this.count > 0)) return false;
    this.isFull = false;
    return true;
  }

  /** A read was answered with a value of this many bytes. */
  noteValue(valueBytes: number): void {
    this.valueBytesMean += (valueBytes - this.valueBytesMean) * WEIGHT;
  }

  /** The time from sending an operation to its answer. */
  noteRoundTrip(ms: number): void {
    this.quickestMs = Math.min(this.quickestMs, ms);
    const waitedMs = ms - this.quickestMs;
    if (waitedMs > SLOW_MS) this.part = Math.max(PART_MIN, this.part / 2);
    else if (waitedMs < QUICK_MS && this.wasFull) this.part = Math.min(1, this.part * 2);
    this.wasFull = this.isFull;
  }

  /** The part of the window that is in use; it is full from 1 on. */
  private get use(): number {
    const most = Math.max(
      this.count / COUNT_MAX,
      this.bytes / BYTES_MAX,
      (this.readCount * this.valueBytesMean) / ANSWER_BYTES_MAX,
    );
    return most / this.part;
  }
}
