/**
 * A node that belongs to a cluster, put together from its parts. It is built once per start, after the node's membership is durable.
 *
 * Parts that take part in the node's events stand in one list, `services`. A new part is one line there.
 */
import {
  JANITOR_HELP,
  knowsVersion,
  META_GROUP,
  UnknownVersionError,
  type GroupId,
  type NodeId,
} from '../base/index.js';
import { createCacheServer, createRespServer, ScriptStore, type CacheServer } from '../api/index.js';
import {
  ClusterBus,
  Interests,
  KeyChanges,
  KeyChangeStreams,
  type ForwardServer,
  type Gateway,
} from '../gateway/index.js';
import { LeaderBalance, SuspectRepair } from '../coordinator/index.js';
import type { Replica } from '../group/index.js';
import { Host } from '../host/index.js';
import type { GroupMembers, MetaState } from '../meta/index.js';
import type { ByteStream, EventRecorder, LogComponent } from '../ports/index.js';
import { clusterSettingsOf } from '../settings/index.js';
import { UserAdministration } from './access/user-administration.js';
import { Administration } from './administration/administration.js';
import { Coordination } from './administration/coordination.js';
import { SelfRemoval } from './administration/self-removal.js';
import { BackupService } from './backup/backup-service.js';
import { RestoreService } from './backup/restore-service.js';
import type { ClusterNodeOptions } from './cluster-node-options.js';
import { ClusterLoss } from './cluster/cluster-loss.js';
import { ClusterView } from './cluster/cluster-view.js';
import { Directory } from './cluster/directory.js';
import { Gossip } from './cluster/gossip.js';
import { LeaderHintCache } from './cluster/leader-hint-cache.js';
import { MemberLiveness } from './cluster/member-liveness.js';
import { MetaClient } from './cluster/meta-client.js';
import { logLostHistory } from './cluster/meta-history.js';
import { LoadHistory } from './listeners/load-history.js';
import { NodeCalls } from './cluster/node-calls.js';
import { PeerBook } from './cluster/peer-book.js';
import { NodeRegistration } from './cluster/registration.js';
import { SeedNodes } from './cluster/seed-nodes.js';
import { SelfDrain } from './cluster/self-drain.js';
import { createServedGroups, type ServedGroups } from './cluster/served-groups.js';
import { CatchUp } from './start/catch-up.js';
import { giveUpMembership } from './start/forgotten-node.js';
import { GracefulShutdown } from './graceful-shutdown.js';
import { createCommandPaths } from './listeners/command-paths.js';
import { memoryLimits, RedisOperations } from './listeners/info.js';
import { PeerEvents } from './listeners/peer-events.js';
import { Listeners } from './listeners/stream-listeners.js';
import { DebugService } from './monitor/debug-service.js';
import { LogStatistics } from './monitor/log-statistics.js';
import { EventQueue } from './monitor/events/event-queue.js';
import { Monitor } from './monitor/monitor.js';
import type { NodeService } from './node-service.js';
import { Readiness } from './readiness.js';
import { FirstElections, MetaBootstrap } from './replicas/founding.js';
import { HaltedReplicas } from './replicas/halted-replicas.js';
import { Lifecycle } from './replicas/lifecycle.js';
import { Memory } from './replicas/memory.js';
import { PowerLoss } from './replicas/power-loss.js';
import { PrefixRules } from './replicas/prefix-rules.js';
import { ReplicaChecks } from './replicas/replica-checks.js';
import { ReplicaLoader } from './replicas/replica-loader.js';
import { ShardCheckpoints } from './replicas/shard-checkpoints.js';
import { ShardVerifier } from './replicas/shard-verify.js';
import { ReadOnlySwitch } from './replicas/read-only-switch.js';
import { ShardVersions } from './replicas/shard-versions.js';

/** A leader that was silent for this long may have changed keys without telling (links carry a frame about once a second). */
const SILENT_LEADER_MS = 2_000;
/** Time between two polls of the services. */
const POLL_MS = 250;

export class ClusterNode {
  readonly view: ClusterView;
  readonly host: Host;
  readonly calls: NodeCalls;
  readonly meta: MetaClient;
  readonly users: UserAdministration;
  readonly book: PeerBook;
  readonly served: ServedGroups;
  readonly catchUp: CatchUp;
  readonly readiness: Readiness;
  readonly events: EventRecorder;
  readonly monitor: Monitor;
  readonly debug: DebugService;
  readonly shutdown: GracefulShutdown;
  /** Serves gRPC clients. The listener belongs to create-node.ts. */
  readonly cache: CacheServer;
  readonly firstElections: FirstElections;
  readonly powerLoss: PowerLoss;
  readonly rules: PrefixRules;
  readonly loadHistory: LoadHistory;
  readonly verifier: ShardVerifier;
  readonly replicaChecks: ReplicaChecks;
  readonly halted: HaltedReplicas;
  readonly checkpoints: ShardCheckpoints;
  readonly backups: BackupService;
  readonly restores: RestoreService;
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
  /** In the order in which they are called. The order matters where a comment says so. */
  private readonly services: readonly NodeService[];
  private isStopped = false;
  /** The node gave up its membership, and is about to end. */
  private isForgotten = false;

  constructor(readonly options: ClusterNodeOptions) {
    const { ports, settings, nodeId, bootNumber, self } = options;
    const { clock, logger, metrics, peers } = ports;
    const view = new ClusterView(options.state, (state) => this.onMap(state));
    ports.observer?.onMap(nodeId, view.map);
    ports.tracer?.describeNode({
      'service.instance.id': `${options.clusterId}-${nodeId}`,
      'quorate.node': nodeId,
    });
    const host = this.createHost(view);
    const calls = new NodeCalls({ host, view, client: ports.controlClient });
    const leaderOf = (group: GroupId): NodeId => this.leaderOf(group);
    const events = new EventQueue(nodeId, clock);
    /** The collaborators that most parts need. */
    const shared = { ...ports, ...options, host, view, calls, leaderOf, events };
    const partOf = (component: LogComponent): typeof shared => ({
      ...shared,
      logger: logger.child({ component }),
    });
    const common = partOf('cluster');
    this.events = events;
    this.view = view;
    this.host = host;
    this.calls = calls;

    // ---- what this node knows of the others
    const liveness = new MemberLiveness(common);
    const unheard = (): NodeId[] => liveness.unheard();
    this.book = new PeerBook({ node: nodeId, bootNumber, addresses: self.addresses }, peers);
    this.gossip = new Gossip({ ...common, book: this.book, unheard, onHints: () => this.onHints() });
    this.directory = new Directory(common);
    this.served = createServedGroups({ ...common, liveness, blocked: () => this.halted.blockedShards() });
    this.seeds = new SeedNodes({
      ...common,
      book: this.book,
      unheard,
      hasMetaLeader: () => !this.served.leaderless().includes(META_GROUP),
    });
    this.hintCache = new LeaderHintCache(view.hints, options.storeHints);
    this.meta = new MetaClient({ ...common, client: ports.controlClient });
    this.users = new UserAdministration({ ...common, meta: this.meta });
    const registration = new NodeRegistration({
      ...common,
      meta: this.meta,
      join: settings.join,
      giveUpMembership: () => this.joinsAnew(),
      onRefused: options.onRefused,
    });

    // ---- replicas
    const memory = new Memory({
      ...common,
      limits: memoryLimits(settings),
      seed: ports.entropy.u32(),
      proposeShares: (seen, shares, done) => this.meta.proposeShares(seen, shares, done),
    });
    this.loader = new ReplicaLoader({
      options,
      nodeId,
      host,
      view,
      memory,
      haltOf: (found) => this.halted.haltOf(found),
    });
    this.lifecycle = new Lifecycle({
      ...common,
      checkpoints: options.checkpointStore,
      knownVersionOf: (group) => view.configurationVersionOf(group),
      report: (group, members, done) => this.report(group, members, done),
      askGroup: (group, done) => this.coordination.askMembers(group, done),
      recover: (recovered, done) => this.loader.load(recovered, done),
      onRemoving: (replica, state) => logLostHistory(replica, state, logger),
      removed: metrics.counter('janitor_removed_total', JANITOR_HELP, { kind: 'replica' }),
    });
    this.repair = new SuspectRepair(host, logger);
    this.powerLoss = new PowerLoss({ ...common, lifecycle: this.lifecycle });
    this.firstElections = new FirstElections(common);
    this.rules = new PrefixRules(common);
    this.loadHistory = new LoadHistory(common);
    this.verifier = new ShardVerifier(common);
    this.replicaChecks = new ReplicaChecks({ ...common, verifier: this.verifier });
    this.halted = new HaltedReplicas({ ...common, lifecycle: this.lifecycle, checks: this.replicaChecks });
    this.checkpoints = new ShardCheckpoints({
      ...partOf('storage'),
      intervalMs: settings.log.checkpointIntervalMs,
    });
    this.backups = new BackupService({ ...partOf('backup'), meta: this.meta });
    this.restores = new RestoreService({ ...partOf('backup'), meta: this.meta });

    // ---- clients
    const isRestoring = (): boolean => this.restores.closesCluster;
    const paths = createCommandPaths(options, { ...common, isRestoring });
    const bus = new ClusterBus({
      ...common,
      nodes: () => this.book.nodes(),
    });
    const { gateway, forwardServer, relays, sessions } = paths;
    const redisOperations = new RedisOperations({
      ...common,
      bus,
      memory,
      meta: this.meta,
      users: this.users,
      monitor: () => this.monitor,
      isLoading: () => this.isLoading || isRestoring(),
    });
    const { directory } = this;
    const interests = new Interests(bus, ports.timers);
    const isHeard = (node: NodeId): boolean => liveness.isAlive(node, SILENT_LEADER_MS);
    const changes = new KeyChanges({ ...common, bus, interests, directory, isHeard });
    const replicas = (): Iterable<Replica> => host.all();
    const streams = new KeyChangeStreams({ ...common, bus, interests, changes, replicas });
    directory.onChange(() => streams.update());
    const clusterVersion = (): number => view.state.clusterVersion;
    const frontEnd = {
      ...partOf('clients'),
      gateway,
      directory,
      changes,
      clusterVersion,
      limits: settings.limits,
    };
    const resp = createRespServer({
      ...frontEnd,
      bus,
      interests,
      scripts: new ScriptStore({ ...common, compiled: options.compiledScripts, bus }),
      keyspaceEvents: () => clusterSettingsOf(view.state).keyspaceEvents,
      scriptsEnabled: () => clusterSettingsOf(view.state).scriptsEnabled,
      access: options.access.control,
      node: redisOperations,
    });
    options.scripts.observer = resp.scriptObserver;
    const cache = createCacheServer({ ...frontEnd, sessions, slowLog: resp.statistics });
    const respListeners = settings.resp.map(({ address, routing, transactions }) => ({
      address,
      accept: (stream: ByteStream) => resp.accept(stream, routing, transactions === 'strict'),
    }));
    const listeners = new Listeners(ports.streams, respListeners);
    const fronts = { listeners, resp, cache, forwardServer };
    this.shutdown = new GracefulShutdown({ ...shared, ...fronts, ...settings.shutdown, unheard });
    this.catchUp = new CatchUp({ ...common, liveness });
    this.readiness = new Readiness(this, ports, metrics);
    const isStopping = (node: NodeId): boolean => this.shutdown.isStopping(node);
    this.monitor = new Monitor({ ...common, liveness, resp, isStopping, limits: memoryLimits(settings) });
    this.debug = new DebugService(shared);
    this.gateway = gateway;
    this.forwardServer = forwardServer;
    this.cache = cache;
    this.listeners = listeners;

    // ---- administration
    this.coordination = new Coordination({
      ...partOf('coordinator'),
      liveness,
      succeed: (replica, successor, done) => this.lifecycle.succeed(replica, successor, done),
      isStopping: (node) => this.shutdown.isStopping(node),
    });
    this.administration = new Administration({
      ...common,
      liveness,
      coordination: this.coordination,
      bytesOf: (group) => memory.chargeOf(group),
      unserved: () => this.readiness.unserved(),
    });

    const { book, gossip, shutdown, firstElections } = this;
    this.peerEvents = new PeerEvents({
      ...{ ...common, relays, bus, gateway, forwardServer, memory },
      ...{ gossip, book, liveness, registration, firstElections, shutdown },
    });
    this.services = [
      options.access,
      new LeaderBalance({
        host,
        preferredLeader: (group) => view.preferredLeader(group),
        pauseMsMax: () => clusterSettingsOf(view.state).movesPauseMsMax,
        onPause: (pausedMs) => this.coordination.coordinator.countPause(pausedMs),
        isPaused: () => shutdown.isUnderWay,
      }),
      this.repair,
      this.lifecycle,
      this.powerLoss,
      this.coordination,
      this.checkpoints,
      this.backups,
      this.restores,
      memory,
      redisOperations,
      new ShardVersions(host, options.state.clusterVersion),
      this.rules,
      new ReadOnlySwitch({
        host,
        view: this.view,
        clock: options.ports.clock,
        metrics: options.ports.metrics,
      }),
      new MetaBootstrap(host, options.state),
      this.book,
      this.seeds,
      new ClusterLoss({ ...common, served: this.served, unheard, shutdown }),
      registration,
      new SelfDrain({ ...common, liveness, administration: this.administration }),
      new SelfRemoval({ ...common, administration: this.administration }),
      this.hintCache,
      this.verifier,
      this.loadHistory,
      new LogStatistics({ ...shared, samples: () => this.loadHistory.samples }),
      this.replicaChecks,
      this.halted,
      this.monitor,
      this.loader,
      this.peerEvents,
      bus,
      streams,
      // These three tell others which node leads what: first clients, then the other nodes.
      this.served,
      this.directory,
      this.gossip,
      this.catchUp,
      this.readiness,
    ];
  }

  private createHost(view: ClusterView): Host {
    const { ports, settings, ...options } = this.options;
    return new Host({
      ...ports,
      ...options,
      ...settings.raft,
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
        if (error !== null || this.isStopped) {
          done(error);
          return;
        }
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

  /** Goes on serving until no client and no other node needs this one. A node that is still starting is needed by none. */
  leave(done: () => void): void {
    if (!this.isLoading) this.monitor.onLeaving();
    if (this.isLoading) done();
    else this.shutdown.begin(done);
    this.served.changed();
  }

  /** Stops at once. Commands that still wait are refused. */
  stop(done: () => void): void {
    if (this.isStopped) return;
    this.isStopped = true;
    for (const service of this.services) service.stop?.();
    // First commands that wait get their answer, then connections close. The host stops in between, so that nothing new runs.
    this.gateway.stop();
    this.forwardServer.stop();
    this.host.stop();
    this.shutdown.closeClients(() => this.options.ports.peers.stop(done));
  }

  /** Disk space is low. Checkpoints make room: the log before them can go. */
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

  /** The node that leads a group, as far as this node knows; 0 when it doesn't. */
  leaderOf(group: GroupId): NodeId {
    return this.host.replica(group)?.leaderNode || this.view.hints.nodeOf(group);
  }

  private onMap(state: MetaState): void {
    const { versions, clusterId, nodeId, ports, storeState } = this.options;
    ports.observer?.onMap(nodeId, this.view.map);
    if (!knowsVersion(versions, state.clusterVersion)) {
      const error = new UnknownVersionError(`cluster ${clusterId}`, state.clusterVersion, versions);
      ports.fatal('refused', error.message, error);
      return;
    }
    ports.peers.setVersions(versions, state.clusterVersion);
    this.host.snapshotTraffic.limit(clusterSettingsOf(state).movesBytesPerSecondMax);
    if (!this.isForgotten) storeState(state);
    const nowMs = ports.clock.monoMs();
    for (const service of this.services) service.onMap?.(state, nowMs);
  }

  /** Other nodes told of a leader: commands that wait for one may go on. */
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

  /** The cluster has forgotten this node. Returns false when a replica here may still be needed. */
  private joinsAnew(): boolean {
    const { nodeId, store, ports } = this.options;
    const message = `the cluster has forgotten node ${nodeId}, which held nothing: start it again, and it joins as a new node`;
    this.isForgotten = giveUpMembership(this.host, store, this.view.state, () =>
      ports.fatal('refused', message),
    );
    return this.isForgotten;
  }
}
