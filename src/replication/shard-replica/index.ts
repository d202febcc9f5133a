/** A shard's replica. It is the only part of `replication` that knows the shard's state machine. */
export { ChangeSubscriptions, type FeedReader, type FeedReply } from './change-subscriptions.js';
export type { PossibleBudget } from './memory/write-admission.js';
export { ShardReplica, type ShardHost, type WriteGate } from './shard-replica.js';
export { registerShardMetrics } from './shard-metrics.js';
