/** The kinds of cluster events, and the interface for recording them (docs/design/cluster.md#events). */
import type { GroupId, NodeId } from '../base/index.js';

export type EventSeverity = 'info' | 'warning' | 'error';

/** These names are persisted and external tools rely on them. docs/operations/monitoring.md describes each one. */
export const EVENT_SEVERITIES = {
  cluster_created: 'info',
  cluster_recovered: 'warning',
  upgrade: 'info',
  placement: 'info',
  node_joined: 'info',
  node_started: 'info',
  node_stopping: 'info',
  node_down: 'error',
  node_up: 'info',
  node_state: 'info',
  election: 'warning',
  leader_transfer: 'info',
  plan_started: 'info',
  plan_state: 'info',
  move: 'info',
  balance: 'info',
  slot_migration: 'info',
  slot_migration_aborted: 'warning',
  shard_retired: 'info',
  transactions_resolved: 'warning',
  disk_full: 'error',
  disk_freed: 'info',
  login_rejected: 'warning',
  setting: 'info',
  read_only: 'warning',
  writable: 'info',
  backup: 'info',
  restore: 'warning',
  users: 'info',
  alert: 'error',
  alert_resolved: 'info',
  replica_differs: 'error',
  replica_repaired: 'warning',
  replica_failed: 'error',
  request_skipped: 'warning',
} as const satisfies Record<string, EventSeverity>;
export type ClusterEventKind = keyof typeof EVENT_SEVERITIES;

export interface EventSubject {
  /** Defaults to the node that records the event. Use 0 for no node. */
  readonly node?: NodeId;
  /** The shard that the event concerns, if any. */
  readonly shard?: GroupId;
}

export interface EventRecorder {
  /**
   * Adds an event to the cluster's event list within about a second. This never fails or blocks, and can be called at
   * any rate, because bursts of the same kind are coalesced. `text` is a short sentence without a final period. It must
   * not contain keys or secrets.
   */
  record(kind: ClusterEventKind, text: string, about?: EventSubject): void;
}
