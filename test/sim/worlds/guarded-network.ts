/**
 * Gives simulated nodes the real keyring, as on a non-loopback network without TLS. Control calls to a peer port and
 * Raft frames are delivered only if the real handshake between the two keyrings succeeds.
 */
import type { Outcome } from '../../../src/adapters/node-auth/handshake.js';
import { Keyring } from '../../../src/adapters/node-auth/keyring.js';
import { type NodeId } from '../../../src/foundation/base/index.js';
import type { JoinToken } from '../../../src/replication/codec/index.js';
import type {
  ControlClient,
  FetchedSecret,
  NodeCredentials,
  NodePorts,
  PeerNetwork,
} from '../../../src/foundation/ports/index.js';
import { shakeHands } from '../../support/handshakes.js';
import type { CreateSimNode } from '../world/cluster.js';
import { nodeUnderTest } from './node-under-test.js';
import { joinBytes } from '../../support/pieces.js';

const CALL_MS = 2000;
/** How long the outcome of a link's handshake is cached. */
const LINK_MS = 500;

export class GuardedNetwork {
  /** The keyring of each node's most recent process, by peer address. */
  readonly keyrings = new Map<string, SimKeyring>();
  /** Tokens that differ from `usualToken`, by peer address. */
  readonly tokens = new Map<string, JoinToken | null>();
  /** Every key that any node has ever considered agreed, by cluster. */
  readonly agreed = new Map<string, Set<string>>();
  /** Each node's most recent stage. */
  readonly stages = new Map<string, string>();
  /** Calls that nodes made without a proof. */
  readonly unprovenCalls = new Set<string>();

  constructor(public usualToken: JoinToken | null) {}

  readonly createNode: CreateSimNode = (ports, settings, ...observers) => {
    const authenticator = new SimKeyring(this, ports, settings.peer);
    const guarded = { authenticator, controlClient: authenticator.client(), peers: authenticator.peers() };
    return nodeUnderTest(null)({ ...ports, ...guarded }, settings, ...observers);
  };

  tokenOf(address: string): JoinToken | null {
    return this.tokens.has(address) ? (this.tokens.get(address) ?? null) : this.usualToken;
  }

  /** Describes the nodes' stages, or returns null once all nodes have an agreed secret. */
  readonly disagreement = (): string | null =>
    [...this.stages.values()].every((stage) => stage === 'agreed') ? null : [...this.stages].join(' ');
}

class SimKeyring extends Keyring {
  constructor(
    private readonly network: GuardedNetwork,
    private readonly ports: NodePorts,
    private readonly address: string,
  ) {
    const token = network.tokenOf(address) && (() => network.tokenOf(address) ?? 'the file is gone');
    super({ ...ports, token, isLocal: false, hasCertificate: false });
    network.stages.set(address, 'starting');
  }

  override setCredentials(credentials: NodeCredentials): void {
    super.setCredentials(credentials);
    const { secret } = credentials;
    const { keyrings, stages, agreed } = this.network;
    keyrings.set(this.address, this);
    stages.set(this.address, secret?.stage ?? 'none');
    if (secret?.stage !== 'agreed') return;
    agreed.set(secret.clusterId, new Set(agreed.get(secret.clusterId)).add(secret.key.toHex()));
  }

  /** There are no connections to close, because the handshake is repeated instead. */
  closeUnproven(): void {}

  /** A call stands in for the connection, so that delays, losses and partitions apply. */
  fetchSecret(address: string, done: (fetched: FetchedSecret | null) => void): void {
    this.ports.controlClient.call(address, 'status', {}, CALL_MS, (failure) => {
      const outcome = failure === null ? this.runHandshake(address, true) : null;
      done(outcome?.kind === 'fetched' ? outcome.fetched : null);
    });
  }

  client(): ControlClient {
    const { controlClient, timers } = this.ports;
    const callWith =
      (isProven: boolean): ControlClient['call'] =>
      (address, method, request, deadlineMs, done) => {
        if (!isProven) this.network.unprovenCalls.add(method);
        if (this.isAccepted(address, isProven))
          controlClient.call(address, method, request, deadlineMs, done);
        else timers.after(1, () => done({ code: 'UNAVAILABLE', message: `${address} rejects` }, null));
      };
    return { call: callWith(false), authenticated: { call: callWith(true) } };
  }

  peers(): PeerNetwork {
    const { peers, clock } = this.ports;
    const links = new Map<NodeId, { address: string; isUp: boolean; untilMs: number }>();
    return {
      setVersions: (...given) => peers.setVersions(...given),
      start: (...given) => peers.start(...given),
      setLastStart: (...given) => peers.setLastStart(...given),
      stop: (done) => peers.stop(done),
      sendLarge(to, head, body) {
        return this.send(to, 'raft', joinBytes([head, body]));
      },
      largeFramesQueued: () => 0,
      setAddress: (node, address) => {
        links.set(node, { address, isUp: false, untilMs: -Infinity });
        peers.setAddress(node, address);
      },
      send: (to, channel, frame) => {
        const link = channel === 'raft' ? links.get(to) : undefined;
        if (link !== undefined && clock.monoMs() > link.untilMs) {
          link.isUp = this.isAccepted(link.address, true);
          link.untilMs = clock.monoMs() + LINK_MS;
        }
        return link?.isUp !== false && peers.send(to, channel, frame);
      },
    };
  }

  private isAccepted(address: string, isProven: boolean): boolean {
    if (isProven) return this.runHandshake(address, false)?.kind === 'accepted';
    return !this.network.keyrings.has(address);
  }

  private runHandshake(address: string, isFetch: boolean): Outcome | null {
    const other = this.network.keyrings.get(address);
    if (other === undefined) return null;
    return shakeHands(
      (send) => this.dial({ address, isFetch, isCertified: false }, send),
      (send) => other.listen(this.address, false, send),
    ).dialer;
  }
}
