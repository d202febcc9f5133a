/** Level 1: slots, the shard map, placement, leader hints. Pure functions and values. */
export {
  planFirstPlacement,
  planLeaders,
  planRelocations,
  type PlacedShard,
  type PlacementNode,
  type PreferredLeader,
  type Relocation,
  type RelocationPlan,
  type RelocationReason,
} from './placement.js';
export { Reachability, type ReachabilityReport } from './reachability.js';
export { LeaderHints, type LeaderHint } from './leader-hints.js';
export { buildRing, firstOnRing, VIRTUAL_NODES, type Ring, type RingNode } from './ring.js';
export {
  decodeShardMap,
  EMPTY_SHARD_MAP,
  encodeShardMap,
  NODE_STATES,
  ShardMap,
  slotRanges,
  type NodeEntry,
  type NodeState,
  type ReplicaEntry,
  type ShardEntry,
  type SlotRange,
} from './shard-map.js';
