/** One replica of a Raft group. replica.ts drives the replica, and each other file covers one concern. */
export type { CheckpointLimits, CheckpointOutcome } from './snapshots/replica-checkpoints.js';
export {
  ChangeSubscriptions,
  type FeedReader,
  type FeedReply,
  type FeedState,
} from './change-subscriptions.js';
export { createGroupMetrics, type GroupMetrics } from './group-metrics.js';
export { LargeRequestSlot, type HostServices } from './host-services.js';
export type { Halt, Machine } from './machine.js';
export { Replica, type ReplicaHost, type ReplicaOptions } from './replica.js';
export * from './commands.js';
export { SnapshotReceiver, snapshotMessage, type SnapshotOffer } from './snapshots/snapshot-receiver.js';
export type { StreamStatus } from './snapshots/snapshot-sender.js';
export { SnapshotTraffic } from './snapshots/snapshot-traffic.js';
export { CommandStages, type FollowedCommand } from './writes/command-stages.js';
