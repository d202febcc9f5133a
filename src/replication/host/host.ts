/**
 * Hosts all of a node's replicas. It wires up the components that they share, passes network events to those
 * components, and provides the node's services to each replica (`ReplicaHost`). The actual work is done by the node's
 * main loop, whose iterations are called turns (turn-loop.ts).
 */
import {
  assert,
  LargeBuffers,
  MemoryPressure,
  META_GROUP,
  aheadOfWallMsOf,
  toWallMs,
  type Fatal,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
  type ReadyNumber,
  type ReplicaId,
  type WallMs,
} from '../../foundation/base/index.js';
import { MalformedFrame, type RaftFrameHeader } from '../codec/index.js';
import {
  createGroupMetrics,
  SnapshotTraffic,
  LargeRequestSlot,
  type GroupMetrics,
  type Halt,
  type Replica,
  CommandStages,
} from '../group/index.js';
import { ShardReplica, type ShardHost } from '../shard-replica/index.js';
import {
  NO_TRACE,
  type Clock,
  type Logger,
  type PeerChannel,
  type PeerNetwork,
  type ReplicaObserver,
  type Timers,
  type Tracer,
} from '../../foundation/ports/index.js';
import type { Message, RoleChange } from '../raft/index.js';
import type { CheckpointStore, LogStore } from '../storage/index.js';
import { ClockWatch } from './clock-watch.js';
import { ClusterClock, type ClusterClockDeps } from './cluster-clock.js';
import { SessionClock } from './session-clock.js';
import { DiskStall, PeerDiskStatus } from './disk-health.js';
import { createHostMetrics } from './host-metrics.js';
import { LeaderTransfers } from './leader-transfers.js';
import { LinkWatch } from './link-watch.js';
import { LocalLoading } from './local-loading.js';
import { NearestPeer } from './nearest-peer.js';
import { HostQuiescence } from './quiescence.js';
import { DroppedMessages, MessageInbox, Outbox } from './raft-messages.js';
import { SnapshotTransfers, type ReceiveStatus } from './snapshot-transfers.js';
import { PersistQueue, TurnLoop } from './turn-loop.js';

/** See `HostServices.afterReadWait`. Timers can't be shorter. */
const READ_WAIT_MS = 1;

export interface HostOptions {
  readonly nodeId: NodeId;
  readonly bootNumber: number;
  readonly tickMs: number;
  /** The node gives up leadership of its groups if a log write takes longer than this. */
  readonly diskStallMs: number;
  /** The rate limit for snapshots, applied separately to sending and receiving. */
  readonly snapshotBytesPerSecond: number;
  /** Whether a file of this size fits on the disk without using the reserved space. */
  readonly hasRoomFor: (bytes: number) => boolean;
  /** The number of ticks between heartbeats to a node. */
  readonly heartbeatTicks: number;
  /** The groups' base election timeout. It is also used to detect failed nodes (replication/host/quiescence.ts). */
  readonly electionTicks: number;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly store: LogStore;
  readonly checkpoints: CheckpointStore;
  readonly peers: PeerNetwork;
  readonly observer: ReplicaObserver | null;
  readonly tracer?: Tracer | undefined;
  readonly fatal: Fatal;
  /** Returns the node that hosts a replica according to the shard map, or 0 if it is unknown. */
  readonly nodeOf: (group: GroupId, replica: ReplicaId) => NodeId;
  readonly mapVersion: () => number;
  /** See `HostServices.usesLeases`. */
  readonly usesLeases: () => boolean;
  /** All nodes of the cluster. */
  readonly nodes?: () => readonly { readonly id: NodeId }[];
  readonly machines: ClusterClockDeps['machines'];
  /** The nodes with a replica of the meta group. */
  readonly metaNodes?: () => readonly { readonly id: NodeId }[];
  /** Whether a node has announced that it is shutting down, in which case it doesn't accept leadership. */
  readonly isStopping: (node: NodeId) => boolean;
  /** Whether a node is shedding leadership, because it is being drained or most nodes can't reach it. */
  readonly evictsLeaders: (node: NodeId) => boolean;
  readonly isOutsideLeaderZones: (node: NodeId) => boolean;
  readonly onRoleChange: (replica: Replica, change: RoleChange) => void;
  /**
   * Called for a message to a replica that isn't on this node, because that replica hasn't been created yet or was
   * removed.
   */
  readonly onUnknownReplica: (group: GroupId, message: Message, from: NodeId) => void;
  readonly onConfiguration: (replica: Replica) => void;
  readonly onRemoved: (replica: Replica, version: number) => void;
  readonly onSuspectFollower: (replica: Replica) => void;
  readonly onPublished?: ShardHost['onPublished'];
  readonly onMachineFailed: (replica: Replica, halt: Halt | null) => void;
  /** Called when another node has a newer shard map. */
  readonly onMapVersion: (from: NodeId, version: number) => void;
}

export class Host implements ShardHost {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly store: LogStore;
  readonly checkpoints: CheckpointStore;
  readonly metrics: GroupMetrics;
  readonly stages: CommandStages | null;
  readonly observer: ReplicaObserver | null;
  readonly fatal: Fatal;
  readonly clusterClock: ClusterClock;
  readonly sessionClock: SessionClock;
  readonly snapshotTraffic: SnapshotTraffic;
  readonly largeRequestSlot = new LargeRequestSlot();
  readonly largeBuffers = new LargeBuffers((run) => this.options.timers.soon(run));
  readonly leaderTransfers: LeaderTransfers;
  readonly loading: LocalLoading;
  readonly links: LinkWatch;
  readonly memoryPressures = new Map<NodeId, MemoryPressure>();
  readonly nodeMemory = {
    limitBytes: 0,
    usedBytes: (): number =>
      [...this.all()].reduce((sum, { size }) => sum + size.charge + size.loadingCharge, 0),
  };
  private readonly replicas = new Map<GroupId, Replica>();
  /** The replicas other than that of the meta group. */
  private readonly shardReplicas = new Map<GroupId, ShardReplica>();
  private readonly turns: TurnLoop;
  private readonly inbox: MessageInbox;
  private readonly outbox: Outbox;
  private readonly persistQueue: PersistQueue;
  private readonly droppedMessages: DroppedMessages;
  private readonly quiescence: HostQuiescence;
  private readonly diskStall: DiskStall;
  private readonly diskStatus: PeerDiskStatus;
  private readonly clockWatch: ClockWatch;
  private readonly nearestPeer = new NearestPeer((group) => this.replicas.get(group)?.configuration);
  private readWaits: (() => void)[] = [];
  private readonly restartWatch = new RestartWatch();
  private readonly checkpointQueue = new CheckpointQueue();
  private readonly snapshotTransfers: SnapshotTransfers;
  private lastTransferId = 0;

  get tickMs(): number {
    return this.options.tickMs;
  }

  get usesLeases(): boolean {
    return this.options.usesLeases();
  }

  constructor(private readonly options: HostOptions) {
    const { clock, logger, metrics, store, tickMs } = options;
    const { replicas } = this;
    const clusterClock = new ClusterClock({ ...options, loggedMs: () => this.loggedWallMs() });
    this.clusterClock = clusterClock;
    this.clockWatch = new ClockWatch({ ...options, clusterClock });
    this.sessionClock = new SessionClock(clock, () => {
      let latestMs = 0;
      for (const { kv } of this.shards()) latestMs = Math.max(latestMs, kv.sessionClockMs);
      return latestMs;
    });
    this.loading = new LocalLoading(clock);
    this.links = new LinkWatch(clock);
    this.nodeId = options.nodeId;
    this.clock = clock;
    this.store = store;
    this.checkpoints = options.checkpoints;
    this.observer = options.observer;
    this.stages =
      options.tracer === undefined ? null : new CommandStages(options.clock, (run) => this.whenDurable(run));
    this.fatal = options.fatal;
    this.metrics = createGroupMetrics(metrics);
    const hostMetrics = createHostMetrics({
      ...options,
      replicas,
      shards: this.shardReplicas,
      clusterClock,
      clockWatch: this.clockWatch,
    });
    this.snapshotTraffic = new SnapshotTraffic(options.snapshotBytesPerSecond);
    this.leaderTransfers = new LeaderTransfers(this, options);
    this.diskStall = new DiskStall({
      store,
      logger,
      metrics,
      nowMs: () => clock.monoMs(),
      transfers: this.leaderTransfers,
      limitTicks: Math.ceil(options.diskStallMs / tickMs),
    });
    this.diskStatus = new PeerDiskStatus(clock, () => options.hasRoomFor(0));
    this.droppedMessages = new DroppedMessages(hostMetrics, clock, logger);
    const trace = logger.trace ?? NO_TRACE;
    this.outbox = new Outbox({
      trace,
      header: () => this.header(),
      peers: options.peers,
      sent: hostMetrics.messagesSent,
      onDropped: () => this.droppedMessages.count('no_link'),
    });
    this.quiescence = new HostQuiescence({
      ...options,
      replicas,
      touch: (node) => this.outbox.touch(node),
      // The meta group's nodes hear every clock, and tell every node the cluster's time. A node whose wall clock is
      // slow has to hear of the session clock too.
      morePeers: () =>
        (replicas.has(META_GROUP) || this.sessionClock.isFarAhead ? options.nodes : options.metaNodes)?.() ??
        [],
      quiesces: hostMetrics.quiesces,
    });
    this.inbox = new MessageInbox({
      trace,
      replicas,
      store,
      quiescence: this.quiescence,
      droppedMessages: this.droppedMessages,
      stages: this.stages,
      nearestPeer: this.nearestPeer,
      onHeader: (from, header) => this.onHeader(from, header),
      mapVersion: options.mapVersion,
      rejectionToLead: () => this.rejectionToLead,
      onUnknownReplica: options.onUnknownReplica,
    });
    this.persistQueue = new PersistQueue((replica, message) => this.send(replica.group, message));
    this.snapshotTransfers = new SnapshotTransfers(this, replicas, options.hasRoomFor, logger);
    this.turns = new TurnLoop({
      tickMs,
      electionTicks: options.electionTicks,
      clock,
      timers: options.timers,
      store,
      fatal: options.fatal,
      nearestPeer: this.nearestPeer,
      inbox: this.inbox,
      outbox: this.outbox,
      persistQueue: this.persistQueue,
      quiescence: this.quiescence,
      diskStall: this.diskStall,
      clockWatch: this.clockWatch,
      leaderTransfers: this.leaderTransfers,
      snapshotTraffic: this.snapshotTraffic,
      snapshotTransfers: this.snapshotTransfers,
    });
  }

  start(): void {
    this.turns.start();
  }

  /** Replies to all pending commands and stops accepting new ones. Doesn't close the store. */
  stop(): void {
    this.turns.stop();
    for (const replica of this.replicas.values()) replica.stop();
    this.checkpoints.stopWriting();
    this.inbox.clear();
  }

  /** Stops immediately because the process is about to exit. No more turns run, and no commands are answered. */
  halt(): void {
    this.turns.stop();
  }

  get isExiting(): boolean {
    return this.turns.isStopped;
  }

  after(ms: number, run: () => void): void {
    this.options.timers.after(ms, () => {
      if (!this.turns.isStopped) run();
    });
  }

  /** Whether all groups are quiesced, and no request or message has needed the host for a while. */
  get isIdle(): boolean {
    return this.turns.isIdle;
  }

  /** Schedules a turn. */
  wake(): void {
    this.turns.schedule();
  }

  // ---- replicas ------------------------------------------------------------------------------------------------

  addReplica(replica: Replica): void {
    assert(!this.replicas.has(replica.group), `group ${replica.group} already has a replica on this node`);
    this.replicas.set(replica.group, replica);
    if (replica instanceof ShardReplica) this.shardReplicas.set(replica.group, replica);
    this.loading.onStarted(replica);
    this.markDirty(replica);
  }

  /** Stops and removes the replica. The caller is responsible for its records and files. */
  removeReplica(group: GroupId): void {
    const replica = this.replicas.get(group);
    if (replica === undefined) return;
    replica.stop();
    try {
      replica.machine.close();
    } catch (error) {
      if (!replica.hasFailed) throw error;
      this.options.logger.warn('could not free the memory of a failed replica', {
        group,
        error: String(error),
      });
    }
    this.replicas.delete(group);
    this.shardReplicas.delete(group);
    this.loading.forget(group);
    this.quiescence.endedLeaderships.onRole(group, false, this.clock.monoMs());
    this.turns.endLongTick();
    this.snapshotTransfers.onReplicaRemoved(group);
    this.leaderTransfers.forget(group);
  }

  replica(group: GroupId): Replica | null {
    return this.replicas.get(group) ?? null;
  }

  all(): Iterable<Replica> {
    return this.replicas.values();
  }

  /** Like `replica`, but null for the meta group. */
  shard(group: GroupId): ShardReplica | null {
    return this.shardReplicas.get(group) ?? null;
  }

  shards(): Iterable<ShardReplica> {
    return this.shardReplicas.values();
  }

  /** Returns the status of the snapshot that this node is receiving for a group, or null if there is none. */
  receiving(group: GroupId): ReceiveStatus | null {
    return this.snapshotTransfers.receiving(group);
  }

  // ---- events from the network ---------------------------------------------------------------------------------

  onRaftFrame(from: NodeId, frame: Uint8Array): void {
    if (this.turns.isStopped) return;
    this.inbox.onFrame(from, frame);
    // A plain heartbeat from a node that is already known to be up doesn't need a turn.
    if (this.inbox.needsTurn || this.quiescence.liveness.hasEvents) this.turns.scheduleEarly();
  }

  private onHeader(from: NodeId, header: RaftFrameHeader): void {
    const nowMs = this.clock.monoMs();
    this.clusterClock.note(from, header, nowMs);
    this.links.onFrame(from, header, nowMs);
    this.sessionClock.observe(header.wallMs + header.sessionAheadMs);
    if (this.quiescence.liveness.noteFrame(from, header, nowMs)) this.restartWatch.onBack(nowMs);
    this.diskStatus.note(from, header.isLowOnDisk);
    this.setMemoryPressure(from, header.memoryPressure);
    if (header.mapVersion > this.options.mapVersion()) this.options.onMapVersion(from, header.mapVersion);
  }

  setMemoryPressure(node: NodeId, pressure: MemoryPressure): void {
    if (pressure !== MemoryPressure.none) this.memoryPressures.set(node, pressure);
    else if (this.memoryPressures.size > 0) this.memoryPressures.delete(node);
  }

  onBulkFrame(from: NodeId, frame: Uint8Array): void {
    if (this.turns.isStopped) return;
    try {
      this.snapshotTransfers.onFrame(from, frame);
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.droppedMessages.noteFrame(from, error.message);
    }
    this.wake();
  }

  onBulkDrain(node: NodeId): void {
    if (!this.turns.isStopped) this.snapshotTransfers.onDrain(node);
  }

  onLinkDown(node: NodeId, channel: PeerChannel): void {
    if (this.turns.isStopped) return;
    if (channel === 'bulk') this.snapshotTransfers.onLinkDown(node);
    if (channel !== 'raft') return;
    this.quiescence.liveness.onLinkDown(node);
    this.links.onLinkDown(node);
    this.turns.endLongTick();
    for (const replica of this.replicas.values()) {
      for (const home of replica.configuration.homes) {
        if (home.node === node) replica.raft.onUnreachable(home.replica);
      }
      if (replica.hasReady) this.markDirty(replica);
    }
  }

  /** Called when a node's process is known to have exited, so that its groups don't have to wait for a timeout. */
  onNodeEnded(node: NodeId): void {
    if (this.turns.isStopped) return;
    this.quiescence.liveness.onProcessEnded(node);
    this.clusterClock.forget(node);
    this.restartWatch.onProcessEnded(this.clock.monoMs());
    if (this.quiescence.liveness.hasEvents) this.wake();
  }

  // ---- leadership eligibility ----------------------------------------------------------------------------------

  /**
   * Whether this node is rejecting client writes for lack of disk space, or recently was (docs/design/guarantees.md, S6).
   */
  get isLowOnDisk(): boolean {
    return this.diskStatus.isShort();
  }

  /** The reason why this node can't accept leadership right now, or null if it can. */
  private get rejectionToLead(): string | null {
    if (this.diskStall.isStalled) return 'disk_stalled'; // it couldn't even persist its own vote
    if (this.clockWatch.isWrong) return 'clock_skew';
    return this.isLowOnDisk ? 'disk_low' : null; // it would reject all writes
  }

  /**
   * Whether another node can accept leadership. It must have been up for `upForMs`, not be shutting down, have a
   * correct clock, and have enough disk space.
   */
  mayLead(node: NodeId, upForMs = 0): boolean {
    return (
      !this.options.isStopping(node) &&
      this.quiescence.liveness.isUpFor(node, upForMs, this.clock.monoMs()) &&
      !this.clusterClock.isPeerClockWrong(node) &&
      !this.diskStatus.isPeerShort(node)
    );
  }

  // ---- ReplicaHost: messages and records -----------------------------------------------------------------------

  markDirty(replica: Replica): void {
    this.turns.markDirty(replica);
  }

  onWriteSubmitted(replica: Replica): void {
    this.turns.onWriteSubmitted(replica);
  }

  send(group: GroupId, message: Message): void {
    const node = this.nodeOf(group, message.to);
    if (node !== 0 && node !== this.nodeId) this.sendTo(node, group, message);
  }

  /** Like `send`, but with an explicit node, for a recipient whose node may not be in the configuration. */
  sendTo(node: NodeId, group: GroupId, message: Message): void {
    this.nearestPeer.onSent(group, message);
    this.outbox.add(node, group, message);
    this.turns.scheduleIfIdle();
  }

  sendBulk(node: NodeId, frame: Uint8Array): boolean {
    return this.options.peers.send(node, 'bulk', frame);
  }

  afterPersist(
    replica: Replica,
    number: ReadyNumber,
    mustPersist: boolean,
    messages: readonly Message[],
  ): void {
    this.persistQueue.add(replica, number, mustPersist, messages);
  }

  whenDurable(run: () => void): void {
    this.persistQueue.whenDurable(run);
    this.wake();
  }

  /**
   * Calls `run` at the end of the current or next turn. Frames that `run` sends share socket writes with the turn's
   * Raft frames. Passing the same function again doesn't add a call, but shows that several requests share the turn.
   */
  atTurnEnd(run: () => void): void {
    this.turns.atTurnEnd(run);
  }

  /** All groups share one timer, so that their rounds share a turn and its frames. */
  afterReadWait(run: () => void): void {
    if (this.readWaits.push(run) === 1) this.options.timers.after(READ_WAIT_MS, this.endReadWaits);
  }

  private readonly endReadWaits = (): void => {
    const waits = this.readWaits;
    this.readWaits = [];
    for (const run of waits) run();
  };

  queueCheckpoint(start: (done: () => void) => void): void {
    this.checkpointQueue.add(start);
  }

  nextTransferId(): number {
    return ++this.lastTransferId;
  }

  // ---- ReplicaHost: information about nodes --------------------------------------------------------------------

  /**
   * Returns the node that hosts a replica. Uses the group's configuration, and falls back to the shard map if the local
   * replica has no configuration yet.
   */
  nodeOf(group: GroupId, id: ReplicaId): NodeId {
    return this.replicas.get(group)?.membership.homeOf(id) || this.options.nodeOf(group, id);
  }

  /** The latest wall-clock time that the applied entries of this node's shards record, or 0. */
  private loggedWallMs(): WallMs {
    let latestMs = 0;
    for (const { kv } of this.shards())
      latestMs = Math.max(latestMs, toWallMs(kv.timestampMs(), aheadOfWallMsOf(kv.wallOffset)));
    return latestMs;
  }

  nearestNodeOf(group: GroupId): NodeId {
    return this.nearestPeer.nodeOf(group);
  }

  isNodeDown(node: NodeId): boolean {
    return this.quiescence.liveness.isDown(node);
  }

  /** How long the current log write has been in flight, or 0 if there is none. */
  get logWriteMs(): number {
    return this.diskStall.writeTicks * this.options.tickMs;
  }

  get isNodeRestarting(): boolean {
    return this.restartWatch.isUnderWay(this.clock.monoMs());
  }

  get postponesCheckpoints(): boolean {
    return this.loading.postponesCheckpoints;
  }

  get hasWaitingCheckpoints(): boolean {
    return this.checkpointQueue.hasWaiting;
  }

  // ---- ReplicaHost: replica events -----------------------------------------------------------------------------

  onRoleChange(replica: Replica, change: RoleChange): void {
    this.quiescence.endedLeaderships.onRole(replica.group, change.role === 'leader', this.clock.monoMs());
    this.turns.endLongTick();
    this.options.onRoleChange(replica, change);
  }

  onMarkedSuspect(replica: Replica): void {
    this.onRoleChange(replica, { role: 'follower', term: replica.raft.term, leader: 0 });
  }

  onMachineFailed(replica: Replica, halt: Halt | null): void {
    this.options.onMachineFailed(replica, halt);
  }

  onConfiguration(replica: Replica): void {
    this.options.onConfiguration(replica);
  }

  onRemoved(replica: Replica, version: number): void {
    this.options.onRemoved(replica, version);
  }

  onSuspectFollower(replica: Replica): void {
    this.options.onSuspectFollower(replica);
  }

  onPublished(replica: ShardReplica, number: number, messages: Uint8Array): void {
    this.options.onPublished?.(replica, number, messages);
  }

  private header(): RaftFrameHeader {
    const { clusterClock } = this;
    const wallMs = this.clock.wallMs();
    const timeAheadMs = clusterClock.aheadOf(wallMs);
    return {
      node: this.nodeId,
      bootNumber: this.options.bootNumber,
      wallMs: wallMs - (this.clock.skippedMs ?? 0),
      sessionAheadMs: this.sessionClock.aheadMs(),
      timeAheadMs,
      timeSource: clusterClock.sourceForPeers,
      mapVersion: this.options.mapVersion(),
      endings: this.quiescence.endedLeaderships.forHeader(this.clock.monoMs()),
      isLowOnDisk: this.isLowOnDisk,
      memoryPressure: this.memoryPressures.get(this.nodeId) ?? MemoryPressure.none,
    };
  }
}

/**
 * Allows only one of a node's replicas to write a checkpoint at a time, because checkpoints compete with clients for
 * disk and CPU.
 */
export class CheckpointQueue {
  private isRunning = false;
  private readonly waiting: ((done: () => void) => void)[] = [];

  /** Whether other checkpoints are queued behind the one that is being written. */
  get hasWaiting(): boolean {
    return this.waiting.length > 0;
  }

  /**
   * Queues a checkpoint. `start` is called when it is this checkpoint's turn, and must call `done` when it finishes.
   */
  add(start: (done: () => void) => void): void {
    this.waiting.push(start);
    this.next();
  }

  private next(): void {
    if (this.isRunning) return;
    const start = this.waiting.shift();
    if (start === undefined) return;
    this.isRunning = true;
    start(() => {
      this.isRunning = false;
      this.next();
    });
  }
}

/** How long a node whose process has exited counts as restarting. After that, the node may never come back. */
const DOWNTIME_MS_MAX = 10_000;
/** The time allowed for a restarted node to load its replicas and catch up. */
const CATCH_UP_MS = 3_000;
/** In each period of this length, `RestartWatch` postpones background work for at most `RESTART_MS_MAX` in total. */
const PERIOD_MS = 60_000;
const RESTART_MS_MAX = 30_000;

/**
 * Tracks whether any node in the cluster is restarting. The other nodes carry its load in the meantime and then help it
 * catch up, so they postpone work that can wait: snapshots for replica moves
 * (replication/group/snapshots/snapshot-sender.ts) and non-urgent checkpoints
 * (replication/group/snapshots/replica-checkpoints.ts).
 *
 * Invariant: work is postponed for at most half of the time, however often nodes restart. This allowance is enough to
 * cover a rolling restart at about five seconds per node. Repairs pause too, which matters little, because they start
 * only after a node has been down for minutes.
 */
export class RestartWatch {
  /** The start of the current period. */
  private periodBeganAtMs: MonoMs = Number.NEGATIVE_INFINITY;
  /** For how much longer work may be postponed in the current period, as of `sinceMs`. */
  private leftMs = 0;
  /** The start and end of the current or most recent restart. */
  private sinceMs: MonoMs = 0;
  private untilMs: MonoMs = 0;

  /** Called when a node's process is known to have exited. */
  onProcessEnded(nowMs: MonoMs): void {
    this.expect(DOWNTIME_MS_MAX, nowMs);
  }

  /** Called when a restarted node sends its first frame. */
  onBack(nowMs: MonoMs): void {
    this.expect(CATCH_UP_MS, nowMs);
  }

  isUnderWay(nowMs: MonoMs): boolean {
    return nowMs < this.untilMs;
  }

  private expect(forMs: number, nowMs: MonoMs): void {
    this.leftMs -= Math.min(nowMs, this.untilMs) - this.sinceMs;
    if (nowMs - this.periodBeganAtMs >= PERIOD_MS) {
      this.periodBeganAtMs = nowMs;
      this.leftMs = RESTART_MS_MAX;
    }
    this.sinceMs = nowMs;
    this.untilMs = nowMs + Math.min(forMs, this.leftMs);
  }
}
