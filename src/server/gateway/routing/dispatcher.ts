/**
 * The dispatcher sends each request to its shard's leader, retries it while that is safe, and delivers its result.
 *
 *   gateway -> dispatcher -> command-router -> local replica, or forwarder -> leader's node
 *   client <- CommandReplies <- dispatcher <----------------------------------------'
 *
 * Invariants:
 * - Each request gets exactly one result, never from inside `submit`. The result arrives by the deadline
 *   (replies/deadline.ts), unless the request has `AWAITS_OUTCOME`.
 * - A request is resent only if its last attempt can never be applied.
 * - If a write's result is lost, the dispatcher looks it up in this node's session, where the shard stores the replies
 *   to the node's writes (sessions/session-writes.ts). If that isn't possible, the result is OUTCOME_UNKNOWN.
 *
 * See shard-route.ts for ordering within a shard, and sequencer.ts for requests that their client's queue holds.
 */
import {
  ANY_STALENESS_MS,
  assert,
  Consistency,
  copyBytes,
  ENCODED_COMMAND_BYTES_MAX,
  ERROR_REASONS,
  isLarge,
  keepCommand,
  LargeBuffers,
  Slab,
  type ClientMemory,
  type ErrorReason,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Ownership,
} from '../../../foundation/base/index.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  isInLog,
  maxStalenessMsOf,
  type CommandSink,
} from '../../../replication/group/index.js';
import type { Host } from '../../../replication/host/index.js';
import {
  causeText,
  COMMAND_HEADER_BYTES,
  hasSession,
  isCall,
  isClientWrite,
  isMarkerCall,
  isCoordinatorOp,
  isScript,
  isStepOfRead,
  isTransaction,
  isWriteOp,
  KvError,
  putRoutingEpoch,
  readKeysApart,
  Tag,
} from '../../../shard/protocol/index.js';
import { completesWrites, Taking, takingOf, withKnownUser } from '../../../shard/kv/index.js';
import type { Clock, Timers } from '../../../foundation/ports/index.js';
import type { LeaderHints, ShardMap } from '../../../foundation/topology/index.js';
import { BusyShards } from '../busy-shards.js';
import { ShardForwarder } from '../forwarding/shard-forwarder.js';
import type { Piece } from '../fan-out/division.js';
import type { Relays } from '../forwarding/relays.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import { CommandReplies, SHARD_IS_BUSY } from '../pending/command-replies.js';
import { CommandSpans, shardAttributes } from '../pending/command-spans.js';
import { HangWatch } from '../pending/hang-watch.js';
import { Mark, PendingState, PendingTable } from '../pending/pending-table.js';
import {
  AWAITS_OUTCOME,
  internalClient,
  NEW_POP,
  Request,
  type GatewayClient,
  type ShardDispatcher,
} from '../request.js';
import { Deadlines } from '../replies/deadline.js';
import { Pops } from '../sessions/requeues.js';
import { mayGetSession, SessionWrites } from '../sessions/session-writes.js';
import { SessionCloser } from '../sessions/session-closer.js';
import { NodeSessions, type SessionGrants, type SubmitOwnWrite } from '../sessions/sessions.js';
import { StrandedPops } from '../sessions/stranded-pops.js';
import type { ShardView } from '../shard-view.js';
import type { ResultStreams } from '../streams/result-streams.js';
import { TransactionCoordinator } from '../transactions/coordinator.js';
import { Pipelines } from '../transactions/pipelines.js';
import { TransactionResolver } from '../transactions/resolver.js';
import type { SubmitStep } from '../transactions/step-runner.js';
import { TransactionRunner } from '../transactions/transaction-runner.js';
import { CommandRouter } from './command-router.js';
import { leave } from './left-requests.js';
import { PlacementWaits, type Placer } from './placement-waits.js';
import { scriptAt, ScriptTrials } from './script-trials.js';
import { Sequencer } from './sequencer.js';
import { ShardViews } from './shard-views.js';

/** How often routes are checked while any commands are pending. */
const POLL_MS = 10;
/** How often deadlines are checked. */
const SWEEP_MS = 20;
/**
 * The timeout of the node's own writes. For example, after a pop such as LPOP, the node either confirms that the reply
 * was delivered or undoes the pop. Both of those writes are retried if they time out.
 */
const OWN_WRITE_MS = 2000;
const TOO_LARGE = `the encoded command is larger than ${ENCODED_COMMAND_BYTES_MAX} bytes`;

/** The limit behind each error of a shard, and behind each rejection by its leader (server/api/limit-table.ts). */
const SHARD_LIMITS = new Map<number | ErrorReason, string>([
  [KvError.sessionsFull, 'sessions'],
  [KvError.repliesFull, 'stored_replies'],
  [KvError.popsFull, 'unacknowledged_pops'],
  [KvError.transactionsFull, 'cross_shard_transactions'],
  [KvError.markersFull, 'watch_markers'],
  ['SHARD_FULL', 'shard_bytes'],
  ['MEMORY_SHARE_EXCEEDED', 'data_memory'],
  ['OUT_OF_MEMORY', 'data_memory'],
  ['LOW_MEMORY', 'data_memory'],
]);

export interface DispatcherDeps {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly relays: Relays;
  readonly streams: ResultStreams;
  readonly memory: ClientMemory;
  /** See `TransactionCoordinatorDeps`. */
  readonly slicedReplyBytesMax: number;
  readonly limits: { readonly requestTimeoutMs: number };
  readonly hints: LeaderHints;
  readonly map: () => ShardMap;
  /** Returns the value of a node's `zone` label, or an empty string. */
  readonly zoneOf: (node: NodeId) => string;
  /** Returns what a shard should own according to `map`. */
  readonly ownershipOf: (shard: GroupId) => Ownership;
  readonly metrics: GatewayMetrics;
  /**
   * The starting point for the forwarder's batch numbers. It is random for every start, so that a response to this
   * node's previous process isn't mistaken for a response to this one.
   */
  readonly firstBatch: number;
  /** Random for every start. See `TransactionId.coordinator`. */
  readonly coordinatorId: number;
  /** The limit on the bytes of pending commands. Beyond it, `hasRoom` is false. */
  readonly inflightBytesMax: number;
  /** Why client writes are currently rejected (the disk is nearly full), or null. */
  readonly writeRejection: () => ErrorReason | null;
  /**
   * Why the cluster is read-only, or null. The shards enforce this. The gateway only keeps rejected writes out of their
   * logs.
   */
  readonly readOnlyReason: () => string | null;
  /** Whether the cluster is being restored, in which case all commands are rejected. */
  readonly isRestoring: () => boolean;
  /** If the shard has no leader because a node is loading its data, describes that node's progress. Otherwise null. */
  readonly whyLoading: (shard: GroupId) => string | null;
  readonly isAnyShardLoading: () => boolean;
  readonly placer: Placer;
  /** Grants the node's own sessions. */
  readonly sessions: SessionGrants;
}

/** The properties that a command keeps when it is resent to another shard. */
interface Rerouted {
  readonly sequence: number;
  readonly marks: number;
}

export class Dispatcher implements ShardDispatcher, CommandSink {
  readonly reroutes = true;
  /** The node must poll this. */
  readonly strandedPops: StrandedPops;
  /** The node must poll this. */
  readonly transactions: TransactionResolver;
  readonly coordinator: TransactionCoordinator;
  /** The node must keep this up to date. */
  readonly busy = new BusyShards();
  private readonly table = new PendingTable();
  readonly hangs = new HangWatch(this.table, this.busy);
  private readonly deadlines: Deadlines;
  private readonly replies: CommandReplies;
  private readonly forwarder: ShardForwarder;
  private readonly sessions: NodeSessions;
  private readonly sessionWrites: SessionWrites;
  private readonly pops: Pops;
  private readonly router: CommandRouter;
  private readonly views: ShardViews;
  private readonly runner: TransactionRunner;
  private readonly sequencer: Sequencer;
  private readonly placements: PlacementWaits;
  private readonly trials: ScriptTrials;
  private readonly slab = new Slab();
  private readonly spans: CommandSpans | null;
  /** Numbers the commands in arrival order. */
  private lastSequence = 0;
  private lastSweepMs: MonoMs = 0;
  private isPolling = false;
  isStopped = false;
  private readonly isGone = (shard: GroupId): boolean => this.deps.map().shard(shard) === null;

  constructor(private readonly deps: DispatcherDeps) {
    const { table, busy } = this;
    const { clock, timers, metrics } = deps;
    const largeBuffers = new LargeBuffers((run) => timers.soon(run));
    const spans = deps.host.stages === null ? null : new CommandSpans(this, deps.host.stages);
    this.spans = spans;
    const now = (): MonoMs => clock.monoMs();
    const deadlines = (this.deadlines = new Deadlines({
      table,
      busy,
      now,
      limits: deps.limits,
      hasRoom: () => this.replies.hasRoom,
      isAnyShardLoading: deps.isAnyShardLoading,
      leads: (shard) => deps.host.replica(shard)?.serves === true,
    }));
    this.replies = new CommandReplies({
      table,
      spans,
      timers,
      busy,
      nodeId: deps.nodeId,
      clientReads: metrics.clientReads,
      whyLoading: deps.whyLoading,
      overloaded: () => metrics.overloaded('pending'),
      pendingBytesMax: deps.inflightBytesMax,
      onSuccess: (pendingIndex) => deadlines.onSuccess(pendingIndex),
      release: (pendingIndex) => this.release(pendingIndex),
    });
    this.forwarder = new ShardForwarder({
      table,
      relays: deps.relays,
      streams: deps.streams,
      timers,
      host: deps.host,
      mapVersion: () => deps.map().version,
      now,
      onSlice: (pendingIndex) => deadlines.onSlice(pendingIndex),
      sink: this,
      contextOf: spans === null ? undefined : (handle, node, via) => spans.onForwarded(handle, node, via),
      firstBatch: deps.firstBatch,
      latency: metrics.forwardLatency,
      onSilent: (neighbor) => this.router.localReads.neighbors.onSilent(neighbor),
      onLost: (handle, command, start, end) => this.onLost(handle, command, start, end),
      keep: (handle, command, start, end) => this.keep(handle, command, start, end),
    });
    const isStopped = (): boolean => this.isStopped;
    const submit: SubmitOwnWrite = (shard, w, client) =>
      this.route(client, Request.of(w.view(), now() + OWN_WRITE_MS).with(AWAITS_OUTCOME), shard, null, null);
    const closer = new SessionCloser({
      clock,
      timers,
      submit: (client, request) => this.submit(client, request),
      maySend: (shard) => !this.isStopped && !this.isGone(shard),
    });
    this.sessions = new NodeSessions({ grants: deps.sessions, closer, clock, timers, submit, isStopped });
    this.pops = new Pops({
      table,
      timers,
      now,
      submit,
      isStopped,
      map: deps.map,
      requeue: metrics.popsRequeued,
    });
    this.strandedPops = new StrandedPops({
      replicas: () => deps.host.shards(),
      map: deps.map,
      submit,
      timers,
      isStopped,
    });
    this.sessionWrites = new SessionWrites({
      table,
      deadlines,
      spans,
      now,
      isStopped,
      replies: this.replies,
      sessions: this.sessions,
      router: () => this.router,
      abandoned: this.pops.abandoned,
      repeated: metrics.forwardsRepeated,
    });
    this.router = new CommandRouter({
      ...deps,
      table,
      deadlines,
      spans,
      replies: this.replies,
      forwarder: this.forwarder,
      sessionWrites: this.sessionWrites,
      sink: this,
      busy,
      largeBuffers,
      isGone: this.isGone,
    });
    const submitStep: SubmitStep = (client, request) => this.submit(client, request);
    const coordinator = (this.coordinator = new TransactionCoordinator({
      clock,
      timers,
      metrics,
      streams: deps.streams,
      memory: deps.memory,
      holders: new Set(),
      slicedReplyBytesMax: deps.slicedReplyBytesMax,
      submit: submitStep,
      coordinatorId: deps.coordinatorId,
    }));
    this.transactions = new TransactionResolver({
      replicas: () => deps.host.shards(),
      map: deps.map,
      now,
      submit: submitStep,
      coordinator,
      busy,
      metrics,
    });
    const views = (this.views = new ShardViews({
      now,
      ownershipOf: deps.ownershipOf,
      submit: (shard, w, client) =>
        this.submit(client, Request.of(w.view(), now() + OWN_WRITE_MS).toShard(shard)),
      onReplaced: () => this.sequencer.onViewsReplaced(),
      onChange: () => this.sequencer.poll(),
    }));
    const rejections = metrics.rerouted;
    this.placements = new PlacementWaits({
      table,
      now,
      replies: this.replies,
      map: deps.map,
      placer: deps.placer,
    });
    this.trials = new ScriptTrials(deps.map, deps.placer);
    const isLost = (shard: GroupId): boolean => {
      const replicas = deps.map().shard(shard)?.replicas;
      return replicas !== undefined && deps.relays.lacksMajority(replicas);
    };
    const pipelines = new Pipelines({ table, deadlines, views, trials: this.trials, isLost, now });
    this.runner = new TransactionRunner({
      slowShards: pipelines.slowShards,
      table,
      deadlines,
      spans,
      coordinator,
      views,
      metrics,
      timers,
      now,
    });
    this.sequencer = new Sequencer({
      placements: this.placements,
      trials: this.trials,
      streams: deps.streams,
      table,
      deadlines,
      views,
      timers,
      now,
      isStopped,
      isLost,
      pipelines,
      rejections,
      largeBuffers,
      replies: this.replies,
      transactions: this.runner,
      replace: (pendingIndex, piece, view, marks) => this.replace(pendingIndex, piece, view, marks),
    });
    metrics.registerForwardPending(() => this.forwarder.pending);
  }

  /**
   * Whether any popped elements are being requeued, or their delivery has yet to be confirmed to their shard. If the
   * node stopped now, the shard would redeliver unconfirmed elements.
   */
  get hasUnacknowledgedPops(): boolean {
    return this.pops.isBusy || this.sessions.hasPopsToAcknowledge;
  }

  /** The size of the pops that would be requeued if their clients were disconnected. */
  get undeliveredPopBytes(): number {
    return this.pops.undeliveredBytes;
  }

  /** When the requeueing of a long pop last advanced. */
  get requeueAdvancedMs(): MonoMs {
    return this.pops.advancedMs;
  }

  // ShardDispatcher.

  get hasRoom(): boolean {
    return this.replies.hasRoom;
  }

  get hasRoomForSmall(): boolean {
    return this.replies.hasRoomForSmall;
  }

  onRoom(listener: () => void): void {
    this.replies.onRoom(listener);
  }

  submit(client: GatewayClient, request: Request): void {
    request.own();
    const { bytes, start, end } = request;
    let { shard } = request;
    // A request without a view gets no routing epoch and isn't rerouted.
    // That includes those that name their shard, such as the SDK's operations and the node's own writes.
    let view: ShardView | null = null;
    if (request.target === 'slot') {
      const map = this.deps.map();
      shard = map.shardIdOfSlot(request.slot);
      this.views.follow(map);
      if (shard >= 0 && isReroutable(bytes, start, end)) view = this.views.of(shard);
    } else assert(request.target === 'shard', 'a request reached the dispatcher without a slot or a shard');
    if (isWriteOp(bytes[start] as number)) this.sessions.beforeWrite(shard);
    this.route(client, request, shard, view, null);
  }

  submitTransaction(client: GatewayClient, request: Request): void {
    request.own();
    const map = this.deps.map();
    // Until it runs, the transaction counts as a request for the first shard.
    const shard = map.shardIdOfSlot(0);
    this.views.follow(map);
    const pendingIndex = this.add(client, request, shard, null);
    if (pendingIndex < 0 || !this.admit(pendingIndex, request)) return;
    this.table.setRouting(pendingIndex, this.views.of(shard), 0);
    this.sequencer.holdTransaction(pendingIndex, request);
  }

  reply(client: GatewayClient, request: Request, result: Uint8Array): void {
    const pendingIndex = this.add(client, request, 0, null);
    if (pendingIndex >= 0) this.replies.replySoon(this.table.handleOf(pendingIndex), result);
  }

  /** Runs a coordinator command in the given shard, without routing by slot. `done` gets a copy of the result. */
  askShard(
    shard: GroupId,
    command: Uint8Array,
    done: (result: Uint8Array) => void,
    waitMs = OWN_WRITE_MS,
  ): void {
    const client = internalClient((_token, bytes, start, end) => done(copyBytes(bytes, start, end)));
    this.submit(client, Request.of(command, this.deps.clock.monoMs() + waitMs).toShard(shard));
  }

  /** Adds a request to the table. Returns its index, or -1 if it is rejected because the table is full. */
  private add(client: GatewayClient, request: Request, shard: GroupId, rerouted: Rerouted | null): number {
    const { table, spans } = this;
    const { span } = request;
    if (table.full) {
      this.replies.rejectSoon(client, request.token);
      return -1;
    }
    const sequence = rerouted === null ? ++this.lastSequence : rerouted.sequence;
    const pendingIndex = table.add(client, request, shard, flagsOf(request), sequence);
    if (rerouted !== null) table.mark(pendingIndex, rerouted.marks);
    else if ((request.keptOrder ?? client.keepsOrder) === true && !request.isQuery)
      table.mark(pendingIndex, Mark.inOrder);
    if (span !== null)
      spans?.add(
        table.handleOf(pendingIndex),
        rerouted === null ? span.child('route', shardAttributes(shard)) : span,
      );
    if (!this.isPolling) this.startPolling();
    return pendingIndex;
  }

  /** Returns whether the node accepts a request that was just added. If not, the request fails. */
  private admit(pendingIndex: number, { bytes, start, end, flags }: Request): boolean {
    const { table, deps } = this;
    const op = bytes[start] as number;
    const isWrite = isWriteOp(op);
    if (table.shardOf(pendingIndex) < 0)
      return this.reject(pendingIndex, 'NOT_INITIALIZED', 'this node has not received the shard map yet');
    if (end - start > ENCODED_COMMAND_BYTES_MAX) return this.reject(pendingIndex, 'TOO_LARGE', TOO_LARGE);
    if (deps.isRestoring() && !isCoordinatorOp(op))
      return this.reject(pendingIndex, 'RESTORING', 'the cluster is being restored from a backup');
    const rejection = isWrite && !completesWrites(op) ? deps.writeRejection() : null;
    if (rejection !== null && !isStepOfRead(bytes, start, end) && !isMarkerCall(bytes, start, end))
      return this.reject(pendingIndex, rejection, 'this node is low on disk space');
    const readOnlyReason = isWrite ? deps.readOnlyReason() : null;
    if (readOnlyReason !== null && isClientWrite(bytes, start, end))
      return this.reject(pendingIndex, 'READ_ONLY', readOnlyReason);
    if (this.isStopped) return this.reject(pendingIndex, 'UNAVAILABLE', 'the node is shutting down');
    if (isWrite && mayGetSession(bytes, start, end))
      table.mark(pendingIndex, marksOf(takingOf(bytes, start, end), flags));
    return true;
  }

  private reject(pendingIndex: number, reason: ErrorReason, message: string): false {
    this.replies.failSoon(this.table.handleOf(pendingIndex), reason, message);
    return false;
  }

  /**
   * Adds a request to the table and sends it, unless it has to wait. `view` is what the gateway knows about the shard's
   * keys. If it is null, the request is never rerouted.
   */
  private route(
    client: GatewayClient,
    request: Request,
    shard: GroupId,
    view: ShardView | null,
    rerouted: Rerouted | null,
  ): void {
    const { table, router } = this;
    const { queue } = client;
    const { bytes, start, end } = request;
    const asked = flagsOf(request);
    // A read that accepts any staleness doesn't queue behind writes, because they may be waiting for a leader.
    const allowsAnyStaleness = maxStalenessMsOf(asked) >= ANY_STALENESS_MS;
    const flags = allowsAnyStaleness ? asked : queue.withOrder(asked, shard);
    const pendingIndex = this.add(client, request, shard, rerouted);
    if (pendingIndex < 0 || !this.admit(pendingIndex, request)) return;
    const handle = table.handleOf(pendingIndex);
    // A read that follows its own client's writes always goes through the log, so that it sees them.
    const isStale = !isInLog(flags) && consistencyOf(flags) === Consistency.stale;
    if (view !== null) {
      table.setRouting(pendingIndex, view, request.slot);
      // Most commands carry the shard's routing epoch, which lets the shard detect an outdated shard map. They are held
      // until the shard's leader has reported that epoch. A stale read needs no epoch, so it is held only if
      // its client's earlier requests are.
      const mayPass = isStale && (allowsAnyStaleness || !queue.isHolding);
      const mayNeedKeys = !view.hasAllSlots && scriptAt(bytes, start, end) >= 0;
      if (
        mayNeedKeys &&
        rerouted === null &&
        !mayPass &&
        this.trials.isTrial(bytes, start, end, request.slot)
      ) {
        this.sequencer.hold(pendingIndex, bytes, start, end);
        return queue.holdAll();
      }
      const mustWait =
        view.openedAt >= queue.heldFrom ||
        (queue.total > 1 && table.has(pendingIndex, Mark.inOrder) && queue.hasRequestsOutside(shard));
      if (mustWait && rerouted === null && !mayPass)
        return void this.sequencer.hold(pendingIndex, bytes, start, end);
      assert(isStale || view.routingEpoch !== 0, 'a command was routed without a routing epoch');
      putRoutingEpoch(bytes, start, isStale ? 0 : view.routingEpoch);
      // A script is sent again if it turns out to need keys of another shard.
      if (mayNeedKeys) table.setCommand(pendingIndex, keepCommand(bytes, start, end, this.slab));
    }
    if (isLarge(end - start)) table.setCommand(pendingIndex, keepCommand(bytes, start, end));
    // Only the route can make a repeated read wait for room.
    if (!isStale || request.isRepeat || !router.localReads.takeStale(pendingIndex, bytes, start, end))
      router.submit(handle, bytes, start, end, flags);
  }

  /** See `SequencerDeps.replace`. */
  private replace(
    pendingIndex: number,
    { slot, request: bytes }: Piece,
    view: ShardView,
    marks: number,
  ): void {
    const { table } = this;
    const deadline = table.deadlineOf(pendingIndex);
    const sequence = table.sequenceOf(pendingIndex);
    const writeFlags = table.has(pendingIndex, Mark.awaitsOutcome) ? AWAITS_OUTCOME : 0;
    const flags = table.isWrite(pendingIndex)
      ? writeFlags | (table.flagsOf(pendingIndex) & NEW_POP)
      : table.flagsOf(pendingIndex);
    const client = table.clientOf(pendingIndex);
    const span = this.spans?.take(table.handleOf(pendingIndex)) ?? null;
    const request = new Request().reset(bytes, 0, bytes.length, table.tokenOf(pendingIndex), deadline);
    request.until(table.deadlineMaxOf(pendingIndex), table.renewalMsOf(pendingIndex));
    request.commandNumber = table.commandNumberOf(pendingIndex);
    request.shape = table.shapeOf(pendingIndex);
    request.home = table.homeOf(pendingIndex);
    request.isRepeat = table.has(pendingIndex, Mark.repeat);
    this.release(pendingIndex);
    this.route(client, request.toSlot(slot).with(flags, span), view.shard, view, { sequence, marks });
  }

  /** Call this when the node has a new shard map. Commands that were waiting for it resume immediately. */
  onMap(): void {
    this.views.follow(this.deps.map());
    this.placements.poll();
    this.router.followMap();
    this.sessions.dropWhere(this.isGone);
    this.router.poll();
  }

  /** See `NodeSessions.releaseReplies`. */
  releaseReplies(): void {
    this.sessions.releaseReplies();
  }

  forget(client: GatewayClient): void {
    if (client.queue.newestIndex < 0) return;
    const { table, drop, lacksLeader } = this;
    leave({ table, streams: this.deps.streams, drop, lacksLeader }, client);
    this.replies.announceRoom();
  }

  waitsForLeader({ queue }: GatewayClient): boolean {
    for (let at = queue.newestIndex; at >= 0; at = this.table.olderOf(at))
      if (this.lacksLeader(at)) return true;
    return false;
  }

  private readonly lacksLeader = (pendingIndex: number): boolean =>
    this.table.stateOf(pendingIndex) === PendingState.held &&
    this.router.routeOf(this.table.shardOf(pendingIndex)).isRerouting;

  private readonly drop = (pendingIndex: number): void => {
    if (!this.sessionWrites.onForgotten(pendingIndex)) this.release(pendingIndex);
  };

  /** Frees everything that the command holds. */
  private release(pendingIndex: number): void {
    if (this.table.has(pendingIndex, Mark.inDoubt)) this.router.onMayHaveRun(pendingIndex);
    if (this.table.stateOf(pendingIndex) === PendingState.sent) this.router.onFinished(pendingIndex);
    this.sessionWrites.onReleased(pendingIndex);
    this.spans?.end(this.table.handleOf(pendingIndex), 'CANCELLED');
    const queue = this.table.queueOf(pendingIndex);
    this.table.free(pendingIndex);
    if (queue.isHolding) this.sequencer.stepSoon(queue);
    if (!this.isStopped) this.router.localReads.onFinished(queue);
  }

  // CommandSink: responses from replicas and peers.

  onResult(handle: number, bytes: Uint8Array, start: number, end: number): void {
    const { table } = this;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return this.deps.streams.discard(bytes, start);
    if (bytes[start] === Tag.error) this.countLimitHit(pendingIndex, bytes[start + 1] as number);
    if (table.stateOf(pendingIndex) !== PendingState.local) {
      if (
        table.sessionOf(pendingIndex) !== null &&
        this.sessionWrites.onResult(pendingIndex, bytes, start, end)
      )
        return;
      if (table.stateOf(pendingIndex) !== PendingState.detached) this.router.onRan(pendingIndex);
      if (table.targetOf(pendingIndex) !== this.deps.nodeId) this.deps.metrics.forwardSuccess.inc();
    }
    if (bytes[start] === Tag.error && this.waitForKeys(pendingIndex, bytes, start, end)) return;
    if (!table.has(pendingIndex, Mark.pop)) return this.replies.reply(pendingIndex, bytes, start, end);
    // A resumable connection's pop is never requeued here, because its client may ask another node for the reply.
    if (!table.has(pendingIndex, Mark.tagged)) this.pops.onResult(pendingIndex, bytes, start, end);
    this.replies.reply(pendingIndex, bytes, bytes[start] === Tag.unacknowledged ? start + 1 : start, end);
  }

  keep(handle: number, command: Uint8Array, start: number, end: number): void {
    const pendingIndex = this.table.indexOf(handle);
    if (pendingIndex >= 0) this.sessionWrites.keep(pendingIndex, command, start, end);
  }

  deadlineOf(handle: number): MonoMs | undefined {
    const pendingIndex = this.table.indexOf(handle);
    return pendingIndex < 0 ? undefined : this.table.deadlineOf(pendingIndex);
  }

  /** If the error is due to one of a shard's limits, counts the command, but only once however often it is resent. */
  private countLimitHit(pendingIndex: number, error: number | ErrorReason): void {
    const limit = SHARD_LIMITS.get(error);
    if (limit === undefined || this.table.has(pendingIndex, Mark.hasHitLimit)) return;
    this.table.mark(pendingIndex, Mark.hasHitLimit);
    this.deps.metrics.onLimitHit(limit);
  }

  /** Returns true if the result says that a client's script needs keys of another shard, and takes care of the request. */
  private waitForKeys(pendingIndex: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { table } = this;
    // The error of a cross-shard transaction's step becomes the transaction's result.
    const apart = table.clientOf(pendingIndex).mayCrossShards ? readKeysApart(bytes, start, end) : null;
    if (apart === null) return false;
    if (table.stateOf(pendingIndex) === PendingState.detached) {
      this.replies.fail(table.handleOf(pendingIndex), 'UNAVAILABLE', "the shard's leader changed");
      return true;
    }
    table.unmark(pendingIndex, Mark.inDoubt);
    if (table.stateOf(pendingIndex) === PendingState.sent) this.router.onFinished(pendingIndex);
    this.sessionWrites.leaveSession(pendingIndex);
    const link = withKnownUser(apart.link, table.clientOf(pendingIndex).linkOwner);
    this.sequencer.onKeysApart(pendingIndex, { ...apart, link });
    return true;
  }

  onRejected(
    handle: number,
    reason: ErrorReason,
    leaderNode: NodeId,
    command: Uint8Array,
    start: number,
    end: number,
  ): void {
    const { table, sessionWrites, isStopped } = this;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return;
    if (reason !== 'STALE_MAP' && table.isAtNeighbor(pendingIndex, this.deps.nodeId))
      return this.router.localReads.onNeighborFailed(pendingIndex, reason);
    this.countLimitHit(pendingIndex, reason);
    const lowOnMemory = reason === 'LOW_MEMORY' ? `node ${leaderNode} is low on memory` : null;
    if (reason === 'LOW_MEMORY') leaderNode = 0;
    const leavesSession = table.sessionOf(pendingIndex) !== null && !table.has(pendingIndex, Mark.inDoubt);
    if (leavesSession) {
      sessionWrites.keep(pendingIndex, command, start, end);
      sessionWrites.leaveSession(pendingIndex);
    }
    // A large command isn't copied when it is held. So use the original, which no frame or log entry shares.
    const original = table.commandOf(pendingIndex);
    if (original !== null && (leavesSession || isLarge(original.length)))
      [command, start, end] = [original, 0, original.length];
    this.spans?.onAttemptFailed(handle, reason);
    if (table.targetOf(pendingIndex) !== this.deps.nodeId) this.deps.metrics.forwardFailures(reason).inc();
    if (
      reason === 'STALE_MAP' &&
      table.viewOf(pendingIndex) !== null &&
      !table.has(pendingIndex, Mark.inDoubt)
    )
      return this.reroute(pendingIndex, command, start, end);
    const isBusy = reason === 'OVERLOADED' && this.busy.has(table.shardOf(pendingIndex));
    // A caller that specified the shard handles STALE_MAP itself.
    const mayRepeat = isBusy
      ? this.deadlines.waitsForBusyShard(pendingIndex) && this.replies.hasRoom
      : reason !== 'STALE_MAP' && (ERROR_REASONS[reason].retry === 'redirect' || reason === 'UNAVAILABLE');
    const isLocal = table.stateOf(pendingIndex) === PendingState.local;
    // Even an overdue read is sent on. It may be recalled inside `submit`, and a reply could make its client submit a write.
    const isWithdrawn = isLocal && reason === 'NOT_LEADER';
    if (table.has(pendingIndex, Mark.inDoubt)) {
      const isStillResolving = mayRepeat
        ? sessionWrites.onLost(pendingIndex, leaderNode)
        : sessionWrites.onResolveRejected(pendingIndex);
      if (!isStillResolving) this.replies.fail(handle, 'OUTCOME_UNKNOWN', 'the reply was lost', leaderNode);
    } else if (!isWithdrawn && (!mayRepeat || !sessionWrites.mayRepeat(pendingIndex))) {
      const cause = isBusy ? SHARD_IS_BUSY : (lowOnMemory ?? causeText(reason));
      if (isStopped) this.replies.fail(handle, 'UNAVAILABLE', 'the node is shutting down', leaderNode);
      else this.replies.fail(handle, reason, cause, leaderNode);
    } else if (isLocal) this.router.sendToLeader(pendingIndex, command, start, end);
    else this.router.sendAgain(pendingIndex, leaderNode, command, start, end);
  }

  /** Reroutes a command whose shard doesn't serve its keys or has changed since the command was routed. */
  private reroute(pendingIndex: number, command: Uint8Array, start: number, end: number): void {
    const { table, sessionWrites, sequencer } = this;
    if (!sessionWrites.mayRepeat(pendingIndex)) return sequencer.failOverdue(pendingIndex);
    if (table.stateOf(pendingIndex) === PendingState.sent) this.router.onFinished(pendingIndex);
    sequencer.onRejected(pendingIndex, command, start, end);
  }

  /** The link broke while the command was in flight, or a neighbor is silent. */
  private onLost(handle: number, command: Uint8Array, start: number, end: number): void {
    const { table, router } = this;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return;
    if (table.isAtNeighbor(pendingIndex, this.deps.nodeId)) {
      router.localReads.onNeighborFailed(pendingIndex, 'UNAVAILABLE');
      if (table.stateOf(pendingIndex) !== PendingState.detached) return;
    }
    // Its client's later commands may have run, so it can't be resent.
    if (table.stateOf(pendingIndex) === PendingState.detached)
      return this.replies.fail(handle, 'UNAVAILABLE', 'the node that had the reply stopped responding');
    if (!table.isWrite(pendingIndex) && table.sessionOf(pendingIndex) === null) {
      this.onRejected(handle, 'UNAVAILABLE', 0, command, start, end);
      return;
    }
    this.deps.metrics.forwardFailures('link_lost').inc();
    this.spans?.onAttemptFailed(handle, 'OUTCOME_UNKNOWN');
    this.sessionWrites.keep(pendingIndex, command, start, end);
    if (this.sessionWrites.onLost(pendingIndex)) return;
    router.reroute(router.routeOf(table.shardOf(pendingIndex)));
    router.onMayHaveRun(pendingIndex);
    const message = "the connection to the shard's leader broke while the command was in flight";
    this.replies.fail(handle, 'OUTCOME_UNKNOWN', message);
  }

  // Peer events.

  /** Call this before the responses of each frame. */
  onResponses(): void {
    this.forwarder.onResponses();
  }

  /** Handles a peer's response to a forwarded command. */
  onResponse(from: NodeId, id: number, bytes: Uint8Array, start: number, end: number): void {
    this.forwarder.onResponse(from, id, bytes, start, end);
  }

  onLinkDown(node: NodeId): void {
    this.forwarder.onLinkDown(node);
  }

  /** The node `via` couldn't relay a batch to the node `to`. */
  onUndelivered(to: NodeId, via: NodeId, batch: number): void {
    this.deps.relays.onUndelivered(to, via);
    this.forwarder.onUndelivered(to, via, batch);
  }

  // Timers.

  private startPolling(): void {
    this.isPolling = true;
    this.deps.timers.after(POLL_MS, () => {
      this.isPolling = false;
      if (this.isStopped) return;
      this.poll();
      if (this.table.count > 0) this.startPolling();
    });
  }

  /** Checks routes and deadlines. Also call this when a leader changes. */
  poll(): void {
    const nowMs = this.deps.clock.monoMs();
    const isSweepDue = nowMs - this.lastSweepMs >= SWEEP_MS;
    if (isSweepDue) this.deadlines.sweep(nowMs);
    this.router.poll();
    this.placements.poll();
    this.sequencer.poll();
    if (!isSweepDue) return;
    this.lastSweepMs = nowMs;
    this.hangs.poll(nowMs, this.lastSequence);
    this.router.followLeaders();
    this.sequencer.sweep();
    this.failOverdue(nowMs);
    this.runner.failOverdue(nowMs);
    this.forwarder.sweep(nowMs);
  }

  private failOverdue(nowMs: MonoMs): void {
    const { table, replies, router } = this;
    if (table.count === 0) return;
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++) {
      const state = table.stateOf(pendingIndex);
      if (state === PendingState.free || table.deadlineOf(pendingIndex) > nowMs) continue;
      if (this.deadlines.of(pendingIndex) > nowMs) continue;
      this.hangs.onOverdue(pendingIndex, nowMs);
      // The transaction's coordinator enforces the deadline.
      if (state === PendingState.transaction) continue;
      if (this.sessionWrites.onOverdue(pendingIndex)) continue;
      const handle = table.handleOf(pendingIndex);
      if (state === PendingState.queued) {
        this.sequencer.failOverdue(pendingIndex);
        continue;
      }
      if (state === PendingState.held) {
        replies.failUnsent(pendingIndex);
        continue;
      }
      const isUnknown = state === PendingState.sent && table.isWrite(pendingIndex);
      if (state === PendingState.sent) router.countTimeout(pendingIndex);
      if (isUnknown) router.onMayHaveRun(pendingIndex);
      replies.fail(
        handle,
        isUnknown ? 'OUTCOME_UNKNOWN' : 'DEADLINE_EXCEEDED',
        'timed out waiting for a reply',
      );
    }
  }

  stop(): void {
    const { table } = this;
    this.isStopped = true;
    this.router.stop();
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++) {
      const state = table.stateOf(pendingIndex);
      if (state === PendingState.free) continue;
      const isUnknown = state === PendingState.sent && table.isWrite(pendingIndex);
      const reason = isUnknown ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE';
      this.replies.fail(table.handleOf(pendingIndex), reason, 'the node is shutting down');
    }
    this.sequencer.stop();
    this.forwarder.stop();
  }
}

/**
 * Whether the command may be resent to another shard if its keys move. A write in a client's session may not, because
 * only the original shard has the session's record.
 */
function isReroutable(bytes: Uint8Array, start: number, end: number): boolean {
  const op = bytes[start] as number;
  const isClientCommand = isCall(op) || isScript(op) || isTransaction(op);
  return isClientCommand && end - start >= COMMAND_HEADER_BYTES && !hasSession(bytes, start);
}

function flagsOf({ bytes, start, flags }: Request): number {
  return isWriteOp(bytes[start] as number) ? CommandFlag.write | (flags & NEW_POP) : flags;
}

function marksOf(taking: Taking, flags: number): number {
  const awaits = hasFlag(flags, AWAITS_OUTCOME) ? Mark.needsSession | Mark.awaitsOutcome : 0;
  if (taking === Taking.nothing) return awaits;
  return awaits | Mark.needsSession | (taking === Taking.pop ? Mark.pop : 0);
}
