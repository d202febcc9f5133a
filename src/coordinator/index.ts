/** Level 6: decides about the whole cluster. The first state, which nodes have which replicas, and which replicas lead. */
export { nextShares, shardsByMachine, type NodeLimits, type ShardUse } from './memory-shares.js';
export { compareAddresses, foundingVersion, planGenesis, type GenesisOptions } from './genesis.js';
export { ShutdownTransfers } from './leaders/shutdown-transfers.js';
export { LeaderBalance } from './leaders/leader-balance.js';
export {
  lossesOf,
  planToRecover,
  quorumOf,
  type ReplicaReport,
  type ReportOf,
} from './planning/lost-majority.js';
export { flappingNodes } from './planning/flapping-nodes.js';
export { nextStep, SuspectRepair } from './planning/suspect-repair.js';
export { Coordinator } from './coordinator.js';
export {
  commandToAbort,
  hasRunningDrain,
  planToRebalance,
  planToLeave,
  planToMigrate,
  type PlanDecision,
} from './planning/admin-requests.js';
export type { CoordinatorSettings, CoordinatorPorts, Refusal } from './ports.js';
export type { HaltReport } from './planning/lost-majority.js';
export { decideSkip } from './planning/skip-request.js';
