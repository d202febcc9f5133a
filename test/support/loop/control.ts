/**
 * Simulates servers that haven't joined a cluster yet, and the control calls between them. Calls have latency, and
 * requests or replies may be lost.
 */
import type {
  ControlClient,
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  Instance,
} from '../../../src/foundation/ports/index.js';
import { KNOWN_VERSIONS, type NodeAddresses, type VersionRange } from '../../../src/foundation/base/index.js';
import { AddressProblems } from '../../../src/cluster/membership/addresses.js';
import { UninitializedNode, type OwnCluster } from '../../../src/cluster/membership/bootstrap.js';
import {
  applyMetaCommand,
  decodeMetaState,
  encodeMetaState,
  encodeRegister,
  type MetaState,
} from '../../../src/cluster/meta/index.js';
import { makeInstance } from './meta.js';
import { quietLogger, type LoopWorld } from './world.js';

type Lost = 'request' | 'reply' | null;

export class ControlNet {
  private readonly handlers = new Map<string, ControlHandler>();
  /** Maps peer addresses to the client addresses that identify servers here. */
  private readonly atNodePort = new Map<string, string>();
  readonly calls: { from: string; to: string; method: ControlMethod }[] = [];
  latencyMs: () => number = () => 2;
  /** Decides whether a call's request or reply is lost. */
  lose: (from: string, to: string, method: ControlMethod) => Lost = () => null;

  constructor(readonly world: LoopWorld) {}

  serve({ grpc, peer }: NodeAddresses, handler: ControlHandler): void {
    this.handlers.set(grpc, handler);
    this.atNodePort.set(peer, grpc);
  }

  shut(address: string): void {
    this.handlers.delete(address);
  }

  clientOf(from: string): ControlClient {
    return {
      call: (address, method, request, deadlineMs, done) => {
        const to = this.atNodePort.get(address) ?? address;
        this.calls.push({ from, to, method });
        let over = false;
        const end: typeof done = (failure, response) => {
          if (over) return;
          over = true;
          done(failure, response);
        };
        const unavailable: ControlFailure = { code: 'UNAVAILABLE', message: `no answer from ${to}` };
        this.later(deadlineMs, () => end(unavailable, null));
        const lost = this.lose(from, to, method);
        if (lost === 'request') return;
        this.later(this.latencyMs(), () => {
          const handler = this.handlers.get(to);
          if (handler === undefined) {
            this.later(1, () => end(unavailable, null));
            return;
          }
          handler(method, request, (failure, response) => {
            if (lost === null) this.later(this.latencyMs(), () => end(failure, response));
          });
        });
      },
    };
  }

  private later(ms: number, run: () => void): void {
    this.world.loop.schedule(0, ms, run);
  }
}

export interface Membership {
  readonly clusterId: string;
  readonly nodeId: number;
  readonly state: MetaState;
}

/** A server that waits to join a cluster, and then responds like src/server/node/listeners/control-service.ts. */
export class TestServer {
  readonly self: Instance;
  readonly waiting: UninitializedNode;
  member: Membership | null = null;
  becoming: Membership | null = null;
  readonly rejections: string[] = [];
  readonly problems: AddressProblems;
  /** How long it takes to become a member durably. */
  becomeMs = 5;

  constructor(
    readonly net: ControlNet,
    i: number,
    join: readonly number[],
    instanceId?: string,
    versions: VersionRange = KNOWN_VERSIONS,
    ownCluster: OwnCluster | null = null,
  ) {
    this.self = { ...makeInstance(i, instanceId), versions };
    const address = this.self.addresses.grpc;
    this.problems = new AddressProblems(net.world.clock, quietLogger);
    this.waiting = new UninitializedNode({
      ownCluster,
      rejectionToBootstrap: null,
      declared: [],
      firstUsers: null,
      self: this.self,
      join: join.map((other) => makeInstance(other).addresses.grpc),
      clock: net.world.clock,
      timers: net.world.timers,
      entropy: net.world.entropy,
      logger: quietLogger,
      client: net.clientOf(address),
      problems: this.problems,
      authenticator: null,
      becomeMember: ({ clusterId, nodeId, state }, _isFounder, done) => {
        if (this.becoming !== null) throw new Error(`${address} becomes a member twice`);
        this.becoming = { clusterId, nodeId, state };
        net.world.loop.schedule(0, this.becomeMs, () => {
          this.member = this.becoming;
          done();
        });
      },
      rejected: (_code, message) => void this.rejections.push(message),
    });
    net.serve(this.self.addresses, (method, request, reply) => this.handle(method, request, reply as never));
    this.waiting.start();
  }

  get address(): string {
    return this.self.addresses.grpc;
  }

  /** Runs an operator's `init` on this server. The outcome is added to the returned list when it is known. */
  init(
    request: Partial<ControlMethods['init']['request']> = {},
  ): (string | ControlMethods['init']['response'])[] {
    const outcome: (string | ControlMethods['init']['response'])[] = [];
    this.waiting.onInit(
      { shards: 4, replicas: 3, waitMs: 5000, allowFewer: false, ...request },
      (failure, response) => {
        outcome.push(response ?? `${failure?.code ?? '?'}: ${failure?.message ?? ''}`);
      },
    );
    return outcome;
  }

  private handle<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
    reply: (failure: ControlFailure | null, response: unknown) => void,
  ): void {
    if (method === 'hello') {
      const hello = request as ControlMethods['hello']['request'];
      if (this.member === null) reply(null, this.waiting.onHello(hello));
      else reply(null, { self: this.self, clusterId: this.member.clusterId, waiting: [] });
    } else if (method === 'bootstrap') {
      const bootstrap = request as ControlMethods['bootstrap']['request'];
      if (this.member === null) this.waiting.onBootstrap(bootstrap, reply);
      else {
        const { clusterId } = this.member;
        const accepted =
          bootstrap.step === 'genesis' && decodeMetaState(bootstrap.state).clusterId === clusterId;
        reply(null, { accepted, reason: accepted ? '' : `it belongs to cluster ${clusterId} already` });
      }
    } else if (method === 'join') {
      this.join(request as ControlMethods['join']['request'], reply);
    }
  }

  /** Stands in for the meta group, using the test's variable as the node registry. */
  private join(
    { from }: ControlMethods['join']['request'],
    reply: (failure: ControlFailure | null, response: unknown) => void,
  ): void {
    if (this.member === null) {
      reply({ code: 'NOT_INITIALIZED', message: 'no member' }, null);
      return;
    }
    const { clusterId } = this.member;
    const { state, nodeId, rejection } = applyMetaCommand(this.member.state, encodeRegister(from));
    if (rejection !== undefined) {
      reply({ code: 'UNSUPPORTED_VERSION', message: rejection }, null);
      return;
    }
    this.member = { ...this.member, state };
    reply(null, { clusterId, nodeId, state: encodeMetaState(state) });
  }
}
