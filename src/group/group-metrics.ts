/** The metrics of consensus, reads and snapshots, which all replicas of a node share. */
import { OVERLOADED_HELP, type Counter, type Histogram, type MetricsRegistry } from '../base/index.js';
import { SNAPSHOTS_FAILED_HELP } from '../storage/index.js';
import { ReadIndexSource } from './commands.js';

/**
 * The label of each source. A stale read for which the leader was asked is as fresh as a `follower` read, and
 * counts as one.
 */
const KINDS: Readonly<Record<ReadIndexSource, string>> = {
  [ReadIndexSource.quorum]: 'quorum',
  [ReadIndexSource.lease]: 'lease',
  [ReadIndexSource.leader]: 'follower',
  [ReadIndexSource.leaderForStale]: 'follower',
  [ReadIndexSource.learned]: 'stale',
  [ReadIndexSource.learnedNotApplied]: 'stale',
  [ReadIndexSource.applied]: 'stale',
};

export interface GroupMetrics {
  readonly proposals: Counter;
  readonly proposalsFailed: (reason: string) => Counter;
  /** Commands that a leader refused because applying is too far behind, or because too many reads wait for a quorum. */
  readonly overloaded: (reason: 'log' | 'reads') => Counter;
  readonly proposeLatency: Histogram;
  readonly readIndex: Counter;
  readonly witnessedReads: Counter;
  readonly readsInLog: Counter;
  readonly reads: (source: ReadIndexSource) => Counter;
  /** Counts batches of reads whose lease ended before they were answered. */
  readonly leasesLost: Counter;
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
  return {
    reads: (source) =>
      (reads[source] ??= registry.counter(
        'raft_reads_total',
        'Reads that got their index here: by a quorum, under a lease, from the leader (follower), or a known one (stale)',
        { kind: KINDS[source] },
      )),
    leasesLost: registry.counter(
      'raft_leases_lost_total',
      'Batches of reads whose lease ended between reading and answering: a quorum was asked instead',
    ),
    proposals: registry.counter('raft_proposals_total', 'Entries proposed by this node as leader'),
    proposalsFailed: (reason) =>
      registry.counter('raft_proposals_failed_total', 'Entries refused before the append', { reason }),
    overloaded: (reason) => registry.counter('overloaded_total', OVERLOADED_HELP, { reason }),
    proposeLatency: registry.histogram(
      'raft_propose_latency_seconds',
      'From the proposal of an entry to its application on the leader',
    ),
    readIndex: registry.counter('raft_read_index_total', 'Reads confirmed by a ReadIndex round'),
    witnessedReads: registry.counter(
      'raft_witnessed_reads_total',
      'Forwarded reads that needed no ReadIndex round, because a follower forwarded them',
    ),
    readsInLog: registry.counter(
      'raft_reads_in_log_total',
      'Reads answered from their place in the log, behind writes of their connection',
    ),
    readIndexLatency: registry.histogram(
      'raft_read_index_latency_seconds',
      'From asking for a read index to its confirmation',
    ),
    elections: (reason) =>
      registry.counter('raft_elections_total', 'Elections started or won by this node', { reason }),
    leaderTenure: registry.histogram(
      'shard_leader_tenure_seconds',
      'How long leaderships of this node lasted that are over',
      {},
      [0.1, 1, 10, 60, 600, 3600, 86_400],
    ),
    leaderChanges: registry.counter('shard_leader_changes_total', 'Changes of leader seen by this node'),
    expired: registry.counter('cache_expired_total', 'Items dropped because their time was over'),
    evictedByRules: registry.counter(
      'rule_evicted_total',
      'Items dropped because their prefix was above its limit',
    ),
    redelivered: registry.counter(
      'pops_redelivered_total',
      "Pops that were undone because their client's node went silent",
    ),
    lockWaits: registry.counter(
      'lock_conflicts_total',
      'Commands that met a lock of a transaction across shards',
    ),
    lockTimeouts: registry.counter(
      'lock_timeouts_total',
      'Commands that failed because a key stayed locked for too long',
    ),
    evicted: (reason) =>
      registry.counter(
        'cache_evicted_total',
        'Items dropped to make room, counted by the leader: for bytes (memory) or for their number (items)',
        { reason },
      ),
    feedResyncs: (reason) =>
      registry.counter(
        'feed_resyncs_total',
        'Readers of a change feed here that had to take a state: what they had not read was gone, or is not of its history',
        { reason },
      ),
    snapshotStreamBytes: (direction) =>
      registry.counter('snapshot_stream_bytes_total', 'Bytes of checkpoints streamed', { direction }),
    migrationBytes: registry.counter(
      'migration_bytes_total',
      'Bytes of checkpoints sent to newcomers of moves, counted by the senders',
    ),
    snapshotsResumed: registry.counter(
      'snapshots_resumed_total',
      'Transfers of checkpoints that went on where an earlier one had broken off, counted at both ends',
    ),
    snapshotsFailed: (reason) =>
      registry.counter('snapshots_failed_total', SNAPSHOTS_FAILED_HELP, { reason }),
  };
}
