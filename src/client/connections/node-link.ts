/**
 * The stream of operations to one node. It opens on demand, and reopens with backoff. The operations from one turn of
 * the event loop are sent as one message, or as several messages of at most 256 KiB each.
 *
 * Nothing is written before the stream is open. So an operation that was written to the stream may have arrived, and
 * any other operation definitely didn't.
 */
import type { AddressBook, KnownAddress, MonoMs } from '../../foundation/base/index.js';
import {
  Order,
  PipelineRequestWriter,
  type ReadReport,
  type SessionMessage,
} from '../../foundation/cache-codec/index.js';
import type { ClientStream, ClientTransport, Clock, Entropy } from '../../foundation/ports/index.js';
import { isRead, operationBytes, weightOf, writeOperation, type ClientOperation } from './operation.js';
import { ReplyParts } from './reply-parts.js';
import { SendWindows, type InFlight } from './send-windows.js';

export const BATCH_BYTES_MAX = 256 * 1024;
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
  /** `bytes` are valid only during this call. */
  onMessage(link: NodeLink, bytes: Uint8Array): void;
  /** The stream closed. Operations that were sent but have no response may have arrived. */
  onLost(link: NodeLink, why: string): void;
}

/** A stream to a silent address is `probing` from when it is accepted until the node answers. */
export type LinkState = 'idle' | 'opening' | 'probing' | 'open';

export class NodeLink {
  state: LinkState = 'idle';
  /** When the current attempt to open the stream started. */
  openingSince: MonoMs = 0;
  readonly windows = new SendWindows();
  /** The in-flight operation whose round trip is being timed. Timing all of them would read the clock for each. */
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
  readonly parts = new ReplyParts();
  /** The node has been unresponsive, so other nodes are preferred until it sends a message. */
  isSuspect = false;
  /** The stream gets no more operations (see `LinkPool.retire`). */
  isRetired = false;
  /** The stream's buffer is full. */
  isFull = false;
  /** How much of `addedBytes` has reached the node. It is an estimate, which `StreamLimits` makes. */
  carriedBytes = 0;
  private writtenBytes = 0;
  private stream: ClientStream | null = null;
  private readonly writer: PipelineRequestWriter;
  private batchCount = 0;
  private batchBytes = 0;
  private batchLeftMs = 0;
  private readonly header = {
    deadlineMs: 0,
    waitsForLongRequests: false,
    acceptsLargeValues: true,
    order: Order.strict as Order,
    session: 0,
    consistency: 0,
    mapVersion: 0,
    traceParent: '',
    maxStalenessMs: 0,
    sessionGrantedMs: 0,
    clusterId: '',
    wantSession: false,
  };

  constructor(
    readonly address: string,
    private readonly ports: NodeLinkPorts,
    private readonly book: AddressBook,
    private readonly owner: NodeLinkOwner,
    /** The stream carries only one large operation (see stream-limits.ts). */
    readonly isTrial = false,
  ) {
    this.writer = new PipelineRequestWriter(ports.transport.pool);
    // The session shows that the message has arrived, however long its operation takes.
    this.header.wantSession = isTrial;
  }

  get known(): KnownAddress {
    return this.book.get(this.address);
  }

  get isOpening(): boolean {
    return this.state === 'opening' || this.state === 'probing';
  }

  get isUsable(): boolean {
    return this.state === 'open' && !this.isSuspect && !this.isRetired;
  }

  get sentCount(): number {
    return this.windows.total.count;
  }

  /** The size of all messages of the current or last stream, including the one that `flush` sends. */
  get addedBytes(): number {
    return this.writtenBytes + this.batchBytes;
  }

  /** Records that a sent operation of this size is no longer waiting for a response. */
  settle(inFlight: InFlight, operation: ClientOperation, bytes: number): void {
    if (operation === this.timed) {
      this.timed = null;
      this.windows.noteRoundTrip(this.ports.clock.monoMs() - this.timedSince);
    }
    if (this.windows.remove(inFlight, bytes, isRead(operation), weightOf(operation))) this.owner.onRoom(this);
  }

  /** Does nothing unless the stream is idle, and its address is due for another attempt. */
  open(now: MonoMs): void {
    if (this.state !== 'idle' || now < this.known.retryAt) return;
    this.state = 'opening';
    this.openingSince = now;
    this.arrivingBytes = this.writtenBytes = this.carriedBytes = 0;
    this.isFull = false;
    const isCurrent = (): boolean => stream === this.stream;
    const stream: ClientStream = this.ports.transport.openPipeline(this.address, {
      borrowsMessages: true,
      onOpen: () => {
        if (!isCurrent()) return;
        this.known.isProven = true;
        this.state = this.known.isSilent ? 'probing' : 'open';
        if (this.state === 'probing') this.askForSession(true);
        this.owner.onRoom(this);
      },
      onMessage: (bytes) => {
        if (!isCurrent()) return;
        const wasProbing = this.state === 'probing';
        this.state = 'open';
        this.isSuspect = false;
        this.book.onAnswer(this.known);
        this.waitingSince = this.ports.clock.monoMs();
        if (wasProbing) this.owner.onRoom(this);
        else this.owner.onMessage(this, bytes);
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
    this.stream = stream;
  }

  /** Closes the stream, and handles that like a broken connection. */
  lose(why: string): void {
    const wasCounted = this.isSuspect;
    this.close();
    // The address's main stream may be idle. It would then look healthy, and the operation would keep returning here.
    if (!wasCounted && this.isTrial) this.book.onSilence(this.known, this.ports);
    else if (!wasCounted) this.book.onFailure(this.known, this.ports);
    this.owner.onLost(this, why);
  }

  /** Closes the stream without notifying the owner. */
  close(): void {
    this.stream?.close();
    this.stream = null;
    this.flush(); // gives back the unsent message's buffer
    this.parts.clear();
    this.state = 'idle';
    this.isSuspect = false;
  }

  /** Requests a session, which arrives in a later response. A node that is cut off doesn't answer a probe. */
  askForSession(isProbe = false): void {
    this.flush();
    this.writer.begin({ wantSession: true, confirmsPops: isProbe, clusterId: this.owner.clusterId() });
    this.write();
  }

  report(readReport: ReadReport): void {
    this.flush();
    this.writer.begin({ readReport, clusterId: this.owner.clusterId() });
    this.write();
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
    this.write();
  }

  /**
   * Adds an operation to the message that `flush` sends. `leftMs` is the time until its deadline. `sequence` and
   * `lowestPending` apply only to a write in a session (see `RequestHeader` in cache.proto). See
   * `PipelineRequestWriter.inShard` for `shard`, `isResolve` and `isIndependent`. `compressed` replaces the value.
   */
  add(
    inFlight: InFlight,
    id: number,
    operation: ClientOperation,
    leftMs: number,
    mapVersion: number,
    session: SessionMessage | null = null,
    sequence = 0,
    lowestPending = 0,
    shard = 0,
    isResolve = false,
    order: Order = Order.strict,
    isIndependent = false,
    compressed: Uint8Array | null = null,
  ): void {
    const bytes = operationBytes(operation);
    if (this.batchCount > 0 && (order !== this.header.order || !this.fits(operation, bytes, leftMs, session)))
      this.flush();
    if (this.batchCount === 0) {
      this.batchLeftMs = leftMs;
      this.header.deadlineMs = Math.max(1, Math.min(DEADLINE_MS_MAX, serverMs(leftMs)));
      this.header.waitsForLongRequests = wantsWaitReports(operation);
      this.header.consistency = operation.consistency;
      this.header.maxStalenessMs = operation.maxStalenessMs ?? 0;
      this.header.traceParent = operation.traceParent ?? '';
      this.header.mapVersion = mapVersion;
      this.header.order = order;
      this.header.clusterId = this.owner.clusterId();
      // Otherwise the header keeps the last session, so that writes can join a message that starts with a read.
      if (session !== null) this.setSession(session);
      this.writer.begin(this.header);
    }
    if (session !== null) this.writer.inSession(sequence, lowestPending);
    this.writer.inShard(shard, isResolve, isIndependent);
    writeOperation(this.writer, id, operation, compressed);
    this.batchCount++;
    this.batchBytes += bytes;
    if (this.sentCount === 0) this.waitingSince = this.ports.clock.monoMs();
    this.windows.add(inFlight, bytes, isRead(operation), weightOf(operation));
    if (this.timed === null) {
      this.timed = operation;
      this.timedSince = this.ports.clock.monoMs();
    }
    if (this.batchBytes >= BATCH_BYTES_MAX) this.flush();
  }

  flush(): void {
    if (this.batchCount === 0) return;
    this.batchCount = 0;
    this.batchBytes = 0;
    this.write();
  }

  private write(): void {
    const message = this.writer.finish();
    this.writtenBytes += message.length;
    if (this.stream !== null && !this.stream.write(message)) this.isFull = true;
    this.ports.transport.pool?.give(message);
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
