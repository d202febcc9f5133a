/** The gauges for the memory of a node's key tables. */
import type { MetricsRegistry } from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import { SHARED_ARENAS } from '../../shard/store/index.js';

export function registerMemoryGauges(metrics: MetricsRegistry, host: Host, limitBytes: () => number): void {
  metrics.gaugeValue(
    'cache_memory_limit_bytes',
    "Memory limit for this node's key tables (0 means no limit). A server's processes divide its limit in proportion to their shards' budgets",
    limitBytes,
  );
  metrics.gaugeValue(
    'cache_overhead_bytes',
    'Key table memory on this node other than keys and values: index, headers, garbage and access statistics',
    () => {
      let sum = 0;
      for (const { kv } of host.shards()) sum += kv.memoryBytes - kv.bytes;
      return sum;
    },
  );
  metrics.gaugeValue(
    'cache_pinned_bytes',
    'Overwritten or deleted data on this node that is kept in memory until the checkpoint in progress has read it',
    () => {
      let sum = 0;
      for (const { kv } of host.shards()) sum += kv.pinnedBytes;
      return sum;
    },
  );
  metrics.gaugeValue(
    'cache_allocated_bytes',
    "Memory that this node's key tables have allocated (allocator_allocated in INFO)",
    () => SHARED_ARENAS.figures.allocatedBytes,
  );
  metrics.gaugeValue(
    'cache_fragmentation_bytes',
    "Memory that this node's key tables have freed, but that isn't reused or returned to the operating system yet",
    () => {
      const { residentBytes, allocatedBytes } = SHARED_ARENAS.figures;
      return residentBytes - allocatedBytes;
    },
  );
  metrics.gauge('cache_budget_bytes', 'Memory budget of each shard on this node (0 means no limit)', () =>
    [...host.shards()].map(({ group, kv }) => ({
      labels: { shard: String(group) },
      value: kv.budget.bytesMax,
    })),
  );
}
