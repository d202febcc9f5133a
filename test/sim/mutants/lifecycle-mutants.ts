/** Mutants that each break one rule about removed replicas, which a late message or a restart must not bring back. */
import type { ArenaOptions, Mutant } from './mutant.js';

const LIFECYCLE: ArenaOptions = { kind: 'lifecycle' };

export const LIFECYCLE_MUTANTS: readonly Mutant[] = [
  {
    name: 'no-tombstone',
    rule: 'a removed replica leaves a tombstone, which outlives the process',
    arena: LIFECYCLE,
    file: 'src/replication/storage/log/log-store.ts',
    find: '    this.records.tombstone(group, replica);\n    this.writer.put();\n',
    replace: '',
  },
  {
    name: 'tombstone-ignored',
    rule: 'a late message does not recreate a removed replica, which would vote and acknowledge with an empty disk',
    arena: LIFECYCLE,
    file: 'src/cluster/replicas/lifecycle.ts',
    find: 'if (to <= store.tombstoneOf(group)) {',
    replace: 'if (to < 0) {',
    without: [
      {
        file: 'src/replication/storage/log/log-store.ts',
        find: '      replica > tombstone,\n',
        replace: '      replica > 0,\n',
      },
    ],
  },
  {
    name: 'removal-without-confirmation',
    rule: 'a replica is deleted only when the meta group confirms that it is not a member',
    arena: LIFECYCLE,
    file: 'src/cluster/replicas/lifecycle.ts',
    find: 'if (known !== null && confirmsRemoval(known, removal))',
    replace: 'if (known !== null)',
  },
];
