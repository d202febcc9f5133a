/**
 * Evaluates the alert rules with promtool (Debian package prometheus). Each alert must fire once its condition has
 * lasted long enough, but not earlier and not just below its threshold.
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';

import { NODE_ALERTS } from '../../../src/server/monitor/event-sources.js';
import { hasTool } from '../../../chaos/processes/process-cluster.js';

const RULES = path.resolve('deploy/prometheus/alerts.yml');
const STEP_S = 15;
/** Rules are evaluated between samples, as in production, so increases are extrapolated rather than whole numbers. */
const LOOK_S = 7;

interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly for: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly annotations: Readonly<Record<string, string>>;
}

/** Series of node `n1` and their values in promtool's notation, with one sample every 15 s. */
type Series = Readonly<Record<string, string>>;

interface Case {
  readonly ill: Series;
  /** Values just short of triggering the alert. */
  readonly well: Series;
  /** The alert's labels, other than the node. */
  readonly labels?: Readonly<Record<string, string>>;
  /** The alert's value, as its summary shows it. */
  readonly value?: string;
}

const flat = (value: number): string => `${value}x400`;
const gauge = (name: string, ill: number, well: number): Case => ({
  ill: { [name]: flat(ill) },
  well: { [name]: flat(well) },
});
const disk = (free: number): Series => ({
  quorate_disk_free_bytes: flat(free),
  quorate_disk_reserve_bytes: flat(100),
});
/** Each step has a thousand log writes. `quick` of them take 50 ms, and the rest take 200 ms. */
const writes = (quick: number): Series => ({
  'quorate_log_fsync_seconds_bucket{le="0.1"}': `0+${quick}x400`,
  'quorate_log_fsync_seconds_bucket{le="0.25"}': '0+1000x400',
  'quorate_log_fsync_seconds_bucket{le="+Inf"}': '0+1000x400',
});

const memory = (bytes: number): Series => ({
  'quorate_cache_bytes{shard="1"}': flat(bytes),
  quorate_cache_overhead_bytes: flat(100),
  quorate_cache_memory_limit_bytes: flat(1000),
});
/** Each step has a thousand commands, and `quick` of them take less than 250 ms. */
const replies = (quick: number): Series => ({
  'quorate_request_duration_seconds_bucket{le="0.25"}': `0+${quick}x400`,
  'quorate_request_duration_seconds_bucket{le="0.5"}': '0+1000x400',
  'quorate_request_duration_seconds_bucket{le="+Inf"}': '0+1000x400',
  quorate_requests_total: '0+1000x400',
});
/** Each step has a thousand commands, and `failed` of them fail. Half of all commands are client errors. */
const failures = (failed: number): Series => ({
  'quorate_requests_total{outcome="ok"}': `0+${500 - failed}x400`,
  'quorate_requests_total{outcome="error"}': '0+500x400',
  'quorate_requests_total{outcome="failed"}': `0+${failed}x400`,
});
/** Each step has a thousand reads. 900 of them are hits for the first 25 minutes, and `hits` after that. */
const hitsFallTo = (hits: number): Series => ({
  quorate_cache_get_total: '0+1000x400',
  quorate_cache_get_hits_total: `0+900x99 90000+${hits}x300`,
});
/** A day has 5,760 steps. */
const diskLoses = (bytes: number): Series => ({
  quorate_disk_free_bytes: `100000-${bytes}x400`,
  quorate_disk_reserve_bytes: flat(100),
});

const CASES: Readonly<Record<string, Case>> = {
  QuorateNodeDown: { ...gauge('up{job="quorate"}', 0, 1), labels: { job: 'quorate' } },
  QuorateNotReady: gauge('quorate_ready', 0, 1),
  QuorateShardsUnserved: gauge('quorate_shard_unserved{shard="5"}', 1, 0),
  QuorateOutOfMemory: gauge('quorate_shards_out_of_memory', 1, 0),
  QuorateLowMemory: gauge('quorate_memory_pressure', 1, 0),
  QuorateFollowerBehind: gauge('quorate_follow_lag_seconds', 90, 2),
  QuoratePrefixFull: gauge('quorate_rule_full_shards', 1, 0),
  QuorateShardTooLarge: gauge('quorate_shards_too_large', 1, 0),
  QuorateSlotFilling: {
    ...gauge('quorate_slot_seconds_left{slot="7"}', 86_399, 86_400),
    labels: { slot: '7' },
    value: '23h 59m 59s',
  },
  QuorateMemoryNearlyFull: { ill: memory(801), well: memory(800) },
  QuorateHighLatency: { ill: replies(985), well: replies(995) },
  QuorateHighErrorRate: { ill: failures(11), well: failures(9) },
  QuorateHitRateDropped: { ill: hitsFallTo(300), well: hitsFallTo(750) },
  QuorateDiskFilling: { ill: diskLoses(20), well: diskLoses(10) },
  QuorateDiskFull: { ill: disk(99), well: disk(100) },
  QuorateDiskNearlyFull: { ill: disk(199), well: disk(200) },
  QuorateLogStalled: gauge('quorate_log_write_stalled', 1, 0),
  QuorateLogSlow: { ill: writes(985), well: writes(995) },
  QuorateLogCorrupt: {
    ill: { quorate_log_corrupt_records_total: '0x20 1x400' },
    well: { quorate_log_corrupt_records_total: flat(3) },
  },
  QuorateLogNotSynced: gauge('quorate_log_sync_disabled', 1, 0),
  QuorateTransactionsStuck: gauge('quorate_cross_shard_stuck', 1, 0),
  QuorateSlotMigrationStuck: gauge('quorate_slot_migration_stalled_seconds', 301, 300),
  QuorateReplicasSuspect: gauge('quorate_suspect_replicas', 1, 0),
  QuorateReplicaFenced: {
    ill: { quorate_replicas_fenced_total: '0x20 1x400' },
    well: { quorate_replicas_fenced_total: flat(3) },
  },
  QuorateShardInconsistent: gauge('quorate_shard_inconsistent{shard="5"}', 1, 0),
  QuorateReplicaHalted: {
    ...gauge('quorate_replica_halted{shard="5",entry="77"}', 1, 0),
    labels: { shard: '5', entry: '77' },
  },
  QuorateFencingStopped: {
    ...gauge('quorate_shard_fencing_stopped{shard="5"}', 1, 0),
    labels: { shard: '5' },
  },
  QuorateReplicaBehind: gauge('quorate_replication_lag_seconds', 31, 30),
  QuorateFrequentElections: {
    ill: { quorate_raft_elections_total: '0+4x400' },
    well: { quorate_raft_elections_total: '0+2x400' },
  },
  QuorateOverloaded: {
    ill: { 'quorate_overloaded_total{reason="pending"}': '0+1x400' },
    well: { 'quorate_overloaded_total{reason="pending"}': flat(7) },
    labels: { reason: 'pending' },
  },
  QuorateEventLoopSlow: {
    ...gauge('quorate_event_loop_delay_seconds{quantile="0.99"}', 0.21, 0.2),
    labels: { quantile: '0.99' },
  },
  QuorateClockSkew: gauge('quorate_clock_offset_seconds', -0.26, 0.25),
  QuorateCheckpointsFailing: {
    ill: { quorate_snapshots_failed_total: '0x130 1x3 2x400' },
    well: { quorate_snapshots_failed_total: '0x130 1x400' },
  },
  // In these tests, time starts at 0.
  QuorateBackupTooOld: {
    ill: {
      quorate_backup_last_success_timestamp_seconds: flat(-101),
      quorate_backup_age_limit_seconds: flat(100),
    },
    well: {
      quorate_backup_last_success_timestamp_seconds: flat(-101),
      quorate_backup_age_limit_seconds: flat(0),
    },
  },
  QuorateErasureOverdue: {
    ill: { quorate_erasure_overdue_seconds: flat(5) },
    well: { quorate_erasure_overdue_seconds: flat(0) },
  },
  QuorateArchiveBehind: {
    ill: {
      quorate_archive_last_cut_timestamp_seconds: flat(-301),
      quorate_archive_lag_limit_seconds: flat(300),
    },
    well: {
      quorate_archive_last_cut_timestamp_seconds: flat(-301),
      quorate_archive_lag_limit_seconds: flat(0),
    },
  },
  QuorateCertificateExpiring: {
    ...gauge('quorate_tls_certificate_seconds_left{file="n.crt"}', 1_209_599, 1_209_600),
    labels: { file: 'n.crt' },
  },
  QuorateCertificatesUnusable: {
    ...gauge('quorate_tls_files_unusable{file="n.crt"}', 1, 0),
    labels: { file: 'n.crt' },
  },
  QuorateAuditLost: {
    ill: { 'quorate_audit_lost_total{file="data"}': '0x20 1x400' },
    well: { 'quorate_audit_lost_total{file="data"}': flat(3) },
  },
};

const rules = (parse(readFileSync(RULES, 'utf8')) as { groups: { rules: Rule[] }[] }).groups.flatMap(
  (group) => group.rules,
);

function seconds(text: string): number {
  return Number.parseInt(text, 10) * (text.endsWith('m') ? 60 : 1);
}

/** Adds the node to the labels of `name{a="b"}`. */
function onNode(series: string): string {
  return series.includes('{') ? series.replace('{', '{node="n1",') : `${series}{node="n1"}`;
}

/** Builds a promtool test that checks whether the alert is firing at the given times, in seconds. */
function playAlert(rule: Rule, series: Series, fires: readonly [number, boolean][]): object {
  const { labels, value = '' } = CASES[rule.alert] as Case;
  const expected = {
    exp_labels: { ...rule.labels, ...labels, node: 'n1' },
    exp_annotations: Object.fromEntries(
      Object.entries(rule.annotations).map(([name, text]) => [
        name,
        text
          .replace(/\{\{ \$labels\.(\w+) \}\}/g, (_, label: string) => labels?.[label] ?? 'n1')
          .replace(/\{\{ \$value .*?\}\}/, value),
      ]),
    ),
  };
  return {
    interval: `${STEP_S}s`,
    input_series: Object.entries(series).map(([name, values]) => ({ series: onNode(name), values })),
    alert_rule_test: fires.map(([atS, isFiring]) => ({
      eval_time: `${atS}s`,
      alertname: rule.alert,
      exp_alerts: isFiring ? [expected] : [],
    })),
  };
}

/** Tests a rule with values that must trigger the alert, and with values just below the threshold. */
function playBoth(rule: Rule): object[] {
  const { ill, well } = CASES[rule.alert] as Case;
  const holdsS = seconds(rule.for);
  // Rates and counts need several samples, and the evaluation falls between two samples.
  const firedS = holdsS + 2107;
  const early: [number, boolean][] = holdsS > 0 ? [[holdsS - STEP_S, false]] : [];
  return [
    playAlert(rule, ill, [...early, [firedS, true]]),
    playAlert(rule, well, [
      [holdsS, false],
      [firedS, false],
    ]),
  ];
}

describe('alert rules', () => {
  it('each have a test case', () => {
    expect(rules.map(({ alert }) => alert).sort()).toEqual(Object.keys(CASES).sort());
  });

  it('each have a runbook', () => {
    const recipes =
      readFileSync('docs/operations/troubleshooting.md', 'utf8').split('| Alert | Runbook |')[1] ?? '';
    expect(rules.map(({ alert }) => alert).filter((name) => !recipes.includes(`\`${name}\``))).toEqual([]);
  });

  it('agree with the alerts that nodes record as events', () => {
    for (const [name, { metric, holdsSeconds, isBad }] of Object.entries(NODE_ALERTS)) {
      const rule = rules.find(({ alert }) => alert === name);
      const { ill, well } = CASES[name] as Case;
      const verdicts = [ill, well].map((series) => isBad(Number.parseFloat(Object.values(series)[0] ?? '')));
      expect(rule?.expr, name).toContain(`quorate_${metric}`);
      expect([name, seconds(rule?.for ?? ''), verdicts]).toEqual([name, holdsSeconds, [true, false]]);
    }
  });

  it('fire when they should, and only then', ({ skip }) => {
    if (!hasTool('promtool')) skip('promtool is missing (Debian: prometheus)');
    const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-alerts-'));
    // Each rule is tested separately. Otherwise, promtool would evaluate all rules at every step of every case.
    const files = rules.map((rule) => {
      const [ruleFile, file] = [
        path.join(directory, `${rule.alert}.yml`),
        path.join(directory, `${rule.alert}.test.yml`),
      ];
      const tests = playBoth(rule);
      writeFileSync(ruleFile, stringify({ groups: [{ name: 'quorate', rules: [rule] }] }));
      writeFileSync(file, stringify({ rule_files: [ruleFile], evaluation_interval: `${LOOK_S}s`, tests }));
      return file;
    });
    const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', ...files], {
      encoding: 'utf8',
    });
    rmSync(directory, { recursive: true });
    expect([status, stdout + stderr]).toEqual([0, expect.stringContaining('SUCCESS')]);
  });
});
