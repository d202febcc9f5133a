/** Opens the cold tier that all shards of a node share (docs/decisions/0059-cold-tier.md). */
import type { Fatal } from '../../base/index.js';
import type { ColdTierDeps } from '../../kv/index.js';
import { BufferedColdStore } from '../../storage/index.js';
import type { NodePorts } from '../api.js';

export interface NodeColdTier extends ColdTierDeps {
  readonly store: BufferedColdStore;
}

/** Deletes what an earlier process left. So the caller must hold the lock of the data folder. */
export function openColdTier(ports: NodePorts, dataFolder: string, fatal: Fatal): NodeColdTier {
  const { crc32, timers, metrics } = ports;
  const disk = ports.openColdDisk(`${dataFolder}/cold`);
  return {
    store: new BufferedColdStore({ disk, crc32, timers, metrics, fatal }),
    counters: {
      hits: metrics.counter('cold_hits_total', 'Reads on this node that found their key in the cold tier'),
      demoted: metrics.counter('cold_demoted_total', 'Items that went from memory to disk on this node'),
      promoted: metrics.counter(
        'cold_promoted_total',
        'Items that came back from disk into memory on this node',
      ),
    },
  };
}
