/**
 * Sends a node's limits, and the usage of the shards that it leads, to the coordinator. Reports are normally seconds apart,
 * but one goes out at the next poll if a reallocation may be waiting for it.
 */
import {
  ByteWriter,
  META_GROUP,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { PeerNetwork } from '../../foundation/ports/index.js';
import { encodeMemoryReport, type MemoryReport, type MemoryRow } from '../../replication/codec/index.js';
import type { Host } from '../../replication/host/index.js';
import { isShortOfMemory, isUnderPressure, type NodeLimits } from '../coordinator/index.js';
import type { ClusterView } from '../membership/index.js';
import { REPORT_MS, type MemoryUsage } from './memory-usage.js';

/** Time between the reports of a shard that keeps running short of memory. */
const PRESSURE_REPORT_MS = 1000;

export interface MemoryReporterDeps {
  readonly nodeId: NodeId;
  readonly host: Host;
  readonly view: ClusterView;
  readonly peers: PeerNetwork;
  readonly leaderOf: (group: GroupId) => NodeId;
  /** The limits in this node's settings. 0 means no limit. */
  readonly limits: NodeLimits;
}

export class MemoryReporter {
  private readonly w = new ByteWriter(256);
  private reportedAtMs: MonoMs = -REPORT_MS;
  private reportedTo: NodeId = 0;
  private limitsSentAtMs: MonoMs = -REPORT_MS;
  private reported = new Map<GroupId, MemoryRow>();

  /** `onOwnReport` gets the reports that are for this node. */
  constructor(
    private readonly deps: MemoryReporterDeps,
    private readonly usage: MemoryUsage,
    private readonly onOwnReport: (report: MemoryReport) => void,
  ) {}

  reportSoon(): void {
    this.reportedAtMs = -REPORT_MS;
  }

  reportIfDue(isUrgent: boolean, nowMs: MonoMs): void {
    // Also report when the meta group's leader changes, because a new leader has no reports yet.
    if (
      this.hasUpdate(nowMs) ||
      isUrgent ||
      nowMs - this.reportedAtMs >= REPORT_MS ||
      this.deps.leaderOf(META_GROUP) !== this.reportedTo
    )
      this.report(nowMs);
  }

  /** A coordinator that doesn't know a node's limits can't raise the share of any shard with a replica on that node. */
  sendLimitsIfDue(nowMs: MonoMs): void {
    if (nowMs - this.limitsSentAtMs < REPORT_MS) return;
    this.limitsSentAtMs = nowMs;
    const leader = this.deps.leaderOf(META_GROUP);
    if (leader === 0) return;
    for (const { node } of this.deps.view.state.metaGroup.replicas) if (node !== leader) this.send(node, []);
  }

  /** Whether a shard led by this node has a change that reallocation may be waiting for. */
  private hasUpdate(nowMs: MonoMs): boolean {
    const isDue = nowMs - this.reportedAtMs >= PRESSURE_REPORT_MS;
    for (const replica of this.deps.host.shards()) {
      if (!replica.serves) continue;
      const [last, now] = [this.reported.get(replica.group), this.usage.useOf(replica, nowMs)];
      if (isShortOfMemory(now) && (isDue || last === undefined || !isShortOfMemory(last))) return true;
      if (last === undefined) continue;
      const hasShrunk =
        (last.charge > (last.budgetBytes || Infinity) && now.charge < last.charge) ||
        (last.items > (last.budgetItems || Infinity) && now.items < last.items);
      const isNewlyUnderPressure = isUnderPressure(now) && !isUnderPressure(last);
      // A shard stays under pressure for a while after it has got what it needed.
      const lacksAgain = now.neededBytes > now.budgetBytes && last.neededBytes <= last.budgetBytes;
      if (hasShrunk || isNewlyUnderPressure || lacksAgain || now.budgetVersion !== last.budgetVersion)
        return true;
    }
    return false;
  }

  private report(nowMs: MonoMs): void {
    const leader = this.deps.leaderOf(META_GROUP);
    if (leader === 0) return;
    this.reportedAtMs = nowMs;
    this.reportedTo = leader;
    const rows: MemoryRow[] = [];
    for (const replica of this.deps.host.shards()) {
      const { kv } = replica;
      if (!replica.serves) continue;
      this.usage.demandOf(replica).measureValues(kv, nowMs);
      rows.push(this.usage.rowOf(replica, nowMs));
    }
    this.reported = new Map(rows.map((row) => [row.group, row]));
    this.send(leader, rows);
  }

  private send(to: NodeId, rows: MemoryRow[]): void {
    const report: MemoryReport = { node: this.deps.nodeId, ...this.deps.limits, rows };
    if (to === this.deps.nodeId) this.onOwnReport(report);
    else this.deps.peers.send(to, 'forward', encodeMemoryReport(this.w, report));
  }
}
