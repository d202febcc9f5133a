/** The loop that drives all of a node's replicas. */
export type { ReceiveStatus } from './snapshot-transfers.js';
export type { SessionClock } from './session-clock.js';
export { CheckpointQueue, Host, type HostOptions } from './host.js';
export type { TransferOutcome, LeaderTransferRequest, GivenUp, TransferReason } from './leader-transfers.js';
export { TRANSFER_PAUSE_MS_MAX } from './leader-transfers.js';
