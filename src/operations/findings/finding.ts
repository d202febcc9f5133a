/** What `quorate doctor` can find. */

/**
 * The kinds of findings. Each has a test that causes the situation in a running cluster, follows the advice,
 * and checks that the finding disappears (`test/structure/findings.test.ts`).
 */
export const FINDING_KINDS = [
  'no_coordinator',
  'meta_group_lost',
  'two_coordinators',
  'coordinators_differ',
  'connection_broken',
  'network_unstable',
  'network_slow',
  'dns_failing',
  'address_taken',
  'wrong_address',
  'secret_missing',
  'node_down',
  'node_joining',
  'node_flapping',
  'node_drained',
  'node_unreachable',
  'node_not_ready',
  'shards_lost',
  'shards_suspect',
  'shards_leaderless',
  'shards_under_replicated',
  'ownership_differs',
  'plan_paused',
  'slot_migration_stuck',
  'upgrade_unfinished',
  'too_few_nodes',
  'too_few_replicas',
  'repair_off',
  'rebalance_manual',
  'leader_zone_unknown',
  'leaders_outside_zones',
  'no_users',
  'login_optional',
  'tls_off',
  'encryption_off',
  'encryption_unfinished',
  'recovery_on',
  'audit_lost',
  'metrics_missing',
  'checks_incomplete',
  'disk_failing',
  'disk_full',
  'disk_nearly_full',
  'log_corrupt',
  'log_stalled',
  'log_slow',
  'log_not_synced',
  'storage_in_memory',
  'checkpoints_failed',
  'erasure_overdue',
  'clock_skew',
  'connections_rejected',
  'clock_majority_lost',
  'replicas_suspect',
  'replicas_fenced',
  'replicas_halted',
  'fencing_stopped',
  'shards_inconsistent',
  'replicas_behind',
  'loop_slow',
  'cores_idle',
  'cpu_throttled',
  'memory_full',
  'memory_low',
  'small_nodes',
  'keys_evicted',
  'prefix_full',
  'leases_full',
  'results_full',
  'read_only',
  'index_incomplete',
  'limit_hit',
  'commands_failing',
  'commands_hanging',
  'clients_paused',
  'more_memory',
  'prefix_misses',
  'ttl_short',
  'prefix_evicted',
  'disk_filling',
  'slot_filling',
  'split_shard',
  'merge_shards',
  'one_shard',
  'split_blocked',
  'shard_too_large',
  'transactions_stuck',
  'prefix_conflicts',
  'backup_old',
  'archive_behind',
  'copy_unfinished',
  'follower_stopped',
  'follower_behind',
  'restore_unfinished',
  'certificate_expires',
  'certificates_unusable',
] as const;
export type FindingKind = (typeof FINDING_KINDS)[number];

/**
 * Most severe first. A `problem` needs an administrator. `unknown` is a check that couldn't be made. A `notice` is a
 * configuration choice or a temporary state that is worth knowing about.
 */
export const SEVERITIES = ['problem', 'unknown', 'notice'] as const;

export interface Finding {
  readonly kind: FindingKind;
  readonly severity: (typeof SEVERITIES)[number];
  readonly what: string;
  /** What to do about it. A command that loses keys or makes writes fail belongs here, after its condition. */
  readonly next: string;
  /** Commands that can be run as is, in this order. */
  readonly commands: readonly string[];
}

export function problem(kind: FindingKind, what: string, next: string, ...commands: string[]): Finding {
  return { kind, severity: 'problem', what, next, commands };
}

export function unknown(kind: FindingKind, what: string, next: string, ...commands: string[]): Finding {
  return { kind, severity: 'unknown', what, next, commands };
}

export function notice(kind: FindingKind, what: string, next: string, ...commands: string[]): Finding {
  return { kind, severity: 'notice', what, next, commands };
}
