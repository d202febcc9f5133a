/** Alerts for Prometheus: the rule of each, what it means, and what to do about it. */
import { stringify } from 'yaml';

export interface Alert {
  readonly name: string;
  readonly expr: string;
  /** How long the expression has to be true before the alert fires. */
  readonly holds: string;
  /** `page`: needs somebody now. `ticket`: in working hours. */
  readonly severity: 'page' | 'ticket';
  readonly means: string;
  /** A template that is added to the summary, to name what the alert is about. */
  readonly subject?: string;
  readonly todo: string;
}

const DOWN = '`quorate status` shows the cluster; start the node again, or `quorate node remove` it for good';
const DISK = 'find out what else uses the disk; if the disk is failing, `quorate node drain` empties the node';

export const ALERTS: readonly Alert[] = [
  {
    name: 'QuorateNodeDown',
    expr: 'up{job="quorate"} == 0',
    holds: '1m',
    severity: 'page',
    means: 'a node does not answer',
    todo: DOWN,
  },
  {
    name: 'QuorateNotReady',
    expr: 'quorate_ready == 0',
    holds: '2m',
    severity: 'page',
    means: 'a node is not a member yet, or serves only half of the shards or fewer',
    todo: 'run `quorate doctor`; `/readyz` says what is missing',
  },
  {
    name: 'QuorateShardsUnserved',
    expr: 'sum by (node) (quorate_shard_unserved) > 0',
    holds: '30s',
    severity: 'page',
    means: 'the node reaches no leader with a majority for some shards: their keys can be neither read nor written there',
    todo: '`quorate doctor` names the nodes to start again; `/readyz` of the node names the shards',
  },
  {
    name: 'QuorateWritesRefused',
    expr: 'quorate_shards_out_of_memory > 0',
    holds: '1m',
    severity: 'page',
    means: 'shards led by the node refuse writes because memory is full',
    todo: '`quorate doctor` says whether more memory or another eviction policy is needed',
  },
  {
    name: 'QuoratePrefixFull',
    expr: 'quorate_rule_full_shards > 0',
    holds: '1m',
    severity: 'ticket',
    means: 'writes to a key prefix are refused, because it has reached the memory limit of its rule',
    todo: '`quorate rules list` shows the usage; delete keys with that prefix, or raise its limit',
  },
  {
    name: 'QuorateShardTooLarge',
    expr: 'quorate_shards_too_large > 0',
    holds: '5m',
    severity: 'ticket',
    means: 'a shard has not been split, and refuses writes once it holds 3.5 GiB',
    todo: '`quorate doctor` names the shard, and what keeps it from splitting',
  },
  {
    name: 'QuorateFollowerBehind',
    expr: 'quorate_follow_lag_seconds > 60',
    holds: '2m',
    severity: 'ticket',
    means: 'the cluster follows a source, and has not got its writes for more than a minute',
    todo: 'check that `quorate follow` runs and reaches both clusters; `quorate status` shows the lag',
  },
  {
    name: 'QuorateEvicting',
    expr: 'sum by (node) (increase(quorate_cache_evicted_total[15m])) > 0',
    holds: '5m',
    severity: 'ticket',
    means: 'keys were dropped before they expired, to free memory for others',
    todo: 'give the nodes more memory if every key has to stay; silence this alert if the cluster is only a cache',
  },
  {
    name: 'QuorateMemoryNearlyFull',
    expr: 'sum by (node) (quorate_cache_bytes) + sum by (node) (quorate_cache_overhead_bytes) > 0.9 * (sum by (node) (quorate_cache_memory_limit_bytes) > 0) unless sum by (node) (increase(quorate_cache_evicted_total[1h])) > 0',
    holds: '10m',
    severity: 'ticket',
    means: 'the tables take more than 90 % of `memory.max`, and nothing is evicted: soon writes are refused, or evictions begin',
    todo: '`quorate top --keys` shows the biggest keys; give the nodes more memory, or add nodes',
  },
  {
    name: 'QuorateSlowAnswers',
    expr: 'histogram_quantile(0.99, sum by (node, le) (rate(quorate_request_duration_seconds_bucket[5m]))) > 0.25 and sum by (node) (rate(quorate_requests_total[5m])) > 1',
    holds: '10m',
    severity: 'page',
    means: 'one command in a hundred takes longer than 250 ms',
    todo: '`quorate slowlog` shows which commands, and `quorate top` whether one node or its disk is the cause',
  },
  {
    name: 'QuorateCommandsFail',
    expr: 'sum by (node) (rate(quorate_requests_total{outcome=~"failed|unknown"}[5m])) > 0.01 * sum by (node) (rate(quorate_requests_total[5m]))',
    holds: '5m',
    severity: 'page',
    means: "more than one command in a hundred fails for a reason of the cluster; clients' own mistakes don't count",
    todo: '`quorate events --since 1h` shows what happened, and `quorate doctor` what is wrong now',
  },
  {
    name: 'QuorateHitRateFell',
    expr: 'sum by (node) (rate(quorate_cache_get_hits_total[10m])) / (sum by (node) (rate(quorate_cache_get_total[10m])) > 1) < sum by (node) (rate(quorate_cache_get_hits_total[6h])) / sum by (node) (rate(quorate_cache_get_total[6h])) - 0.2',
    holds: '10m',
    severity: 'ticket',
    means: 'the share of reads that hit is 20 points below that of the last six hours',
    todo: '`quorate doctor` says which prefix misses, and whether its keys expire or are evicted',
  },
  {
    name: 'QuorateDiskFilling',
    expr: 'predict_linear(quorate_disk_free_bytes[6h], 86400) < quorate_disk_reserve_bytes',
    holds: '60m',
    severity: 'ticket',
    means: 'if free disk space goes on falling as in the last six hours, the node refuses writes within a day',
    todo: '`quorate doctor` says how much time is left; free or add space',
  },
  {
    name: 'QuorateDiskFull',
    expr: 'quorate_disk_free_bytes < quorate_disk_reserve_bytes',
    holds: '15s',
    severity: 'page',
    means: 'less disk space is free than `disk.reserveBytes` and `disk.reserveRatio` require: the node refuses writes',
    todo: 'free or add space; the node takes writes again by itself',
  },
  {
    name: 'QuorateDiskNearlyFull',
    expr: 'quorate_disk_free_bytes < 2 * quorate_disk_reserve_bytes',
    holds: '5m',
    severity: 'ticket',
    means: 'free disk space is less than twice the reserve; below the reserve the node refuses writes',
    todo: 'free or add space',
  },
  {
    name: 'QuorateLogStalled',
    expr: 'quorate_log_write_stalled == 1',
    holds: '15s',
    severity: 'page',
    means: 'a log write takes longer than `raft.diskStallMs`; the node transfers its leaderships',
    todo: DISK,
  },
  {
    name: 'QuorateLogSlow',
    expr: 'histogram_quantile(0.99, sum by (node, le) (rate(quorate_log_fsync_seconds_bucket[5m]))) > 0.1',
    holds: '10m',
    severity: 'ticket',
    means: 'one log write in a hundred takes longer than 100 ms, and so do the commands in it',
    todo: DISK,
  },
  {
    name: 'QuorateLogDamaged',
    expr: 'increase(quorate_log_corrupt_records_total[1h]) > 0',
    holds: '0s',
    severity: 'page',
    means: 'the disk returned something else than what was written',
    todo: '`quorate node drain` the node and replace the disk',
  },
  {
    name: 'QuorateLogNotSynced',
    expr: 'quorate_log_sync_disabled == 1',
    holds: '1m',
    severity: 'ticket',
    means: '`log.sync` is false: a power loss loses acknowledged writes',
    todo: 'start the node with `--log-sync true`',
  },
  {
    name: 'QuorateTransactionsStuck',
    expr: 'quorate_cross_shard_stuck > 0',
    holds: '30s',
    severity: 'page',
    means: "keys stay locked, because the shard that decides their transaction doesn't answer",
    todo: '`quorate doctor` names the keys, that shard, and the nodes to start',
  },
  {
    name: 'QuorateHandOverStuck',
    expr: 'quorate_hand_over_stalled_seconds > 300',
    holds: '1m',
    severity: 'ticket',
    means: 'a split, merge or other hand-over of keys has made no progress for five minutes',
    todo: '`quorate doctor` names the plan, and `quorate plan show` says what it waits for',
  },
  {
    name: 'QuorateReplicasSuspect',
    expr: 'quorate_suspect_replicas > 0',
    holds: '10m',
    severity: 'ticket',
    means: 'replicas may have lost acknowledged writes, and have not been replaced',
    todo: '`quorate shard list` shows whether their shards have a majority, which the repair needs',
  },
  {
    name: 'QuorateReplicaFenced',
    expr: 'increase(quorate_replicas_fenced_total[1h]) > 0',
    holds: '0s',
    severity: 'ticket',
    means: 'a replica had a damaged or different state, and is rebuilt from the others',
    todo: 'test the memory of the machine',
  },
  {
    name: 'QuorateShardInconsistent',
    expr: 'count by (node) (quorate_shard_inconsistent == 1) > 0',
    holds: '10m',
    severity: 'page',
    means: 'a replica of a shard is damaged or differs, and has not been rebuilt',
    todo: '`quorate shard verify all` names the replica, and `quorate doctor` the remedy',
  },
  {
    name: 'QuorateReplicaHalted',
    expr: 'quorate_replica_halted == 1',
    holds: '0s',
    severity: 'page',
    means: 'a replica failed to apply a log entry',
    subject: 'shard {{ $labels.shard }}, entry {{ $labels.entry }}',
    todo: '`quorate doctor` shows whether it is being rebuilt, or the request has to be skipped',
  },
  {
    name: 'QuorateFencingStopped',
    expr: 'quorate_shard_fencing_stopped == 1',
    holds: '0s',
    severity: 'page',
    means: 'a replica keeps failing, and is no longer rebuilt',
    subject: 'shard {{ $labels.shard }}',
    todo: 'check the memory and the build of the node, then restart it',
  },
  {
    name: 'QuorateReplicaBehind',
    expr: 'quorate_replication_lag_seconds > 30',
    holds: '5m',
    severity: 'ticket',
    means: 'a replica is behind its leader, so the shard survives one failure less',
    todo: 'check the disk and the load of its node',
  },
  {
    name: 'QuorateElections',
    expr: 'sum by (node) (rate(quorate_raft_elections_total[5m])) > 0.2',
    holds: '15m',
    severity: 'ticket',
    means: 'leaders keep changing: nodes stall, or lose their connections',
    todo: 'compare the event loop delay, log writes and clocks of the nodes',
  },
  {
    name: 'QuorateOverloaded',
    expr: 'sum by (node, reason) (rate(quorate_overloaded_total[5m])) > 0',
    holds: '5m',
    severity: 'ticket',
    means: 'commands are refused because a queue is full',
    todo: 'send fewer commands at a time, or add nodes; `settings.md` has `limits.*`',
  },
  {
    name: 'QuorateLoopSlow',
    expr: 'quorate_event_loop_delay_seconds{quantile="0.99"} > 0.2',
    holds: '5m',
    severity: 'ticket',
    means: 'the event loop is late: the node has too much to do, or too little processor time',
    todo: 'give the node more processor time, or add nodes',
  },
  {
    name: 'QuorateClockOff',
    expr: 'abs(quorate_clock_offset_seconds) > 0.25',
    holds: '5m',
    severity: 'ticket',
    means: 'the clocks of two nodes differ; beyond 500 ms a node leads nothing',
    todo: 'mend the time service of the node that is off',
  },
  {
    name: 'QuorateCheckpointsFail',
    expr: 'increase(quorate_snapshots_failed_total[30m]) > 1.5',
    holds: '0s',
    severity: 'ticket',
    means: 'checkpoints repeatedly could not be written, loaded, sent or received',
    todo: "the node's log names the reason; logs grow until it works",
  },
  {
    name: 'QuorateBackupOld',
    expr:
      'time() - quorate_backup_last_success_timestamp_seconds > quorate_backup_age_limit_seconds ' +
      'and quorate_backup_age_limit_seconds > 0',
    holds: '5m',
    severity: 'ticket',
    means: 'the last whole backup is older than `backup.ageMsMax` allows',
    todo: '`quorate doctor` names the backup and its target; the output of `quorate backup create` says why it fails',
  },
  {
    name: 'QuorateArchiveBehind',
    expr:
      'time() - quorate_archive_last_cut_timestamp_seconds > quorate_archive_lag_limit_seconds ' +
      'and quorate_archive_lag_limit_seconds > 0',
    holds: '1m',
    severity: 'ticket',
    means: "the archive's newest cut is older than `archive.lagMsMax` allows",
    todo: 'check that `quorate backup archive` is running; its output says whether the target is full or slow',
  },
  {
    name: 'QuorateCertificateExpires',
    expr: 'quorate_tls_certificate_seconds_left < 14 * 86400',
    holds: '0s',
    severity: 'ticket',
    means: 'a certificate or one of its CAs expires within two weeks; then no new connection succeeds',
    todo: 'replace its files (docs/operations/security.md); the node loads them by itself',
  },
  {
    name: 'QuorateCertificatesUnusable',
    expr: 'quorate_tls_files_unusable > 0',
    holds: '1m',
    severity: 'ticket',
    means: 'new certificates can not be used, and the old ones stay in force',
    todo: "the node's log names the files and the reason",
  },
  {
    name: 'QuorateAuditLost',
    expr: 'sum by (node) (increase(quorate_audit_lost_total[1h])) > 0',
    holds: '0s',
    severity: 'ticket',
    means: 'the audit trail has lost lines',
    todo: "the node's log says why: make `audit.folder` writable, or record less (`audit.data`)",
  },
];

export function alertRules(): string {
  const rules = ALERTS.map(({ name, expr, holds, severity, means, subject, todo }) => ({
    alert: name,
    expr,
    for: holds,
    labels: { severity },
    annotations: { summary: `{{ $labels.node }}: ${means}${subject === undefined ? '' : ` (${subject})`}`, description: `Next: ${todo}.` },
  }));
  const text = stringify({ groups: [{ name: 'quorate', rules }] }, { lineWidth: 0 });
  return `# Made by \`npm run docs\` from scripts/docs/alerts.ts.\n${text}`;
}
