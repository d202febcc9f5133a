/** Kinds of random run with many cross-shard transactions. Run them with `npm run sim -- --transactions NAME`. */
import type { FaultKind } from '../faults/fault-plan.js';
import type { Swarm } from '../random-runs/swarm.js';

interface TransactionRun {
  /** Null selects from all fault kinds. */
  readonly faults: readonly FaultKind[] | null;
  readonly swarm: Partial<Swarm>;
}

const BUSY = {
  hasCrossShardClients: true,
  clients: { resp: 1, sdk: 2, scanners: 0 },
  transactionClients: 0,
  hasCollections: false,
  thinkMsMax: 60,
  memory: null,
} as const;

export const TRANSACTION_RUNS = {
  any: { faults: null, swarm: { hasCrossShardClients: true } },
  /** Coordinators and leaders die, stall and are cut off. */
  crashes: {
    faults: ['crash', 'crash', 'pause', 'isolate_leader', 'one_way', 'transfer', 'bad_network'],
    swarm: { ...BUSY, nodes: 3, faultsPerSecond: 2.5 },
  },
  /** Shards split and merge all the time. */
  moving: {
    faults: [
      'slot_migration',
      'slot_migration',
      'slot_migration',
      'slot_migration',
      'strike_slot_migration',
      'transfer',
    ],
    swarm: { ...BUSY, faultsPerSecond: 5 },
  },
  /** Many clients of one node share batches, while nodes fail and keys move. */
  batches: {
    faults: ['crash', 'pause', 'one_way', 'transfer', 'slot_migration', 'slot_migration'],
    swarm: {
      ...BUSY,
      nodes: 3,
      shards: 4,
      clients: { resp: 1, sdk: 0, scanners: 0 },
      faultsPerSecond: 1.5,
      hasCrossShardCrowd: true,
    },
  },
  /** Parts pause, exceed their budgets, and use keys that are on disk or under rules. */
  hostile: {
    faults: ['crash', 'long_crash', 'transfer', 'slot_migration'],
    swarm: { ...BUSY, faultsPerSecond: 1, hasHostileClients: true, hasRules: true, hasTier: true },
  },
  /** Locked keys are candidates for eviction. */
  full: {
    faults: ['crash', 'pause', 'transfer', 'clock'],
    swarm: { ...BUSY, shards: 3, thinkMsMax: 40, faultsPerSecond: 1, memory: { bytesMax: 0, itemsMax: 9 } },
  },
} as const satisfies Record<string, TransactionRun>;
