# Made by `npm run docs` from scripts/docs/alerts.ts.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: a node does not answer"
          description: "Next: `quorate status` shows the cluster; start the node again, or `quorate node remove` it for good."
      - alert: QuorateNotReady
        expr: quorate_ready == 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: a node is not a member yet, or serves only half of the shards or fewer"
          description: "Next: run `quorate doctor`; `/readyz` says what is missing."
      - alert: QuorateShardsUnserved
        expr: sum by (node) (quorate_shard_unserved) > 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: the node reaches no leader with a majority for some shards: their keys can be neither read nor written there"
          description: "Next: `quorate doctor` names the nodes to start again; `/readyz` of the node names the shards."
      - alert: QuorateOutOfMemory
        expr: quorate_shards_out_of_memory > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: shards led by the node refuse writes because memory is full"
          description: "Next: `quorate doctor` says whether more memory or another eviction policy is needed."
      - alert: QuoratePrefixFull
        expr: quorate_rule_full_shards > 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: writes to a key prefix are refused, because it has reached the memory limit of its rule"
          description: "Next: `quorate rules list` shows the usage; delete keys with that prefix, or raise its limit."
      - alert: QuorateShardTooLarge
        expr: quorate_shards_too_large > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: a shard has not been split, and refuses writes once it holds 3.5 GiB"
          description: "Next: `quorate doctor` names the shard, and what keeps it from splitting."
      - alert: QuorateFollowerBehind
        expr: quorate_follow_lag_seconds > 60
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the cluster follows a source, and has not got its writes for more than a minute"
          description: "Next: check that `quorate follow` runs and reaches both clusters; `quorate status` shows the lag."
      - alert: QuorateEvicting
        expr: sum by (node) (increase(quorate_cache_evicted_total[15m])) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: keys were dropped before they expired, to free memory for others"
          description: "Next: give the nodes more memory if every key has to stay; silence this alert if the cluster is only a cache."
      - alert: QuorateMemoryNearlyFull
        expr: sum by (node) (quorate_cache_bytes) + sum by (node) (quorate_cache_overhead_bytes) > 0.9 * (sum by (node) (quorate_cache_memory_limit_bytes) > 0) unless sum by (node) (increase(quorate_cache_evicted_total[1h])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the tables take more than 90 % of `memory.max`, and nothing is evicted: soon writes are refused, or evictions begin"
          description: "Next: `quorate top --keys` shows the biggest keys; give the nodes more memory, or add nodes."
      - alert: QuorateHighLatency
        expr: histogram_quantile(0.99, sum by (node, le) (rate(quorate_request_duration_seconds_bucket[5m]))) > 0.25 and sum by (node) (rate(quorate_requests_total[5m])) > 1
        for: 10m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: one command in a hundred takes longer than 250 ms"
          description: "Next: `quorate slowlog` shows which commands, and `quorate top` whether one node or its disk is the cause."
      - alert: QuorateHighErrorRate
        expr: sum by (node) (rate(quorate_requests_total{outcome=~"failed|unknown"}[5m])) > 0.01 * sum by (node) (rate(quorate_requests_total[5m]))
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: more than one command in a hundred fails for a reason of the cluster; clients' own mistakes don't count"
          description: "Next: `quorate events --since 1h` shows what happened, and `quorate doctor` what is wrong now."
      - alert: QuorateHitRateDropped
        expr: sum by (node) (rate(quorate_cache_get_hits_total[10m])) / (sum by (node) (rate(quorate_cache_get_total[10m])) > 1) < sum by (node) (rate(quorate_cache_get_hits_total[6h])) / sum by (node) (rate(quorate_cache_get_total[6h])) - 0.2
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the share of reads that hit is 20 points below that of the last six hours"
          description: "Next: `quorate doctor` says which prefix misses, and whether its keys expire or are evicted."
      - alert: QuorateDiskFilling
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < quorate_disk_reserve_bytes
        for: 60m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: if free disk space goes on falling as in the last six hours, the node refuses writes within a day"
          description: "Next: `quorate doctor` says how much time is left; free or add space."
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < quorate_disk_reserve_bytes
        for: 15s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: less disk space is free than `disk.reserveBytes` and `disk.reserveRatio` require: the node refuses writes"
          description: "Next: free or add space; the node takes writes again by itself."
      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes < 2 * quorate_disk_reserve_bytes
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: free disk space is less than twice the reserve; below the reserve the node refuses writes"
          description: "Next: free or add space."
      - alert: QuorateLogStalled
        expr: quorate_log_write_stalled == 1
        for: 15s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: a log write takes longer than `raft.diskStallMs`; the node transfers its leaderships"
          description: "Next: find out what else uses the disk; if the disk is failing, `quorate node drain` empties the node."
      - alert: QuorateLogSlow
        expr: histogram_quantile(0.99, sum by (node, le) (rate(quorate_log_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: one log write in a hundred takes longer than 100 ms, and so do the commands in it"
          description: "Next: find out what else uses the disk; if the disk is failing, `quorate node drain` empties the node."
      - alert: QuorateLogCorrupt
        expr: increase(quorate_log_corrupt_records_total[1h]) > 0
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: the disk returned something else than what was written"
          description: "Next: `quorate node drain` the node and replace the disk."
      - alert: QuorateLogNotSynced
        expr: quorate_log_sync_disabled == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: `log.sync` is false: a power loss loses acknowledged writes"
          description: "Next: start the node with `--log-sync true`."
      - alert: QuorateTransactionsStuck
        expr: quorate_cross_shard_stuck > 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: keys stay locked, because the shard that decides their transaction doesn't answer"
          description: "Next: `quorate doctor` names the keys, that shard, and the nodes to start."
      - alert: QuorateHandOverStuck
        expr: quorate_hand_over_stalled_seconds > 300
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: a split, merge or other hand-over of keys has made no progress for five minutes"
          description: "Next: `quorate doctor` names the plan, and `quorate plan show` says what it waits for."
      - alert: QuorateReplicasSuspect
        expr: quorate_suspect_replicas > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: replicas may have lost acknowledged writes, and have not been replaced"
          description: "Next: `quorate shard list` shows whether their shards have a majority, which the repair needs."
      - alert: QuorateReplicaFenced
        expr: increase(quorate_replicas_fenced_total[1h]) > 0
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: a replica had a damaged or different state, and is rebuilt from the others"
          description: "Next: test the memory of the machine."
      - alert: QuorateShardInconsistent
        expr: count by (node) (quorate_shard_inconsistent == 1) > 0
        for: 10m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: a replica of a shard is damaged or differs, and has not been rebuilt"
          description: "Next: `quorate shard verify all` names the replica, and `quorate doctor` the remedy."
      - alert: QuorateReplicaHalted
        expr: quorate_replica_halted == 1
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: a replica failed to apply a log entry (shard {{ $labels.shard }}, entry {{ $labels.entry }})"
          description: "Next: `quorate doctor` shows whether it is being rebuilt, or the request has to be skipped."
      - alert: QuorateFencingStopped
        expr: quorate_shard_fencing_stopped == 1
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.node }}: a replica keeps failing, and is no longer rebuilt (shard {{ $labels.shard }})"
          description: "Next: check the memory and the build of the node, then restart it."
      - alert: QuorateReplicaBehind
        expr: quorate_replication_lag_seconds > 30
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: a replica is behind its leader, so the shard survives one failure less"
          description: "Next: check the disk and the load of its node."
      - alert: QuorateFrequentElections
        expr: sum by (node) (rate(quorate_raft_elections_total[5m])) > 0.2
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: leaders keep changing: nodes stall, or lose their connections"
          description: "Next: compare the event loop delay, log writes and clocks of the nodes."
      - alert: QuorateOverloaded
        expr: sum by (node, reason) (rate(quorate_overloaded_total[5m])) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: commands are refused because a queue is full"
          description: "Next: send fewer commands at a time, or add nodes; `settings.md` has `limits.*`."
      - alert: QuorateEventLoopSlow
        expr: quorate_event_loop_delay_seconds{quantile="0.99"} > 0.2
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the event loop is late: the node has too much to do, or too little processor time"
          description: "Next: give the node more processor time, or add nodes."
      - alert: QuorateClockSkew
        expr: abs(quorate_clock_offset_seconds) > 0.25
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the clocks of two nodes differ; beyond 500 ms a node leads nothing"
          description: "Next: mend the time service of the node that is off."
      - alert: QuorateCheckpointsFailing
        expr: increase(quorate_snapshots_failed_total[30m]) > 1.5
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: checkpoints repeatedly could not be written, loaded, sent or received"
          description: "Next: the node's log names the reason; logs grow until it works."
      - alert: QuorateBackupTooOld
        expr: time() - quorate_backup_last_success_timestamp_seconds > quorate_backup_age_limit_seconds and quorate_backup_age_limit_seconds > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the last whole backup is older than `backup.ageMsMax` allows"
          description: "Next: `quorate doctor` names the backup and its target; the output of `quorate backup create` says why it fails."
      - alert: QuorateArchiveBehind
        expr: time() - quorate_archive_last_cut_timestamp_seconds > quorate_archive_lag_limit_seconds and quorate_archive_lag_limit_seconds > 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the archive's newest cut is older than `archive.lagMsMax` allows"
          description: "Next: check that `quorate backup archive` is running; its output says whether the target is full or slow."
      - alert: QuorateCertificateExpiring
        expr: quorate_tls_certificate_seconds_left < 14 * 86400
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: a certificate or one of its CAs expires within two weeks; then no new connection succeeds"
          description: "Next: replace its files (docs/operations/security.md); the node loads them by itself."
      - alert: QuorateCertificatesUnusable
        expr: quorate_tls_files_unusable > 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: new certificates can not be used, and the old ones stay in force"
          description: "Next: the node's log names the files and the reason."
      - alert: QuorateAuditLost
        expr: sum by (node) (increase(quorate_audit_lost_total[1h])) > 0
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.node }}: the audit trail has lost lines"
          description: "Next: the node's log says why: make `audit.folder` writable, or record less (`audit.data`)."
