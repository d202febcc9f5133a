/** Watches this node, the other members and the alerts, and records changes as events. */
import {
  type ErrorReason,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { GivenUp, Host, TransferReason } from '../../replication/host/index.js';
import type { ClusterEventKind, EventRecorder } from '../../foundation/ports/index.js';
import type { RoleChange } from '../../replication/raft/index.js';
import {
  leadingMetaReplica,
  nameGroups,
  type ClusterView,
  type MemberLiveness,
} from '../../cluster/membership/index.js';
import { eventListOn } from './event-log.js';
import { SLOT_HORIZON_SECONDS } from './forecasts.js';

const COLLECT_MS = 1000;

export interface NodeEventsDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'nodeOf' | 'isNodeDown' | 'leaderTransfers'>;
  readonly view: Pick<ClusterView, 'map'>;
  readonly events: EventRecorder;
  readonly writeRejection: () => ErrorReason | null;
  readonly isStopping: (node: NodeId) => boolean;
}

/** The faults that make a leader give up. */
const FAULTS = {
  clock: 'has a wrong clock',
  disk: 'has a stalled disk',
  disk_full: 'is low on disk space',
  halted: 'failed to apply a log entry',
  inconsistent: 'has a replica that differs from the others',
};

/** The reasons for planned transfers. A node may exit before it can send an event, so its successors record a shutdown. */
const PLANNED: Record<Exclude<TransferReason, keyof typeof FAULTS | 'shutdown'>, string> = {
  balance: 'is not the preferred leader',
  drain: 'is being drained',
  move: 'is giving up its replica',
  request: 'got a request from an administrator',
  zone: 'is outside leader.zones',
};

function isFault(reason: TransferReason): reason is keyof typeof FAULTS {
  return reason in FAULTS;
}

type LeaderEventKind = 'election' | 'leader_transfer';

interface Leadership {
  /** The node that led the group last. */
  readonly node: NodeId;
  /** Whether the local replica has campaigned since then without being asked to. */
  hasTimedOut: boolean;
}

/**
 * Records events about this node: a full disk, and leader changes with their causes. Leader changes with the
 * same cause are batched for a second, so that a thousand shards produce one event.
 */
export class NodeEvents {
  private readonly leaderships = new WeakMap<Replica, Leadership>();
  /** The groups whose leader has changed, by the start of the event's text. */
  private readonly changes = new Map<
    string,
    { readonly kind: LeaderEventKind; readonly groups: Set<GroupId> }
  >();
  /** The leaderships that were transferred to this node, from nodes that hadn't announced a shutdown at the time. */
  private readonly received: { readonly group: GroupId; readonly from: NodeId }[] = [];
  private collectedAtMs: MonoMs = 0;
  private isDiskFull = false;

  constructor(private readonly deps: NodeEventsDeps) {}

  onRole(replica: Replica, { role, leader }: RoleChange): void {
    const { nodeId, host } = this.deps;
    const { group } = replica;
    const last = this.leaderships.get(replica);
    if (last !== undefined && role === 'precandidate') last.hasTimedOut = true;
    if (leader === 0) return;
    if (role === 'leader' && last !== undefined) {
      if (last.hasTimedOut)
        this.note(
          'election',
          `node ${last.node} ${this.fateOf(last.node)}, so node ${nodeId} was elected to lead`,
          group,
        );
      // The announcement uses another channel, so it may arrive after the transfer.
      else if (!this.noteShutdown(group, last.node)) this.received.push({ group, from: last.node });
    }
    this.leaderships.set(replica, { node: host.nodeOf(group, leader), hasTimedOut: false });
  }

  poll(nowMs: MonoMs): void {
    if (nowMs - this.collectedAtMs < COLLECT_MS) return;
    this.collectedAtMs = nowMs;
    this.recordLeaderChanges();
    this.checkDisk();
  }

  recordLeaderChanges(): void {
    const { host, events } = this.deps;
    for (const givenUp of host.leaderTransfers.takeGivenUp()) this.noteGivenUp(givenUp);
    for (const { group, from } of this.received.splice(0)) this.noteShutdown(group, from);
    for (const [text, changed] of this.changes) {
      const groups = [...changed.groups].sort((a, b) => a - b);
      const names = nameGroups(groups).join(', ');
      const shard = groups.length === 1 ? (groups[0] as GroupId) : 0;
      events.record(changed.kind, `${text} ${names.replaceAll(/(?<=\d), shard/g, ',')}`, { shard });
    }
    this.changes.clear();
  }

  private noteGivenUp({ group, reason, to }: GivenUp): void {
    if (reason === 'shutdown') return;
    const { nodeId, view } = this.deps;
    const gaveUp = (fault: string): void =>
      this.note('election', `node ${nodeId} ${fault}, so it gave up the leadership of`, group);
    if (isFault(reason)) gaveUp(FAULTS[reason]);
    else if (reason === 'drain' && view.map.node(nodeId)?.state !== 'draining')
      gaveUp("can't be reached by most nodes");
    else
      this.note(
        'leader_transfer',
        `node ${nodeId} ${PLANNED[reason]}, so it asked node ${to} to take over`,
        group,
      );
  }

  /** Notes a transfer to this node if the former leader is shutting down. Returns whether it is. */
  private noteShutdown(group: GroupId, from: NodeId): boolean {
    const { nodeId, isStopping } = this.deps;
    if (!isStopping(from)) return false;
    this.note('leader_transfer', `${stoppingText(from)}, so node ${nodeId} took over`, group);
    return true;
  }

  /** What this node knows about why the former leader's followers stopped waiting for it. */
  private fateOf(former: NodeId): string {
    const { nodeId, host, isStopping } = this.deps;
    if (former === nodeId) return 'had stepped down, and no other node took over';
    if (isStopping(former)) return 'shut down';
    return host.isNodeDown(former) ? 'became unreachable' : 'missed its heartbeats';
  }

  private note(kind: LeaderEventKind, text: string, group: GroupId): void {
    const change = this.changes.get(text) ?? { kind, groups: new Set<GroupId>() };
    change.groups.add(group);
    this.changes.set(text, change);
  }

  private checkDisk(): void {
    const { nodeId, events, writeRejection } = this.deps;
    const isFull = writeRejection() === 'DISK_FULL';
    if (isFull === this.isDiskFull) return;
    this.isDiskFull = isFull;
    if (isFull) events.record('disk_full', `node ${nodeId}'s disk is full, so the node rejects writes`);
    else events.record('disk_freed', `node ${nodeId}'s disk has free space again`);
  }
}

/**
 * How long a node must be silent before it is recorded as down. A node that has just started or joined isn't reachable
 * immediately.
 */
const DOWN_AFTER_MS = 2000;

export interface MemberEventsDeps {
  readonly host: Pick<Host, 'replica'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly liveness: Pick<MemberLiveness, 'silentNodes' | 'isAlive'>;
  readonly events: EventRecorder;
  /** Whether another node has announced its shutdown and hasn't restarted since. */
  readonly isStopping: (node: NodeId) => boolean;
}

export function stoppingText(node: NodeId): string {
  return `node ${node} is shutting down`;
}

/** Runs on the meta group's leader. Records when a node shuts down, stops responding, and responds again. */
export class MemberEvents {
  /** The nodes that are recorded as down or shutting down. Null while this node isn't the leader. */
  private recorded: { readonly down: Set<NodeId>; readonly stopping: Set<NodeId> } | null = null;
  private silentSinceMs = new Map<NodeId, MonoMs>();

  constructor(private readonly deps: MemberEventsDeps) {}

  poll(nowMs: MonoMs): void {
    const { host, view, liveness, events, isStopping } = this.deps;
    if (leadingMetaReplica(host, view) === null) {
      this.recorded = null;
      this.silentSinceMs.clear();
      return;
    }
    // A new leader continues from what earlier leaders recorded.
    const { down, stopping } = (this.recorded ??= {
      down: this.nodesBetween('node_down', 'node_up'),
      stopping: this.nodesBetween('node_stopping', 'node_started'),
    });
    for (const { id: node } of view.state.nodes) {
      if (!isStopping(node)) stopping.delete(node);
      else if (!stopping.has(node)) {
        stopping.add(node);
        events.record('node_stopping', stoppingText(node), { node });
      }
    }
    this.silentSinceMs = new Map(
      liveness.silentNodes().map((id) => [id, this.silentSinceMs.get(id) ?? nowMs]),
    );
    for (const [node, sinceMs] of this.silentSinceMs) {
      if (down.has(node) || nowMs - sinceMs < DOWN_AFTER_MS) continue;
      down.add(node);
      events.record('node_down', `node ${node} isn't responding`, { node });
    }
    for (const node of down) {
      if (this.silentSinceMs.has(node)) continue;
      down.delete(node);
      // The node is no longer listed as silent, so it has either responded or been removed from the cluster.
      if (liveness.isAlive(node)) events.record('node_up', `node ${node} is responding again`, { node });
    }
  }

  /** The nodes that have a `begin` event with no `end` event after it. */
  private nodesBetween(begin: ClusterEventKind, end: ClusterEventKind): Set<NodeId> {
    const nodes = new Set<NodeId>();
    for (const { kind, node } of eventListOn(this.deps.host)?.all ?? []) {
      if (kind === begin) nodes.add(node);
      else if (kind === end) nodes.delete(node);
    }
    return nodes;
  }
}

const CHECK_MS = 5000;

interface NodeAlert {
  readonly metric: string;
  /** Evaluated for each of the metric's values. */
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
  QuorateNotReady: alert('ready', 120, "the node isn't ready for clients", (ready) => ready === 0),
  QuorateShardsUnserved: alert('shard_unserved', 30, 'some shards have no reachable leader'),
  QuorateOutOfMemory: alert('shards_out_of_memory', 60, 'writes are rejected because memory is full'),
  QuorateLowMemory: alert('memory_pressure', 15, "the node is near its container's memory limit, so its shards can't grow"),
  QuoratePrefixFull: alert('rule_full_shards', 60, 'writes to a prefix are rejected because it is full'),
  QuorateShardTooLarge: alert('shards_too_large', 300, "a shard is approaching the size limit and hasn't been split"),
  QuorateSlotFilling: alert('slot_seconds_left', 300, "a slot or placement, which can't be split, will be full within a day", (left) => left < SLOT_HORIZON_SECONDS),
  QuorateTransactionsStuck: alert('cross_shard_stuck', 30, 'stuck cross-shard transactions keep keys locked'),
  QuorateLogStalled: alert('log_write_stalled', 15, 'a log write is stalled'),
  QuorateLogNotSynced: alert('log_sync_disabled', 60, 'a power loss would lose acknowledged writes'),
  QuorateReplicasSuspect: alert('suspect_replicas', 600, 'suspect replicas have not been replaced'),
  QuorateShardInconsistent: alert('shard_inconsistent', 600, "a replica is inconsistent and hasn't been rebuilt"),
  QuorateReplicaHalted: alert('replica_halted', 0, 'a replica failed to apply a log entry'),
  QuorateFencingStopped: alert('shard_fencing_stopped', 0, 'a replica keeps failing and is no longer being rebuilt'),
  QuorateReplicaBehind: alert('replication_lag_seconds', 300, 'a replica lags behind a leader on this node', (lag) => lag > 30),
  QuorateClockSkew: alert('clock_offset_seconds', 300, "the node's clock differs from another node's", (offset) => Math.abs(offset) > 0.25),
  QuorateCertificateExpiring: alert('tls_certificate_seconds_left', 0, 'a certificate expires within two weeks', (left) => left < 14 * 86_400),
  QuorateCertificatesUnusable: alert('tls_files_unusable', 60, "the node can't use its new certificates"),
};

export interface AlertEventsDeps {
  readonly nodeId: NodeId;
  readonly metrics: MetricsRegistry;
  readonly events: EventRecorder;
}

/**
 * Records when an alert fires and resolves on this node, even if nobody runs Prometheus. These are the alerts in
 * deploy/prometheus/alerts.yml that need no metric history, with the same names, thresholds and durations. A full disk
 * has its own events.
 */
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
        if (this.firing.delete(name))
          events.record('alert_resolved', `${name} on node ${nodeId} is resolved`);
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
