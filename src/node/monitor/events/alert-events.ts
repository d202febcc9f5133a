/**
 * Records when an alert begins and ends on this node, also where nobody runs Prometheus. These are the alerts of
 * deploy/prometheus/alerts.yml that need no history of a metric, with the same names, thresholds and times. A full disk has
 * events of its own.
 */
import type { MetricsRegistry, MonoMs, NodeId } from '../../../base/index.js';
import type { EventRecorder } from '../../../ports/index.js';

const CHECK_MS = 5000;

interface NodeAlert {
  readonly metric: string;
  /** Asked of each value of the metric. */
  readonly isBad: (value: number) => boolean;
  readonly holdsSeconds: number;
  readonly means: string;
}

const alert = (
  metric: string,
  holdsSeconds: number,
  means: string,
  isBad = (value: number): boolean => value > 0,
): NodeAlert => ({ metric, isBad, holdsSeconds, means });

// prettier-ignore
export const NODE_ALERTS: Readonly<Record<string, NodeAlert>> = {
  QuorateNotReady: alert('ready', 120, 'it is not ready for clients', (ready) => ready === 0),
  QuorateShardsUnserved: alert('shard_unserved', 30, 'it reaches no leader for some shards'),
  QuorateWritesRefused: alert('shards_out_of_memory', 60, 'memory is full, and writes are refused'),
  QuoratePrefixFull: alert('rule_full_shards', 60, 'a prefix is full, and writes to it are refused'),
  QuorateLogStalled: alert('log_write_stalled', 15, 'a write to its log does not end'),
  QuorateLogNotSynced: alert('log_sync_disabled', 60, 'a power loss would lose acknowledged writes'),
  QuorateReplicasSuspect: alert('suspect_replicas', 600, 'suspect replicas have not been replaced'),
  QuorateShardInconsistent: alert('shard_inconsistent', 600, 'a replica differs, and has not been rebuilt'),
  QuorateReplicaHalted: alert('replica_halted', 0, 'a replica failed to apply a log entry'),
  QuorateFencingStopped: alert('shard_fencing_stopped', 0, 'a replica keeps failing, and is no longer rebuilt'),
  QuorateReplicaBehind: alert('replication_lag_seconds', 300, 'a replica is behind a leader there', (lag) => lag > 30),
  QuorateClockOff: alert('clock_offset_seconds', 300, 'its clock differs from that of another node', (offset) => Math.abs(offset) > 0.25),
  QuorateCertificateExpires: alert('tls_certificate_seconds_left', 0, 'a certificate expires within two weeks', (left) => left < 14 * 86_400),
  QuorateCertificatesUnusable: alert('tls_files_unusable', 60, 'it can not use its new certificates'),
};

export interface AlertEventsDeps {
  readonly nodeId: NodeId;
  readonly metrics: MetricsRegistry;
  readonly events: EventRecorder;
}

export class AlertEvents {
  private readonly badSinceMs = new Map<string, MonoMs>();
  private readonly firing = new Set<string>();
  private checkedAtMs: MonoMs = -Infinity;

  constructor(private readonly deps: AlertEventsDeps) {}

  poll(nowMs: MonoMs): void {
    if (nowMs - this.checkedAtMs < CHECK_MS) return;
    this.checkedAtMs = nowMs;
    const { nodeId, metrics, events } = this.deps;
    for (const [name, { metric, isBad, holdsSeconds, means }] of Object.entries(NODE_ALERTS)) {
      if (!metrics.gaugeValues(metric).some(isBad)) {
        this.badSinceMs.delete(name);
        if (this.firing.delete(name)) events.record('alert_over', `${name} on node ${nodeId} is over`);
        continue;
      }
      const sinceMs = this.badSinceMs.get(name) ?? nowMs;
      this.badSinceMs.set(name, sinceMs);
      if (this.firing.has(name) || nowMs - sinceMs < holdsSeconds * 1000) continue;
      this.firing.add(name);
      events.record('alert', `${name} on node ${nodeId}: ${means}`);
    }
  }
}
