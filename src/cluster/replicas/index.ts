/** Creates, checks, repairs and removes this node's replicas. */
export { createReplicas, type ReplicaOptions, type ReplicaParts } from './create-replicas.js';
export { asMembers } from './lifecycle.js';
export { memoryLimits, type Memory } from './memory.js';
export { partsOfCharge } from './memory-usage.js';
export type { FirstElections } from './new-cluster.js';
export { recoverMeta, type MetaRecovery } from './recover-meta.js';
export { createFirstReplicas, createLostReplicas } from './recovery.js';
export { openColdTier, type NodeColdTier } from './replica-loader.js';
export { successorOf } from './replica-replacement.js';
export { settingsOfShard } from './shard-settings.js';
export type { UseExchange } from './use-exchange.js';
