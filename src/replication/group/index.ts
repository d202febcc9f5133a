/** One replica of a Raft group. replica.ts drives the replica, and each other file covers one concern. */
export type { CheckpointLimits } from './snapshots/replica-checkpoints.js';
export { createGroupMetrics, type GroupMetrics } from './group-metrics.js';
export type { HostServices } from './host-services.js';
export { LargeRequestSlot } from './large-request-slot.js';
export type { Halt, Machine, StateSize } from './machine.js';
export { Replica, type ReplicaHost, type ReplicaOptions } from './replica.js';
export type { ReplicaContext } from './replica-context.js';
export * from './commands.js';
export { SnapshotReceiver, snapshotMessage, type SnapshotOffer } from './snapshots/snapshot-receiver.js';
export type { StreamStatus } from './snapshots/snapshot-sender.js';
export { SnapshotTraffic } from './snapshots/snapshot-traffic.js';
export { CommandStages, type FollowedCommand } from './writes/command-stages.js';
export type { Admission } from './writes/admission.js';
export {
  endBatch,
  pickBatch,
  withLeadingCommand,
  withReservation,
  type WriteBatch,
} from './writes/write-batch.js';
