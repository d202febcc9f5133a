/**
 * Chooses the *neighbor* for a shard that this node has no replica of: another node in this zone that has a follower of
 * the shard (docs/design/reads.md#neighbors). local-reads.ts gives it reads as it would to a local follower.
 *
 * A read for a neighbor has a flag. A leader refuses such a read, and a follower refuses all other forwarded commands.
 * So a replica whose role changes never has one connection's reads in both roles, where they would have no order.
 */
import type { GroupId, MonoMs, NodeId } from '../../../foundation/base/index.js';
import type { Clock } from '../../../foundation/ports/index.js';
import type { LeaderHints, ShardMap } from '../../../foundation/topology/index.js';
import type { Relays } from '../forwarding/relays.js';

/** How often the neighbors are chosen again. One that has refused a read is skipped until then. */
const CHOICE_MS = 250;
/** How long a node gets no reads after it has left some unanswered. */
const SILENT_MS = 10_000;

export interface NeighborsDeps {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly relays: Relays;
  readonly hints: LeaderHints;
  readonly map: () => ShardMap;
  /** Returns the value of a node's `zone` label, or an empty string. */
  readonly zoneOf: (node: NodeId) => string;
}

/** The forwarder's route to a neighbor. */
export class Neighbor {
  readonly via = 0;
  readonly isToFollower = true;
  /** Stands in for `Replica.readWaitMsMax`, which only the neighbor knows. */
  readonly readWaitMsMax = 5;

  constructor(readonly target: NodeId) {}
}

export class Neighbors {
  private readonly choices = new Map<GroupId, Neighbor | null>();
  private chosenUntilMs: MonoMs = -Infinity;
  private readonly silentUntilMs = new Map<NodeId, MonoMs>();

  constructor(private readonly deps: NeighborsDeps) {}

  /** Returns null if the shard's reads should go to its leader. */
  of(shard: GroupId): Neighbor | null {
    const nowMs = this.deps.clock.monoMs();
    if (nowMs >= this.chosenUntilMs) {
      this.choices.clear();
      this.chosenUntilMs = nowMs + CHOICE_MS;
    }
    let neighbor = this.choices.get(shard);
    if (neighbor === undefined) this.choices.set(shard, (neighbor = this.choose(shard, nowMs)));
    return neighbor;
  }

  /** The shard's neighbor takes no reads at the moment, or its link has broken. */
  onRefused(shard: GroupId): void {
    this.choices.set(shard, null);
  }

  onSilent(node: NodeId): void {
    this.silentUntilMs.set(node, this.deps.clock.monoMs() + SILENT_MS);
    this.choices.clear();
  }

  private choose(shard: GroupId, nowMs: MonoMs): Neighbor | null {
    const { nodeId, relays, hints, map, zoneOf } = this.deps;
    const zone = zoneOf(nodeId);
    if (zone === '') return null;
    const replicas = map().shard(shard)?.replicas ?? [];
    const nodes = replicas.map(({ node }) => node).filter((node) => node !== nodeId && zoneOf(node) === zone);
    if (nodes.includes(hints.nodeOf(shard))) return null;
    const healthy = nodes.filter(
      (node) => !relays.isDown(node) && nowMs >= (this.silentUntilMs.get(node) ?? -Infinity),
    );
    // Different nodes choose different ones.
    return healthy.length === 0 ? null : new Neighbor(healthy[nodeId % healthy.length] as NodeId);
  }
}
