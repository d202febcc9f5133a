/**
 * Decides which nodes a client should use, from what this node already knows (docs/design/clients.md#sentinel). Health
 * depends on which nodes are heard rather than on leaders, so an election doesn't affect it, and neither does quiescence.
 */
import { hasSlots, type NodeId } from '../../../../foundation/base/index.js';
import type { MessageBus } from '../../../../cluster/bus/index.js';
import type { HostPort } from '../../../../foundation/settings/index.js';
import type { ClusterDirectory } from '../../../../foundation/topology/index.js';
import { respAddressOf } from '../listener-routing.js';

/** Even an idle link carries a frame about once a second. */
const SILENT_MS = 2_000;

export interface HealthSources {
  /** One sentence for each reason that this node isn't ready. */
  readonly whyNotReady: () => readonly string[];
  readonly isAlive: (node: NodeId, silentMs: number) => boolean;
  /** Whether another node has announced its shutdown. */
  readonly isStopping: (node: NodeId) => boolean;
}

export interface RankedNode extends HostPort {
  readonly id: NodeId;
  /** Another node may seem healthy although it is still starting. */
  readonly seemsHealthy: boolean;
  readonly isDraining: boolean;
  readonly slotsLed: number;
}

export class NodeHealth {
  constructor(
    private readonly sources: HealthSources,
    private readonly directory: ClusterDirectory,
    private readonly bus: Pick<MessageBus, 'isUp'>,
  ) {}

  /** Why clients should avoid this node, or '' if it is healthy. */
  problem(): string {
    return this.sources.whyNotReady()[0] ?? (this.isCutOff() ? 'the node is cut off from the majority' : '');
  }

  /**
   * Whether this node has a problem, and another one may reach every shard. That is impossible if some shards have their
   * majority among the nodes that this one hears, and others don't.
   */
  isWorseThanOthers(): boolean {
    if (this.problem() === '') return false;
    const shards = this.directory.map().shards.filter(hasSlots);
    const isHeard = (node: NodeId): boolean => this.sources.isAlive(node, SILENT_MS);
    return [isHeard, (node: NodeId) => !isHeard(node)].some((side) =>
      shards.every((shard) => hasMajority(shard, side)),
    );
  }

  isCutOff(): boolean {
    return !this.isMajority((node) => this.sources.isAlive(node, SILENT_MS));
  }

  /** Whether these nodes include a majority of the voters of most shards. */
  isMajority(includes: (node: NodeId) => boolean): boolean {
    const map = this.directory.map();
    if (map.nodes.every(({ id }) => includes(id))) return true;
    const shards = map.shards.filter(hasSlots);
    const held = shards.filter((shard) => hasMajority(shard, includes));
    return 2 * held.length > shards.length;
  }

  /** Whether this node has a working link to another node. */
  reaches(node: NodeId): boolean {
    return this.bus.isUp(node) && this.sources.isAlive(node, SILENT_MS);
  }

  seemsHealthy(node: NodeId): boolean {
    if (node === this.directory.nodeId) return this.problem() === '';
    return this.reaches(node) && !this.sources.isStopping(node);
  }

  /** The nodes that advertise a `forward` listener, best first. */
  ranking(): RankedNode[] {
    const { directory } = this;
    const { nodes, shards } = directory.map();
    const slots = new Map<NodeId, number>();
    for (const { id, firstSlot, lastSlot } of shards.filter(hasSlots)) {
      const leader = directory.leaderOf(id);
      slots.set(leader, (slots.get(leader) ?? 0) + lastSlot - firstSlot + 1);
    }
    const ranked = nodes.flatMap(({ id, state }) => {
      const address = respAddressOf(directory, id, 'forward');
      if (address === null) return [];
      const seemsHealthy = this.seemsHealthy(id);
      return { ...address, id, seemsHealthy, isDraining: state === 'draining', slotsLed: slots.get(id) ?? 0 };
    });
    return ranked.sort(
      (a, b) =>
        Number(b.seemsHealthy) - Number(a.seemsHealthy) ||
        Number(a.isDraining) - Number(b.isDraining) ||
        b.slotsLed - a.slotsLed ||
        a.id - b.id,
    );
  }
}

function hasMajority(
  { replicas }: { readonly replicas: readonly { readonly node: NodeId }[] },
  includes: (node: NodeId) => boolean,
): boolean {
  return 2 * replicas.filter(({ node }) => includes(node)).length > replicas.length;
}
