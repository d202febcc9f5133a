/** Full memory: writes are refused, or keys evicted. The eviction policy decides which of the two. */
import type { NodeId } from '../../base/index.js';
import type { MetricsPage } from '../metrics-page.js';
import { count } from '../text.js';
import type { Facts } from './facts.js';
import { notice, wrong, type Finding } from './finding.js';

/** Settings of the cluster that lower the limits of the nodes; the value `node` means that they don't. */
const LIMITS = ['memory.max', 'memory.maxItems'] as const;

export function judgeMemory(id: NodeId, metrics: MetricsPage, settings: Facts['settings']): Finding[] {
  const full = metrics.sum('shards_out_of_memory');
  const evicted = metrics.sum('cache_evicted_total');
  const resets = LIMITS.filter((name) => (settings.get(name) ?? 'node') !== 'node').map(
    (name) => `quorate config reset ${name}`,
  );
  const more =
    resets.length > 0
      ? 'let the nodes give their tables more memory'
      : 'start the nodes with a higher --memory-max, or more nodes with --join';
  const found: Finding[] = [];
  if (full > 0) {
    const what = `node ${id} refuses writes: memory is full for ${count(full, 'shard')} that it leads`;
    if (resets.length > 0) found.push(wrong('memory_full', what, more, ...resets));
    else {
      const next = `${more}. Only if keys may be evicted`;
      found.push(wrong('memory_full', what, next, 'quorate config set eviction.policy lru'));
    }
  }
  if (evicted > 0) {
    const what = `node ${id}: ${count(evicted, 'key')} went before their time since its start, to make room`;
    const next = `if every key has to stay, ${more}. To refuse writes instead`;
    found.push(notice('keys_evicted', what, next, 'quorate config set eviction.policy none'));
  }
  return found;
}
