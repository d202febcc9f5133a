/** The host's metrics: counters for dropped messages, and gauges that are read from the replicas on each scrape. */
import {
  FENCED_HELP,
  type Counter,
  type GroupId,
  type MetricsRegistry,
} from '../../foundation/base/index.js';
import type { Replica } from '../group/index.js';
import { registerShardMetrics, type ShardReplica } from '../shard-replica/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import type { FollowerStatus } from '../raft/index.js';
import type { LogStore } from '../storage/index.js';
import type { ClockWatch } from './clock-watch.js';
import type { ClusterClock } from './cluster-clock.js';

export interface HostMetrics {
  readonly dropped: (reason: string) => Counter;
  /** Counts messages to or from a replica that was removed from its group. */
  readonly fencedReplicas: Counter;
  readonly quiesces: Counter;
  readonly messagesSent: Counter;
}

export interface HostMetricsDeps {
  readonly metrics: MetricsRegistry;
  readonly replicas: ReadonlyMap<GroupId, Replica>;
  readonly shards: ReadonlyMap<GroupId, ShardReplica>;
  readonly clusterClock: Pick<ClusterClock, 'rows' | 'isAgreed' | 'aheadOfOwnMs'>;
  readonly clockWatch: Pick<ClockWatch, 'lacksAgreement'>;
  readonly clock: Clock;
  readonly store: LogStore;
}

export function createHostMetrics(deps: HostMetricsDeps): HostMetrics {
  const { metrics: registry, replicas, clusterClock, clockWatch, clock, store } = deps;
  const perShard = (name: string, help: string, value: (replica: Replica) => number): void => {
    registry.gauge(name, help, () =>
      [...replicas.values()].map((replica) => ({
        labels: { shard: String(replica.group) },
        value: value(replica),
      })),
    );
  };
  registry.gaugeValue('raft_quiesced_groups', 'Quiesced Raft groups on this node', () => {
    let count = 0;
    for (const replica of replicas.values()) if (replica.raft.quiesced) count++;
    return count;
  });
  registry.gaugeValue(
    'raft_led_groups',
    'Raft groups for which this node is the leader and is serving requests',
    () => {
      let count = 0;
      for (const replica of replicas.values()) if (replica.serves) count++;
      return count;
    },
  );
  perShard('raft_term', "The replica's current Raft term", (r) => r.raft.term);
  perShard('raft_commit_index', 'Last committed index', (r) => r.raft.commit);
  perShard('raft_applied_index', 'Last applied index', (r) => r.appliedIndex);
  const perFollower = (
    name: string,
    help: string,
    value: (replica: Replica, lastIndex: number, follower: FollowerStatus) => number,
  ): void => {
    registry.gauge(name, help, () =>
      [...replicas.values()]
        .filter((r) => r.raft.role === 'leader')
        .flatMap((r) => {
          const { followers, lastIndex } = r.raft.status();
          return followers.map((follower) => ({
            labels: { shard: String(r.group), replica: String(follower.id) },
            value: value(r, lastIndex, follower),
          }));
        }),
    );
  };
  perFollower(
    'raft_replication_lag_entries',
    'Number of entries that a follower is behind, reported by the leader',
    (_r, last, { match }) => Math.max(0, last - match),
  );
  perFollower(
    'replication_lag_seconds',
    'How far a follower is behind in time, reported by the leader',
    (r, _last, { match }) => r.replicationLag.of(match, clock.monoMs()),
  );
  perFollower(
    'follower_holds_lease',
    '1 while a follower holds a read lease, otherwise 0, reported by the leader',
    (_r, _last, { holdsLease }) => Number(holdsLease),
  );
  perFollower(
    'follower_too_slow_for_lease',
    '1 while a follower gets no read lease because it would slow writes down, otherwise 0, reported by the leader',
    (_r, _last, { isTooSlowForLease }) => Number(isTooSlowForLease),
  );
  registry.gaugeValue(
    'suspect_replicas',
    'Replicas on this node that may have lost acknowledged data and are inactive until they are replaced',
    () => [...replicas.values()].filter((replica) => replica.suspect !== null).length,
  );
  registry.gaugeValue(
    'shards_out_of_memory',
    'Shards led by this node that rejected writes in the last minute because memory is full',
    () => [...deps.shards.values()].filter((replica) => replica.admission.report.isOutOfMemory).length,
  );
  perShard('log_bytes', "Size of the group's log entries in bytes", (r) => store.logBytes(r.group));
  registerShardMetrics(registry, deps.shards);
  registry.gauge('clock_offset_seconds', "How far a peer's wall clock is ahead of this node's", () =>
    clusterClock
      .rows()
      .map(({ node, offsetMs }) => ({ labels: { peer: String(node) }, value: offsetMs / 1000 })),
  );
  registry.gauge(
    'clock_majority_offset_seconds',
    "How far the time that a majority of the machines agree on is ahead of this node's wall clock",
    () => (clusterClock.isAgreed ? [{ labels: {}, value: clusterClock.aheadOfOwnMs / 1000 }] : []),
  );
  registry.gauge(
    'clock_majority_lost',
    "1 if no majority of the machines' clocks agrees, so that the shards' time advances by elapsed time",
    () => [{ labels: {}, value: clockWatch.lacksAgreement ? 1 : 0 }],
  );
  return {
    quiesces: registry.counter('raft_quiesces_total', 'Times that a replica on this node quiesced'),
    messagesSent: registry.counter(
      'raft_messages_sent_total',
      'Raft messages and node heartbeats sent by this node',
    ),
    fencedReplicas: registry.counter('fenced_total', FENCED_HELP, { kind: 'removed_replica' }),
    dropped: (reason) =>
      registry.counter('raft_messages_dropped_total', 'Raft messages dropped by this node', { reason }),
  };
}
