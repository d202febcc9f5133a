/** Metrics for consensus, reads and snapshots, shared by all replicas on a node. */
import {
  OVERLOADED_HELP,
  type Counter,
  type Histogram,
  type MetricsRegistry,
} from '../../foundation/base/index.js';
import { SNAPSHOTS_FAILED_HELP } from '../storage/index.js';
import { ReadIndexSource } from './commands.js';

/**
 * The metric label for each source of a read index. A stale read that had to query the leader is as fresh as a
 * linearizable read at a follower, so it gets that label.
 */
const KINDS: Readonly<Record<ReadIndexSource, string>> = {
  [ReadIndexSource.quorum]: 'quorum',
  [ReadIndexSource.follower]: 'follower',
  [ReadIndexSource.leader]: 'follower',
  [ReadIndexSource.leaderForStale]: 'follower',
  [ReadIndexSource.learned]: 'stale',
  [ReadIndexSource.learnedNotApplied]: 'stale',
  [ReadIndexSource.applied]: 'stale',
};

export interface GroupMetrics {
  readonly proposals: Counter;
  readonly proposalsFailed: (reason: string) => Counter;
  /** Commands that a leader rejected because applying is too far behind or too many reads are waiting for a quorum. */
  readonly overloaded: (reason: 'log' | 'reads') => Counter;
  readonly proposeLatency: Histogram;
  readonly readIndex: Counter;
  readonly readsInLog: Counter;
  readonly reads: (source: ReadIndexSource) => Counter;
  readonly leaseReads: Counter;
  /** Unlike `reads`, these leave out the reads that were sent to the leader after all. */
  readonly followerReads: { readonly byReadIndex: Counter; readonly byLease: Counter };
  readonly readIndexLatency: Histogram;
  readonly elections: (reason: string) => Counter;
  readonly leaderChanges: Counter;
  readonly leaderTenure: Histogram;
  readonly expired: Counter;
  readonly evicted: (reason: 'memory' | 'items') => Counter;
  readonly evictedByRules: Counter;
  readonly redelivered: Counter;
  readonly lockWaits: Counter;
  readonly lockTimeouts: Counter;
  readonly feedResyncs: (reason: 'too_old' | 'other_history') => Counter;
  readonly snapshotStreamBytes: (direction: 'in' | 'out') => Counter;
  readonly migrationBytes: Counter;
  readonly snapshotsResumed: Counter;
  readonly snapshotsFailed: (reason: 'send' | 'log_bound') => Counter;
}

export function createGroupMetrics(registry: MetricsRegistry): GroupMetrics {
  const reads: Partial<Record<ReadIndexSource, Counter>> = {};
  const readsOfKind = (kind: string): Counter =>
    registry.counter(
      'raft_reads_total',
      'Reads by the source of their read index: quorum, lease, follower (fetched from the leader) or stale (cached)',
      { kind },
    );
  const followerReads = (kind: string): Counter =>
    registry.counter(
      'follower_reads_total',
      "Linearizable reads that this node's followers answered, after asking the leader (read_index) or alone (lease)",
      { kind },
    );
  return {
    followerReads: { byReadIndex: followerReads('read_index'), byLease: followerReads('lease') },
    reads: (source) => (reads[source] ??= readsOfKind(KINDS[source])),
    leaseReads: readsOfKind('lease'),
    proposals: registry.counter('raft_proposals_total', 'Entries proposed by this node as leader'),
    proposalsFailed: (reason) =>
      registry.counter(
        'raft_proposals_failed_total',
        'Proposals rejected before they were appended to the log',
        { reason },
      ),
    overloaded: (reason) => registry.counter('overloaded_total', OVERLOADED_HELP, { reason }),
    proposeLatency: registry.histogram(
      'raft_propose_latency_seconds',
      'Time from proposing an entry to applying it on the leader',
    ),
    readIndex: registry.counter('raft_read_index_total', 'Reads confirmed by a ReadIndex round'),
    readsInLog: registry.counter(
      'raft_reads_in_log_total',
      'Reads that went through the log to stay ordered after writes on the same connection',
    ),
    readIndexLatency: registry.histogram(
      'raft_read_index_latency_seconds',
      'Time from requesting a read index until it is confirmed',
    ),
    elections: (reason) =>
      registry.counter('raft_elections_total', 'Elections started or won by this node', { reason }),
    leaderTenure: registry.histogram(
      'shard_leader_tenure_seconds',
      'How long this node was leader of a shard, recorded when the leadership ends',
      {},
      [0.1, 1, 10, 60, 600, 3600, 86_400],
    ),
    leaderChanges: registry.counter('shard_leader_changes_total', 'Leader changes seen by this node'),
    expired: registry.counter('cache_expired_total', 'Keys removed because they expired'),
    evictedByRules: registry.counter(
      'rule_evicted_total',
      'Keys evicted because their prefix exceeded its limit',
    ),
    redelivered: registry.counter(
      'pops_redelivered_total',
      "Popped elements requeued for redelivery because the client's node stopped responding",
    ),
    lockWaits: registry.counter(
      'lock_conflicts_total',
      'Commands that hit a key locked by a cross-shard transaction',
    ),
    lockTimeouts: registry.counter('lock_timeouts_total', 'Commands that timed out waiting for a locked key'),
    evicted: (reason) =>
      registry.counter(
        'cache_evicted_total',
        'Keys evicted to stay within the byte limit (memory) or the key limit (items), counted by the leader',
        { reason },
      ),
    feedResyncs: (reason) =>
      registry.counter(
        'feed_resyncs_total',
        "Change feed readers that needed a full resync because their position was too old or didn't match the shard's log",
        { reason },
      ),
    snapshotStreamBytes: (direction) =>
      registry.counter('snapshot_stream_bytes_total', 'Snapshot bytes sent to or received from other nodes', {
        direction,
      }),
    migrationBytes: registry.counter(
      'migration_bytes_total',
      'Snapshot bytes sent to new replicas during replica moves, counted by the sender',
    ),
    snapshotsResumed: registry.counter(
      'snapshots_resumed_total',
      'Snapshot transfers that resumed after an interruption, counted by both sender and receiver',
    ),
    snapshotsFailed: (reason) =>
      registry.counter('snapshots_failed_total', SNAPSHOTS_FAILED_HELP, { reason }),
  };
}
