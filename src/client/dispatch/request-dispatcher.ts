/**
 * The callback-based core of the SDK. It accepts operations, sends them to their shards' leaders, and calls back with
 * the responses.
 *
 *   submit -> shard-queues (what to send) -> link-pool (where to send it) -> node-link (batches it into messages)
 *
 * This class owns the timers, streams and callbacks. The rules for ordering and retries are in shard-queues.ts.
 *
 * The number and size of pending operations are limited, and operations beyond the limits are rejected immediately
 * (operation-table.ts). Each node is sent only as many operations as it can handle at a time (send-windows.ts), and
 * the rest wait here.
 *
 * Sending a few operations before the end of the turn makes messages smaller, and lowers the throughput. Smaller call objects, grpc-js'
 * low-level call API, and Node's `http2` in place of grpc-js didn't make a warm client faster.
 */
import {
  AddressBook,
  Backoff,
  BUFFERS,
  ERROR_REASONS,
  isInMemory,
  KnownAddress,
  lengthOfPieces,
  QuorateError,
  reasonFromNumber,
  type MonoMs,
} from '../../foundation/base/index.js';
import {
  MalformedMessage,
  Order,
  PipelineResponseReader,
  type MapMessage,
  type ReadReport,
} from '../../foundation/cache-codec/index.js';
import type { CancelTimer, ClientTransport, Clock, Entropy, Timers } from '../../foundation/ports/index.js';
import { expandValue, ValueCompressor } from '../connections/compression.js';
import { LinkPool } from '../connections/link-pool.js';
import type { NodeLink } from '../connections/node-link.js';
import {
  clientIsClosed,
  errorOf,
  isRead,
  lostWithStream,
  noReplyInTime,
  notSentInTime,
  operationBytes,
  weightOf,
  withoutSession,
  type ClientOperation,
} from '../connections/operation.js';
import { MapWatch, NO_SHARD, RouteTable } from '../connections/routing.js';
import { StreamLimits } from '../connections/stream-limits.js';
import type { ClientSession } from './client-session.js';
import {
  checkFitsMessage,
  checkRoomForBatch,
  checkRoomForCall,
  NO_INDEX,
  Place,
  type OperationBatch,
  type PendingLimits,
} from './operation-table.js';
import { ReadReports } from './read-reports.js';
import { isIndependent, isUnordered, Lane, ShardQueues, type ShardQueue } from './shard-queues.js';

/** How long a rejected operation waits before it is retried. */
const RETRY_BACKOFF = new Backoff(10, 500);
/**
 * The retry delay after STALE_MAP. It is short, because keys that are moving are rejected only for the duration of a
 * few commits. A new shard map ends the delay early.
 */
const MOVING_BACKOFF = new Backoff(4, 32);
/** A turn sends at most this many operations, so that the nodes work on them while the client encodes the next ones. */
const TURN_OPERATIONS = 128;
/** How often the streams are checked while any operation is pending. */
const CHECK_STREAMS_MS = 250;
/** The minimum time between two checks of the deadlines. Operations that time out in between are handled together. */
const SWEEP_MS_MIN = 5;
/** A node reports a waiting operation at least this often. */
const WAITING_REPORT_MS_MAX = 1000;
/** Small results are released after this long, because they may hold deleted values, which erasure has to wait for. */
const RELEASE_DELAY_MS = 10_000;
/** How long `close` waits for the nodes to receive the request to close the session. */
const CLOSE_MS_MAX = 200;

export interface RequestDispatcherPorts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly transport: ClientTransport;
}

export interface RequestDispatcherOptions extends PendingLimits {
  /** The `HOST:PORT` of at least one gRPC listener. */
  readonly endpoints: readonly string[];
  /** Reads go to this zone's replicas. */
  readonly zone?: string;
  /**
   * Whether writes are sent in sessions. A shard remembers its replies to a session's writes, so retries are safe.
   * Default true.
   */
  readonly sessions?: boolean;
}

export class RequestDispatcher {
  /** All of the client's streams share it. */
  readonly book: AddressBook;
  readonly routes: RouteTable;
  readonly reads: ReadReports;
  /**
   * Called when `isConnected` changes, and when the first attempts to connect have all failed. `detail` is the node's
   * address if the client is connected, and otherwise the reason for the failure.
   */
  onConnection: ((isConnected: boolean, detail: string) => void) | null = null;
  /** Called when the client has switched to another cluster, before that cluster responds to any operation. */
  onClusterReplaced: ((previousClusterId: string) => void) | null = null;
  /** If false, the client never switches to another cluster, and its calls fail with WRONG_CLUSTER instead. */
  followsReplacement = true;
  /**
   * The error to report while `followsReplacement` is false and only a different cluster is reachable. Otherwise null.
   */
  wrongCluster: QuorateError | null = null;
  /** Cleared while the client is closing. New operations are then rejected, as after `close`. */
  acceptsOperations = true;
  /** About how long operations have waited for long requests in total. Overlapping waits count once. */
  waitedMs = 0;
  /** Grows when a write is accepted, or anything is sent. While it stays the same, a waiting read can serve a new caller. */
  orderMark = 0;
  private busyAt: MonoMs = -Infinity;
  private connection: 'connecting' | 'connected' | 'unreachable' = 'connecting';
  private readonly queues: ShardQueues<NodeLink>;
  private readonly reader = new PipelineResponseReader();
  private readonly links: LinkPool;
  private readonly watch: MapWatch;
  private readonly deadlineTimer: SingleTimer;
  private readonly sendTimer: SingleTimer;
  private readonly streamTimer: SingleTimer;
  private readonly releaseTimer: SingleTimer;
  /** What `releaseTimer` will send, by session and shard. */
  private readonly releases = new Map<ClientSession, Map<number, { link: NodeLink; below: number }>>();
  private readonly limits = new StreamLimits();
  private readonly compressor = new ValueCompressor();
  private sessionTurn = 0;
  private reportTurn = 0;
  private isTurnScheduled = false;
  private turnRoom = 0;
  /** The last response has left other operations of its stream in flight. */
  private expectsResponse = false;
  /**
   * The next response may have arrived while the callers handled the last one. So the sockets are polled once more, without
   * waiting, and the calls that follow both responses share a message. Otherwise the callers whose writes have just been
   * committed would travel apart from the readers from then on.
   */
  private readonly runTurn = (): void => {
    if (this.expectsResponse) this.ports.timers.soon(this.runTurnNow);
    else this.turn();
  };
  private readonly runTurnNow = (): void => this.turn();
  /** Set while no node accepts the login. Calls then fail immediately. */
  private loginRejection: QuorateError | null = null;
  private onReady: ((rejection: QuorateError | null) => void) | null = null;
  private isClosed = false;
  /** After `close`, the streams whose nodes may not have received the last report, or the request to close the session. */
  private readonly closingLinks = new Set<NodeLink>();
  private onSessionsClosed: (() => void) | null = null;

  constructor(
    private readonly ports: RequestDispatcherPorts,
    private readonly options: RequestDispatcherOptions,
  ) {
    const { clock, timers } = ports;
    this.queues = new ShardQueues(options.sessions ?? true);
    const create = (address: string): KnownAddress => new KnownAddress(address);
    this.book = new AddressBook(options.endpoints, create, options.zone, ports.entropy.u32());
    this.routes = new RouteTable(this.book);
    this.links = new LinkPool(ports, this.routes, this.book, {
      clusterId: () => this.routes.clusterId,
      onRoom: () => this.wakeAll(),
      onMessage: (link, bytes) => this.onResponse(link, bytes),
      onLost: (link, why) => this.onLinkLost(link, why),
    });
    this.watch = new MapWatch(ports, this.book, this.routes, {
      onMap: (map) => this.onMap(map),
      onUnreachable: (why, loginRejection) => this.onUnreachable(why, loginRejection),
    });
    this.reads = new ReadReports(timers, (report) => this.sendReport(report));
    this.deadlineTimer = new SingleTimer(clock, timers, () => this.failOverdue());
    this.sendTimer = new SingleTimer(clock, timers, () => this.wakeAll());
    this.streamTimer = new SingleTimer(clock, timers, () => this.checkStreams());
    this.releaseTimer = new SingleTimer(clock, timers, () => this.sendReleases());
  }

  /** Starts connecting. `onReady` is called once, when the shard map arrives or the login is rejected. */
  start(onReady: (rejection: QuorateError | null) => void): void {
    this.onReady = onReady;
    this.watch.start();
  }

  /** Whether the client is receiving shard map updates from a node. */
  get isConnected(): boolean {
    return this.connection === 'connected';
  }

  /** The last node that was queried for the map, and what went wrong. */
  get lastFailure(): string {
    return this.watch.lastFailure;
  }

  /** Same as `lastFailure` while no node is reachable, and empty otherwise. */
  get whyUnreachable(): string {
    return this.isConnected ? '' : this.lastFailure;
  }

  /** The number of pending operations. */
  get pendingCount(): number {
    return this.queues.table.count + this.queues.table.furtherCount;
  }

  /**
   * Call this before a batch's first operation. Throws OVERLOADED at the limits, or UNAVAILABLE if the client is
   * closed.
   */
  admitBatch(): void {
    if (!this.acceptsOperations) throw clientIsClosed();
    if (this.loginRejection !== null) throw this.loginRejection;
    checkRoomForBatch(this.queues.table, this.options);
  }

  /**
   * Accepts an operation, and returns a handle for `cancel`. The operation's callback runs within `timeoutMs`, though
   * an operation in a batch, one that waits for a long request, or one whose long reply is arriving, may get more time.
   *
   * If the operation isn't accepted, this throws instead: OVERLOADED at the limits on pending operations, TOO_LARGE if
   * it doesn't fit into a message, or UNAVAILABLE if the client is closed.
   */
  submit(operation: ClientOperation, timeoutMs: number, batch: OperationBatch | null = null): number {
    if (!this.acceptsOperations) throw clientIsClosed();
    if (this.loginRejection !== null) throw this.loginRejection;
    const bytes = operationBytes(operation);
    checkFitsMessage(bytes);
    if (batch === null) checkRoomForCall(this.queues.table, this.options, bytes);
    const now = this.ports.clock.monoMs();
    const pendingIndex = this.queues.add(operation, now + timeoutMs, batch);
    if (!isRead(operation)) this.orderMark++;
    this.deadlineTimer.fireBy(now + timeoutMs);
    this.streamTimer.fireBy(now + CHECK_STREAMS_MS);
    this.scheduleTurn();
    return pendingIndex;
  }

  /**
   * Drops an operation without calling its callback. Returns whether it had been sent, in which case a write may still
   * take effect. Returns null if the callback has already run.
   */
  cancel(handle: number, operation: ClientOperation): { readonly wasSent: boolean } | null {
    if (!this.queues.table.holds(handle, operation)) return null;
    const wasSent = this.mayHaveArrived(handle);
    this.abandon(handle);
    this.scheduleTurn();
    return { wasSent };
  }

  /**
   * Holds back later calls until `work` finishes. `work` receives the barrier's number, and must put it in the
   * `barrier` field of its own operations so that they aren't held back too.
   */
  async withBarrier(work: (barrier: number) => Promise<unknown>): Promise<void> {
    const barrier = this.queues.raiseBarrier();
    try {
      await work(barrier);
    } finally {
      this.queues.lowerBarrier(barrier);
      this.scheduleTurn();
    }
  }

  /** See `ShardQueues.groupOf`. */
  groupOf(key: Uint8Array): number {
    return this.queues.groupOf(key);
  }

  /** See `ShardQueues.watchOperationsOn`. */
  watchOperationsOn(keys: readonly Uint8Array[]): () => boolean {
    return this.queues.watchOperationsOn(keys);
  }

  /**
   * Returns the address of the node that an operation on the shard would be sent to, or '' if none is reachable yet.
   * It prefers nodes that aren't `avoided`. Throws if the client is closed or its login is rejected.
   */
  addressOf(shard: number, avoided: ReadonlySet<string>): string {
    if (this.isClosed) throw clientIsClosed();
    if (this.loginRejection !== null) throw this.loginRejection;
    if (!this.routes.isKnown) return '';
    const now = this.ports.clock.monoMs();
    this.streamTimer.fireBy(now + CHECK_STREAMS_MS);
    return this.links.chooseExcept(shard, avoided, now)?.address ?? '';
  }

  /** See `ClientSessions.current`. Requests a session if one is due. */
  currentSession(): ClientSession | 'wait' | null {
    const now = this.ports.clock.monoMs();
    this.askForSession(now);
    return this.queues.sessions.current(now);
  }

  onSessionExpired(session: ClientSession): void {
    this.queues.sessions.onRejected(session);
  }

  /**
   * Fails all operations. Writes that were already sent fail with OUTCOME_UNKNOWN, and everything else fails with
   * UNAVAILABLE.
   */
  close(done: () => void = () => undefined): void {
    if (this.isClosed) return this.ports.timers.soon(done);
    this.isClosed = true;
    this.acceptsOperations = false;
    this.watch.stop();
    // Closing a stream discards what it hasn't sent. So each one is asked for a session, just to get a response.
    const closing = this.closingLinks;
    this.reads.close();
    this.closeSessions();
    for (const link of this.links)
      if (closing.has(link)) link.askForSession();
      else link.close();
    for (const timer of [this.deadlineTimer, this.sendTimer, this.streamTimer, this.releaseTimer])
      timer.cancel();
    // Callbacks are never invoked synchronously from a call.
    this.ports.timers.soon(() => {
      this.queues.table.visitDue(Infinity, (pendingIndex) => {
        const mayHaveArrived = this.mayHaveArrived(pendingIndex);
        const operation = this.abandon(pendingIndex);
        const isUnknown = mayHaveArrived && !isRead(operation);
        operation.onFailure(
          isUnknown
            ? withoutSession(lostWithStream('the cluster', 'the client was closed'))
            : clientIsClosed(),
        );
      });
      const finish = (): void => {
        cancel?.();
        this.onSessionsClosed = null;
        this.links.close();
        this.ports.transport.close();
        done();
      };
      const cancel = closing.size === 0 ? null : this.ports.timers.after(CLOSE_MS_MAX, finish);
      if (cancel === null) finish();
      else this.onSessionsClosed = finish;
    });
  }

  /** A session that isn't closed stays in its shards until it expires. */
  private closeSessions(): void {
    for (const { grant, usedQueues } of this.queues.sessions.takeFinished(this.isClosed)) {
      for (const { index, shard, stream } of this.queues) {
        if (stream?.isUsable !== true || !usedQueues.includes(index)) continue;
        stream.release(grant, shard, 'close');
        if (this.isClosed) this.closingLinks.add(stream);
      }
    }
  }

  private mayHaveArrived(pendingIndex: number): boolean {
    const { table } = this.queues;
    return table.placeOf(pendingIndex) === Place.sent || table.isInDoubt(pendingIndex);
  }

  /** Removes an operation that received no response. */
  private abandon(pendingIndex: number): ClientOperation {
    const { queues } = this;
    const mayHaveRun = this.mayHaveArrived(pendingIndex) && !isRead(queues.table.operation(pendingIndex));
    if (queues.table.placeOf(pendingIndex) === Place.sent) this.settle(pendingIndex);
    return queues.release(pendingIndex, mayHaveRun);
  }

  /** Takes a sent operation out of its send window. */
  private settle(pendingIndex: number): void {
    const { table } = this.queues;
    const { stream, inFlight } = this.queues.queueOf(pendingIndex);
    stream?.settle(inFlight, table.operation(pendingIndex), table.bytesOf(pendingIndex));
  }

  // Sending

  /** Operations are sent at the end of the event loop's turn, grouped by node. */
  private scheduleTurn(): void {
    if (this.isTurnScheduled || !this.queues.hasReady) return;
    this.isTurnScheduled = true;
    this.ports.timers.soon(this.runTurn);
  }

  private wakeAll(): void {
    this.queues.wakeAll();
    this.scheduleTurn();
  }

  private turn(): void {
    this.isTurnScheduled = this.expectsResponse = false;
    if (this.isClosed) return;
    const { queues, routes } = this;
    const now = this.ports.clock.monoMs();
    this.compressor.beginTurn();
    this.turnRoom = TURN_OPERATIONS;
    queues.remap((slot) => routes.shardOf(slot), routes.placements);
    for (const queue of queues.takeReady()) if (routes.isKnown) this.send(queue, now);
    this.askForSession(now);
    this.closeSessions();
    for (const link of this.links) link.flush();
    if (this.turnRoom <= 0) queues.wakeAll();
    this.scheduleTurn();
  }

  private send(queue: ShardQueue<NodeLink>, now: MonoMs): void {
    const { queues, links } = this;
    const sendableAt = queues.sendableAt(queue, now);
    if (sendableAt > now) {
      this.sendTimer.fireBy(sendableAt);
      return;
    }
    let link = this.linkFor(queue, now);
    if (link !== null && queue.wantsTrial) link = links.forTrial(queue.index, link.address, now);
    if (link === null) {
      this.streamTimer.fireBy(now + CHECK_STREAMS_MS);
      this.sendTimer.fireBy(links.nextOpenAt(now));
      return;
    }
    if (!queues.begin(queue, link)) return;
    const { table } = queues;
    while (!link.isFull && !link.isRetired && this.turnRoom > 0) {
      const pendingIndex = queues.next(queue);
      if (pendingIndex === NO_INDEX) return;
      const operation = table.operation(pendingIndex);
      if (!link.windows.admits(queue.inFlight) && operation.isProbe !== true) return;
      const needsTrial = this.limits.needsTrial(operation, table.bytesOf(pendingIndex), link, now);
      if (needsTrial !== link.isTrial) {
        if (needsTrial && queues.stepAside(pendingIndex)) continue;
        queue.wantsTrial = needsTrial;
        // Otherwise the last response makes the queue ready again.
        if (queue.sent.count === 0) this.sendTimer.fireBy(now);
        return;
      }
      const failure =
        queues.failureBeforeSending(pendingIndex, now) ??
        (queues.table.isInDoubt(pendingIndex) ? null : this.wrongCluster);
      if (failure !== null) queues.release(pendingIndex).onFailure(failure);
      else if (this.hasSession(pendingIndex, now)) this.sendTo(link, pendingIndex, now);
      else return;
    }
  }

  private linkFor(queue: ShardQueue<NodeLink>, now: MonoMs): NodeLink | null {
    const { links } = this;
    const { shard, stream } = queue;
    // Changing streams would wait for the slowest operation.
    if (isUnordered(queue) && queue.sent.count > 0 && stream?.isUsable === true) return stream;
    let link: NodeLink | null;
    if (queue.lane === Lane.replica) link = links.chooseReplica(shard, stream, now);
    else if (this.readsLocally(queue)) link = links.chooseLocal(shard, stream, now);
    else link = links.choose(shard, stream, now);
    return link !== null && isIndependent(queue) ? links.besideWrites(link, stream, now) : link;
  }

  /** After a rejection, reads go to the leader. A main queue stays there while writes are pending, as each change drains it. */
  private readsLocally({ lane, failures, fresh }: ShardQueue<NodeLink>): boolean {
    const { table, writeCount } = this.queues;
    if (failures > 0) return false;
    if (lane === Lane.reads || writeCount === 0) return true;
    return lane === Lane.across && fresh.first !== NO_INDEX && isRead(table.operation(fresh.first));
  }

  /** Whether the write can be sent now. If not, it waits for a session, or for capacity in its session. */
  private hasSession(pendingIndex: number, now: MonoMs): boolean {
    const entered = this.queues.enterSession(pendingIndex, now);
    if (entered === 'wait') {
      this.askForSession(now);
      this.streamTimer.fireBy(now + CHECK_STREAMS_MS);
    }
    return entered === 'done';
  }

  private sendTo(link: NodeLink, pendingIndex: number, now: MonoMs): void {
    const { queues } = this;
    const { table } = queues;
    const queue = queues.queueOf(pendingIndex);
    const { shard, inFlight } = queue;
    queues.onSent(pendingIndex);
    const operation = table.operation(pendingIndex);
    this.turnRoom -= weightOf(operation);
    this.orderMark++;
    const compressed = this.compressor.compressedValueOf(operation, this.routes);
    link.add(
      inFlight,
      table.idOf(pendingIndex),
      operation,
      table.deadlineOf(pendingIndex) - now,
      this.routes.version,
      table.sessionOf(pendingIndex)?.grant ?? null,
      table.sequenceOf(pendingIndex),
      queues.lowestPendingOf(pendingIndex),
      // A read that is sent to any replica needn't stay in order with other operations. So it is sent with shard 0,
      // which lets the node forward it to whichever shard owns the key.
      queue.lane !== Lane.replica && shard !== NO_SHARD ? shard : 0,
      table.isInDoubt(pendingIndex),
      isUnordered(queue) ? Order.none : Order.strict,
      isIndependent(queue),
      compressed,
    );
    if (compressed !== null) BUFFERS.give(compressed);
    queue.wantsTrial = false;
    if (this.limits.isSpent(link, now)) this.links.retire(link);
  }

  /** The nodes take turns. A stream without operations in flight stays usable even if its node has stopped responding. */
  private askForSession(now: MonoMs): void {
    const { sessions } = this.queues;
    if (!sessions.isWanted(now)) return;
    const links = this.linksWithRoom();
    if (links.length === 0) return;
    sessions.onAsked(now);
    links[this.sessionTurn++ % links.length]?.askForSession();
  }

  /** The nodes take turns, so that each one's metrics show the application's hit rate. */
  private sendReport(report: ReadReport): boolean {
    const links = this.linksWithRoom();
    const link = links[this.reportTurn++ % links.length];
    if (link === undefined) return false;
    link.report(report);
    if (this.isClosed) this.closingLinks.add(link);
    return true;
  }

  private linksWithRoom(): NodeLink[] {
    return [...this.links].filter(({ isUsable, isFull, isTrial }) => isUsable && !isFull && !isTrial);
  }

  // Responses

  private onResponse(link: NodeLink, bytes: Uint8Array): void {
    const { reader, queues } = this;
    try {
      link.arrivingBytes = reader.reset(bytes).nextBytes;
      if (this.isClosed) return reader.hasSession ? this.onLinkClosed(link) : undefined;
      while (reader.nextHint()) {
        if (this.routes.noteLeader(reader.hintShard, reader.hintTerm, reader.hintNode)) queues.wakeAll();
      }
      if (reader.hasSession && !link.isTrial) {
        queues.sessions.onGranted(reader.session, this.ports.clock.monoMs());
        queues.wakeAll();
      }
      while (reader.nextResult()) {
        if (!reader.waiting && !link.parts.take(reader)) continue;
        const pendingIndex = queues.sentOn(link, reader.id);
        if (pendingIndex === NO_INDEX) continue;
        if (reader.waiting) this.onWaiting(pendingIndex, link);
        else if (reader.isCompressed) this.onCompressedResult(pendingIndex, link);
        else this.onResult(pendingIndex, link);
      }
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      link.lose(`malformed response: ${error.message}`);
      return;
    }
    link.parts.release();
    this.limits.onResponse(link);
    this.watch.onVersion(reader.mapVersion, link.address);
    this.expectsResponse = link.sentCount > 0;
    this.scheduleTurn();
  }

  private onWaiting(pendingIndex: number, link: NodeLink): void {
    const now = link.waitingSince;
    if (link.isUsable && (link.isFull || link.windows.isNodePaused)) this.links.retire(link);
    this.queues.table.operation(pendingIndex).onWaiting?.();
    const batch = this.queues.table.batchOf(pendingIndex);
    if (batch !== null) batch.repliedAt = now;
    this.waitedMs += Math.min(now - this.busyAt, WAITING_REPORT_MS_MAX);
    this.busyAt = this.queues.queueOf(pendingIndex).main.busyAt = now;
  }

  private onCompressedResult(pendingIndex: number, link: NodeLink): void {
    const plain = expandValue(this.reader, this.queues.table.operation(pendingIndex));
    this.onResult(pendingIndex, link);
    BUFFERS.give(plain);
  }

  private onFurtherResult(pendingIndex: number, link: NodeLink): void {
    const { reader, queues } = this;
    link.windows.noteValue(reader.valueEnd - reader.valueStart);
    if (reader.errorReason === 0 && !queues.hasOvertakenGrouped(pendingIndex))
      queues.table.operation(pendingIndex).further?.onReply(reader.furtherKey - 1, reader);
  }

  private onResult(pendingIndex: number, link: NodeLink): void {
    const { reader, queues } = this;
    if (reader.furtherKey !== 0) return this.onFurtherResult(pendingIndex, link);
    this.settle(pendingIndex);
    if (queues.repeatsRead(pendingIndex, reader.errorReason !== 0)) return;
    queues.separate(pendingIndex);
    if (reader.errorReason !== 0) {
      const failure = this.onRejection(pendingIndex, link);
      if (failure !== null)
        this.releaseCompleted(pendingIndex, link, !ERROR_REASONS[failure.code].definite).onFailure(failure);
      return;
    }
    const queue = queues.queueOf(pendingIndex);
    const session = queues.table.sessionOf(pendingIndex);
    const valueBytes = lengthOfPieces(reader.earlierParts) + reader.valueEnd - reader.valueStart;
    queue.failures = 0;
    const operation = this.releaseCompleted(pendingIndex, link);
    if (isRead(operation)) link.windows.noteValue(valueBytes);
    else if (session !== null) this.releaseResults(session, queue, link, valueBytes);
    operation.onReply(reader);
  }

  private releaseResults(
    session: ClientSession,
    queue: ShardQueue<NodeLink>,
    link: NodeLink,
    bytes: number,
  ): void {
    const when = session.onValue(queue.index, bytes);
    if (when === null || this.isClosed) return;
    const below = this.queues.sessions.unusedSequence;
    if (when === 'now') return link.release(session.grant, queue.shard, below);
    let byShard = this.releases.get(session);
    if (byShard === undefined) {
      this.releases.set(session, (byShard = new Map()));
      this.releaseTimer.fireBy(this.ports.clock.monoMs() + RELEASE_DELAY_MS);
    }
    const release = byShard.get(queue.shard);
    if (release?.link === link) release.below = below;
    else byShard.set(queue.shard, { link, below });
  }

  private sendReleases(): void {
    for (const [{ grant }, byShard] of this.releases)
      for (const [shard, { link, below }] of byShard)
        if (link.state === 'open') link.release(grant, shard, below);
    this.releases.clear();
  }

  private releaseCompleted(pendingIndex: number, link: NodeLink, mayHaveRun = true): ClientOperation {
    const batch = this.queues.table.batchOf(pendingIndex);
    if (batch !== null) batch.repliedAt = link.waitingSince;
    return this.queues.release(pendingIndex, mayHaveRun);
  }

  /** A server rejected the operation. Returns null if it will be retried, and otherwise the error for its caller. */
  private onRejection(pendingIndex: number, link: NodeLink): QuorateError | null {
    const { reader, queues } = this;
    const { leaderNode, retryAfterMs } = reader.error;
    let reason = reasonFromNumber(reader.errorReason);
    if (reason === 'WRONG_CLUSTER' && this.followsReplacement) {
      // Retry. Either another cluster has reused this address and a node of our cluster will respond instead, or our
      // cluster was replaced and the new map is about to arrive.
      if (!link.isSuspect) this.book.onSilence(link.known, this.ports);
      reason = 'UNAVAILABLE';
    }
    const error = errorOf(queues.table.operation(pendingIndex), reader.error);
    const queue = queues.queueOf(pendingIndex);
    const isMoving = reason === 'STALE_MAP';
    if (ERROR_REASONS[reason].retry === 'redirect' && !isMoving) {
      this.routes.noteRejection(queue.shard, link.address, leaderNode);
    }
    const now = this.ports.clock.monoMs();
    const failure = queues.onRejected(pendingIndex, reason, error, now);
    // An operation that is rerouted to the shard's leader doesn't delay this queue.
    const needsNoPause = reason === 'NOT_APPLIED' || reason === 'SEVERAL_SHARDS';
    if (failure !== null || queues.queueOf(pendingIndex) !== queue || needsNoPause) return failure;
    const failures = queues.countRejection(queue);
    if (failures > 0) {
      // The first redirect is followed immediately.
      const isFollowed = !isMoving && leaderNode !== 0 && failures === 1;
      const backoff = isMoving ? MOVING_BACKOFF : RETRY_BACKOFF;
      queue.pausedUntil = now + (isFollowed ? 0 : backoff.jitteredMs(failures, this.ports.entropy));
    }
    if (!isMoving) queue.pausedUntil = Math.max(queue.pausedUntil, now + retryAfterMs);
    return null;
  }

  // Streams and deadlines

  private onLinkClosed(link: NodeLink): void {
    if (this.closingLinks.delete(link) && this.closingLinks.size === 0) this.onSessionsClosed?.();
  }

  private onLinkLost(link: NodeLink, why: string): void {
    if (this.isClosed) return this.onLinkClosed(link);
    this.limits.onStreamLost(link, this.ports.clock.monoMs());
    for (const queue of this.queues) if (queue.stream === link) this.loseSent(queue, link, why);
    this.wakeAll();
  }

  /** Retries the operations that were in flight on the queue's stream where that is safe, and fails the others. */
  private loseSent(queue: ShardQueue<NodeLink>, link: NodeLink, why: string): void {
    const { queues } = this;
    for (let pendingIndex = queue.sent.first; pendingIndex !== NO_INDEX; pendingIndex = queue.sent.first) {
      this.settle(pendingIndex);
      const failure = this.limits.onLost(queues.table.operation(pendingIndex), link, why);
      if (failure !== null) queues.release(pendingIndex).onFailure(failure);
      else if (!queues.onLost(pendingIndex, link.address, why))
        queues.release(pendingIndex).onFailure(withoutSession(lostWithStream(link.address, why)));
    }
  }

  /**
   * Moves a queue's in-flight operations from an unresponsive node to another node. They stay where they are if one of
   * them is a write that must not be retried.
   */
  private checkStreams(): void {
    const { queues, links } = this;
    const now = this.ports.clock.monoMs();
    links.check(now);
    for (const queue of queues) {
      const link = queue.stream;
      if (link?.isSuspect === true && queues.mayRepeatSent(queue)) {
        this.loseSent(queue, link, 'the node stopped responding');
      }
    }
    links.closeSuspects();
    this.askForSession(now);
    this.wakeAll();
    if (this.pendingCount > 0 || links.isOpening) this.streamTimer.fireBy(now + CHECK_STREAMS_MS);
  }

  private failOverdue(): void {
    const { queues } = this;
    const { table } = queues;
    const now = this.ports.clock.monoMs();
    const next = table.visitDue(now, (pendingIndex) => {
      if (queues.renewDeadline(pendingIndex, now)) return;
      if (this.isReplyArriving(pendingIndex)) return table.setDeadline(pendingIndex, now + CHECK_STREAMS_MS);
      const wasSent = table.placeOf(pendingIndex) === Place.sent;
      const wasHeld = queues.wasHeld(pendingIndex);
      const rejection = table.rejectionOf(pendingIndex) ?? this.loginRejection;
      const address = queues.queueOf(pendingIndex).stream?.address ?? '';
      const operation = this.abandon(pendingIndex);
      if (wasSent) operation.onFailure(noReplyInTime(operation, address));
      else operation.onFailure(notSentInTime(rejection, this.whyUnreachable, wasHeld));
    });
    this.deadlineTimer.fireBy(Math.max(next, now + SWEEP_MS_MIN));
    this.scheduleTurn();
  }

  /** A deadline doesn't interrupt a long reply, which may be the only copy of what a write has removed. */
  private isReplyArriving(pendingIndex: number): boolean {
    const { table } = this.queues;
    const link = table.placeOf(pendingIndex) === Place.sent ? this.queues.queueOf(pendingIndex).stream : null;
    return link !== null && !link.isSuspect && link.parts.isArriving(table.idOf(pendingIndex));
  }

  // The shard map

  /** The node that sent the most recent map. */
  get mapAddress(): string {
    return this.links.mapAddress;
  }

  private onUnreachable(why: string, loginRejection: string): void {
    if (loginRejection !== '') this.onLogin(new QuorateError('UNAUTHENTICATED', loginRejection));
    this.setConnection('unreachable', why);
  }

  private onLogin(rejection: QuorateError | null): void {
    this.loginRejection = rejection;
    this.onReady?.(rejection);
    this.onReady = null;
  }

  private setConnection(connection: 'connected' | 'unreachable', detail: string): void {
    if (connection === this.connection) return;
    this.connection = connection;
    this.onConnection?.(this.isConnected, detail);
  }

  private onMap(map: MapMessage): string {
    if (map.clusterId === '') return 'the node has not joined a cluster yet';
    const previousClusterId = this.routes.clusterId;
    const isOther = this.routes.isKnown && map.clusterId !== previousClusterId;
    if (isOther) {
      const problem = `belongs to cluster ${map.clusterId}, not to ${previousClusterId}`;
      if (!this.isReplacedBy(map)) return problem;
      if (!this.followsReplacement) {
        this.wrongCluster = new QuorateError('WRONG_CLUSTER', `${this.watch.address} ${problem}`);
        return problem;
      }
    }
    this.wrongCluster = null;
    this.links.mapAddress = this.watch.address;
    const change = this.routes.apply(map);
    if (change === 'slots') this.queues.onSlotsMoved();
    if (isOther) this.leaveCluster(previousClusterId);
    if (change !== 'none') this.wakeAll();
    this.onLogin(null);
    this.setConnection('connected', this.watch.address);
    return '';
  }

  /**
   * Whether this map's cluster has replaced the client's cluster. An unrelated cluster may have reused a former node's
   * address. So the map counts only if it comes from a configured endpoint, and no node of the old cluster responds.
   * Both checks are skipped if both clusters are in-memory, because an in-memory cluster gets a new ID whenever it
   * loses its data.
   */
  private isReplacedBy({ clusterId }: MapMessage): boolean {
    if (isInMemory(clusterId) && isInMemory(this.routes.clusterId)) return true;
    return this.watch.hasTriedAll && this.options.endpoints.includes(this.watch.address);
  }

  private leaveCluster(previousClusterId: string): void {
    const { queues, links } = this;
    for (const link of links) this.onLinkLost(link, 'the cluster was replaced');
    links.close();
    const failed = queues
      .onClusterReplaced()
      .map(([pendingIndex, error]) => [queues.release(pendingIndex), error] as const);
    this.onClusterReplaced?.(previousClusterId);
    for (const [operation, error] of failed) operation.onFailure(error);
  }
}

/**
 * One timer that serves several due times. It fires at the earliest time, and must then be set again for the others.
 */
class SingleTimer {
  private dueAt: MonoMs = Infinity;
  private cancelTimer: CancelTimer | null = null;

  constructor(
    private readonly clock: Clock,
    private readonly timers: Timers,
    private readonly fire: () => void,
  ) {}

  /** Sets the timer to fire at `at`, unless it is already set to fire earlier. Infinity has no effect. */
  fireBy(at: MonoMs): void {
    if (at < this.dueAt) this.set(at);
  }

  /**
   * Starts the timer. If this code were inside `fireBy`, V8 would allocate the closure's scope on every call to
   * `fireBy`.
   */
  private set(at: MonoMs): void {
    this.cancelTimer?.();
    this.dueAt = at;
    this.cancelTimer = this.timers.after(Math.max(0, at - this.clock.monoMs()), () => {
      this.dueAt = Infinity;
      this.cancelTimer = null;
      this.fire();
    });
  }

  cancel(): void {
    this.cancelTimer?.();
    this.cancelTimer = null;
    this.dueAt = Infinity;
  }
}
