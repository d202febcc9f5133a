/** Slots, the shard map, placement, leader hints. Pure functions and values. */
export {
  planFirstPlacement,
  leaderCandidates,
  planLeaders,
  planRelocations,
  type PlacedShard,
  type PlacementNode,
  type PreferredLeader,
  type Relocation,
  type RelocationPlan,
} from './placement.js';
export { Reachability, type ReachabilityReport } from './reachability.js';
export type { ClusterDirectory } from './cluster-directory.js';
export { LeaderHints } from './leader-hints.js';
export { buildRing, firstOnRing, type Ring, type RingNode } from './ring.js';
export { EMPTY_SHARD_MAP, ShardMap, slotRanges, type NodeEntry, type ShardEntry } from './shard-map.js';
export { EVEN_RATIO, LoadSpread, UNEVEN_RATIO, type LeaderMove, type LoadedShard } from './load-spread.js';
