/** Cluster-wide decisions, such as the initial state, which nodes hold which replicas, and which replicas lead. */
export { needsMemory, type SlotMigrationMemory } from './copy-memory.js';
export { MemoryAllocator, PRESSURE_MS, type MemoryAllocatorDeps } from './memory-allocator.js';
export {
  chargeBytesMax,
  canYieldMemory,
  evenShareOf,
  largestShareOf,
  shardCountOf,
  partOfMachineLimit,
  hasSpareMemory,
  minimumShareOf,
  obtainableShareOf,
  hasUnassignedMemory,
  isShortOfMemory,
  isUnderPressure,
  type NodeLimits,
} from './memory-shares.js';
export { STEP_RATIO } from './memory-division.js';
export { compareAddresses, initialVersion, planGenesis } from './genesis.js';
export { LeaderBalance, ShutdownTransfers } from './leaders.js';
export {
  decideSkip,
  lossesOf,
  planToRecover,
  quorumOf,
  type HaltReport,
  type ReplicaReport,
  type ReportOf,
} from './planning/recovery-requests.js';
export { flappingNodes } from './planning/absent-nodes.js';
export { SuspectRepair } from './planning/suspect-repair.js';
export { Coordinator } from './coordinator.js';
export {
  commandToAbort,
  hasRunningDrain,
  planToRebalance,
  planToLeave,
  planToMigrate,
  type PlanDecision,
} from './planning/admin-requests.js';
export {
  nodesForNewShard,
  planSlotMigrations,
  sourceOf,
  splitPoints,
  type SlotMigrationRequest,
  type SlotRangeMigration,
  type SlotWeights,
} from './planning/slot-migration-requests.js';
export type {
  CoordinatorSettings,
  CoordinatorPorts,
  CopyMemory,
  KeyPlacer,
  Rejection,
  ShardSettings,
} from './ports.js';
export { Balancer } from './balancing/balancer.js';
export { EVICTED_RATIO_MAX, SMALLER_PERCENT_MIN, type WhyCopyDoesNotFit } from './balancing/policy.js';
export {
  splitPointOf,
  SPREAD_BYTES_RATIO,
  SPREAD_LOAD_RATIO,
  STEPS_PER_WINDOW,
  tooLargeBytes,
} from './balancing/shard-history.js';
export { copySizeOf } from './slot-migrations/slices.js';
export { chooseHomes, withLink, YIELDED_TO_PLACEMENT, type ShardCount } from './planning/key-placement.js';
