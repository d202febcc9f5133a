/** Level 8 (see docs/architecture.md): creates, checks, repairs and removes this node's replicas. */
export { ClusterLoss } from './cluster-loss.js';
export { HaltedReplicas } from './halted-replicas.js';
export { Lifecycle, asMembers } from './lifecycle.js';
export { Memory, memoryLimits } from './memory.js';
export { MetaBootstrap, FirstElections } from './new-cluster.js';
export { PowerLoss } from './power-loss.js';
export { recoverMeta, type MetaRecovery } from './recover-meta.js';
export { createFirstReplicas, createLostReplicas } from './recovery.js';
export { ReplicaChecks } from './replica-checks.js';
export { ReplicaLoader, openColdTier, type NodeColdTier } from './replica-loader.js';
export { successorOf } from './replica-replacement.js';
export { ShardCheckpoints } from './shard-checkpoints.js';
export { ShardOwnership } from './shard-ownership.js';
export { PrefixRules, ReadOnlySwitch, ShardVersions, settingsOfShard } from './shard-settings.js';
export { ShardVerifier } from './shard-verify.js';
