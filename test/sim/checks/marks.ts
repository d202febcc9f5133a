/**
 * Coverage marks record which rare paths a run took. They are derived from what a node already reports (log lines,
 * statistics, observer calls and consensus core output), so they cost nothing in production. A batch prints the counts,
 * and a long batch fails if a required mark was never hit.
 *
 * To add a mark, name it in `MARKS`, hit it below, and leave it out of `NOT_REQUIRED`.
 */
import type {
  GroupId,
  LogIndex,
  MetricsRegistry,
  NodeId,
  ReplicaId,
  Term,
} from '../../../src/foundation/base/index.js';
import type { ReplicaObserver, RoutingMap } from '../../../src/foundation/ports/index.js';
import type { Configuration, Raft, Ready } from '../../../src/replication/raft/index.js';
import { STEPS } from '../slot-migrations/steps.js';
import type { ClusterMarks } from '../world/cluster.js';
import { ByReplica } from './by-replica.js';

export const MARKS = [
  'prevote_sent',
  'vote_rejected',
  'election_lost',
  'leader_deposed',
  'leadership_transferred',
  'append_rejected',
  'suffix_cut',
  'entries_fetched',
  'read_aborted',
  'read_in_log',
  'follower_read_by_index',
  'follower_read_by_lease',
  'neighbor_read',
  'proposal_rejected',
  'overloaded',
  'snapshot_wanted',
  'snapshot_installed',
  'second_snapshot_in_a_life',
  'snapshot_stream_failed',
  'snapshot_rejected',
  'learner_added',
  'joint_entered',
  'joint_left',
  'replica_created',
  'replica_removed',
  'suspect_found',
  'suspect_being_replaced',
  'suspect_gave_way',
  'fell_silent',
  'damaged_record',
  'journal_bypassed',
  'log_bytes_relocated',
  'checkpoint_fallback',
  'disk_low',
  'ended_for_full_disk',
  'ended_for_failed_write',
  'node_rejected_directory',
  'clock_skew',
  'stale_frame',
  'outcome_unknown',
  'forward_failed',
  'evicted',
  'prefix_full',
  'evicted_by_rule',
  'demoted',
  'promoted',
  'cold_read',
  'feed_resync',
  'feed_ahead',
  'plan_started',
  'plan_over',
  'removed_node_ended',
  'work_budget_exceeded',
  'memory_budget_exceeded',
  'shard_busy',
  'script_dropped',
  'collection_checked',
  'collection_scan_continued',
  'database_flushed',
  'cross_shard_request',
  'cross_shard_batched',
  ...STEPS.map((step) => `slot_migration_${step}` as const),
  ...STEPS.map((step) => `struck_${step}` as const),
] as const;
export type Mark = (typeof MARKS)[number];

/** Too rare to guarantee in a batch that runs for minutes. */
const NOT_REQUIRED: ReadonlySet<Mark> = new Set([
  'clock_skew',
  'overloaded',
  'second_snapshot_in_a_life',
  'stale_frame',
  'node_rejected_directory',
  'snapshot_rejected',
  'fell_silent',
  'journal_bypassed',
]);
export const REQUIRED_MARKS: readonly Mark[] = MARKS.filter((mark) => !NOT_REQUIRED.has(mark));

const MARK_BY_LOG_EVENT: Readonly<Record<string, Mark>> = {
  'replica is suspect': 'suspect_found',
  'replica created': 'replica_created',
  'replica removed': 'replica_removed',
  'suspect replica is being replaced': 'suspect_being_replaced',
  'replacing a suspect replica': 'suspect_gave_way',
  'replica is suspect and has stopped': 'fell_silent',
  'corrupt log records': 'damaged_record',
  'checkpoint is corrupt, falling back': 'checkpoint_fallback',
  'plan started': 'plan_started',
  'plan finished': 'plan_over',
  'snapshot rejected': 'snapshot_rejected',
  'disk space is low': 'disk_low',
  "this node's clock differs from most other nodes; transferring leadership away where possible":
    'clock_skew',
};
/** A key is a metric's name, optionally followed by its `kind` or `path` label. */
const MARK_BY_METRIC: Readonly<Record<string, Mark>> = {
  log_journal_bypasses_total: 'journal_bypassed',
  log_relocated_bytes_total: 'log_bytes_relocated',
  raft_reads_in_log_total: 'read_in_log',
  'follower_reads_total read_index': 'follower_read_by_index',
  'follower_reads_total lease': 'follower_read_by_lease',
  'client_reads_total neighbor': 'neighbor_read',
  raft_proposals_failed_total: 'proposal_rejected',
  forward_failures_total: 'forward_failed',
  cross_shard_batched_total: 'cross_shard_batched',
  cache_evicted_total: 'evicted',
  rule_rejected_total: 'prefix_full',
  rule_evicted_total: 'evicted_by_rule',
  cold_demoted_total: 'demoted',
  cold_promoted_total: 'promoted',
  cold_hits_total: 'cold_read',
  feed_resyncs_total: 'feed_resync',
};

export class Marks implements ClusterMarks {
  /** A logged event that must never occur. */
  violation: string | null = null;
  readonly counts = new Map<Mark, number>();

  hit(mark: Mark, by = 1): void {
    if (by > 0) this.counts.set(mark, (this.counts.get(mark) ?? 0) + by);
  }

  onLogLine(event: string, fields: Readonly<Record<string, unknown>>): void {
    // The coordinator would simply retry, which would hide the bug.
    if (event === "a slot migration's copy differs from its source")
      this.violation ??= `S10: ${event}: ${JSON.stringify(fields)}`;
    const mark = MARK_BY_LOG_EVENT[event];
    if (mark !== undefined) this.hit(mark);
    else if (event === 'snapshot stream ended' && fields['outcome'] !== 'sent')
      this.hit('snapshot_stream_failed');
  }

  onMetrics(metrics: MetricsRegistry): void {
    for (const { name, cells } of metrics.list()) {
      for (const { labels, cell } of cells) {
        const mark = MARK_BY_METRIC[name] ?? MARK_BY_METRIC[`${name} ${labels['kind'] ?? labels['path']}`];
        if (mark !== undefined && 'value' in cell) this.hit(mark, cell.value);
      }
    }
  }

  onFatal(cause: unknown): void {
    const words = cause instanceof Error ? `${cause.name} ${cause.message}` : '';
    if (words.includes('ENOSPC')) this.hit('ended_for_full_disk');
    else if (words.includes('EIO')) this.hit('ended_for_failed_write');
    else if (words.startsWith('StorageError')) this.hit('node_rejected_directory');
  }

  onRemoved(): void {
    this.hit('removed_node_ended');
  }

  /** Inspects a core's output before the node receives it. */
  onRaft(raft: Raft): void {
    const take = raft.ready.bind(raft);
    raft.ready = () => {
      const ready = take();
      this.onReady(ready);
      return ready;
    };
    const apply = raft.applyConfiguration.bind(raft);
    raft.applyConfiguration = (next) => {
      // Counted once per change, by the leader that applies it.
      if (raft.role === 'leader') this.onChange(raft.configuration, next);
      apply(next);
    };
  }

  private onChange(old: Configuration, next: Configuration): void {
    if (next.outgoing.length > 0) this.hit('joint_entered');
    else if (old.outgoing.length > 0) this.hit('joint_left');
    if (next.learners.some((id) => id > old.highestId)) this.hit('learner_added');
  }

  private onReady(ready: Ready): void {
    for (const read of ready.reads) if (read.kind === 'aborted') this.hit('read_aborted');
    if (ready.fetches.length > 0) this.hit('entries_fetched');
    if (ready.snapshotsWanted.length > 0) this.hit('snapshot_wanted');
    for (const message of ready.messages) {
      if (message.type === 'vote' && message.pre) this.hit('prevote_sent');
      else if (message.type === 'vote' && message.transfer) this.hit('leadership_transferred');
      else if (message.type === 'vote_response' && !message.granted) this.hit('vote_rejected');
      else if (message.type === 'append_response' && message.reject) this.hit('append_rejected');
    }
  }
}

interface ReplicaHistory {
  role: string;
  /** Terms of the entries that may still be replaced, by index. */
  readonly terms: Map<LogIndex, Term>;
  snapshots: number;
}

/** Forwards replica events, and marks the rare ones. */
export class MarkingObserver implements ReplicaObserver {
  private readonly replicas = new ByReplica<ReplicaHistory>(() => ({
    role: 'follower',
    terms: new Map(),
    snapshots: 0,
  }));

  constructor(
    private readonly inner: ReplicaObserver,
    private readonly marks: Marks,
  ) {}

  onRestart(node: NodeId): void {
    this.replicas.forgetNode(node);
  }

  onRole(node: NodeId, group: GroupId, replica: ReplicaId, role: string, term: Term): void {
    const history = this.replicas.get(node, group, replica);
    if (history.role === 'candidate' && role !== 'leader') this.marks.hit('election_lost');
    if (history.role === 'leader' && role !== 'leader') this.marks.hit('leader_deposed');
    history.role = role;
    this.inner.onRole(node, group, replica, role, term);
  }

  onAppend(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    entries: Parameters<ReplicaObserver['onAppend']>[3],
  ): void {
    const history = this.replicas.get(node, group, replica);
    for (const { index, term } of entries) {
      const old = history.terms.get(index);
      if (old !== undefined && old !== term) this.marks.hit('suffix_cut');
      history.terms.set(index, term);
    }
    this.inner.onAppend(node, group, replica, entries);
  }

  onCommit(node: NodeId, group: GroupId, replica: ReplicaId, commit: LogIndex, term: Term): void {
    const { terms } = this.replicas.get(node, group, replica);
    for (const index of terms.keys()) {
      if (index > commit) break;
      terms.delete(index);
    }
    this.inner.onCommit(node, group, replica, commit, term);
  }

  onApply(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    entry: Parameters<ReplicaObserver['onApply']>[3],
    hash: () => string,
    machine?: object,
  ): void {
    this.inner.onApply(node, group, replica, entry, hash, machine);
  }

  onSnapshot(
    node: NodeId,
    group: GroupId,
    replica: ReplicaId,
    index: LogIndex,
    term: Term,
    hash: string,
  ): void {
    const history = this.replicas.get(node, group, replica);
    history.terms.clear();
    this.marks.hit('snapshot_installed');
    if (++history.snapshots > 1) this.marks.hit('second_snapshot_in_a_life');
    this.inner.onSnapshot(node, group, replica, index, term, hash);
  }

  onMachineFailure(node: NodeId, group: GroupId, replica: ReplicaId, error: string): void {
    this.inner.onMachineFailure?.(node, group, replica, error);
  }

  onMap(node: NodeId, map: RoutingMap): void {
    this.inner.onMap(node, map);
  }
}
