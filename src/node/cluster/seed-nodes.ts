/**
 * Calls the nodes at the `--join` addresses while this node misses other members. After restarts at other addresses, all
 * addresses that a node remembers may be wrong, and then the addresses that the operator gave help
 * (docs/decisions/0028-changed-addresses.md). One answer is enough: the node that answers knows where the others are.
 */
import type { Fatal, MonoMs, NodeId } from '../../base/index.js';
import type { Clock, ControlClient, HelloResponse, Instance } from '../../ports/index.js';
import type { NodeSettings } from '../../settings/index.js';
import type { AddressProblems } from './addresses.js';
import type { ClusterView } from './cluster-view.js';
import { greet } from './node-calls.js';
import type { PeerBook } from './peer-book.js';

const ASK_EVERY_MS = 1000;
const CALL_MS = 2000;
/** The first answers tell whether this node was started with the right directory and the right addresses. */
const FIRST_CALL_MS = 5000;

export interface SeedNodesDeps {
  readonly self: Instance;
  readonly settings: Pick<NodeSettings, 'join' | 'data'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly book: Pick<PeerBook, 'learn'>;
  readonly controlClient: ControlClient;
  readonly clock: Clock;
  readonly addressProblems: AddressProblems;
  /** Members that this node does not hear. */
  readonly unheard: () => readonly NodeId[];
  readonly hasMetaLeader: () => boolean;
  readonly fatal: Fatal;
}

export class SeedNodes {
  private readonly addresses: readonly string[];
  private readonly asked = new Set<string>();
  private nextAtMs: MonoMs = 0;
  private turn = 0;
  private isStopped = false;

  constructor(private readonly deps: SeedNodesDeps) {
    this.addresses = deps.settings.join.filter((address) => address !== deps.self.addresses.grpc);
  }

  /** Calls all addresses. If one leads to another cluster, the process ends: its directory or the address is wrong. */
  start(): void {
    for (const address of this.addresses) this.ask(address, true);
  }

  /**
   * Calls all addresses while the meta group has no leader. Else it calls one after the other, since a node may be away for
   * good.
   */
  poll(nowMs: MonoMs): void {
    if (nowMs < this.nextAtMs) return;
    this.nextAtMs = nowMs + ASK_EVERY_MS;
    const { addressProblems: problems, hasMetaLeader, unheard } = this.deps;
    if (!hasMetaLeader())
      for (const address of [...this.addresses, ...this.formerAddress()]) this.ask(address);
    else if (unheard().length > 0) this.ask(this.addresses[this.turn++ % this.addresses.length] ?? '');
    else for (const address of this.addresses) problems.clear(address);
  }

  stop(): void {
    this.isStopped = true;
  }

  /** The address of this node at its last start. Two nodes that exchanged their addresses find each other there. */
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
      if (response !== null) this.onAnswer(address, response, isStart);
      else if (this.addresses.includes(address))
        problems.note(address, `--join ${failure?.message ?? `${address}: no answer`}`);
    });
  }

  private onAnswer(address: string, { self, clusterId }: HelloResponse, isStart: boolean): void {
    const { view, book, addressProblems: problems, settings, fatal } = this.deps;
    if (clusterId !== '' && clusterId !== view.state.clusterId) {
      if (this.addresses.includes(address))
        problems.note(address, `--join ${address} leads to another cluster, ${clusterId}`);
      if (!isStart) return;
      fatal(
        'refused',
        `the data directory ${settings.data} belongs to cluster ${view.state.clusterId}, and ${address} to cluster ` +
          `${clusterId}: give another --data, or another --join`,
      );
      return;
    }
    problems.clear(address);
    if (clusterId === '') return;
    const node = view.state.nodes.find(({ instanceId }) => instanceId === self.instanceId);
    const { addresses, profile } = self;
    if (node !== undefined) book.learn({ node: node.id, bootNumber: profile.bootNumber, addresses });
  }
}
