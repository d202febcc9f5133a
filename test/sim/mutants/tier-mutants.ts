/** Mutants that each break one cold tier rule. */
import type { ArenaOptions, Mutant } from './mutant.js';

const TIER: Extract<ArenaOptions, { kind: 'node' }> = {
  kind: 'node',
  faults: ['long_crash', 'partition', 'crash'],
  swarm: {
    nodes: 3,
    shards: 2,
    thinkMsMax: 120,
    network: 'usual',
    faultsPerSecond: 1,
    hasTier: true,
    memory: null,
  },
};

export const TIER_MUTANTS: readonly Mutant[] = [
  {
    name: 'cold-copy-stays',
    rule: 'a key is in at most one tier',
    arena: TIER,
    file: 'src/shard/store/cold/tiered-table.ts',
    find: '    this.cold.remove(item);\n    this.hot.put(item);',
    replace: '    this.hot.put(item);',
  },
  {
    name: 'cold-keys-not-scanned',
    rule: 'a scan returns cold keys, too',
    arena: TIER,
    file: 'src/shard/store/cold/tiered-table.ts',
    find: 'cold.from(fromHash);',
    replace: 'cold.from(END_OF_HASHES);',
  },
  {
    name: 'cold-read-overtakes-write',
    rule: 'a record is read from memory until the disk has it',
    arena: TIER,
    file: 'src/replication/storage/buffered-cold-store.ts',
    find: '    if (stored === undefined) stored = space.writing?.get(id);\n',
    // A missing record would make the node exit before a checker sees a stale record.
    replace: '    if (stored === undefined) stored = this.read(space, id) ?? space.writing?.get(id);\n',
    without: [
      {
        file: 'src/shard/store/cold/cold-records.ts',
        find: 'reader.reset(bytes).u16() !== stamp',
        replace: 'reader.reset(bytes).u16() === 0',
      },
    ],
  },
  {
    name: 'demotion-drops',
    rule: 'a key that goes to disk is not lost',
    arena: { ...TIER, swarm: { ...TIER.swarm, memory: { bytesMax: 0, itemsMax: 6 } } },
    file: 'src/shard/kv/requests/internal-commands.ts',
    find: 'freesMemory ? state.rules.mayDemote(found) :',
    replace: 'freesMemory ? false :',
  },
];
