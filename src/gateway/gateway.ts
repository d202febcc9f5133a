/**
 * The gateway routes every client command on this node to its shard's leader, and routes the response back.
 *
 *   front end -> gateway -> command-router -> local replica, or forwarder -> leader's node
 *   front end <- CommandReplies <- gateway <-----------------------------------'
 *
 * Invariants:
 * - Each command gets exactly one response, never from inside `submit`. The response arrives by the deadline, unless
 *   the command has `AWAITS_OUTCOME` or its sink extends the deadline.
 * - A command is resent only if its last attempt can never be applied.
 * - If a write's result is lost, the gateway looks it up in this node's session, where the shard stores the replies to
 *   the node's writes (session-writes.ts). If that isn't possible, the result is OUTCOME_UNKNOWN.
 *
 * See command-router.ts for ordering within a shard, and rerouting/rerouter.ts for commands whose keys move to another
 * shard.
 */
import {
  ANY_STALENESS_MS,
  copyBytes,
  ENCODED_COMMAND_BYTES_MAX,
  ERROR_REASONS,
  isForAnyReplica,
  type ErrorReason,
  type GroupId,
  type KeyPlacements,
  type MonoMs,
  type NodeId,
  type Ownership,
  type Slot,
} from '../base/index.js';
import {
  CommandFlag,
  consistencyOf,
  hasFlag,
  isInLog,
  maxStalenessMsOf,
  type CommandSink,
} from '../group/index.js';
import type { Host } from '../host/index.js';
import {
  COMMAND_HEADER_BYTES,
  completesWrites,
  hasSession,
  isCall,
  isClientWrite,
  isScript,
  isTransaction,
  isStepOfRead,
  isWriteOp,
  putRoutingEpoch,
  Tag,
  Taking,
  takingOf,
  isCoordinatorOp,
} from '../kv/index.js';
import type { Clock, Timers, Span } from '../ports/index.js';
import type { LeaderHints, ShardMap } from '../topology/index.js';
import {
  CommandReplies,
  CommandSpans,
  Mark,
  NEVER,
  PendingCounts,
  PendingState,
  PendingTable,
  shardAttributes,
  type ResultSink,
  type ShardView,
} from './pending-commands.js';
import { CommandRouter } from './command-router.js';
import { ShardForwarder } from './forwarding/shard-forwarder.js';
import { NodeSessions, type SessionGrants, type SubmitOwnWrite } from './forwarding/sessions.js';
import type { Relays } from './forwarding/relays.js';
import type { GatewayMetrics } from './gateway-metrics.js';
import { AWAITS_OUTCOME, type CommandGateway, type ShardRange } from './gateway-port.js';
import { Pops } from './pops.js';
import { Rerouter, type Replacement } from './rerouting/rerouter.js';
import { mayGetSession, SessionWrites } from './session-writes.js';
import { StrandedPops } from './stranded-pops.js';
import { TransactionCoordinator, type SubmitStep } from './transactions/coordinator.js';
import { TransactionResolver } from './transactions/resolver.js';

/** How often routes are checked while any commands are pending. */
const POLL_MS = 10;
/** How often deadlines are checked. */
const SWEEP_MS = 20;
/**
 * The timeout of the node's own writes. For example, after a pop such as LPOP, the node either confirms that the reply
 * was delivered or undoes the pop. Both of those writes are retried if they time out.
 */
const OWN_WRITE_MS = 2000;

export interface GatewayDeps {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly relays: Relays;
  readonly hints: LeaderHints;
  readonly map: () => ShardMap;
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
  /** Grants the node's own sessions. */
  readonly sessions: SessionGrants;
}

/** The properties that a command keeps when the rerouter resends it. */
interface Rerouted {
  readonly sequence: number;
  readonly marks: number;
}

export class Gateway implements CommandGateway, CommandSink {
  readonly reroutes = true;
  /** The node must poll this. */
  readonly strandedPops: StrandedPops;
  /** The node must poll this. */
  readonly transactions: TransactionResolver;
  private readonly table = new PendingTable();
  private readonly replies: CommandReplies;
  private readonly forwarder: ShardForwarder;
  private readonly sessions: NodeSessions;
  private readonly sessionWrites: SessionWrites;
  private readonly pops: Pops;
  private readonly router: CommandRouter;
  private readonly rerouter: Rerouter;
  private readonly spans: CommandSpans | null;
  /** Numbers the commands in arrival order. */
  private lastSequence = 0;
  private lastSweepMs: MonoMs = 0;
  private isPolling = false;
  private isStopped = false;
  private readonly isGone = (shard: GroupId): boolean => this.deps.map().shard(shard) === null;

  constructor(private readonly deps: GatewayDeps) {
    const { table } = this;
    const { clock, timers, metrics } = deps;
    const spans = deps.host.stages === null ? null : new CommandSpans(this, deps.host.stages);
    this.spans = spans;
    this.replies = new CommandReplies({
      table,
      spans,
      timers,
      overloaded: () => metrics.overloaded('pending'),
      pendingBytesMax: deps.inflightBytesMax,
      release: (pendingIndex) => this.release(pendingIndex),
    });
    this.forwarder = new ShardForwarder({
      relays: deps.relays,
      timers,
      host: deps.host,
      mapVersion: () => deps.map().version,
      now: () => clock.monoMs(),
      sink: this,
      contextOf: spans === null ? undefined : (handle, node, via) => spans.onForwarded(handle, node, via),
      firstBatch: deps.firstBatch,
      latency: metrics.forwardLatency,
      onLost: (handle, command, start, end) => this.onLost(handle, command, start, end),
      keep: (handle, command, start, end) => {
        const pendingIndex = table.indexOf(handle);
        if (pendingIndex >= 0) this.sessionWrites.keep(pendingIndex, command, start, end);
      },
    });
    const now = (): MonoMs => clock.monoMs();
    const isStopped = (): boolean => this.isStopped;
    const submit: SubmitOwnWrite = (shard, { buffer, length }, sink) =>
      this.submitTo(
        shard,
        null,
        0,
        buffer,
        0,
        length,
        now() + OWN_WRITE_MS,
        sink,
        0,
        AWAITS_OUTCOME,
        null,
        null,
      );
    this.sessions = new NodeSessions({ grants: deps.sessions, clock, timers, submit, isStopped });
    this.pops = new Pops({
      table,
      timers,
      now,
      submit,
      isStopped,
      map: deps.map,
      requeue: metrics.popsRequeued,
    });
    this.strandedPops = new StrandedPops({ replicas: () => deps.host.all(), map: deps.map, submit });
    this.sessionWrites = new SessionWrites({
      table,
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
      spans,
      replies: this.replies,
      forwarder: this.forwarder,
      sessionWrites: this.sessionWrites,
      sink: this,
      isGone: this.isGone,
    });
    const submitStep: SubmitStep = (shard, request, deadline, sink, token, flags, span) =>
      this.submitToShard(shard, request, 0, request.length, deadline, sink, token, flags, span);
    const coordinator = new TransactionCoordinator({
      clock,
      timers,
      metrics,
      submit: submitStep,
      coordinatorId: deps.coordinatorId,
    });
    this.transactions = new TransactionResolver({
      replicas: () => deps.host.all(),
      map: deps.map,
      now,
      submit: submitStep,
      coordinator,
      metrics,
    });
    this.rerouter = new Rerouter({
      spans,
      coordinator,
      table,
      timers,
      now,
      isStopped,
      replies: this.replies,
      ownershipOf: deps.ownershipOf,
      submit: (shard, { buffer, length }, sink) =>
        this.submitToShard(shard, buffer, 0, length, now() + OWN_WRITE_MS, sink, 0),
      replace: (pendingIndex, replacements) => this.replace(pendingIndex, replacements),
      rejections: metrics.rerouted,
    });
    metrics.registerForwardPending(() => this.forwarder.pending);
  }

  /**
   * Whether any popped elements are being put back, or their delivery has yet to be confirmed to their shard. If the
   * node stopped now, the shard would redeliver unconfirmed elements.
   */
  get hasUnacknowledgedPops(): boolean {
    return this.pops.isBusy || this.sessions.hasPopsToAcknowledge;
  }

  // CommandGateway.

  get hasRoom(): boolean {
    return this.replies.hasRoom;
  }

  onRoom(listener: () => void): void {
    this.replies.onRoom(listener);
  }

  get placements(): KeyPlacements {
    return this.deps.map().placements;
  }

  shardOf(slot: Slot): number {
    return this.deps.map().shardIdOfSlot(slot);
  }

  shards(): readonly ShardRange[] {
    return this.deps.map().shards.map(({ id, firstSlot, lastSlot }) => ({ shard: id, firstSlot, lastSlot }));
  }

  submit(
    slot: Slot,
    bytes: Uint8Array,
    start: number,
    end: number,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    flags = 0,
    span: Span | null = null,
  ): void {
    const map = this.deps.map();
    const shard = map.shardIdOfSlot(slot);
    this.rerouter.follow(map);
    const view = shard >= 0 && isReroutable(bytes, start, end) ? this.rerouter.viewOf(shard) : null;
    if (isWriteOp(bytes[start] as number)) this.sessions.beforeWrite(shard);
    this.submitTo(shard, view, slot, bytes, start, end, deadline, sink, token, flags, span, null);
  }

  submitToShard(
    shard: GroupId,
    bytes: Uint8Array,
    start: number,
    end: number,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    flags = 0,
    span: Span | null = null,
  ): void {
    if (isWriteOp(bytes[start] as number)) this.sessions.beforeWrite(shard);
    this.submitTo(shard, null, 0, bytes, start, end, deadline, sink, token, flags, span, null);
  }

  submitAtomic(
    request: Uint8Array,
    slots: readonly Slot[] | null,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    flags = 0,
    span: Span | null = null,
  ): void {
    const map = this.deps.map();
    const shard = map.shardIdOfSlot(0);
    this.rerouter.follow(map);
    const pendingIndex = this.addPending(
      shard,
      request,
      0,
      request.length,
      deadline,
      sink,
      token,
      flags,
      span,
      null,
    );
    if (pendingIndex < 0) return;
    this.table.setRouting(pendingIndex, this.rerouter.viewOf(shard), 0);
    this.rerouter.holdAtomic(pendingIndex, request, slots);
  }

  /** Runs a coordinator command in the given shard, without routing by slot. `done` gets a copy of the result. */
  askShard(
    shard: GroupId,
    command: Uint8Array,
    done: (result: Uint8Array) => void,
    waitMs = OWN_WRITE_MS,
  ): void {
    const sink: ResultSink = {
      pending: new PendingCounts(),
      onResult: (_token, bytes, start, end) => done(copyBytes(bytes, start, end)),
    };
    this.submitToShard(shard, command, 0, command.length, this.deps.clock.monoMs() + waitMs, sink, 0);
  }

  /** Adds a new command to the table. Returns its row, or -1 if the command is rejected. */
  private addPending(
    shard: GroupId,
    bytes: Uint8Array,
    start: number,
    end: number,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    givenFlags: number,
    span: Span | null,
    rerouted: Rerouted | null,
  ): number {
    const { table, replies } = this;
    if (table.full) {
      replies.rejectSoon(sink, token);
      return -1;
    }
    const isWrite = isWriteOp(bytes[start] as number);
    const asked = isWrite ? CommandFlag.write : givenFlags;
    const sequence = rerouted === null ? ++this.lastSequence : rerouted.sequence;
    const handle = table.add(sink, token, shard, asked, deadline, sequence, end - start);
    const pendingIndex = table.indexOf(handle);
    if (rerouted !== null) {
      table.mark(pendingIndex, rerouted.marks);
      this.spans?.add(handle, span);
    } else if (span !== null) this.spans?.add(handle, span.child('route', shardAttributes(shard)));
    if (!this.isPolling) this.startPolling();
    if (shard < 0) {
      replies.failSoon(handle, 'NOT_INITIALIZED', 'this node has not received the shard map yet');
      return -1;
    }
    if (end - start > ENCODED_COMMAND_BYTES_MAX) {
      replies.failSoon(
        handle,
        'TOO_LARGE',
        `the encoded command is larger than ${ENCODED_COMMAND_BYTES_MAX} bytes`,
      );
      return -1;
    }
    if (this.deps.isRestoring() && !isCoordinatorOp(bytes[start] as number)) {
      replies.failSoon(handle, 'RESTORING', 'the cluster is being restored from a backup');
      return -1;
    }
    const rejection = isWrite && !completesWrites(bytes[start] as number) ? this.deps.writeRejection() : null;
    if (rejection !== null && !isStepOfRead(bytes, start, end)) {
      replies.failSoon(handle, rejection, 'this node is low on disk space');
      return -1;
    }
    const readOnlyReason = isWrite ? this.deps.readOnlyReason() : null;
    if (readOnlyReason !== null && isClientWrite(bytes, start, end)) {
      replies.failSoon(handle, 'READ_ONLY', readOnlyReason);
      return -1;
    }
    if (this.isStopped) {
      replies.failSoon(handle, 'UNAVAILABLE', 'the node is shutting down');
      return -1;
    }
    if (isWrite && mayGetSession(bytes, start, end))
      table.mark(pendingIndex, marksOf(takingOf(bytes, start, end), givenFlags));
    return pendingIndex;
  }

  /**
   * Adds a command to the table and routes it. `view` is what the gateway knows about the shard's keys. If it is null,
   * the command is never rerouted.
   */
  private submitTo(
    shard: GroupId,
    view: ShardView | null,
    slot: Slot,
    bytes: Uint8Array,
    start: number,
    end: number,
    deadline: MonoMs,
    sink: ResultSink,
    token: number,
    givenFlags: number,
    span: Span | null,
    rerouted: Rerouted | null,
  ): void {
    const { table, router } = this;
    const asked = isWriteOp(bytes[start] as number) ? CommandFlag.write : givenFlags;
    // A read that accepts any staleness doesn't queue behind writes, because they may be waiting for a leader.
    const allowsAnyStaleness = maxStalenessMsOf(asked) >= ANY_STALENESS_MS;
    const flags = allowsAnyStaleness ? asked : sink.pending.withOrder(asked, shard);
    const pendingIndex = this.addPending(
      shard,
      bytes,
      start,
      end,
      deadline,
      sink,
      token,
      givenFlags,
      span,
      rerouted,
    );
    if (pendingIndex < 0) return;
    const handle = table.handleOf(pendingIndex);
    // A read that follows its own connection's writes always goes through the log, so that it sees them.
    const mayReadLocally = !isInLog(flags) && isForAnyReplica(consistencyOf(flags));
    if (view !== null) {
      const { heldFrom } = sink.pending;
      table.setRouting(pendingIndex, view, slot);
      // Most commands carry the shard's routing epoch, which lets the shard detect an outdated shard map. They are held
      // until the shard's leader has reported that tag. A follower or stale read needs no tag, so it is held only if
      // its connection's earlier commands are being rerouted.
      const mayPass = mayReadLocally && (allowsAnyStaleness || heldFrom === NEVER);
      if (view.openedAt >= heldFrom && rerouted === null && !mayPass)
        return this.rerouter.hold(pendingIndex, bytes, start, end);
    }
    if (mayReadLocally && router.readHere(handle, bytes, start, end, flags)) return;
    if (view === null || mayReadLocally) return router.submit(handle, bytes, start, end, flags);
    // The router copies the bytes, so the routing epoch can be written temporarily into the caller's buffer.
    putRoutingEpoch(bytes, start, view.tag);
    router.submit(handle, bytes, start, end, flags);
    putRoutingEpoch(bytes, start, 0);
  }

  /** See `RerouterDeps.replace`. */
  private replace(pendingIndex: number, replacements: readonly Replacement[]): void {
    const { table } = this;
    const deadline = table.deadlineOf(pendingIndex);
    const sequence = table.sequenceOf(pendingIndex);
    const asked = table.flagsOf(pendingIndex);
    const writeFlags = table.has(pendingIndex, Mark.awaitsOutcome) ? AWAITS_OUTCOME : 0;
    const flags = table.isWrite(pendingIndex) ? writeFlags : asked;
    let span = this.spans?.take(table.handleOf(pendingIndex)) ?? null;
    this.release(pendingIndex);
    for (const { view, slot, request, sink, token, marks } of replacements) {
      const rerouted = { sequence, marks };
      this.submitTo(
        view.shard,
        view,
        slot,
        request,
        0,
        request.length,
        deadline,
        sink,
        token,
        flags,
        span,
        rerouted,
      );
      span = null;
    }
  }

  /** Call this when the node has a new shard map. Commands that were waiting for it resume immediately. */
  onMap(): void {
    this.rerouter.follow(this.deps.map());
    this.router.followMap();
    this.sessions.dropWhere(this.isGone);
    this.router.poll();
  }

  forget(sink: ResultSink): void {
    const { pending } = sink;
    if (pending.firstIndex < 0) return;
    for (let pendingIndex = pending.firstIndex; pendingIndex >= 0; pendingIndex = pending.firstIndex)
      if (!this.sessionWrites.onForgotten(pendingIndex)) this.release(pendingIndex);
    this.replies.announceRoom();
  }

  /** Frees everything that the command holds. */
  private release(pendingIndex: number): void {
    if (this.table.has(pendingIndex, Mark.inDoubt)) this.router.onMayHaveRun(pendingIndex);
    if (this.table.stateOf(pendingIndex) === PendingState.sent) this.router.onSettled(pendingIndex);
    this.sessionWrites.leaveSession(pendingIndex);
    this.spans?.end(this.table.handleOf(pendingIndex), 'CANCELLED');
    const { pending } = this.table.sinkOf(pendingIndex);
    this.table.free(pendingIndex);
    if (pending.heldFrom !== NEVER) this.rerouter.onReleased(pending);
  }

  // CommandSink: responses from replicas and peers.

  onResult(handle: number, bytes: Uint8Array, start: number, end: number): void {
    const { table } = this;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return;
    if (table.stateOf(pendingIndex) !== PendingState.local) {
      if (
        table.sessionOf(pendingIndex) !== null &&
        this.sessionWrites.onResult(pendingIndex, bytes, start, end)
      )
        return;
      this.router.onRan(pendingIndex);
      if (table.targetOf(pendingIndex) !== this.deps.nodeId) this.deps.metrics.forwardSuccess.inc();
    }
    if (!table.has(pendingIndex, Mark.pop)) return this.replies.reply(pendingIndex, bytes, start, end);
    const pop = this.pops.onResult(pendingIndex, bytes, start, end);
    this.replies.reply(
      pendingIndex,
      bytes,
      bytes[start] === Tag.unacknowledged ? start + 1 : start,
      end,
      pop,
    );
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
    this.spans?.onAttemptFailed(handle, reason);
    if (table.targetOf(pendingIndex) !== this.deps.nodeId) this.deps.metrics.forwardFailures(reason).inc();
    if (
      reason === 'STALE_MAP' &&
      table.viewOf(pendingIndex) !== null &&
      !table.has(pendingIndex, Mark.inDoubt)
    )
      return this.reroute(pendingIndex, command, start, end);
    // A caller that specified the shard handles STALE_MAP itself.
    const mayRepeat =
      reason !== 'STALE_MAP' && (ERROR_REASONS[reason].retry === 'redirect' || reason === 'UNAVAILABLE');
    if (table.has(pendingIndex, Mark.inDoubt)) {
      const isStillResolving = mayRepeat
        ? sessionWrites.onLost(pendingIndex, leaderNode)
        : sessionWrites.onResolveRejected(pendingIndex);
      if (!isStillResolving) this.replies.fail(handle, 'OUTCOME_UNKNOWN', 'the reply was lost', leaderNode);
    } else if (!mayRepeat || !sessionWrites.mayRepeat(pendingIndex)) {
      this.replies.fail(handle, isStopped ? 'UNAVAILABLE' : reason, 'the command was not run', leaderNode);
    } else if (table.stateOf(pendingIndex) === PendingState.local) {
      this.router.sendToLeader(pendingIndex, command, start, end);
    } else if (table.sessionOf(pendingIndex) === null) {
      this.router.sendAgain(pendingIndex, leaderNode, command, start, end);
    } else {
      sessionWrites.keep(pendingIndex, command, start, end);
      sessionWrites.leaveSession(pendingIndex);
      const plain = table.commandOf(pendingIndex) as Uint8Array;
      this.router.sendAgain(pendingIndex, leaderNode, plain, 0, plain.length);
    }
  }

  /** Reroutes a command whose shard doesn't serve its keys or has changed since the command was routed. */
  private reroute(pendingIndex: number, command: Uint8Array, start: number, end: number): void {
    const { table, sessionWrites, rerouter } = this;
    if (!sessionWrites.mayRepeat(pendingIndex)) return rerouter.failOverdue(pendingIndex);
    if (table.stateOf(pendingIndex) === PendingState.sent) this.router.onSettled(pendingIndex);
    if (table.sessionOf(pendingIndex) === null) return rerouter.onRejected(pendingIndex, command, start, end);
    sessionWrites.keep(pendingIndex, command, start, end);
    sessionWrites.leaveSession(pendingIndex);
    const plain = table.commandOf(pendingIndex) as Uint8Array;
    rerouter.onRejected(pendingIndex, plain, 0, plain.length);
  }

  /** The link broke while the command was in flight. */
  private onLost(handle: number, command: Uint8Array, start: number, end: number): void {
    const { table, router } = this;
    const pendingIndex = table.indexOf(handle);
    if (pendingIndex < 0) return;
    if (!table.isWrite(pendingIndex)) {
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
    this.router.poll();
    this.rerouter.poll();
    if (nowMs - this.lastSweepMs < SWEEP_MS) return;
    this.lastSweepMs = nowMs;
    this.router.followLeaders();
    this.failOverdue(nowMs);
    this.forwarder.sweep(nowMs);
  }

  private failOverdue(nowMs: MonoMs): void {
    const { table, replies, router } = this;
    if (table.count === 0) return;
    for (let pendingIndex = 0; pendingIndex < table.indexEnd; pendingIndex++) {
      const state = table.stateOf(pendingIndex);
      if (state === PendingState.free || table.deadlineOf(pendingIndex) > nowMs) continue;
      if (this.sessionWrites.onOverdue(pendingIndex)) continue;
      const handle = table.handleOf(pendingIndex);
      if (state === PendingState.rerouted) {
        this.rerouter.onOverdue(pendingIndex);
        continue;
      }
      if (state === PendingState.held) {
        // Delayed commands count toward the node's limit on pending commands, so they may wait only while others fit.
        const mayWait = table.has(pendingIndex, Mark.waitsForClient | Mark.waitsForRoom) && replies.hasRoom;
        if (!mayWait || table.extendDeadline(pendingIndex) <= nowMs) replies.failUnsent(pendingIndex);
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
    this.forwarder.stopped = true;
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

function marksOf(taking: Taking, flags: number): number {
  const awaits = hasFlag(flags, AWAITS_OUTCOME) ? Mark.needsSession | Mark.awaitsOutcome : 0;
  if (taking === Taking.nothing) return awaits;
  return awaits | Mark.needsSession | (taking === Taking.pop ? Mark.pop : 0);
}
