/**
 * Calls the `--join` addresses while this node can't reach other members. After nodes restart at different addresses,
 * every address that a node remembers may be wrong, and only the operator's addresses still work
 * (docs/design/cluster.md#changed-addresses). One response is enough, because the responding node knows where the other
 * nodes are.
 *
 * Over gRPC, a node accepts addresses only in the responses to these calls, and never those that a caller claims to have.
 */
import type { Fatal, MonoMs, NodeId } from '../../foundation/base/index.js';
import type { Clock, ControlClient, HelloResponse, Instance } from '../../foundation/ports/index.js';
import type { NodeSettings } from '../../foundation/settings/index.js';
import type { AddressProblems } from './addresses.js';
import type { ClusterView } from './cluster-view.js';
import { greet } from './node-calls.js';
import type { PeerRegistry } from './peer-registry.js';

const ASK_EVERY_MS = 1000;
const CALL_MS = 2000;
/** The minimum time between two membership checks. Each one costs the meta group a log entry. */
const CHECK_EVERY_MS = 10_000;
/**
 * Timeout for the calls at startup. It is longer, because their responses show whether this node was started with the
 * right data directory and addresses.
 */
const FIRST_CALL_MS = 5000;

export interface SeedNodesDeps {
  readonly self: Instance;
  readonly settings: Pick<NodeSettings, 'join' | 'data'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly book: Pick<PeerRegistry, 'learn'>;
  readonly controlClient: ControlClient;
  readonly clock: Clock;
  readonly addressProblems: AddressProblems;
  /** The members that this node hasn't received anything from recently. */
  readonly silentNodes: () => readonly NodeId[];
  readonly hasMetaLeader: () => boolean;
  /** Asks the meta group whether this node is still a member. */
  readonly checkMembership: () => void;
  readonly fatal: Fatal;
}

export class SeedNodes {
  private readonly addresses: readonly string[];
  private readonly asked = new Set<string>();
  private nextAtMs: MonoMs = 0;
  private nextCheckAtMs: MonoMs = 0;
  private turn = 0;
  private isStopped = false;

  constructor(private readonly deps: SeedNodesDeps) {
    this.addresses = deps.settings.join.filter((address) => address !== deps.self.addresses.grpc);
  }

  /**
   * Calls all addresses. If one belongs to another cluster, the process exits, because either this node's data
   * directory or the address is wrong.
   */
  start(): void {
    for (const address of this.addresses) this.ask(address, true);
  }

  /**
   * While the meta group has no leader, calls all addresses once a second. If it has a leader but some member is
   * unreachable, calls only one address per second. The rate is lower because that member may never return, in which
   * case the calls never stop.
   */
  poll(nowMs: MonoMs): void {
    if (nowMs < this.nextAtMs) return;
    this.nextAtMs = nowMs + ASK_EVERY_MS;
    const { addressProblems: problems, hasMetaLeader, silentNodes } = this.deps;
    if (!hasMetaLeader())
      for (const address of [...this.addresses, ...this.formerAddress()]) this.ask(address);
    else if (silentNodes().length > 0) this.ask(this.addresses[this.turn++ % this.addresses.length] ?? '');
    else for (const address of this.addresses) problems.clear(address);
  }

  stop(): void {
    this.isStopped = true;
  }

  /** This node's address in its previous run. Two nodes that swapped addresses find each other this way. */
  private formerAddress(): string[] {
    const { self, view } = this.deps;
    const former = view.state.nodes.find(({ instanceId }) => instanceId === self.instanceId)?.addresses.grpc;
    return former === undefined || former === self.addresses.grpc ? [] : [former];
  }

  private ask(address: string, isStart = false): void {
    if (address === '' || this.asked.has(address)) return;
    this.asked.add(address);
    const { self, view, controlClient, addressProblems: problems } = this.deps;
    const request = { from: self, clusterId: view.state.clusterId };
    greet(controlClient, address, request, isStart ? FIRST_CALL_MS : CALL_MS, (failure, response) => {
      this.asked.delete(address);
      if (this.isStopped) return;
      if (response !== null) this.onReply(address, response, isStart);
      else if (this.addresses.includes(address)) problems.noteFailedJoin(address, failure);
    });
  }

  private onReply(address: string, { self, clusterId }: HelloResponse, isStart: boolean): void {
    const { view, book, addressProblems: problems, settings, fatal } = this.deps;
    if (clusterId !== '' && clusterId !== view.state.clusterId) {
      if (this.addresses.includes(address))
        problems.note(address, `--join ${address} belongs to another cluster, ${clusterId}`);
      if (!isStart) return;
      fatal(
        'rejected',
        `the data directory ${settings.data} belongs to cluster ${view.state.clusterId}, but ${address} belongs to cluster ` +
          `${clusterId}; use a different --data or --join`,
      );
      return;
    }
    problems.clear(address);
    if (clusterId === '') return;
    const node = view.state.nodes.find(({ instanceId }) => instanceId === self.instanceId);
    const { addresses, profile } = self;
    if (node !== undefined) book.learn({ node: node.id, bootNumber: profile.bootNumber, addresses });
    else if (!isStart) this.onUnknownMember();
  }

  /**
   * Called when a member that isn't in this node's map has responded. If this node was removed during a partition, and
   * all members that it knew are gone, no peer is left to reject its links and tell it so.
   */
  private onUnknownMember(): void {
    const { clock, hasMetaLeader, checkMembership } = this.deps;
    if (hasMetaLeader() || clock.monoMs() < this.nextCheckAtMs) return;
    this.nextCheckAtMs = clock.monoMs() + CHECK_EVERY_MS;
    checkMembership();
  }
}
