/** Which slots this node has led, and since when the other nodes have been masters, as Redis Cluster clients call leaders. */
import { SLOT_COUNT, type NodeId, type SlotRange } from '../../../foundation/base/index.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';

/** Counts the calls of `LeaderHistory.record`. */
export type Moment = number;

export const FIRST_MOMENT: Moment = 1;

export class LeaderHistory {
  private now: Moment = 0;
  /** The last moment at which this node led each slot. Slots keep their identity in splits and merges, unlike shards. */
  private readonly ledUntil = new Float64Array(SLOT_COUNT);
  private readonly leaderSince = new Map<NodeId, Moment>();

  constructor(private readonly directory: ClusterDirectory) {}

  /** Notes the current leaders, and returns that moment. `fallbackNode` counts as the leader of shards that have none. */
  record(fallbackNode: NodeId = 0): Moment {
    const { directory, leaderSince } = this;
    const now = ++this.now;
    const leaders = new Set<NodeId>();
    for (const { id, firstSlot, lastSlot } of directory.map().shards) {
      const leader = directory.leaderOf(id) || fallbackNode;
      leaders.add(leader);
      if (leader === directory.nodeId) this.ledUntil.fill(now, firstSlot, lastSlot + 1);
    }
    // During an election, a node that leads nothing may be about to win again.
    if (!leaders.delete(0))
      for (const node of leaderSince.keys()) if (!leaders.has(node)) leaderSince.delete(node);
    for (const node of leaders) if (!leaderSince.has(node)) leaderSince.set(node, now);
    return now;
  }

  /** Whether this node has led any of these slots at that moment or later. */
  hasLedSince({ firstSlot, lastSlot }: SlotRange, moment: Moment): boolean {
    for (let slot = firstSlot; slot <= lastSlot; slot++)
      if ((this.ledUntil[slot] as Moment) >= moment) return true;
    return false;
  }

  /** Whether the node has led some shard all the time since that moment. */
  isLeaderSince(node: NodeId, moment: Moment): boolean {
    return (this.leaderSince.get(node) ?? Infinity) <= moment;
  }
}
