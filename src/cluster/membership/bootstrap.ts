/**
 * A server that isn't a cluster member yet. It calls its `--join` addresses, tracks other waiting servers, and becomes
 * a member in one of three ways:
 *   - It creates a cluster, either for an administrator's `init`, or automatically with `--single` or `--storage
 *     memory`.
 *   - Another server creates a cluster that includes this server.
 *   - It finds an existing cluster and joins it.
 *
 * Two concurrent inits create only one cluster. The server that creates a cluster (the bootstrap node) first reserves
 * each waiting server by sending it a claim, and goes ahead only if all of them accept. A server accepts one claim at a
 * time. If two bootstrap nodes claim each other, the one with the lower instance id wins. The guarantee has a gap: a
 * server that restarts forgets the claim that it accepted, so both inits may succeed. The two clusters then have
 * different ids, so their nodes never mix.
 */
import {
  correlationIdOf,
  countMachines,
  describeVersions,
  gather,
  IN_MEMORY_PREFIX,
  isAddress,
  isInMemory,
  type ErrorReason,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import { initialVersion, planGenesis } from '../coordinator/index.js';
import { SHARDS_MAX, encodeMetaState, readMetaState, type MetaNode, type MetaState } from '../meta/index.js';
import type { NodeSettings } from '../../foundation/settings/index.js';
import type {
  Clock,
  ControlClient,
  ControlFailure,
  ControlMethods,
  Entropy,
  HelloRequest,
  HelloResponse,
  Instance,
  Logger,
  NodeAuthenticator,
  Timers,
} from '../../foundation/ports/index.js';
import {
  declaredValueIn,
  declaringFlagOf,
  firstDifference,
  type DeclaredSetting,
} from '../../foundation/settings/index.js';
import type { AddressProblems } from './addresses.js';
import { callNode, greet, type Replied } from './node-calls.js';
import type { Membership } from './node-identity.js';
import { FATAL_REJECTIONS } from './registration.js';

/** A server that has been silent for this long no longer counts as waiting. */
const WAITING_MS = 5000;
/** A server that has been silent for this long is forgotten and no longer called. */
const FORGET_MS = 60_000;
/** Maximum number of servers to track. All of them are called and introduced to each other. */
const SERVERS_MAX = 1_000;
const HELLO_MS = 300;
const CALL_MS = 2000;
/** A claim expires after this time, on the assumption that its bootstrap node has died. */
const CLAIM_MS = 15_000;
/** The most replicas per shard that `quorate init` accepts. */
const REPLICAS_MAX = 9;
/**
 * The longest that an init may wait for servers. An init whose caller has disconnected must not block others forever.
 */
const WAIT_MS_MAX = 3_600_000;

/** The cluster that a server creates automatically, without `init`. */
export interface OwnCluster {
  readonly shards: number;
  readonly replicas: number;
}

export function ownClusterOf({ single, storage, shards, replicas }: NodeSettings): OwnCluster | null {
  return single || storage === 'memory' ? { shards, replicas } : null;
}

export interface UninitializedNodeDeps {
  readonly self: Instance;
  readonly join: readonly string[];
  /**
   * The cluster to create automatically, as soon as all servers in `join` have responded that they aren't in a cluster
   * yet. If null, only `init` creates a cluster.
   */
  readonly ownCluster: OwnCluster | null;
  /** The reason this server must not create a cluster, or null if it may. */
  readonly rejectionToBootstrap: string | null;
  /** The initial user table if this node creates a cluster. */
  readonly firstUsers: Uint8Array | null;
  /** The settings of a cluster that this server helps to create. */
  readonly declared: readonly DeclaredSetting[];
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly client: ControlClient;
  readonly authenticator: NodeAuthenticator | null;
  readonly problems: AddressProblems;
  /** Makes this process a cluster member. `done` is called once the membership is durable. */
  readonly becomeMember: (membership: Membership, isBootstrapNode: boolean, done: () => void) => void;
  /** Called when the cluster permanently rejects this build or data directory. The process exits. */
  readonly rejected: (code: ErrorReason, message: string) => void;
}

interface PendingInit {
  readonly request: ControlMethods['init']['request'];
  readonly reply: Replied<'init'>;
  readonly sinceMs: MonoMs;
  readonly untilMs: MonoMs;
  /** Every server has accepted the claim, so creating the cluster can no longer be canceled. */
  decided: boolean;
}

export class UninitializedNode {
  private readonly heard = new Map<string, { instance: Instance; atMs: MonoMs }>();
  private readonly replied = new Set<string>();
  /** The addresses whose last response came from a waiting server. */
  private readonly waitingAt = new Set<string>();
  private claim: { initiator: Instance; atMs: MonoMs } | null = null;
  private pendingInit: PendingInit | null = null;
  /** Why the last attempt to create a cluster without `init` failed, or empty. */
  failure = '';
  private over = false;
  private joining = false;
  /** The cluster that this server is joining, and the callbacks to run once the membership is durable. */
  private becoming: { readonly clusterId: string; readonly done: (() => void)[] } | null = null;

  constructor(private readonly deps: UninitializedNodeDeps) {}

  private get isInMemory(): boolean {
    return isInMemory(this.deps.self.instanceId);
  }

  start(): void {
    this.sendHello();
  }

  /** Called when the server becomes a member or stops. */
  end(): void {
    this.over = true;
    this.failInit('UNAVAILABLE', 'this node is shutting down');
  }

  // ---- hello ---------------------------------------------------------------------------------------------------

  onHello({ from, clusterId }: HelloRequest): HelloResponse {
    // A caller with a cluster id is already a member, so it isn't waiting for a cluster.
    if (clusterId === '') this.note(from);
    return { self: this.deps.self, clusterId: '', waiting: this.waiting() };
  }

  private note(instance: Instance): void {
    if (instance.instanceId === this.deps.self.instanceId || !isAddress(instance.addresses.grpc)) return;
    if (isInMemory(instance.instanceId) !== this.isInMemory) return;
    if (this.heard.size >= SERVERS_MAX && !this.heard.has(instance.instanceId)) return;
    this.heard.set(instance.instanceId, { instance, atMs: this.deps.clock.monoMs() });
  }

  private waiting(): Instance[] {
    const nowMs = this.deps.clock.monoMs();
    const all = [this.deps.self];
    for (const { instance, atMs } of this.heard.values()) if (nowMs - atMs < WAITING_MS) all.push(instance);
    return all;
  }

  private sendHello(): void {
    if (this.over) return;
    const nowMs = this.deps.clock.monoMs();
    for (const [id, { atMs }] of this.heard) if (nowMs - atMs > FORGET_MS) this.heard.delete(id);
    const addresses = new Set(this.deps.join);
    for (const { instance } of this.heard.values()) addresses.add(instance.addresses.grpc);
    addresses.delete(this.deps.self.addresses.grpc);
    for (const address of addresses) this.helloTo(address);
    this.deps.timers.after(HELLO_MS, () => this.sendHello());
    this.createOwnCluster();
  }

  private helloTo(address: string): void {
    greet(
      this.deps.client,
      address,
      { from: this.deps.self, clusterId: '' },
      CALL_MS,
      (failure, response) => {
        if (this.over) return;
        const isGiven = this.deps.join.includes(address);
        this.waitingAt.delete(address);
        if (response === null) {
          if (isGiven) this.deps.problems.noteFailedJoin(address, failure);
          return;
        }
        if (isInMemory(response.clusterId || response.self.instanceId) !== this.isInMemory) {
          if (isGiven) this.deps.problems.note(address, `--join ${address}: ${this.otherStorage()}`);
          return;
        }
        if (isGiven) this.deps.problems.clear(address);
        this.replied.add(address);
        if (response.clusterId !== '') {
          this.joinAt(response.self);
          return;
        }
        this.note(response.self);
        for (const instance of response.waiting) {
          if (!this.heard.has(instance.instanceId)) this.note(instance);
        }
        if (isGiven) this.waitingAt.add(address);
        this.createOwnCluster();
      },
    );
  }

  private otherStorage(): string {
    const [own, other] = this.isInMemory ? ['memory', 'disk'] : ['disk', 'memory'];
    return `it runs with --storage ${other}, but this server runs with --storage ${own}; all nodes in a cluster must use the same storage`;
  }

  private joinAt(member: Instance): void {
    if (this.joining || this.pendingInit?.decided === true) return;
    this.joining = true;
    const address = member.addresses.grpc;
    callNode(
      this.deps.client,
      member,
      'join',
      { from: this.deps.self, clusterId: '' },
      CALL_MS,
      (failure, response) => {
        this.joining = false;
        if (this.over) return;
        if (failure !== null && FATAL_REJECTIONS.has(failure.code)) {
          this.deps.rejected(failure.code, failure.message);
          return;
        }
        if (response === null) {
          this.deps.logger.debug('no response to the join request yet', {
            address,
            reason: failure?.message,
          });
          return;
        }
        const state = readMetaState(response.state);
        if (state === null)
          this.deps.logger.warn("the join response doesn't include the cluster state", { address });
        else this.member(response.clusterId, response.nodeId, state, () => undefined);
      },
    );
  }

  private member(clusterId: string, nodeId: NodeId, state: MetaState, done: () => void): void {
    if (this.over) return;
    this.over = true;
    this.failInit(
      'ALREADY_INITIALIZED',
      `another init finished first; this node is now node ${nodeId} of cluster ${clusterId}`,
    );
    this.become({ clusterId, nodeId, state }, false, done);
  }

  private become(membership: Membership, isBootstrapNode: boolean, done: () => void): void {
    const waiters = [done];
    this.becoming = { clusterId: membership.clusterId, done: waiters };
    this.deps.becomeMember(membership, isBootstrapNode, () => {
      for (const waiter of waiters.splice(0)) waiter();
    });
  }

  // ---- claims from other bootstrap nodes -------------------------------------------------------------------------

  onBootstrap(request: ControlMethods['bootstrap']['request'], reply: Replied<'bootstrap'>): void {
    const { initiator } = request;
    const accept = (): void => reply(null, { accepted: true, reason: '' });
    const reject = (reason: string): void => reply(null, { accepted: false, reason });
    switch (request.step) {
      case 'claim': {
        this.note(initiator);
        const rejection = this.deps.rejectionToBootstrap ?? this.settingsConflict(request);
        if (rejection !== null) reject(rejection);
        else if (this.over) reject('it is joining a cluster');
        else if (this.pendingInit?.decided === true) reject('it is creating a cluster itself');
        else if (this.pendingInit !== null && initiator.instanceId > this.deps.self.instanceId) {
          reject('it is creating a cluster itself');
        } else if (this.claimedByOther(initiator)) {
          reject(
            `it is reserved for a cluster that ${this.claim?.initiator.addresses.grpc ?? 'another node'} is creating`,
          );
        } else {
          this.failInit('ALREADY_INITIALIZED', `an init at ${initiator.addresses.grpc} started first`);
          this.claim = { initiator, atMs: this.deps.clock.monoMs() };
          accept();
        }
        return;
      }
      case 'release':
        if (this.claim?.initiator.instanceId === initiator.instanceId) this.claim = null;
        accept();
        return;
      case 'genesis': {
        const state = readMetaState(request.state);
        const own = state?.nodes.find(({ id }) => id === request.nodeId);
        if (state === null || own?.instanceId !== this.deps.self.instanceId)
          return reject("the new cluster doesn't list it under that node id");
        if (this.becoming?.clusterId === state.clusterId) {
          this.becoming.done.push(accept); // the message is a duplicate, or this server already discovered the cluster
          return;
        }
        if (this.over || this.claimedByOther(initiator) || this.pendingInit?.decided === true)
          return reject('it is reserved for a cluster that another node is creating');
        this.member(state.clusterId, request.nodeId, state, accept);
        return;
      }
    }
  }

  /** Without this check, whichever server happened to create the cluster would decide, say, whether keys are evicted. */
  private settingsConflict({ initiator, declared }: ControlMethods['bootstrap']['request']): string | null {
    const name = firstDifference(this.deps.declared, declared);
    if (name === null) return null;
    const own = declaredValueIn({ settings: this.deps.declared }, name);
    const other = declaredValueIn({ settings: declared }, name);
    return `its ${declaringFlagOf(name)} is ${own}, but that of ${initiator.addresses.grpc} is ${other}; restart the servers with the same value`;
  }

  private claimedByOther(initiator: Instance): boolean {
    if (this.claim === null) return false;
    if (this.deps.clock.monoMs() - this.claim.atMs > CLAIM_MS) return false;
    return this.claim.initiator.instanceId !== initiator.instanceId;
  }

  // ---- init ------------------------------------------------------------------------------------------------------

  onInit(request: ControlMethods['init']['request'], reply: Replied<'init'>): void {
    if (this.deps.rejectionToBootstrap !== null)
      return reply({ code: 'REJECTED', message: this.deps.rejectionToBootstrap }, null);
    const { shards, replicas } = request;
    if (shards < 1 || shards > SHARDS_MAX || replicas < 1 || replicas > REPLICAS_MAX) {
      const message = `a cluster must have 1 to ${SHARDS_MAX} shards and 1 to ${REPLICAS_MAX} replicas per shard`;
      reply({ code: 'INVALID_ARGUMENT', message }, null);
      return;
    }
    if (this.pendingInit !== null)
      return reply(
        { code: 'ALREADY_INITIALIZED', message: 'another init is in progress on this node' },
        null,
      );
    if (this.over) {
      const message = `this node is already joining cluster ${this.becoming?.clusterId ?? '?'}`;
      reply({ code: 'ALREADY_INITIALIZED', message }, null);
      return;
    }
    this.pendingInit = {
      request,
      reply,
      sinceMs: this.deps.clock.monoMs(),
      untilMs: this.deps.clock.monoMs() + Math.min(request.waitMs, WAIT_MS_MAX),
      decided: false,
    };
    this.tryBootstrap();
  }

  /**
   * Returns the reason that a cluster can't be created unattended yet, or null if it can. All servers in `join` must be
   * waiting, because an unresponsive one may already be a cluster member.
   */
  private whyIncomplete(instances: readonly Instance[], nodes: number): string | null {
    const { join, self } = this.deps;
    const silent = join.filter((address) => address !== self.addresses.grpc && !this.waitingAt.has(address));
    if (silent.length > 0) return `${self.addresses.grpc} has no response from --join ${silent.join(', ')}`;
    // If two servers have the same address, one of them has exited and will soon be forgotten.
    if (new Set(instances.map(({ addresses }) => addresses.peer)).size < instances.length)
      return 'two servers advertise the same peer address';
    const machines = countMachines(instances.map(({ profile }) => profile));
    if (machines >= nodes) return null;
    return `expected ${nodes} nodes, but found only ${machines} (${instances.map((i) => i.addresses.grpc).join(', ')})`;
  }

  /**
   * Creates the cluster without `init`, once that is possible. It is called repeatedly, so failed attempts are retried.
   */
  private createOwnCluster(): void {
    const { ownCluster, self, rejectionToBootstrap } = this.deps;
    if (ownCluster === null || rejectionToBootstrap !== null || this.over || this.pendingInit !== null)
      return;
    const instances = this.waiting();
    if (this.whyIncomplete(instances, 1) !== null) return;
    // To keep in-memory servers from competing, only the one with the lowest instance id creates the cluster.
    if (this.isInMemory && instances.some(({ instanceId }) => instanceId < self.instanceId)) return;
    this.onInit({ ...ownCluster, waitMs: 0, allowFewer: true }, (failure) => {
      // Nobody is waiting for this reply, so the log has to say why there is no cluster.
      if (failure?.code !== 'UNAVAILABLE' || this.over || failure.message === this.failure) return;
      this.failure = failure.message;
      this.deps.logger.warn("can't create the cluster yet", { reason: failure.message });
    });
  }

  private tryBootstrap(): void {
    const pendingInit = this.pendingInit;
    if (pendingInit === null || this.over || pendingInit.decided) return;
    const { request } = pendingInit;
    const instances = this.waiting();
    const missing = this.deps.join.filter(
      (address) => address !== this.deps.self.addresses.grpc && !this.replied.has(address),
    );
    const timeUp = this.deps.clock.monoMs() >= pendingInit.untilMs;
    const machines = countMachines(instances.map(({ profile }) => profile));
    const enough = machines >= request.replicas;
    if (this.claimedByOther(this.deps.self)) {
      if (timeUp)
        this.failInit(
          'ALREADY_INITIALIZED',
          'another node is creating a cluster that includes this node; try again to see whether it succeeded',
        );
      else this.deps.timers.after(HELLO_MS, () => this.tryBootstrap());
      return;
    }
    const { nodes = 0 } = request;
    const incomplete = nodes === 0 ? null : this.whyIncomplete(instances, nodes);
    if (incomplete !== null) {
      if (timeUp)
        this.failInit(
          'UNAVAILABLE',
          [incomplete, ...(this.deps.authenticator?.problems() ?? []).slice(0, 1)].join('; '),
        );
      else this.deps.timers.after(HELLO_MS / 3, () => this.tryBootstrap());
      return;
    }
    // Once there are enough servers, wait only one call timeout for an unresponsive `--join` address.
    const graceOver = this.deps.clock.monoMs() - pendingInit.sinceMs >= CALL_MS;
    // A request that says how many servers there are, and allows too few, has nobody else to wait for.
    const expectsMore = !enough && !(request.allowFewer && nodes > 0);
    if (!timeUp && (expectsMore || (missing.length > 0 && !graceOver))) {
      this.deps.timers.after(HELLO_MS / 3, () => this.tryBootstrap());
      return;
    }
    if (!enough && !request.allowFewer) {
      const names = missing.length > 0 ? `; no response from ${missing.join(', ')}` : '';
      const [problem] = this.deps.authenticator?.problems() ?? [];
      this.failInit(
        'UNAVAILABLE',
        `${request.replicas} replicas need ${request.replicas} ${machines < instances.length ? 'machines' : 'nodes'}, but found only ${machines}` +
          ` (${instances.map((i) => i.addresses.grpc).join(', ')})${names}${problem === undefined ? '' : `; ${problem}`}. ` +
          'Start more servers with --join, or pass --allow-fewer to start with fewer replicas.',
      );
      return;
    }
    if (initialVersion(instances) === 0) {
      const known = instances.map((i) => `${i.addresses.grpc} supports ${describeVersions(i.versions)}`);
      this.failInit(
        'UNSUPPORTED_VERSION',
        `the servers have no cluster version in common: ${known.join(', ')}. Start them all with the same build.`,
      );
      return;
    }
    this.claimAll(pendingInit, instances);
  }

  private claimAll(pendingInit: PendingInit, instances: readonly Instance[]): void {
    const others = instances.filter((i) => i.instanceId !== this.deps.self.instanceId);
    const claim = (other: Instance, reply: (rejection: string) => void): void =>
      this.sendStep(other, 'claim', 0, new Uint8Array(0), (problem) =>
        reply(problem === '' ? '' : `${other.addresses.grpc} can't be included: ${problem}`),
      );
    gather(others, claim, (rejections) => {
      const rejection = rejections.findLast((text) => text !== '');
      const current = !this.over && this.pendingInit === pendingInit;
      if (current && rejection === undefined) return this.decide(pendingInit, instances);
      for (const other of others) this.sendStep(other, 'release', 0, new Uint8Array(0), () => undefined);
      if (!current) return;
      if (this.deps.clock.monoMs() >= pendingInit.untilMs) this.failInit('UNAVAILABLE', rejection ?? '');
      else this.deps.timers.after(HELLO_MS + this.deps.entropy.below(HELLO_MS), () => this.tryBootstrap());
    });
  }

  private decide(pendingInit: PendingInit, instances: readonly Instance[]): void {
    pendingInit.decided = true;
    const clusterId = (this.isInMemory ? IN_MEMORY_PREFIX : '') + this.deps.entropy.bytes(8).toHex();
    const { firstUsers, declared } = this.deps;
    const planned = planGenesis({
      clusterId,
      instances,
      shards: pendingInit.request.shards,
      replicas: pendingInit.request.replicas,
      settings: declared,
    });
    const state = firstUsers
      ? { ...planned, users: { version: planned.mapVersion, table: firstUsers } }
      : planned;
    const own = state.nodes.find((node) => node.instanceId === this.deps.self.instanceId);
    const bytes = encodeMetaState(state);
    this.over = true;
    this.pendingInit = null;
    this.deps.logger.info('cluster created', {
      correlationId: correlationIdOf(pendingInit.request),
      clusterId,
      nodes: state.nodes.length,
      shards: state.shards.length,
    });
    this.become({ clusterId, nodeId: own?.id ?? 1, state }, true, () => {
      this.sendInitialState(state, bytes, () => {
        pendingInit.reply(null, {
          clusterId,
          nodes: state.nodes.map(({ id, addresses }) => ({ id, addresses })),
          shards: state.shards.length,
          replicas: state.shards[0]?.replicas.length ?? 0,
        });
      });
    });
  }

  /**
   * Sends the initial state to every initial node. A node that is down finds the cluster later through its `--join`
   * addresses.
   */
  private sendInitialState(state: MetaState, bytes: Uint8Array, done: () => void): void {
    const others = state.nodes.filter((node) => node.instanceId !== this.deps.self.instanceId);
    const send = (node: MetaNode, sent: () => void, attempt = 0): void =>
      this.sendStep(node, 'genesis', node.id, bytes, (problem) => {
        if (problem === '') return sent();
        if (attempt < 20) return void this.deps.timers.after(HELLO_MS, () => send(node, sent, attempt + 1));
        this.deps.logger.warn("a node didn't accept the new cluster's initial state", {
          node: node.id,
          problem,
        });
        sent();
      });
    gather(others, send, done);
  }

  private sendStep(
    other: Pick<Instance, 'addresses'>,
    step: ControlMethods['bootstrap']['request']['step'],
    nodeId: NodeId,
    state: Uint8Array,
    done: (problem: string) => void,
  ): void {
    const { self: initiator, declared } = this.deps;
    const request = { step, initiator, nodeId, state, declared };
    callNode(this.deps.client, other, 'bootstrap', request, CALL_MS, (failure, response) => {
      if (response === null) done(failure?.message ?? 'no response');
      else done(response.accepted ? '' : response.reason);
    });
  }

  private failInit(code: ControlFailure['code'], message: string): void {
    const pendingInit = this.pendingInit;
    this.pendingInit = null;
    pendingInit?.reply({ code, message }, null);
  }
}
