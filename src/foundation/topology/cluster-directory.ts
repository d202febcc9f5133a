/** What a node knows about where the shards and their leaders are. */
import type { EvictedPrefix, GroupId, NodeId, Term } from '../base/index.js';
import type { ShardMap } from './shard-map.js';

/** Shard leaders and node addresses, for redirects, leader hints and the shard maps sent to clients. */
export interface ClusterDirectory {
  readonly nodeId: NodeId;
  clusterId(): string;
  map(): ShardMap;
  /** Which keys may be evicted. The longest matching prefix decides. It changes only with the map's version. */
  evictedPrefixes(): readonly EvictedPrefix[];
  /** The prefixes whose values aren't compressed. It changes only with the map's version. */
  plainPrefixes(): readonly string[];
  /** Returns the shard's known leader, or 0 if unknown. Returns this node only while its replica is serving. */
  leaderOf(shard: GroupId): NodeId;
  /** Whether this node has a replica that can serve the shard's `follower` and `stale` reads. */
  servesAnyReads(shard: GroupId): boolean;
  /** Returns the leader's term, or 0 if unknown. */
  leaderTermOf(shard: GroupId): Term;
  /** The value of the node's `zone` label, or empty. */
  zoneOf(node: NodeId): string;
  /** Calls `listener` whenever the map or a leader changes. */
  onChange(listener: () => void): void;
}
