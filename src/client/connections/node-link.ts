/**
 * The stream of operations to one node. It is opened when it is needed, and opened again after a growing wait. The operations
 * of one turn of the event loop are sent as one message, or as several of at most 256 KiB or 1,024 operations.
 *
 * Nothing is written before the stream is open. So an operation that was written to the stream may have arrived. All others
 * certainly did not arrive.
 */
import type { MonoMs } from '../../base/index.js';
import { PipelineRequestWriter } from '../../codec/cache/index.js';
import type { SessionMessage } from '../../codec/cache/index.js';
import type { ClientStream, ClientTransport, Clock, Entropy } from '../../ports/index.js';
import { backoffMs } from './backoff.js';
import { isRead, operationBytes, writeOperation } from './operation.js';
import type { ClientOperation } from './operation.js';
import { SendWindow } from './send-window.js';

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
   * `lowestUnanswered` are its place there.
   */
  add(
    id: number,
    operation: ClientOperation,
    leftMs: number,
    mapVersion: number,
    session: SessionMessage | null = null,
    sequence = 0,
    lowestUnanswered = 0,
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
