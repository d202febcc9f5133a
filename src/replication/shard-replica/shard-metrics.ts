/** The gauges that are read from a node's shards on each scrape. */
import type { GroupId, MetricsRegistry } from '../../foundation/base/index.js';
import type { Kv } from '../../shard/kv/index.js';
import type { ShardReplica } from './shard-replica.js';

export function registerShardMetrics(
  registry: MetricsRegistry,
  replicas: ReadonlyMap<GroupId, ShardReplica>,
): void {
  const perShard = (name: string, help: string, value: (kv: Kv) => number): void => {
    registry.gauge(name, help, () =>
      [...replicas.values()].map(({ group, kv }) => ({ labels: { shard: String(group) }, value: value(kv) })),
    );
  };
  perShard(
    'cache_items',
    'Keys in the shard on this node, including expired keys that have not been removed yet',
    (kv) => kv.figures().items,
  );
  perShard(
    'cache_bytes',
    "Size of the shard's in-memory keys and values on this node",
    (kv) => kv.figures().bytes,
  );
  perShard(
    'cache_compression_saved_bytes',
    "How much larger the shard's in-memory values on this node would be without compression",
    (kv) => kv.figures().savedBytes,
  );
  perShard(
    'cold_items',
    "Keys in the shard that are on disk in this node's cold tier",
    (kv) => kv.figures().coldItems,
  );
  perShard(
    'cold_bytes',
    "Size of the shard's keys and values in this node's cold tier",
    (kv) => kv.figures().coldBytes,
  );
  perShard(
    'session_resumable_replies',
    'Replies that the shard stores for resumable connections',
    (kv) => kv.figures().connectionReplies,
  );
  perShard(
    'feed_window_bytes',
    "Memory used by the shard's change feed on this node",
    (kv) => kv.feed.memoryBytes,
  );
  perShard('feed_window_events', 'Change feed events retained on this node', (kv) => kv.feed.eventCount);
  perShard(
    'feed_oldest_index',
    'Oldest log index from which the change feed can be read on this node',
    (kv) => kv.feed.oldest.index,
  );
  registry.gaugeValue('feed_subscribers', 'Change feed readers on this node', () => {
    let count = 0;
    for (const replica of replicas.values()) count += replica.feed.readerCount;
    return count;
  });
  const duplicatesReported = new WeakMap<Kv, number>();
  perShard('sessions', 'Client sessions that the shard is tracking on this node', (kv) => {
    const { sessions, sessionDuplicates } = kv.figures();
    duplicates.inc(sessionDuplicates - (duplicatesReported.get(kv) ?? 0));
    duplicatesReported.set(kv, sessionDuplicates);
    return sessions;
  });
  // Registered after the gauge, because reading the gauge updates this counter.
  const duplicates = registry.counter(
    'session_duplicates_total',
    'Retried writes that this node recognized as duplicates in their session and did not apply again',
  );
}
