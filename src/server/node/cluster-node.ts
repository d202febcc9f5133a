/**
 * Wires the subsystems of a cluster member, and starts and stops them. This happens once per start, after the node's
 * membership is durable. Each subsystem has a factory, which returns its handlers for control calls, its services (the
 * components that react to the node's events), and the components that other subsystems use. A subsystem reaches one
 * that is created after it through a callback.
 */
import {
  knowsVersion,
  META_GROUP,
  UnknownVersionError,
  type ErrorReason,
  type GroupId,
  type NodeId,
  type QuorateError,
} from '../../foundation/base/index.js';
import {
  createCacheServer,
  createRespServer,
  FunctionStore,
  LimitHits,
  OperationGuard,
  ScriptStore,
  TagSweeper,
  type CacheServer,
  type LoadSdk,
} from '../api/index.js';
import { createGateway, ResultSources, type Dispatcher, type ForwardServer } from '../gateway/index.js';
import { createBus, type ShardMessages } from '../../cluster/bus/index.js';
import { Host } from '../../replication/host/index.js';
import { ShardReplica } from '../../replication/shard-replica/index.js';
import { type CompiledScripts, KeyObservers } from '../../shard/kv/index.js';
import {
  groupOn,
  knowsStart,
  ownershipOf,
  shardWithId,
  encodeAdoptShards,
  type MetaShard,
  type MetaState,
} from '../../cluster/meta/index.js';
import type { ByteStream, Instance, NodePorts } from '../../foundation/ports/index.js';
import {
  applyOverrides,
  clusterSettingsOf,
  HEARTBEAT_TICKS,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import type { LogStore, RecoveredGroup } from '../../replication/storage/index.js';
import { createAdmin, type AdminParts, type NodeAccess } from '../admin/index.js';
import {
  ClusterView,
  createMembership,
  giveUpMembership,
  type CallHandlers,
  type ElectionWaits,
  type MemberCore,
  type MembershipParts,
  type NodeCalls,
  type AddressProblems,
  type NodeService,
  type ServedGroups,
} from '../../cluster/membership/index.js';
import { createReplicas, type ReplicaOptions, type ReplicaParts } from '../../cluster/replicas/index.js';
import { createMonitoring, EventQueue, type MonitoringParts } from '../monitor/index.js';
import { CatchUp, Readiness } from './readiness.js';
import { LoadingNodes } from './loading-nodes.js';
import { pollServices } from './service-polls.js';
import { GracefulShutdown } from './graceful-shutdown.js';
import { PeerEvents } from './listeners/peer-events.js';
import { Listeners } from './listeners/stream-listeners.js';
import { KeyChange } from './key-change.js';

export interface ClusterNodeOptions extends ReplicaOptions {
  readonly ports: NodePorts;
  readonly settings: NodeSettings;
  readonly ownSettings: NodeSettings;
  readonly access: NodeAccess;
  readonly store: LogStore;
  /** The script runner's cache of compiled scripts. The front ends add to it when they validate a script. */
  readonly compiledScripts: CompiledScripts;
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
  readonly loadSdk: LoadSdk | undefined;
}

export class ClusterNode {
  readonly view: ClusterView;
  readonly host: Host;
  readonly calls: NodeCalls;
  readonly elections: ElectionWaits;
  readonly served: ServedGroups;
  readonly loadingNodes: LoadingNodes;
  readonly catchUp: CatchUp;
  readonly readiness: Readiness;
  readonly keyChange: KeyChange;
  readonly shutdown: GracefulShutdown;
  /** Serves gRPC clients. The gRPC listener is managed in create-node.ts. */
  readonly cache: CacheServer;
  readonly limitHits: LimitHits;
  readonly membership: MembershipParts;
  readonly replicas: ReplicaParts;
  readonly admin: AdminParts;
  readonly monitoring: MonitoringParts;
  /** The control calls that only a member can handle. */
  readonly handlers: Omit<CallHandlers, 'status' | 'hello' | 'init' | 'bootstrap' | 'getState'>;
  /** The node is reading its checkpoints, and has no links to other nodes yet. */
  isLoading = true;
  private readonly dispatcher: Dispatcher;
  private readonly forwardServer: ForwardServer;
  private readonly sources: ResultSources;
  private readonly listeners: Listeners;
  private readonly peerEvents: PeerEvents;
  /** In call order. The order matters only where a comment says so. */
  private readonly services: readonly NodeService[];
  isStopped = false;
  /** The node has given up its membership and is about to exit. */
  private isForgotten = false;
  private readonly shardMessages: ShardMessages;

  constructor(readonly options: ClusterNodeOptions) {
    const { ports, settings, access, store, checkpointStore, writeRejection } = options;
    const { clusterId, nodeId, bootNumber, self, ownSettings } = options;
    const { clock, timers, entropy, metrics, peers, controlClient, tracer } = ports;
    const logger = ports.logger.child({ component: 'cluster' });
    const view = (this.view = new ClusterView(options.state, (state) => this.onMap(state)));
    ports.observer?.onMap(nodeId, view.map);
    tracer?.describeNode({ 'service.instance.id': `${clusterId}-${nodeId}`, 'quorate.node': nodeId });
    const host = (this.host = this.createHost());
    this.applySettings(options.state);
    const events = new EventQueue(nodeId, clock);
    const leaderOf = (group: GroupId): NodeId => this.leaderOf(group);
    const core: MemberCore = {
      ports,
      settings,
      ownSettings,
      clusterId,
      nodeId,
      self,
      bootNumber,
      store,
      host,
      view,
      logger,
      events,
      leaderOf,
      isStopping: (node) => this.shutdown.isStopping(node),
      clock,
      timers,
      entropy,
      metrics,
      peers,
      controlClient,
    };

    const membership = (this.membership = createMembership(core, {
      addressProblems: options.addressProblems,
      storeHints: options.storeHints,
      onRejected: options.onRejected,
      giveUpMembership: () => this.rejoinAsNewNode(),
      onHints: () => this.onHints(),
      onLostSlotMigrations: (older) =>
        this.admin.coordination.propose(encodeAdoptShards(older), () => undefined),
      blocked: () => this.replicas.halted.blockedShards(),
    }));
    const { context, book, directory, gossip, registration } = membership;
    this.calls = context.calls;
    this.elections = context.elections;
    this.served = membership.served;

    const { clientMemory } = ports;
    this.sources = new ResultSources({
      nodeId,
      bootNumber,
      memory: clientMemory,
      // Slices keep their size while the node runs. The largest slice fits within any override.
      outputBytesMax: ownSettings.limits.outputBytesMax,
      now: () => clock.monoMs(),
      timers,
    });
    const observers = new KeyObservers();
    const replicas = (this.replicas = createReplicas(context, {
      options,
      streams: this.sources,
      served: this.served,
      observers,
      onClusterLost: options.onClusterLost,
      shutdown: () => this.shutdown,
      isStopped: () => this.isStopped,
      isRestoring: () => this.admin.isRestoring(),
      askUsage: (shard, done) => this.admin.askUsage(shard, done),
      askGroup: (group, done) => this.admin.coordination.askMembers(group, done),
      onPause: (pausedMs) => this.admin.coordination.coordinator.countPause(pausedMs),
    }));

    const messaging = createBus({
      ...context,
      // Clients may be served before the peer network has started.
      peers: { send: (to, channel, frame) => !this.isLoading && peers.send(to, channel, frame) },
      directory,
      nodes: () => book.nodes(),
      replicas: () => host.shards(),
      witnesses: () =>
        view.state.metaGroup.replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node),
    });
    const { bus, interests, changes, contacts, checks, publications, shardMessages } = messaging;
    this.shardMessages = shardMessages;
    const loadingNodes = (this.loadingNodes = new LoadingNodes({
      ...context,
      bus,
      served: this.served,
      isReading: () => this.isLoading,
      // If this fails, `start` tries again and reports the error.
      onAlone: () => access.whenConfirmed(() => this.listeners.open(() => undefined)),
    }));

    const routing = createGateway({
      ...context,
      sha256: (bytes) => ports.passwords.sha256(bytes),
      bus,
      directory,
      tracer,
      writeRejection,
      sources: this.sources,
      input: ports.input,
      memory: clientMemory,
      logger: ports.logger,
      hints: view.hints,
      map: () => view.map,
      canReach: (witness, node) => view.reachability.canReach(witness, node),
      ownershipOf: (shard) => ownershipOf(view.state, shardWithId(view.state, shard) as MetaShard),
      readOnlyReason: () => clusterSettingsOf(view.state).readOnly?.reason ?? null,
      mayCompressKey: directory.mayCompressKey,
      isRestoring: () => this.admin.isRestoring(),
      isShuttingDown: () => this.shutdown.isInProgress,
      whyLoading: (shard) => loadingNodes.whyWaiting(shard),
      isAnyShardLoading: () => loadingNodes.hasWaitingShards,
      placer: {
        isOn: () => clusterSettingsOf(view.state).placesAutomatically,
        request: (link, onRejected) => this.admin.placer.request(link, onRejected),
      },
    });
    const { gateway, dispatcher, forwardServer, relays, streams, sessions } = routing;
    this.dispatcher = dispatcher;
    this.forwardServer = forwardServer;

    const admin = (this.admin = createAdmin(context, {
      replicas,
      gateway,
      dispatcher,
      bus,
      checkpointStore,
      coldStore: options.cold.store,
      releaseReplies: () => gateway.connections.releaseReplies(),
      writeRejection,
      mayCompressKey: directory.mayCompressKey,
      hasRoomFor: options.hasRoomFor,
      isLeaving: options.isLeaving,
      isLoading: () => this.isLoading,
      waitsForLoading: () => loadingNodes.blocksClients,
      monitor: () => this.monitoring.monitor,
      unserved: () => this.readiness.unserved(),
    }));

    // ---- clients
    this.limitHits = new LimitHits(metrics, clock);
    const functions = new FunctionStore({
      ...context,
      bus,
      createSha1: options.compiledScripts.createSha1,
      whyLoading: () => loadingNodes.whyWaiting(META_GROUP),
    });
    /** Dependencies shared by the Redis and gRPC servers. */
    const frontEnd = {
      gateway,
      directory,
      changes,
      clock,
      clusterWallMs: () => host.clusterClock.wallMs(),
      timers,
      metrics,
      ...(tracer && { tracer }),
      logger: ports.logger.child({ component: 'clients' }),
      clusterVersion: (): number => view.state.clusterVersion,
      limits: settings.limits,
      limitHits: this.limitHits,
      scripts: new ScriptStore({
        compiled: options.compiledScripts,
        bus,
        functions,
        clock: options.ports.clock,
      }),
      scriptsEnabled: (): boolean => clusterSettingsOf(view.state).scriptsEnabled,
    };
    const resp = createRespServer({
      ...frontEnd,
      bus,
      interests,
      checks,
      publications,
      shardMessages,
      entropy,
      input: ports.input,
      observers,
      keyspaceEvents: () => clusterSettingsOf(view.state).keyspaceEvents,
      access: access.control,
      node: admin.redisOperations,
      health: {
        whyNotReady: () => this.readiness.missing(),
        isAlive: (node, silentMs) => context.liveness.isAlive(node, silentMs),
        isStopping: core.isStopping,
      },
    });
    options.scripts.observer = resp.scriptObserver;
    const cache = (this.cache = createCacheServer({
      ...frontEnd,
      sessions,
      slowLog: resp.statistics,
      isCutOff: () => resp.health.isCutOff() && resp.health.isWorseThanOthers(),
      keyUsage: () => this.monitoring.monitor,
      onReportedReads: (reads) => this.monitoring.monitor.onReportedReads(reads),
      countReads: (prefix, keys) => replicas.uses.onNearHits(prefix, keys),
    }));
    const tagSweeper = new TagSweeper({
      ...context,
      loadSdk: options.loadSdk,
      grpcAddress: self.addresses.grpc,
      cache: () => cache.handlerFor(new OperationGuard(access.control, access.control.ownLogin())),
      shards: () =>
        admin.isRestoring() || clusterSettingsOf(view.state).readOnly !== null
          ? []
          : gateway.shards().filter(({ shard }) => {
              const replica = host.shard(shard);
              return replica?.serves === true && replica.kv.hasProtectedTags;
            }),
    });
    const respListeners = settings.resp.map(({ address, routing: mode, auth }) => ({
      address,
      accept: (stream: ByteStream) => resp.accept(stream, mode, auth),
    }));
    const listeners = (this.listeners = new Listeners(ports.streams, respListeners));
    const shutdown = (this.shutdown = new GracefulShutdown({
      ...context,
      listeners,
      resp,
      cache,
      dispatcher,
      forwardServer,
      logger: ports.logger,
    }));
    this.keyChange = new KeyChange({
      keyring: store.keyring,
      clock,
      logger,
      rewriteFiles: (done) => admin.eraser.rewriteFiles(done),
    });
    this.catchUp = new CatchUp(context);
    this.readiness = new Readiness(this, ports, metrics);

    const { limits, memory, firstElections } = replicas;
    const monitoring = (this.monitoring = createMonitoring(context, {
      events,
      dispatcher,
      resp,
      access,
      memory,
      limits,
      writeRejection,
    }));

    this.peerEvents = new PeerEvents({
      ...context,
      book,
      registration,
      firstElections,
      relays,
      bus,
      contacts,
      gossip,
      forwardServer,
      dispatcher,
      streams,
      memory,
      uses: replicas.uses,
      shutdown,
    });
    this.handlers = {
      ...membership.handlers,
      ...replicas.handlers,
      ...admin.handlers,
      ...functions.handlers,
      ...monitoring.handlers,
    };
    this.services = [
      access,
      // A new map takes effect on the replicas before the gateway resends commands to them.
      ...replicas.services,
      ...admin.services,
      { onMap: () => dispatcher.onMap() },
      ...membership.services,
      ...monitoring.services,
      this.peerEvents,
      ...routing.services,
      ...messaging.services,
      ...membership.publishers,
      functions.lease,
      tagSweeper,
      this.keyChange,
      loadingNodes,
      this.catchUp,
      this.readiness,
      resp.sentinel,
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
    const { tickMs, diskStallMs, electionTicks } = settings.raft;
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
      heartbeatTicks: HEARTBEAT_TICKS,
      electionTicks,
      logger: ports.logger.child({ component: 'raft' }),
      checkpoints: options.checkpointStore,
      snapshotBytesPerSecond: clusterSettingsOf(view.state).movesBytesPerSecondMax,
      nodeOf: (group, replica) => view.nodeOf(group, replica),
      mapVersion: () => view.version,
      // A node that is shutting down returns its leases, so that no write has to wait for them to run out.
      usesLeases: () => clusterSettingsOf(view.state).usesLeases && !this.shutdown.isInProgress,
      nodes: () => view.map.nodes,
      machines: () => view.machines(),
      metaNodes: () => view.metaNodes,
      isStopping: (node) => this.shutdown.isStopping(node),
      evictsLeaders: (node) => view.map.node(node)?.state === 'draining' || view.isUnreachable(node),
      isOutsideLeaderZones: (node) => view.isOutsideLeaderZones(node),
      onRoleChange: (replica, change) => {
        for (const service of this.services) {
          service.onRole?.(replica, change);
          if (replica instanceof ShardReplica) service.onShardRole?.(replica);
        }
      },
      onConfiguration: (replica) => {
        for (const service of this.services) service.onConfiguration?.(replica);
      },
      onMapVersion: (from, version) => this.membership.gossip.onMapVersion(from, version),
      onUnknownReplica: (group, message, from) => {
        if (view.isPossible(group, message)) this.replicas.lifecycle.onUnknownReplica(group, message, from);
      },
      onRemoved: (replica, version) => {
        this.served.changed();
        this.replicas.lifecycle.onRemoved(replica, version);
      },
      onSuspectFollower: (replica) => this.replicas.repair.onSuspect(replica),
      onPublished: (replica, number, messages) => this.shardMessages.onPublished(replica, number, messages),
      onMachineFailed: (replica, halt) => this.replicas.halted.onFailure(replica, halt),
    });
  }

  // ---- start and stop ------------------------------------------------------------------------------------------

  start(done: (error: Error | null) => void): void {
    const { ports, settings, versions, groups, storedHints } = this.options;
    const { clusterId, nodeId, bootNumber, nonce } = this.options;
    const identity = { clusterId, nodeId, bootNumber, nonce };
    this.membership.seeds.start();
    this.replicas.loader.loadAll(groups, () => {
      this.isLoading = false;
      this.served.changed();
      this.replicas.lifecycle.onMap(this.view.state);
      this.replicas.lifecycle.removeLeftovers(this.view.state, nodeId);
      ports.peers.setVersions(versions, this.view.state.clusterVersion);
      ports.peers.start(settings.peer, identity, this.peerEvents, (error) => {
        if (error !== null || this.isStopped) return done(error);
        this.host.start();
        this.membership.gossip.start();
        pollServices(
          this.services,
          ports,
          () => this.isStopped,
          () => this.host.isIdle,
        );
        this.listeners.open(done);
      });
      this.membership.book.start(this.view.state, ports.clock.monoMs());
      this.membership.hintCache.load(storedHints, ports.clock.monoMs());
      this.onHints();
    });
    this.loadingNodes.start();
  }

  /**
   * Keeps serving until no client or other node needs this node. A node that is still starting can stop immediately.
   */
  leave(done: () => void): void {
    if (!this.isLoading) this.monitoring.monitor.onLeaving();
    if (this.isLoading) done();
    else this.shutdown.begin(done);
    this.served.changed();
  }

  /** Call this once the listeners are closed. It waits only for pops, and rejects the pending commands. */
  stop(done: () => void): void {
    this.shutdown.finishPops(() => this.stopNow(done));
  }

  private stopNow(done: () => void): void {
    if (this.isStopped) return;
    this.isStopped = true;
    for (const service of this.services) service.stop?.();
    // Reply to pending commands first, then close connections. The host stops in between, so that nothing new runs.
    this.dispatcher.stop();
    this.forwardServer.stop();
    this.host.stop();
    this.shutdown.closeClients(() => this.options.ports.peers.stop(done));
  }

  freeTables(): void {
    this.sources.stop();
    this.replicas.loader.closeAll();
  }

  /** Called when disk space is low. A checkpoint frees space, because the log before it can be deleted. */
  onDiskLow(): void {
    for (const replica of this.host.all()) replica.checkpoints.start();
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
    this.applySettings(state);
    if (!this.isForgotten) storeState(state);
    const nowMs = ports.clock.monoMs();
    for (const service of this.services) service.onMap?.(state, nowMs);
  }

  private applySettings(state: MetaState): void {
    const { settings, ownSettings } = this.options;
    applyOverrides(settings, ownSettings, state.settings);
    this.host.snapshotTraffic.limit(clusterSettingsOf(state).movesBytesPerSecondMax);
  }

  /** Another node reported a leader, so commands that are waiting for one can continue. */
  private onHints(): void {
    this.dispatcher.poll();
    this.served.changed();
    this.membership.directory.changed();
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
