/**
 * Creates a node from its settings and its `ports`, which are the interfaces to the clock, timers, disk and network.
 * The server, embedded nodes and the simulator all use this code unchanged.
 *
 *   1. Open the log store. Reject the data directory if it is corrupt or belongs to another node.
 *   2. Increase the boot number, which counts the node's starts, and store it durably.
 *   3. Listen for control calls.
 *   4. If the node is a cluster member, load its replicas and serve. Otherwise, wait to create or join a cluster
 *      (cluster/membership/bootstrap.ts).
 */
import {
  assert,
  CorrelationIds,
  describeLoading,
  IN_MEMORY_PREFIX,
  isError,
  KNOWN_VERSIONS,
  knowsVersion,
  QuorateError,
  UnknownVersionError,
  type Fatal,
  type GroupId,
  type NodeId,
  type VersionRange,
} from '../../foundation/base/index.js';
import type { ChangeSubscriptions } from '../../replication/shard-replica/index.js';
import { CompiledScripts, createKv, ScriptRunner } from '../../shard/kv/index.js';
import type { MetaState } from '../../cluster/meta/index.js';
import type {
  CloseListener,
  ControlHandler,
  Instance,
  NodePorts,
  RpcHandlers,
} from '../../foundation/ports/index.js';
import { createRaft } from '../../replication/raft/index.js';
import {
  copySettings,
  declaredSettings,
  weightInHundredths,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import {
  DataDirectory,
  openCheckpoints,
  openLogStore,
  type CheckpointStore,
  type LogStore,
  type RecoveredGroup,
} from '../../replication/storage/index.js';
import { atClientsPort, CallLogins, catchUpOnUsers, NodeAccess, withCallLog } from '../admin/index.js';
import {
  AddressProblems,
  advertisedAddress,
  advertisedResp,
  checkAdvertisedAddress,
  decodeNumber,
  encodeMembership,
  encodeNumber,
  encodeRejection,
  encodeText,
  identityOf,
  ownClusterOf,
  rejectionToBootstrap,
  resetIdentity,
  SecretKeeper,
  storedRejectionOf,
  UninitializedNode,
  VALUE_BOOT,
  VALUE_HINTS,
  VALUE_INSTANCE,
  VALUE_MEMBER,
  VALUE_REJECTION,
  type Identity,
  type Membership,
  type NodeStatus,
} from '../../cluster/membership/index.js';
import { handleControlCall } from './listeners/control-service.js';
import { PortReservation } from './listeners/stream-listeners.js';
import type { Node, CreateNodeOptions } from './api.js';
import { httpPages } from './listeners/http.js';
import { ClusterNode } from './cluster-node.js';
import {
  createFirstReplicas,
  createLostReplicas,
  openColdTier,
  type NodeColdTier,
} from '../../cluster/replicas/index.js';
import { clusterNodeStatus, statusResponse, waitingStatus, withProblems } from './status.js';

/** Maximum number of calls that can wait while the data directory is being opened. People and tools make far fewer. */
const EARLY_CALLS_MAX = 1000;

/** The node writes the cluster's overrides into `settings`. To start another node with them later, pass a copy. */
export function createNode(ports: NodePorts, settings: NodeSettings, options: CreateNodeOptions = {}): Node {
  return new QuorateNode(ports, settings, options);
}

class QuorateNode implements Node {
  private store: LogStore | null = null;
  private checkpoints: CheckpointStore | null = null;
  private cold: NodeColdTier | null = null;
  private readonly directory: DataDirectory;
  private readonly access: NodeAccess;
  private readonly secret: SecretKeeper;
  private uninitializedNode: UninitializedNode | null = null;
  private clusterNode: ClusterNode | null = null;
  /** The addresses where the node will serve Redis clients once it is a member. */
  private readonly reservation: PortReservation;
  /**
   * Calls that arrived while the data directory was being opened. They wait until the node has loaded its membership.
   * Otherwise, a member would wrongly reply that it belongs to no cluster.
   */
  private earlyCalls: (() => void)[] = [];
  private self: Instance | null = null;
  private bootNumber = 0;
  private readonly nonce: string;
  private readonly addressProblems: AddressProblems;
  private closers: CloseListener[] = [];
  private stopped = false;
  /** The log store is being opened. `stop` waits for that, because the store can't be closed until it is open. */
  private opening = false;
  /** The callbacks of all `stop` calls. Null once the node has stopped. */
  private stopWaiters: (() => void)[] | null = [];
  private readonly versions: VersionRange;
  private readonly compiledScripts: CompiledScripts;
  /** The addresses that the node listens on, with port 0 replaced by the port that the OS assigned. */
  private bound = { grpc: '', http: '' };

  constructor(
    private readonly ports: NodePorts,
    private readonly settings: NodeSettings,
    private readonly options: CreateNodeOptions,
  ) {
    this.versions = options.versions ?? KNOWN_VERSIONS;
    this.compiledScripts = new CompiledScripts(ports.createSha1);
    const clients = settings.resp.map(({ address }) => address);
    this.reservation = new PortReservation(ports.streams, clients);
    this.addressProblems = new AddressProblems(ports.clock, ports.logger);
    this.nonce = ports.entropy.bytes(8).toHex();
    // A server that isn't a member yet has only its own clock.
    const clusterTime = {
      wallMs: () => (this.clusterNode?.host.clusterClock.forValidity ?? ports.clock).wallMs(),
      monoMs: () => ports.clock.monoMs(),
    };
    this.access = new NodeAccess(
      ports,
      settings,
      new CorrelationIds(this.nonce),
      clusterTime,
      options.privacy,
    );
    const onLow = (): void => this.clusterNode?.onDiskLow();
    this.directory = new DataDirectory({
      ports,
      settings,
      nonce: this.nonce,
      fatal: this.fatal,
      onLow,
      onFormatRaised: (clusterVersion) => this.store?.onFormatRaised(clusterVersion),
    });
    this.secret = new SecretKeeper(ports, settings.data, this.fatal, () => this.store?.keyring?.keyWrapper);
    ports.metrics.gaugeValue(
      'ready',
      '1 if the node is ready for clients (it is a cluster member and can serve most shards), otherwise 0',
      () => (this.isReady() ? 1 : 0),
    );
  }

  start(done: (error: Error | null) => void): void {
    const { ports, settings } = this;
    if (this.stopped) return;
    this.opening = true;
    openLogStore(
      {
        directory: settings.data,
        openStore: ports.openStore,
        repairStore: ports.repairStore,
        logSizes: ports.logSizes,
        entropy: ports.entropy,
        files: ports.files,
        encryption: ports.encryption,
        crc32: ports.crc32,
        clock: ports.clock,
        timers: ports.timers,
        logger: ports.logger.child({ component: 'storage' }),
        metrics: ports.metrics,
        sync: settings.log.sync,
        versions: this.versions,
      },
      (error, store) => {
        this.opening = false;
        this.store = store;
        if (this.stopped) {
          this.stopParts();
          return;
        }
        if (isDiskFull(error)) return this.directory.giveUpBallast(() => done(error));
        if (error !== null || store === null) return done(error ?? new Error('the log store failed to open'));
        if (this.rejoins && storedRejectionOf(store)?.code === 'NODE_REMOVED')
          return this.startOver(store, done);
        this.checkpoints = openCheckpoints({
          directory: settings.data,
          files: store.keyring?.checkpointFiles() ?? ports.files,
          crc32: ports.crc32,
          compressor: ports.compressor,
          clock: ports.clock,
          timers: ports.timers,
          logger: ports.logger.child({ component: 'storage' }),
          metrics: ports.metrics,
        });
        this.directory.start();
        this.loadIdentity(store, done);
      },
    );
  }

  /**
   * Whether this process joins the cluster as a new node after it was removed (docs/design/cluster.md#orchestrators).
   */
  private get rejoins(): boolean {
    const { rejoinIfRemoved, single, join } = this.settings;
    return rejoinIfRemoved && !single && join.length > 0 && this.options.isLeaving !== true;
  }

  /**
   * Clears a removed node's log and gives the node a new identity. Then reopens the log, so that the rest of startup
   * never sees the old identity.
   */
  private startOver(store: LogStore, done: (error: Error | null) => void): void {
    this.ports.logger.warn("this data directory's node was removed; deleting its data to join as a new node");
    resetIdentity(store, this.ports.entropy.bytes(8).toHex());
    this.opening = true;
    store.flush((flushError) =>
      store.close((closeError) => {
        this.opening = false;
        this.store = null;
        const error = flushError ?? closeError;
        if (this.stopped) this.stopParts();
        else if (error !== null) done(error);
        else this.start(done);
      }),
    );
  }

  /**
   * Can be called at any point during startup, and more than once. Each caller is notified when the node has stopped.
   * If `start` is interrupted, the callback passed to `start` is never called.
   */
  stop(done: () => void): void {
    if (this.stopWaiters === null) return done();
    this.stopWaiters.push(done);
    if (this.stopped) return;
    this.stopped = true;
    if (!this.opening) this.stopParts();
  }

  private stopParts(): void {
    this.replyToEarlyCalls();
    this.uninitializedNode?.end();
    this.reservation.release();
    this.directory.stop();
    this.secret.stop();
    const { clusterNode } = this;
    const closeNext = (): void => {
      const close = this.closers.pop();
      if (close !== undefined) close(closeNext);
      else if (clusterNode !== null) clusterNode.stop(() => this.closeStore());
      else this.closeStore();
    };
    if (clusterNode === null) closeNext();
    else clusterNode.leave(closeNext);
  }

  private closeStore(): void {
    const { store, cold } = this;
    this.cold = null;
    // The cold tier stores values on disk. Close it before the log, because the log's lock also protects its directory.
    if (cold !== null) return cold.store.close(() => this.closeStore());
    if (store === null) return this.onStopped();
    store.close((error) => {
      if (error !== null) this.ports.logger.warn('failed to close the log store', { error: String(error) });
      this.onStopped();
    });
  }

  private onStopped(): void {
    const waiters = this.stopWaiters ?? [];
    this.stopWaiters = null;
    this.access.control.audit.flush(() => waiters.forEach((done) => done()));
  }

  freeTables(): void {
    this.clusterNode?.freeTables();
  }

  status(): NodeStatus {
    const status =
      this.clusterNode === null
        ? waitingStatus(this.settings, this.uninitializedNode?.failure ?? '')
        : clusterNodeStatus(this.clusterNode);
    return withProblems(status, this.addressProblems.list(), this.secret.problems());
  }

  hasOpenDefaultUser(): boolean {
    return this.access.control.hasOpenDefaultUser;
  }

  feed(group: GroupId): ChangeSubscriptions | null {
    return this.clusterNode?.host.shard(group)?.feed ?? null;
  }

  private isReady(): boolean {
    return this.clusterNode !== null && this.clusterNode.readiness.missing().length === 0;
  }

  // ---- start ---------------------------------------------------------------------------------------------------

  /** Loads the node's identity and the cluster's users. No client may connect before this is done. */
  private loadIdentity(store: LogStore, done: (error: Error | null) => void): void {
    const rejection = storedRejectionOf(store);
    if (rejection !== null) return done(rejection);
    let identity: Identity;
    try {
      identity = identityOf(store);
    } catch (error) {
      return done(isError(error) ? error : new Error(String(error)));
    }
    this.access.start(identity.membership?.state ?? null, (error) => {
      if (this.stopped) return;
      if (error === null) this.listen(() => this.identify(store, identity, done), done);
      else done(error);
    });
  }

  /**
   * Listens for control calls and HTTP. This must come before `identify`, which works out the addresses to advertise,
   * because the OS may choose the port numbers.
   */
  private listen(then: () => void, done: (error: Error) => void): void {
    const { ports, settings } = this;
    const control = atClientsPort(withCallLog(this.control, ports), {
      hasAuthenticator: ports.authenticator !== null,
      clusterIdNow: () => this.clusterNode?.view.state.clusterId ?? '',
      selfNow: () => ((this.clusterNode ?? this.uninitializedNode) === null ? null : this.self),
    });
    const logins = new CallLogins({
      access: this.access.control,
      clock: ports.clock,
      cache: () => this.clusterNode?.cache ?? null,
      control,
    });
    const handlers: RpcHandlers = {
      logIn: (caller, authorization, give) => logins.handlersFor(caller, authorization, give),
      replyToHello: control,
      needsLogin: (caller) => logins.needsLogin(caller),
      ready: () => this.isReady() && !ports.serverProblem?.(),
      alive: () => !this.clusterNode?.readiness.whyDead() && !ports.serverProblem?.(),
    };
    ports.rpcServer.listen(settings.grpc, handlers, (error, bound, close) => {
      if (this.stopped) {
        if (error === null) close(() => undefined);
        return;
      }
      if (error !== null) return done(error);
      this.closers.push(close);
      this.bound.grpc = bound;
      ports.http.listen(
        settings.http,
        httpPages({ ports, settings, logins, status: () => this.status(), member: () => this.clusterNode }),
        (httpError, httpBound, closeHttp) => {
          if (this.stopped) {
            if (httpError === null) closeHttp(() => undefined);
            return;
          }
          if (httpError !== null) return done(httpError);
          this.closers.push(closeHttp);
          this.bound.http = httpBound;
          then();
        },
      );
    });
  }

  private identify(store: LogStore, identity: Identity, done: (error: Error | null) => void): void {
    const { values } = store.recovered;
    const { membership } = identity;
    if (identity.instanceId === null) store.forgetLostReplicas();
    const prefix = this.settings.storage === 'memory' ? IN_MEMORY_PREFIX : '';
    const instanceId = identity.instanceId ?? prefix + this.ports.entropy.bytes(8).toHex();
    const storedBoot = values.get(VALUE_BOOT);
    this.bootNumber = (storedBoot === undefined ? 0 : decodeNumber(storedBoot)) + 1;
    // If part of the log was lost, the latest boot number may have been lost with it. Use the wall clock time then,
    // which is higher than any real boot count.
    if (store.hasLostBatches)
      this.bootNumber = Math.max(this.bootNumber, Math.floor(this.ports.clock.wallMs()));
    store.putNodeValue(VALUE_INSTANCE, encodeText(instanceId));
    store.putNodeValue(VALUE_BOOT, encodeNumber(this.bootNumber));
    const { advertiseHost, resp } = this.settings;
    const advertise = (address: string): string => advertisedAddress(address, advertiseHost);
    this.self = {
      instanceId,
      addresses: {
        grpc: advertise(this.bound.grpc),
        peer: advertise(this.settings.peer),
        resp: advertisedResp(resp, 'forward', advertiseHost),
        respMoved: advertisedResp(resp, 'moved', advertiseHost),
        respSentinel: advertisedResp(resp, 'sentinel', advertiseHost),
        http: advertise(this.bound.http),
      },
      versions: this.versions,
      profile: {
        weight: weightInHundredths(this.settings.weight),
        labels: this.settings.label,
        bootNumber: this.bootNumber,
        nonce: this.nonce,
      },
    };
    const lost = membership === null ? [] : createLostReplicas(membership.nodeId, membership.state, store);
    const { self, ports, addressProblems: problems } = this;
    this.access.self = self;
    checkAdvertisedAddress({
      self,
      client: ports.controlClient,
      timers: ports.timers,
      problems,
      isStopped: () => this.stopped,
    });
    const begin = (): void => {
      if (membership === null) this.listenToNodes(() => this.reservePorts(done), done);
      else
        this.listenToNodes(() => this.resume(membership, [...store.recovered.groups, ...lost], done), done);
    };
    this.flush(store, () => this.secret.load(self.addresses.peer, membership, begin));
  }

  /** Starts a node that was a member before. Clients can reach no data until then, so it updates its users first. */
  private resume(
    membership: Membership,
    groups: readonly RecoveredGroup[],
    done: (error: Error | null) => void,
  ): void {
    const { access, ports } = this;
    const isUnlinked = (): boolean => !this.stopped && this.clusterNode?.isLoading !== false;
    catchUpOnUsers({ nodeId: membership.nodeId, access, ports, isUnlinked }, () =>
      this.startMember(membership, groups, false, done),
    );
  }

  /**
   * Listens on the peer port for control calls from other nodes, such as the bootstrap node or nodes that join. While
   * this node reads its checkpoints, they can only get its status and the cluster's state.
   */
  private listenToNodes(then: () => void, failed: (error: Error) => void): void {
    const logged = withCallLog(this.control, this.ports);
    const control: ControlHandler = (method, request, reply, ...rest) => {
      const { clusterNode } = this;
      if (clusterNode?.isLoading !== true || method === 'status' || method === 'getState')
        return logged(method, request, reply, ...rest);
      const message = describeLoading('the node', clusterNode.loadingNodes.ownProgress());
      reply({ code: 'UNAVAILABLE', message }, null);
    };
    this.ports.nodeCallServer.listen(this.settings.peer, control, (error, _bound, close) => {
      if (this.stopped) {
        if (error === null) close(() => undefined);
      } else if (error !== null) failed(error);
      else {
        this.closers.push(close);
        then();
      }
    });
  }

  private reservePorts(done: (error: Error | null) => void): void {
    this.reservation.reserve((error) => {
      if (this.stopped) return;
      if (error !== null) done(error);
      else this.startWaiting(done);
    });
  }

  private flush(store: LogStore, then: () => void): void {
    store.flush((error) => this.afterWrite(error, then));
  }

  private afterWrite(error: Error | null, then: () => void): void {
    if (this.stopped) return;
    if (error !== null) this.fatal('disk', 'failed to write the log', error);
    else then();
  }

  private startWaiting(done: (error: Error | null) => void): void {
    const { ports, settings } = this;
    assert(this.self !== null && this.store !== null, "the node's identity is loaded");
    const rejection = rejectionToBootstrap(this.store);
    if (rejection !== null) {
      if (settings.single && settings.join.length === 0)
        return done(new QuorateError('REJECTED', `this node can't create a cluster: ${rejection}`));
      ports.logger.error(
        "part of the log is corrupt or missing; looking for this node's cluster at the --join addresses",
        {
          join: settings.join,
        },
      );
    }
    this.uninitializedNode = new UninitializedNode({
      self: this.self,
      join: settings.join,
      ownCluster: ownClusterOf(settings),
      rejectionToBootstrap: rejection ?? this.access.rejectionToBootstrap()?.message ?? null,
      firstUsers: this.access.firstUsers,
      declared: declaredSettings(settings),
      clock: ports.clock,
      timers: ports.timers,
      entropy: ports.entropy,
      logger: ports.logger,
      client: ports.controlClient,
      problems: this.addressProblems,
      authenticator: ports.authenticator,
      becomeMember: (membership, isBootstrapNode, then) =>
        this.secret.onNewMember(membership, isBootstrapNode, () => this.become(membership, then)),
      rejected: (code, message) => this.onRejected(new QuorateError(code, message), false),
    });
    this.uninitializedNode.start();
    this.replyToEarlyCalls();
    if (!settings.single)
      for (const problem of this.secret.problems()) ports.logger.warn('no usable join token', { problem });
    done(null);
  }

  /**
   * Makes this node a member. The membership and the node's first replicas are stored in one batch, so that a member
   * always has its replicas.
   *
   * The log keeps a watermark on disk: the number of its last durable batch. The node sends nothing as a member until
   * the watermark includes the membership's batch. If that batch is lost later, the watermark reveals the loss at the
   * next start.
   */
  private become({ clusterId, nodeId, state }: Membership, then: () => void): void {
    const store = this.store;
    if (store === null || this.stopped) return;
    this.uninitializedNode?.end();
    this.warnOfFormerNode(nodeId, state);
    // A node that lost its membership record may still have records of its replicas. They are all suspect: they may
    // have lost data, so they never vote.
    const groups = [...store.recovered.groups, ...createFirstReplicas(nodeId, state, store)];
    store.putNodeValue(VALUE_MEMBER, encodeMembership({ clusterId, nodeId, state }));
    const start = (): void => {
      const rejection = this.access.join(state);
      if (rejection !== null) return this.ports.fatal('rejected', rejection.message, rejection);
      this.reservation.release();
      this.startMember({ clusterId, nodeId, state }, groups, true, (error) => {
        if (error !== null)
          this.ports.fatal(portInUse(error) ? 'port_in_use' : 'internal', error.message, error);
        else then();
      });
    };
    this.flush(store, () => store.syncWatermark((error) => this.afterWrite(error, start)));
  }

  /** An empty data directory at a known node's address usually means that the node was wiped, and its data is lost. */
  private warnOfFormerNode(nodeId: NodeId, state: MetaState): void {
    const peer = this.self?.addresses.peer;
    const former = state.nodes.find(
      (node) => node.id !== nodeId && node.state !== 'removed' && node.addresses.peer === peer,
    );
    // Don't warn for in-memory nodes. They always restart as new nodes, and the cluster replaces the former one.
    if (former === undefined || this.settings.storage === 'memory') return;
    this.ports.logger.warn('this is a new node at the address of an existing node', {
      nodeId,
      former: former.id,
      next: `the cluster replaces node ${former.id} automatically, unless repair.afterMs is off; check with quorate doctor`,
    });
  }

  private startMember(
    membership: Membership,
    groups: readonly RecoveredGroup[],
    isNewMember: boolean,
    done: (error: Error | null) => void,
  ): void {
    const { ports, settings, store, checkpoints, self } = this;
    const { clusterVersion } = membership.state;
    if (!knowsVersion(this.versions, clusterVersion))
      return done(new UnknownVersionError(`cluster ${membership.clusterId}`, clusterVersion, this.versions));
    this.directory.raiseFormat(clusterVersion);
    assert(store !== null && checkpoints !== null && self !== null, 'the stores are open');
    ports.logger.info('node is a cluster member', {
      clusterId: membership.clusterId,
      nodeId: membership.nodeId,
    });
    const clusterNode = new ClusterNode({
      ports: { ...ports, fatal: this.fatal },
      settings,
      ownSettings: copySettings(settings),
      access: this.access,
      store,
      checkpointStore: checkpoints,
      cold: (this.cold = openColdTier(ports, settings.data, store.keyring, this.fatal)),
      createRaft: this.options.createRaft ?? createRaft,
      createKv: this.options.createKv ?? createKv,
      loadSdk: this.options.loadSdk,
      scripts: new ScriptRunner(this.compiledScripts),
      compiledScripts: this.compiledScripts,
      versions: this.versions,
      clusterId: membership.clusterId,
      nodeId: membership.nodeId,
      self,
      bootNumber: this.bootNumber,
      nonce: this.nonce,
      state: membership.state,
      groups,
      storeState: (state) => {
        this.directory.raiseFormat(state.clusterVersion);
        store.putNodeValue(VALUE_MEMBER, encodeMembership({ ...membership, state }));
        clusterNode.host.wake();
      },
      storedHints: store.recovered.values.get(VALUE_HINTS) ?? null,
      storeHints: (bytes) => {
        store.putNodeValue(VALUE_HINTS, bytes);
        clusterNode.host.wake();
      },
      writeRejection: this.directory.writeRejection,
      hasRoomFor: this.directory.hasRoomFor,
      addressProblems: this.addressProblems,
      onRejected: (rejection, wasMember) => this.onRejected(rejection, wasMember),
      isLeaving: this.options.isLeaving ?? false,
      onClusterLost: this.options.onClusterLost ?? ((why) => ports.fatal('rejected', why)),
    });
    this.clusterNode = clusterNode;
    this.secret.agree({ view: clusterNode.view, book: clusterNode.membership.book });
    this.replyToEarlyCalls();
    clusterNode.start((error) => {
      if (error === null && isNewMember) clusterNode.replicas.firstElections.onCreated();
      done(error);
    });
  }

  /**
   * Called when the meta group rejects this node. A permanent rejection is stored first (node-identity.ts explains
   * why).
   */
  private onRejected(rejection: QuorateError, wasMember: boolean): void {
    const { store, clusterNode, ports } = this;
    if (store === null || this.stopped) return;
    const end = (): void => {
      if (wasMember && rejection.code === 'NODE_REMOVED')
        this.stop(() => ports.fatal('removed', rejection.message));
      else ports.fatal('rejected', rejection.message, rejection);
    };
    if (rejection.code === 'UNSUPPORTED_VERSION') {
      end();
      return;
    }
    store.putNodeValue(VALUE_REJECTION, encodeRejection(rejection));
    if (this.rejoins && rejection.code === 'NODE_REMOVED')
      ports.logger.warn(
        'this node was removed; rejoinIfRemoved is on, so it joins as a new node at its next start',
      );
    if (clusterNode === null) this.flush(store, end);
    else {
      clusterNode.host.whenDurable(end);
      clusterNode.host.wake();
    }
  }

  /**
   * Reports a fatal error. If the disk is full, first deletes the ballast, a file that only reserves disk space. The
   * next start needs that space to truncate the log.
   */
  private readonly fatal: Fatal = (reason, message, cause) => {
    const { directory, ports } = this;
    this.clusterNode?.host.halt();
    if (!isDiskFull(cause))
      directory.explain(cause, (gone) => ports.fatal(reason, gone?.message ?? message, gone ?? cause));
    else directory.giveUpBallast(() => ports.fatal(reason, message, cause));
  };

  // ---- control calls -------------------------------------------------------------------------------------------

  private replyToEarlyCalls(): void {
    for (const reply of this.earlyCalls.splice(0)) reply();
  }

  private readonly control: ControlHandler = (method, request, reply, timeoutMs) => {
    const isEarly = this.uninitializedNode === null && this.clusterNode === null && !this.stopped;
    if (isEarly && this.earlyCalls.length < EARLY_CALLS_MAX && (method === 'init' || method === 'status')) {
      this.earlyCalls.push(() => this.control(method, request, reply));
      return;
    }
    const { self, clusterNode, uninitializedNode, access } = this;
    const status = () => statusResponse(clusterNode, this.status());
    handleControlCall(
      { self, clusterNode, uninitializedNode, access, status },
      method,
      request,
      reply,
      timeoutMs,
    );
  };
}

function isDiskFull(cause: unknown): boolean {
  return isError(cause) && 'code' in cause && (cause.code === 'ENOSPC' || cause.code === 'EDQUOT');
}

function portInUse(error: Error): boolean {
  return 'code' in error && (error.code === 'EADDRINUSE' || error.code === 'EADDRNOTAVAIL');
}
