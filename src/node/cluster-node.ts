/**
 * Builds the components of a cluster member. This happens once per start, after the node's membership is durable. Each
 * component gets exactly the dependencies that it uses. Components that react to the node's events are listed in
 * `services`.
 */
import {
  JANITOR_HELP,
  knowsVersion,
  META_GROUP,
  UnknownVersionError,
  type ErrorReason,
  type GroupId,
  type NodeId,
  type QuorateError,
  type VersionRange,
} from '../base/index.js';
import { createCacheServer, createRespServer, ScriptStore, type CacheServer } from '../api/index.js';
import {
  createGatewayMetrics,
  ForwardServer,
  Gateway,
  Relays,
  SessionGrants,
  WaiterBus,
  Waiters,
  WaitQueues,
} from '../gateway/index.js';
import { ClusterBus, Interests, KeyChanges, KeyChangeStreams } from '../bus/index.js';
import { LeaderBalance, SuspectRepair } from '../coordinator/index.js';
import { Host } from '../host/index.js';
import type { ColdTierDeps, CompiledScripts, createKv, ScriptRunner } from '../kv/index.js';
import {
  groupOn,
  knowsStart,
  ownershipOf,
  shardWithId,
  encodeAdoptShards,
  type GroupMembers,
  type MetaShard,
  type MetaState,
} from '../meta/index.js';
import type { ByteStream, Instance } from '../ports/index.js';
import type { createRaft } from '../raft/index.js';
import { clusterSettingsOf, memoryPlan, type NodeSettings } from '../settings/index.js';
import type { CheckpointStore, LogStore, RecoveredGroup } from '../storage/index.js';
import {
  Administration,
  askSlotUsage,
  BackupService,
  Coordination,
  HoldService,
  PlacementChanges,
  ratioOf,
  RedisOperations,
  RestoreService,
  SelfDrain,
  SelfRemoval,
  UserAdministration,
  type NodeAccess,
} from '../admin/index.js';
import {
  ClusterView,
  createServedGroups,
  Directory,
  giveUpMembership,
  Gossip,
  LeaderHintCache,
  logLostHistory,
  MemberLiveness,
  MetaClient,
  NodeCalls,
  NodeRegistration,
  PeerRegistry,
  SeedNodes,
  type AddressProblems,
  type NodeService,
  type ServedGroups,
} from '../membership/index.js';
import {
  ClusterLoss,
  FirstElections,
  HaltedReplicas,
  Lifecycle,
  Memory,
  memoryLimits,
  MetaBootstrap,
  PowerLoss,
  PrefixRules,
  ReadOnlySwitch,
  ReplicaChecks,
  ReplicaLoader,
  ShardCheckpoints,
  ShardOwnership,
  ShardVerifier,
  ShardVersions,
} from '../replicas/index.js';
import { DebugService, EventQueue, LoadHistory, LogStatistics, Monitor } from '../monitor/index.js';
import { CatchUp, Readiness } from './readiness.js';
import { GracefulShutdown } from './graceful-shutdown.js';
import { PeerEvents } from './listeners/peer-events.js';
import { Listeners } from './listeners/stream-listeners.js';
import type { NodePorts } from './api.js';

/**
 * A leader that has been silent for this long may have changed keys without notifying this node. Links normally carry a
 * frame about once a second.
 */
const SILENT_LEADER_MS = 2_000;
/** Time between two polls of the services. */
const POLL_MS = 250;

export interface ClusterNodeOptions {
  readonly ports: NodePorts;
  readonly settings: NodeSettings;
  readonly access: NodeAccess;
  readonly store: LogStore;
  readonly checkpointStore: CheckpointStore;
  readonly cold: ColdTierDeps;
  readonly createRaft: typeof createRaft;
  /** Tests can replace this. */
  readonly createKv: typeof createKv;
  /** Runs the scripts of all replicas of this node. */
  readonly scripts: ScriptRunner;
  /** The script runner's cache of compiled scripts. The Redis server adds to it when it validates a script. */
  readonly compiledScripts: CompiledScripts;
  /** The cluster versions that this build supports. */
  readonly versions: VersionRange;
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** This process: its instance id, and the addresses that it advertises. */
  readonly self: Instance;
  readonly bootNumber: number;
  readonly nonce: string;
  /** The newest cluster state that this node has seen. */
  readonly state: MetaState;
  /** The replicas on this node: found in the log store, or created when the node became a member. */
  readonly groups: readonly RecoveredGroup[];
  /** Persists a newer cluster state. */
  readonly storeState: (state: MetaState) => void;
  /** Leader hints stored by the previous run, or null. */
  readonly storedHints: Uint8Array | null;
  readonly storeHints: (bytes: Uint8Array) => void;
  /** Why client writes are rejected, or null if they are accepted. */
  readonly writeRejection: () => ErrorReason | null;
  readonly addressProblems: AddressProblems;
  /** Whether a file of this size fits on the disk without using the reserved space. */
  readonly hasRoomFor: (bytes: number) => boolean;
  /**
   * Called when the meta group rejects this process's registration as a member. `wasMember` means that the cluster
   * accepted this process earlier, so the node was removed while it was running.
   */
  readonly onRejected: (rejection: QuorateError, wasMember: boolean) => void;
  /** See `CreateNodeOptions`. */
  readonly onClusterLost: (why: string) => void;
  readonly isLeaving: boolean;
}

export class ClusterNode {
  readonly view: ClusterView;
  readonly host: Host;
  readonly calls: NodeCalls;
  readonly meta: MetaClient;
  readonly users: UserAdministration;
  readonly book: PeerRegistry;
  readonly served: ServedGroups;
  readonly catchUp: CatchUp;
  readonly readiness: Readiness;
  readonly monitor: Monitor;
  readonly debug: DebugService;
  readonly shutdown: GracefulShutdown;
  /** Serves gRPC clients. The gRPC listener is managed in create-node.ts. */
  readonly cache: CacheServer;
  readonly firstElections: FirstElections;
  readonly powerLoss: PowerLoss;
  readonly rules: PrefixRules;
  readonly placements: PlacementChanges;
  readonly loadHistory: LoadHistory;
  readonly verifier: ShardVerifier;
  readonly replicaChecks: ReplicaChecks;
  readonly halted: HaltedReplicas;
  readonly checkpoints: ShardCheckpoints;
  readonly backups: BackupService;
  readonly restores: RestoreService;
  readonly holds: HoldService;
  readonly coordination: Coordination;
  readonly administration: Administration;
  /** Replicas are being loaded from disk. */
  isLoading = true;
  private readonly gateway: Gateway;
  private readonly forwardServer: ForwardServer;
  private readonly listeners: Listeners;
  private readonly gossip: Gossip;
  private readonly directory: Directory;
  private readonly seeds: SeedNodes;
  private readonly hintCache: LeaderHintCache;
  private readonly lifecycle: Lifecycle;
  private readonly repair: SuspectRepair;
  private readonly loader: ReplicaLoader;
  private readonly peerEvents: PeerEvents;
  /** In call order. The order matters only where a comment says so. */
  private readonly services: readonly NodeService[];
  private isStopped = false;
  /** The node has given up its membership and is about to exit. */
  private isForgotten = false;

  constructor(readonly options: ClusterNodeOptions) {
    const { ports, settings, access, store, checkpointStore, writeRejection } = options;
    const { clusterId, nodeId, bootNumber, self } = options;
    const { clock, timers, entropy, metrics, peers, controlClient, tracer } = ports;
    const logger = ports.logger.child({ component: 'cluster' });
    const view = (this.view = new ClusterView(options.state, (state) => this.onMap(state)));
    ports.observer?.onMap(nodeId, view.map);
    tracer?.describeNode({ 'service.instance.id': `${clusterId}-${nodeId}`, 'quorate.node': nodeId });
    const host = (this.host = this.createHost());
    const calls = (this.calls = new NodeCalls({ host, view, client: controlClient }));
    const events = new EventQueue(nodeId, clock);
    const leaderOf = (group: GroupId): NodeId => this.leaderOf(group);
    const isStopping = (node: NodeId): boolean => this.shutdown.isStopping(node);

    // ---- what this node knows about other nodes
    const liveness = new MemberLiveness({ nodeId, host, view, clock });
    const silentNodes = (): NodeId[] => liveness.silentNodes();
    const book = (this.book = new PeerRegistry(
      { node: nodeId, bootNumber, addresses: self.addresses },
      peers,
    ));
    this.gossip = new Gossip({
      nodeId,
      bootNumber,
      host,
      view,
      book,
      silentNodes,
      peers,
      timers,
      entropy,
      logger,
      onHints: () => this.onHints(),
      onLostSlotMigrations: (older) => this.coordination.propose(encodeAdoptShards(older), () => undefined),
    });
    const directory = (this.directory = new Directory({ nodeId, host, view, timers }));
    const blocked = () => this.halted.blockedShards();
    const served = (this.served = createServedGroups({
      nodeId,
      host,
      view,
      liveness,
      clock,
      settings,
      blocked,
    }));
    this.seeds = new SeedNodes({
      self,
      settings,
      view,
      book,
      silentNodes,
      controlClient,
      clock,
      fatal: ports.fatal,
      addressProblems: options.addressProblems,
      hasMetaLeader: () => !served.leaderless().includes(META_GROUP),
      checkMembership: () => registration.registerAgain(),
    });
    this.hintCache = new LeaderHintCache(view.hints, options.storeHints);
    const meta = (this.meta = new MetaClient({ self, host, view, calls, client: controlClient }));
    this.users = new UserAdministration({ view, meta, clock, timers, entropy, passwords: ports.passwords });
    const registration = new NodeRegistration({
      self,
      nodeId,
      view,
      meta,
      logger,
      join: settings.join,
      giveUpMembership: () => this.rejoinAsNewNode(),
      onRejected: options.onRejected,
    });

    // ---- replicas
    const limits = memoryLimits(settings);
    const slotUsage: Monitor['slotUsage'] = (group, reply) => this.monitor.slotUsage(group, reply);
    const seed = entropy.u32();
    const memory = new Memory({
      nodeId,
      host,
      view,
      peers,
      logger,
      metrics,
      leaderOf,
      limits,
      seed,
      askRatio: (shard, slots, done) =>
        askSlotUsage({ calls, slotUsage }, shard, (_, usage) => done(usage && ratioOf(usage, slots))),
      proposeShares: (seen, shares, done) => meta.proposeShares(seen, shares, done),
    });
    const { createRaft, createKv, cold, scripts, versions } = options;
    this.loader = new ReplicaLoader({
      host,
      view,
      memory,
      settings,
      entropy,
      seed,
      createRaft,
      logger: ports.logger,
      checkpoints: checkpointStore,
      createKv: (shard) => createKv({ ...shard, cold, scripts }),
      versions,
      deleteRetired: (group) => this.lifecycle.delete(group),
      haltOf: (found) => this.halted.haltOf(found),
    });
    const lifecycle = (this.lifecycle = new Lifecycle({
      host,
      store,
      clock,
      logger,
      events,
      checkpoints: checkpointStore,
      firstState: options.state,
      onCreated: (group) => this.firstElections.onShardCreated(group),
      knownVersionOf: (group) => view.configurationVersionOf(group),
      report: (group, members, done) => this.report(group, members, done),
      askGroup: (group, done) => this.coordination.askMembers(group, done),
      recover: (recovered, done) => this.loader.load(recovered, done),
      onRemoving: (replica, state) => logLostHistory(replica, state, ports.logger),
      removed: metrics.counter('janitor_removed_total', JANITOR_HELP, { kind: 'replica' }),
    }));
    this.repair = new SuspectRepair(host, ports.logger);
    this.powerLoss = new PowerLoss({ host, store, view, lifecycle, controlClient, logger });
    this.firstElections = new FirstElections({ host, view, clock, timers });
    this.rules = new PrefixRules({ host, view, metrics });
    this.loadHistory = new LoadHistory({ host, leaderOf, metrics, renderMetrics: ports.renderMetrics });
    const verifier = (this.verifier = new ShardVerifier({ host, view, calls, clock, timers }));
    this.replicaChecks = new ReplicaChecks({ host, view, calls, verifier, clock, logger, events, metrics });
    this.halted = new HaltedReplicas({
      self,
      host,
      store,
      view,
      calls,
      controlClient,
      lifecycle,
      events,
      metrics,
      checks: this.replicaChecks,
    });
    const intervalMs = settings.log.checkpointIntervalMs;
    this.checkpoints = new ShardCheckpoints({ host, view, calls, clock, timers, intervalMs });
    this.backups = new BackupService({
      bootNumber,
      host,
      view,
      meta,
      calls,
      leaderOf,
      checkpointStore,
      clock,
      timers,
      metrics,
      hasRoomFor: options.hasRoomFor,
    });
    this.holds = new HoldService({ meta, clock, state: () => this.coordination.state() });
    this.restores = new RestoreService({ host, view, meta, clock, timers, metrics, writeRejection });

    // ---- routing commands to shard leaders
    const isRestoring = (): boolean => this.restores.closesCluster;
    const gatewayMetrics = createGatewayMetrics(metrics);
    const sessions = new SessionGrants(nodeId, entropy, () =>
      host.clockOffsets.clusterWallMs(clock.wallMs(), clock.monoMs()),
    );
    const relays = new Relays({
      nodeId,
      peers,
      now: () => clock.monoMs(),
      canReach: (witness, node) => view.reachability.canReach(witness, node),
      metrics: gatewayMetrics,
      logger: ports.logger,
    });
    const gateway = (this.gateway = new Gateway({
      nodeId,
      host,
      clock,
      timers,
      relays,
      sessions,
      writeRejection,
      isRestoring,
      hints: view.hints,
      map: () => view.map,
      ownershipOf: (shard) => ownershipOf(view.state, shardWithId(view.state, shard) as MetaShard),
      metrics: gatewayMetrics,
      firstBatch: entropy.u32(),
      coordinatorId: entropy.u32() * 2 ** 21 + (nodeId % 2 ** 21),
      inflightBytesMax: Math.min(
        settings.limits.inflightBytesMax,
        memoryPlan(settings.memory.max).inflightBytesMax,
      ),
      readOnlyReason: () => clusterSettingsOf(view.state).readOnly?.reason ?? null,
    }));
    const forwardServer = (this.forwardServer = new ForwardServer({
      host,
      relays,
      tracer,
      leaderOf,
      writeRejection,
      isRestoring,
      metrics: gatewayMetrics,
      mapVersion: () => view.version,
    }));

    this.placements = new PlacementChanges({
      host,
      view,
      meta,
      calls,
      gateway,
      controlClient,
      clock,
      timers,
      wakeCoordinator: () => this.coordination.wake(),
    });

    // ---- clients
    const bus = new ClusterBus({ bootNumber, peers, timers, metrics, nodes: () => book.nodes() });
    const redisOperations = new RedisOperations({
      host,
      view,
      meta,
      memory,
      bus,
      settings,
      clock,
      timers,
      metrics,
      users: this.users,
      readProcess: ports.readProcess,
      monitor: () => this.monitor,
      isLoading: () => this.isLoading || isRestoring(),
    });
    const interests = new Interests(bus, timers);
    const isHeard = (node: NodeId): boolean => liveness.isAlive(node, SILENT_LEADER_MS);
    const changes = new KeyChanges({ bus, interests, directory, timers, isHeard });
    const streams = new KeyChangeStreams({ bus, interests, changes, timers, replicas: () => host.all() });
    directory.onChange(() => streams.update());
    const waiterBus = new WaiterBus(bus, nodeId, timers);
    const waitQueues = new WaitQueues({
      nodeId,
      clock,
      timers,
      bus: waiterBus,
      replica: (shard) => host.replica(shard),
    });
    /** Dependencies shared by the Redis and gRPC servers. */
    const frontEnd = {
      gateway,
      directory,
      changes,
      clock,
      timers,
      metrics,
      ...(tracer && { tracer }),
      logger: ports.logger.child({ component: 'clients' }),
      clusterVersion: (): number => view.state.clusterVersion,
      limits: settings.limits,
    };
    const resp = createRespServer({
      ...frontEnd,
      bus,
      interests,
      entropy,
      input: ports.input,
      waiters: new Waiters({ bus: waiterBus, directory, bootNumber }),
      scripts: new ScriptStore({ compiled: options.compiledScripts, bus }),
      keyspaceEvents: () => clusterSettingsOf(view.state).keyspaceEvents,
      scriptsEnabled: () => clusterSettingsOf(view.state).scriptsEnabled,
      access: access.control,
      node: redisOperations,
    });
    options.scripts.observer = resp.scriptObserver;
    const cache = (this.cache = createCacheServer({ ...frontEnd, sessions, slowLog: resp.statistics }));
    const respListeners = settings.resp.map(({ address, routing, transactions }) => ({
      address,
      accept: (stream: ByteStream) => resp.accept(stream, routing, transactions === 'fast'),
    }));
    const listeners = (this.listeners = new Listeners(ports.streams, respListeners));
    const shutdown = (this.shutdown = new GracefulShutdown({
      nodeId,
      host,
      view,
      listeners,
      resp,
      cache,
      gateway,
      forwardServer,
      clock,
      timers,
      peers,
      controlClient,
      silentNodes,
      logger: ports.logger,
      timeoutMs: settings.shutdown.timeoutMs,
      waitForQuorum: settings.shutdown.waitForQuorum,
    }));
    this.catchUp = new CatchUp({ nodeId, host, view, liveness, controlClient });
    this.readiness = new Readiness(this, ports, metrics);

    // ---- monitoring and administration
    this.monitor = new Monitor({
      gateway,
      nodeId,
      bootNumber,
      host,
      view,
      calls,
      events,
      liveness,
      resp,
      access,
      limits,
      clock,
      timers,
      metrics,
      writeRejection,
      isStopping,
    });
    this.debug = new DebugService({
      nodeId,
      settings,
      calls,
      logger: ports.logger,
      diagnostics: ports.diagnostics,
      readProcess: ports.readProcess,
      renderMetrics: ports.renderMetrics,
    });
    const coordination = (this.coordination = new Coordination({
      nodeId,
      clusterId,
      host,
      store,
      view,
      ports,
      calls,
      liveness,
      leaderOf,
      isStopping,
      gateway,
      events,
      shardUsage: () => this.monitor.shards.usage(),
      whyCopyDoesNotFit: (...copy) => memory.allocator.slotMigration.whyDoesNotFit(...copy),
      copyMemory: memory.allocator.slotMigration,
      succeed: (replica, successor, done) => lifecycle.succeed(replica, successor, done),
    }));
    const administration = (this.administration = new Administration({
      nodeId,
      host,
      view,
      ports,
      calls,
      liveness,
      coordination,
      leaderOf,
      bytesOf: (group) => memory.allocator.chargeOf(group),
      slotUsage,
      whyCopyDoesNotFit: (...copy) => memory.allocator.slotMigration.whyDoesNotFit(...copy),
      unserved: () => this.readiness.unserved(),
    }));

    const { gossip, firstElections } = this;
    this.peerEvents = new PeerEvents({
      nodeId,
      host,
      book,
      liveness,
      registration,
      firstElections,
      relays,
      bus,
      gossip,
      forwardServer,
      gateway,
      memory,
      shutdown,
      logger,
    });
    this.services = [
      access,
      new LeaderBalance({
        host,
        // While keys are copied between shards (a slot migration), those shards have no preferred leader, because a
        // leader change would restart the copy.
        preferredLeader: (group) =>
          host.replica(group)?.machine.memory?.ownership.next ? 0 : view.preferredLeader(group),
        pauseMsMax: () => clusterSettingsOf(view.state).movesPauseMsMax,
        onPause: (pausedMs) => this.coordination.coordinator.countPause(pausedMs),
        isPaused: () => shutdown.isInProgress,
      }),
      this.repair,
      this.lifecycle,
      this.powerLoss,
      this.coordination,
      this.checkpoints,
      this.backups,
      this.restores,
      this.holds,
      memory,
      redisOperations,
      new ShardVersions(host, options.state.clusterVersion),
      this.rules,
      new ShardOwnership({ host, view, clock, timers }),
      { onMap: () => gateway.onMap() },
      this.placements,
      new ReadOnlySwitch({ host, view, clock, metrics }),
      new MetaBootstrap(host, options.state),
      this.book,
      this.seeds,
      new ClusterLoss({
        self,
        host,
        view,
        served,
        controlClient,
        logger,
        shutdown,
        silentNodes,
        onClusterLost: options.onClusterLost,
      }),
      registration,
      new SelfDrain({ nodeId, view, store, clock, logger, liveness, administration }),
      new SelfRemoval({ nodeId, logger, administration, isLeaving: options.isLeaving }),
      this.hintCache,
      this.verifier,
      this.loadHistory,
      new LogStatistics({ logger: ports.logger, metrics, samples: () => this.loadHistory.samples }),
      this.replicaChecks,
      this.halted,
      this.monitor,
      this.loader,
      this.peerEvents,
      this.gateway.strandedPops,
      this.gateway.transactions,
      waitQueues,
      bus,
      streams,
      // These three publish leader changes. Keep their order, so that clients are notified before other nodes are.
      this.served,
      this.directory,
      this.gossip,
      this.catchUp,
      this.readiness,
    ];
  }

  get mayBeRemoved(): boolean {
    const { state } = this.view;
    return groupOn(state, this.options.nodeId) === null && !knowsStart(state, this.options.self);
  }

  private createHost(): Host {
    const { view, options } = this;
    const { ports, settings, nodeId, bootNumber, store, hasRoomFor } = options;
    const { clock, timers, metrics, peers, observer, tracer, fatal } = ports;
    const { tickMs, diskStallMs, heartbeatTicks, electionTicks } = settings.raft;
    return new Host({
      nodeId,
      bootNumber,
      store,
      hasRoomFor,
      clock,
      timers,
      metrics,
      peers,
      observer,
      tracer,
      fatal,
      tickMs,
      diskStallMs,
      heartbeatTicks,
      electionTicks,
      logger: ports.logger.child({ component: 'raft' }),
      checkpoints: options.checkpointStore,
      snapshotBytesPerSecond: settings.snapshot.bytesPerSecondMax,
      nodeOf: (group, replica) => view.nodeOf(group, replica),
      mapVersion: () => view.version,
      isStopping: (node) => this.shutdown.isStopping(node),
      evictsLeaders: (node) => view.map.node(node)?.state === 'draining' || view.isUnreachable(node),
      onRoleChange: (replica, change) => {
        for (const service of this.services) service.onRole?.(replica, change);
      },
      onConfiguration: (replica) => {
        for (const service of this.services) service.onConfiguration?.(replica);
      },
      onMapVersion: (from, version) => this.gossip.onMapVersion(from, version),
      onUnknownReplica: (group, message, from) => {
        if (view.isPossible(group, message)) this.lifecycle.onUnknownReplica(group, message, from);
      },
      onRemoved: (replica, version) => {
        this.served.changed();
        this.lifecycle.onRemoved(replica, version);
      },
      onSuspectFollower: (replica) => this.repair.onSuspect(replica),
      onMachineFailed: (replica, halt) => this.halted.onFailure(replica, halt),
    });
  }

  // ---- start and stop ------------------------------------------------------------------------------------------

  start(done: (error: Error | null) => void): void {
    const { ports, settings, versions, groups, storedHints } = this.options;
    const { clusterId, nodeId, bootNumber, nonce } = this.options;
    const identity = { clusterId, nodeId, bootNumber, nonce };
    this.seeds.start();
    this.loader.loadAll(groups, () => {
      this.isLoading = false;
      this.served.changed();
      this.lifecycle.onMap(this.view.state);
      this.lifecycle.removeLeftovers(this.view.state, nodeId);
      ports.peers.setVersions(versions, this.view.state.clusterVersion);
      ports.peers.start(settings.peer, identity, this.peerEvents, (error) => {
        if (error !== null || this.isStopped) return done(error);
        this.host.start();
        this.gossip.start();
        this.poll();
        this.listeners.open(done);
      });
      this.book.start(this.view.state, ports.clock.monoMs());
      this.hintCache.load(storedHints, ports.clock.monoMs());
      this.onHints();
    });
  }

  /**
   * Keeps serving until no client or other node needs this node. A node that is still starting can stop immediately.
   */
  leave(done: () => void): void {
    if (!this.isLoading) this.monitor.onLeaving();
    if (this.isLoading) done();
    else this.shutdown.begin(done);
    this.served.changed();
  }

  /** Stops immediately. Pending commands are rejected. */
  stop(done: () => void): void {
    if (this.isStopped) return;
    this.isStopped = true;
    for (const service of this.services) service.stop?.();
    // Reply to pending commands first, then close connections. The host stops in between, so that nothing new runs.
    this.gateway.stop();
    this.forwardServer.stop();
    this.host.stop();
    this.shutdown.closeClients(() => this.options.ports.peers.stop(done));
  }

  /** Called when disk space is low. A checkpoint frees space, because the log before it can be deleted. */
  onDiskLow(): void {
    for (const replica of this.host.all()) replica.checkpoints.start();
  }

  private poll(): void {
    if (this.isStopped) return;
    const { clock, timers } = this.options.ports;
    const nowMs = clock.monoMs();
    for (const service of this.services) service.poll?.(nowMs);
    timers.after(POLL_MS, () => this.poll());
  }

  // ---- the cluster's state -------------------------------------------------------------------------------------

  /** The node that leads a group, or 0 if this node doesn't know. */
  leaderOf(group: GroupId): NodeId {
    return this.host.replica(group)?.leaderNode || this.view.hints.nodeOf(group);
  }

  private onMap(state: MetaState): void {
    const { versions, clusterId, nodeId, ports, storeState } = this.options;
    ports.observer?.onMap(nodeId, this.view.map);
    if (!knowsVersion(versions, state.clusterVersion)) {
      const error = new UnknownVersionError(`cluster ${clusterId}`, state.clusterVersion, versions);
      ports.fatal('rejected', error.message, error);
      return;
    }
    ports.peers.setVersions(versions, state.clusterVersion);
    this.host.snapshotTraffic.limit(clusterSettingsOf(state).movesBytesPerSecondMax);
    if (!this.isForgotten) storeState(state);
    const nowMs = ports.clock.monoMs();
    for (const service of this.services) service.onMap?.(state, nowMs);
  }

  /** Another node reported a leader, so commands that are waiting for one can continue. */
  private onHints(): void {
    this.gateway.poll();
    this.served.changed();
    this.directory.changed();
  }

  private report(group: GroupId, members: GroupMembers, done: (state: MetaState | null) => void): void {
    this.meta.report(group, members, (_, result) => {
      if (this.isStopped) return;
      if (result !== null) this.view.update(result.state);
      done(result?.state ?? null);
    });
  }

  /**
   * Called when the cluster has forgotten this node. Gives up the membership and exits. Returns false instead if a
   * local replica may still be needed.
   */
  private rejoinAsNewNode(): boolean {
    const { nodeId, store, ports } = this.options;
    const message = `the cluster has forgotten node ${nodeId}, which held no data; restart it to join as a new node`;
    this.isForgotten = giveUpMembership(this.host, store, this.view.state, () =>
      ports.fatal('rejected', message),
    );
    return this.isForgotten;
  }
}
