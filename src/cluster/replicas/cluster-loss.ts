/**
 * Detects when an in-memory cluster is permanently lost (docs/design/storage.md#in-memory-storage): a group has no
 * leader, and at least half of its voters were in processes that have exited. No restart can bring those voters back.
 * The code that started this node then restarts it (`onClusterLost`), and the nodes create a new, empty cluster.
 *
 * Silence proves nothing, because a node may be partitioned. A process counts as exited only when a different process
 * responds at its address.
 */
import { isInMemory, type GroupId, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import { hasEnded, membersOf } from '../meta/index.js';
import type { ControlClient, Instance, Logger } from '../../foundation/ports/index.js';
import { asMembers } from './lifecycle.js';
import { nameOf, type ClusterView, type ServedGroups } from '../membership/index.js';

const ASK_EVERY_MS = 500;
const CALL_MS = 2000;

export interface ClusterLossDeps {
  readonly self: Instance;
  readonly host: Pick<Host, 'replica'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly served: Pick<ServedGroups, 'leaderless' | 'unserved'>;
  readonly controlClient: ControlClient;
  readonly logger: Logger;
  readonly shutdown: { skipQuorumWait(): void };
  /** The members that this node hasn't received anything from recently. */
  readonly silentNodes: () => readonly NodeId[];
  /** Called once, with a sentence that explains why. */
  readonly onClusterLost: (why: string) => void;
}

export class ClusterLoss {
  /** Members at whose address a different process has responded. */
  private readonly replaced = new Set<NodeId>();
  private readonly asked = new Set<NodeId>();
  private nextAtMs: MonoMs = 0;
  private isOver: boolean;

  constructor(private readonly deps: ClusterLossDeps) {
    this.isOver = !isInMemory(deps.view.state.clusterId);
  }

  poll(nowMs: MonoMs): void {
    const { served, silentNodes, logger, onClusterLost } = this.deps;
    if (this.isOver || nowMs < this.nextAtMs || served.leaderless().length === 0) return;
    this.nextAtMs = nowMs + ASK_EVERY_MS;
    for (const node of silentNodes()) this.ask(node);
    const lost = served.unserved().find((group) => this.isLost(group));
    if (lost === undefined) return;
    this.isOver = true;
    const why = `most replicas of ${nameOf(lost)} were in the memory of processes that have exited`;
    logger.warn('the cluster is lost; this node is discarding its data and starting over', { why });
    this.deps.shutdown.skipQuorumWait();
    onClusterLost(why);
  }

  stop(): void {
    this.isOver = true;
  }

  private ask(id: NodeId): void {
    const { self, view, controlClient } = this.deps;
    const { nodes, profiles, clusterId } = view.state;
    const address = nodes.find((node) => node.id === id)?.addresses.grpc;
    const nonce = profiles.find(({ node }) => node === id)?.nonce;
    if (address === undefined || nonce === undefined || this.replaced.has(id) || this.asked.has(id)) return;
    this.asked.add(id);
    controlClient.call(address, 'hello', { from: self, clusterId }, CALL_MS, (_, response) => {
      this.asked.delete(id);
      if (response !== null && response.self.profile.nonce !== nonce) this.replaced.add(id);
    });
  }

  /** Whether the group has lost its majority permanently, according to the newest membership that this node knows. */
  private isLost(group: GroupId): boolean {
    const { host, view } = this.deps;
    const known = membersOf(view.state, group);
    const own = host.replica(group)?.configuration;
    const members =
      own !== undefined && own.version > (known?.configurationVersion ?? 0) ? asMembers(own) : known;
    const voters = members?.replicas.filter(({ isLearner }) => !isLearner) ?? [];
    const ended = voters.filter(({ node }) => this.replaced.has(node) || hasEnded(view.state, node));
    return ended.length > 0 && 2 * ended.length >= voters.length;
  }
}
