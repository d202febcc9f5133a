/** Prometheus alerts: each alert's rule, what it means, and what to do about it. */
import { stringify } from 'yaml';

export interface Alert {
  readonly name: string;
  readonly expr: string;
  /** How long the expression has to be true before the alert fires. */
  readonly holds: string;
  /** `page` needs immediate attention, and `ticket` can wait for working hours. */
  readonly severity: 'page' | 'ticket';
  readonly means: string;
  /** A template that is appended to the summary to identify the affected object. */
  readonly subject?: string;
  readonly todo: string;
}

const DOWN = 'check `quorate status`, then restart the node, or remove it permanently with `quorate node remove`';
const DISK = 'check what else is using the disk; if the disk is failing, empty the node with `quorate node drain`';

export const ALERTS: readonly Alert[] = [
  {
    name: 'QuorateNodeDown',
    expr: 'up{job="quorate"} == 0',
    holds: '1m',
    severity: 'page',
    means: "a node isn't responding",
    todo: DOWN,
  },
  {
    name: 'QuorateNotReady',
    expr: 'quorate_ready == 0',
    holds: '2m',
    severity: 'page',
    means: "a node isn't a cluster member yet, or can serve only half of the shards or fewer",
    todo: "run `quorate doctor`, or check the node's `/readyz` for the reason",
  },
  {
    name: 'QuorateShardsUnserved',
    expr: 'sum by (node) (quorate_shard_unserved) > 0',
    holds: '30s',
    severity: 'page',
    means: "some shards have no reachable leader with a quorum, so their keys can't be read or written through this node",
    todo: "run `quorate doctor` to see which nodes to restart; the node's `/readyz` lists the shards",
  },
  {
    name: 'QuorateOutOfMemory',
    expr: 'quorate_shards_out_of_memory > 0',
    holds: '1m',
    severity: 'page',
    means: 'shards led by the node are rejecting writes because memory is full',
    todo: 'run `quorate doctor` to see whether you need more memory or a different eviction policy',
  },
  {
    name: 'QuorateLowMemory',
    expr: 'quorate_memory_pressure > 0',
    holds: '15s',
    severity: 'page',
    means: "the node is near its container's memory limit, so its shards reject writes or evict keys",
    todo: "delete keys, raise the container's memory limit, or lower `memory.max`",
  },
  {
    name: 'QuoratePrefixFull',
    expr: 'quorate_rule_full_shards > 0',
    holds: '1m',
    severity: 'ticket',
    means: "writes to a key prefix are rejected because it has reached its rule's memory limit",
    todo: 'check the usage with `quorate rules list`, then delete keys with that prefix or raise its limit',
  },
  {
    name: 'QuorateShardTooLarge',
    expr: 'quorate_shards_too_large > 0',
    holds: '5m',
    severity: 'ticket',
    means: "a shard hasn't been split and will reject writes when it reaches 3.5 GiB",
    todo: 'run `quorate doctor` to see which shard it is and what prevents the split',
  },
  {
    name: 'QuorateSlotFilling',
    expr: 'quorate_slot_seconds_left < 86400',
    holds: '5m',
    severity: 'ticket',
    means: "a slot or placement, which can't be split, keeps growing and will reject writes within a day",
    subject: 'slot {{ $labels.slot }}, about {{ $value | humanizeDuration }} left',
    todo: "run `quorate doctor` to see the placement, then check the queue's workers, delete data, or spread it over more slots",
  },
  {
    name: 'QuorateFollowerBehind',
    expr: 'quorate_follow_lag_seconds > 60',
    holds: '2m',
    severity: 'ticket',
    means: 'this cluster is more than a minute behind the source that it follows',
    todo: 'check that `quorate follow` is running and can reach both clusters; `quorate status` shows the lag',
  },
  {
    name: 'QuorateMemoryNearlyFull',
    expr: 'sum by (node) (quorate_cache_bytes) + sum by (node) (quorate_cache_overhead_bytes) > 0.9 * (sum by (node) (quorate_cache_memory_limit_bytes) > 0) unless sum by (node) (increase(quorate_cache_evicted_total[1h])) > 0',
    holds: '10m',
    severity: 'ticket',
    means: 'memory use is above 90% of `memory.max` and nothing has been evicted yet, so evictions or rejected writes will start soon',
    todo: 'find the biggest keys with `quorate top --keys`, then add memory or nodes',
  },
  {
    name: 'QuorateHighLatency',
    expr: 'histogram_quantile(0.99, sum by (node, le) (rate(quorate_request_duration_seconds_bucket[5m]))) > 0.25 and sum by (node) (rate(quorate_requests_total[5m])) > 1',
    holds: '10m',
    severity: 'page',
    means: '99th percentile command latency is above 250 ms',
    todo: 'run `quorate slowlog` to find the slow commands, and `quorate top` to see whether one node or its disk is the cause',
  },
  {
    name: 'QuorateHighErrorRate',
    expr: 'sum by (node) (rate(quorate_requests_total{outcome=~"failed|unknown"}[5m])) > 0.01 * sum by (node) (rate(quorate_requests_total[5m]))',
    holds: '5m',
    severity: 'page',
    means: "more than 1% of commands are failing because of the cluster (client errors don't count)",
    todo: 'run `quorate events --since 1h` to see what happened, and `quorate doctor` to see what is wrong now',
  },
  {
    name: 'QuorateHitRateDropped',
    expr: 'sum by (node) (rate(quorate_cache_get_hits_total[10m])) / (sum by (node) (rate(quorate_cache_get_total[10m])) > 1) < sum by (node) (rate(quorate_cache_get_hits_total[6h])) / sum by (node) (rate(quorate_cache_get_total[6h])) - 0.2',
    holds: '10m',
    severity: 'ticket',
    means: 'the hit rate is 20 percentage points below its average over the last six hours',
    todo: 'run `quorate doctor` to see which prefix misses, and whether its keys expire or are evicted',
  },
  {
    name: 'QuorateDiskFilling',
    expr: 'predict_linear(quorate_disk_free_bytes[6h], 86400) < quorate_disk_reserve_bytes',
    holds: '60m',
    severity: 'ticket',
    means: 'at the rate of the last six hours, the disk will fill up and the node will reject writes within a day',
    todo: 'free up or add disk space; `quorate doctor` shows how much time is left',
  },
  {
    name: 'QuorateDiskFull',
    expr: 'quorate_disk_free_bytes < quorate_disk_reserve_bytes',
    holds: '15s',
    severity: 'page',
    means: 'free disk space is below the reserve (`disk.reserveBytes`, `disk.reserveRatio`), so the node is rejecting writes',
    todo: 'free up or add disk space, or run `quorate doctor` to see how to lower the reserve and delete keys',
  },
  {
    name: 'QuorateDiskNearlyFull',
    expr: 'quorate_disk_free_bytes < 2 * quorate_disk_reserve_bytes',
    holds: '5m',
    severity: 'ticket',
    means: 'free disk space is less than twice the reserve; the node rejects writes once only the reserve is left',
    todo: 'free up or add disk space',
  },
  {
    name: 'QuorateLogStalled',
    expr: 'quorate_log_write_stalled == 1',
    holds: '15s',
    severity: 'page',
    means: 'a log write is taking longer than `raft.diskStallMs`, so the node is transferring leadership away',
    todo: DISK,
  },
  {
    name: 'QuorateLogSlow',
    expr: 'histogram_quantile(0.99, sum by (node, le) (rate(quorate_log_fsync_seconds_bucket[5m]))) > 0.1',
    holds: '10m',
    severity: 'ticket',
    means: '99th percentile log write latency is above 100 ms, which also delays the commands in those writes',
    todo: DISK,
  },
  {
    name: 'QuorateLogCorrupt',
    expr: 'increase(quorate_log_corrupt_records_total[1h]) > 0',
    holds: '0s',
    severity: 'page',
    means: 'the disk returned corrupt log data',
    todo: 'empty the node with `quorate node drain`, and replace the disk',
  },
  {
    name: 'QuorateLogNotSynced',
    expr: 'quorate_log_sync_disabled == 1',
    holds: '1m',
    severity: 'ticket',
    means: '`log.sync` is off, so a power loss would lose acknowledged writes',
    todo: 'restart the node with `--log-sync true`',
  },
  {
    name: 'QuorateTransactionsStuck',
    expr: 'quorate_cross_shard_stuck > 0',
    holds: '30s',
    severity: 'page',
    means: "keys remain locked because the shard that decides their transaction isn't responding",
    todo: 'run `quorate doctor` to see the keys, that shard, and which nodes to start',
  },
  {
    name: 'QuorateSlotMigrationStuck',
    expr: 'quorate_slot_migration_stalled_seconds > 300',
    holds: '1m',
    severity: 'ticket',
    means: 'a split, merge or other slot migration has made no progress for five minutes',
    todo: 'run `quorate doctor` to find the plan, and `quorate plan show` to see what it is waiting for',
  },
  {
    name: 'QuorateReplicasSuspect',
    expr: 'quorate_suspect_replicas > 0',
    holds: '10m',
    severity: 'ticket',
    means: "replicas may have lost acknowledged writes and haven't been replaced",
    todo: 'check with `quorate shard list` that their shards have a quorum, which the repair needs',
  },
  {
    name: 'QuorateReplicaFenced',
    expr: 'increase(quorate_replicas_fenced_total[1h]) > 0',
    holds: '0s',
    severity: 'ticket',
    means: 'a replica was corrupt or inconsistent and is being rebuilt from the other replicas',
    todo: "test the machine's memory",
  },
  {
    name: 'QuorateShardInconsistent',
    expr: 'count by (node) (quorate_shard_inconsistent == 1) > 0',
    holds: '10m',
    severity: 'page',
    means: "a shard's replica is corrupt or inconsistent and hasn't been rebuilt",
    todo: 'run `quorate shard verify all` to find the replica, and `quorate doctor` for the fix',
  },
  {
    name: 'QuorateReplicaHalted',
    expr: 'quorate_replica_halted == 1',
    holds: '0s',
    severity: 'page',
    means: 'a replica failed to apply a log entry',
    subject: 'shard {{ $labels.shard }}, entry {{ $labels.entry }}',
    todo: 'run `quorate doctor` to see whether the replica is being rebuilt or the request must be skipped',
  },
  {
    name: 'QuorateFencingStopped',
    expr: 'quorate_shard_fencing_stopped == 1',
    holds: '0s',
    severity: 'page',
    means: 'a replica keeps failing and is no longer being rebuilt',
    subject: 'shard {{ $labels.shard }}',
    todo: "check the node's memory and software version, then restart it",
  },
  {
    name: 'QuorateReplicaBehind',
    expr: 'quorate_replication_lag_seconds > 30',
    holds: '5m',
    severity: 'ticket',
    means: 'a replica lags behind its leader, so the shard can tolerate one fewer failure',
    todo: "check the disk and load on the replica's node",
  },
  {
    name: 'QuorateFrequentElections',
    expr: 'sum by (node) (rate(quorate_raft_elections_total[5m])) > 0.2',
    holds: '15m',
    severity: 'ticket',
    means: 'leaders keep changing because nodes are stalling or losing their connections',
    todo: "compare the nodes' event loop delay, log write latency and clocks",
  },
  {
    name: 'QuorateOverloaded',
    expr: 'sum by (node, reason) (rate(quorate_overloaded_total[5m])) > 0',
    holds: '5m',
    severity: 'ticket',
    means: 'commands are being rejected because a queue is full',
    todo: 'send fewer commands at a time, add nodes, or review the `limits.*` settings',
  },
  {
    name: 'QuorateEventLoopSlow',
    expr: 'quorate_event_loop_delay_seconds{quantile="0.99"} > 0.2',
    holds: '5m',
    severity: 'ticket',
    means: '99th percentile event loop delay is above 200 ms, so the node is overloaded or short of CPU',
    todo: 'give the node more CPU, or add nodes',
  },
  {
    name: 'QuorateClockSkew',
    expr: 'abs(quorate_clock_offset_seconds) > 0.25',
    holds: '5m',
    severity: 'ticket',
    means: "two nodes' clocks differ by more than 250 ms; a node that is off by more than 500 ms stops leading shards",
    todo: 'fix time synchronization (NTP) on the node whose clock is wrong',
  },
  {
    name: 'QuorateCheckpointsFailing',
    expr: 'increase(quorate_snapshots_failed_total[30m]) > 1.5',
    holds: '0s',
    severity: 'ticket',
    means: 'writing, loading, sending or receiving checkpoints failed repeatedly',
    todo: "check the node's log for the reason; Raft logs keep growing until checkpoints succeed",
  },
  {
    name: 'QuorateBackupTooOld',
    expr:
      'time() - quorate_backup_last_success_timestamp_seconds > quorate_backup_age_limit_seconds ' +
      'and quorate_backup_age_limit_seconds > 0',
    holds: '5m',
    severity: 'ticket',
    means: 'the last completed backup is older than `backup.ageMsMax`',
    todo: 'run `quorate doctor` to see the backup and its target, and check the output of `quorate backup create` for errors',
  },
  {
    name: 'QuorateErasureOverdue',
    expr: 'quorate_erasure_overdue_seconds > 0',
    holds: '1m',
    severity: 'ticket',
    means: "deleted values may have been in the node's files for longer than `erase.withinMs`",
    todo: 'run `quorate erase`, which shows what the node is waiting for',
  },
  {
    name: 'QuorateArchiveBehind',
    expr:
      'time() - quorate_archive_last_cut_timestamp_seconds > quorate_archive_lag_limit_seconds ' +
      'and quorate_archive_lag_limit_seconds > 0',
    holds: '1m',
    severity: 'ticket',
    means: "the archive's latest restorable point is older than `archive.lagMsMax`",
    todo: 'check that `quorate backup archive` is running; its output shows whether the target is full or slow',
  },
  {
    name: 'QuorateCertificateExpiring',
    expr: 'quorate_tls_certificate_seconds_left < 14 * 86400',
    holds: '0s',
    severity: 'ticket',
    means: 'a certificate or one of its CAs expires within two weeks, after which new connections will fail',
    todo: 'replace the certificate files; the node reloads them automatically',
  },
  {
    name: 'QuorateCertificatesUnusable',
    expr: 'quorate_tls_files_unusable > 0',
    holds: '1m',
    severity: 'ticket',
    means: 'the new certificates are unusable, so the old ones are still in use',
    todo: "check the node's log for the files and the reason",
  },
  {
    name: 'QuorateAuditLost',
    expr: 'sum by (node) (increase(quorate_audit_lost_total[1h])) > 0',
    holds: '0s',
    severity: 'ticket',
    means: 'the audit trail has lost records',
    todo: "check the node's log for the reason, then make `audit.directory` writable or record less (`audit.data`)",
  },
];

export function alertRules(): string {
  return rulesFile((expr) => expr, {});
}

/**
 * The rules for the Helm chart, which replaces the two placeholders. They select only one release's metrics, because
 * several releases may share a Prometheus server.
 */
export function chartAlertRules(): string {
  const scope = 'namespace="RELEASE_NAMESPACE",job="RELEASE_JOB"';
  const scoped = (expr: string): string =>
    expr
      .replace('{job="quorate"}', '')
      .replaceAll(/\b(up|quorate_\w+)\b(?:\{([^}]*)\})?/g, (_, metric: string, matchers?: string) =>
        matchers === undefined ? `${metric}{${scope}}` : `${metric}{${scope},${matchers}}`,
      );
  // Aggregation drops the namespace label, which Alertmanager routes by.
  return rulesFile(scoped, { namespace: 'RELEASE_NAMESPACE' });
}

function rulesFile(rewrite: (expr: string) => string, labels: Readonly<Record<string, string>>): string {
  const rules = ALERTS.map(({ name, expr, holds, severity, means, subject, todo }) => ({
    alert: name,
    expr: rewrite(expr),
    for: holds,
    labels: { severity, ...labels },
    annotations: { summary: `{{ $labels.node }}: ${means}${subject === undefined ? '' : ` (${subject})`}`, description: `Next: ${todo}.` },
  }));
  const text = stringify({ groups: [{ name: 'quorate', rules }] }, { lineWidth: 0 });
  return `# Generated by \`npm run docs\` from scripts/docs/alerts.ts.\n${text}`;
}
