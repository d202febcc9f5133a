/** A shard's replica. It is the only part of `replication` that knows the shard's state machine. */
export { ChangeSubscriptions, type FeedReader, type FeedReply } from './change-subscriptions.js';
export type { AdmissionReport } from './memory/admission-report.js';
export type { Outlook, PossibleBudget } from './memory/outlook.js';
export { ShardReplica, type ShardHost, type WriteGate } from './shard-replica.js';
export { registerShardMetrics } from './shard-metrics.js';
