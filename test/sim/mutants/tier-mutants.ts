/** Rules of the cold tier, each broken in one place. */
import type { ArenaOptions, Mutant } from './mutant.js';

const TIER: ArenaOptions = {
  kind: 'node',
  faults: ['long_crash', 'partition', 'crash'],
  swarm: { nodes: 3, hasTier: true, memory: null, checkpointEntries: 16, checkpointBytes: 4096 },
};

export const TIER_MUTANTS: readonly Mutant[] = [
  {
    name: 'cold-copy-stays',
    rule: 'a key is in at most one tier',
    arena: TIER,
    file: 'src/kv/cold/tiered-table.ts',
    find: '    this.cold.remove(item);\n    this.hot.put(item);',
    replace: '    this.hot.put(item);',
  },
  {
    name: 'cold-keys-not-scanned',
    rule: 'a scan returns cold keys, too',
    arena: TIER,
    file: 'src/kv/cold/tiered-table.ts',
    find: '    visitColdBefore(END_OF_HASHES, 0);\n',
    replace: '',
  },
  {
    name: 'cold-read-overtakes-write',
    rule: 'a record is read from memory until the disk has it',
    arena: TIER,
    file: 'src/storage/cold/buffered-cold-store.ts',
    find: '    if (stored === undefined) stored = space.writing?.get(id);\n',
    replace: '',
    without: [
      {
        file: 'src/kv/cold/cold-records.ts',
        find: 'reader.reset(bytes).u16() !== stamp',
        replace: 'reader.reset(bytes).u16() === 0',
      },
    ],
  },
  {
    name: 'cold-view-sees-changes',
    rule: 'a snapshot has the cold items as they were at its index',
    arena: TIER,
    file: 'src/kv/cold/cold-items.ts',
    find: '    for (const view of this.views) view.beforeChange(hash, before);\n',
    replace: '',
  },
  {
    name: 'demotion-drops',
    rule: 'a key that goes to disk is not lost',
    arena: { ...TIER, swarm: { nodes: 3, shards: 2, hasTier: true, memory: { bytesMax: 0, itemsMax: 6 } } },
    file: 'src/kv/commands/internal-commands.ts',
    find: 'freesMemory ? state.rules.mayDemote(found) :',
    replace: 'freesMemory ? false :',
  },
];
