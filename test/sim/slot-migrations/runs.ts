/** Kinds of random run with continuous slot migrations. Run them with `npm run sim -- --slot-migrations NAME`. */
import type { FaultKind } from '../faults/fault-plan.js';
import type { Swarm } from '../random-runs/swarm.js';

interface SlotMigrationRun {
  readonly faults: readonly FaultKind[];
  readonly swarm: Partial<Swarm>;
}

const BUSY = {
  faultsPerSecond: 5,
  clients: { resp: 1, sdk: 1, scanners: 1 },
  thinkMsMax: 60,
  transactionClients: 1,
  hasCollections: true,
  memory: null,
} as const;
const AIMED: readonly FaultKind[] = ['slot_migration', 'slot_migration', 'strike_slot_migration'];

export const SLOT_MIGRATION_RUNS = {
  /** There are no other faults, so many slot migrations complete. */
  calm: { faults: ['slot_migration'], swarm: { ...BUSY, faultsPerSecond: 10 } },
  /** A few keys are copied slowly, so clients encounter orphaned keys, and flush keys that were already copied. */
  slow: {
    faults: AIMED,
    swarm: { ...BUSY, hasCollections: false, thinkMsMax: 120, copySpeed: '8kb' },
  },
  aimed: { faults: AIMED, swarm: BUSY },
  /** Replicas also move, receive snapshots, and pause in the middle of entries. */
  moving: {
    faults: [...AIMED, ...AIMED, 'administer', 'transfer', 'long_crash', 'bad_network'],
    swarm: { ...BUSY, nodes: 4, hasHostileClients: true, hasRules: true },
  },
  /** Most keys are on disk, and leaders' clocks differ. */
  cold: {
    faults: [...AIMED, ...AIMED, 'clock', 'transfer', 'cut_client'],
    swarm: { ...BUSY, hasTier: true },
  },
} as const satisfies Record<string, SlotMigrationRun>;
