/** Mutants that each break one slot migration rule (docs/design/moving-keys.md#slot-migrations). */
import { SLOT_MIGRATION_RUNS } from '../slot-migrations/runs.js';
import type { ArenaOptions, Edit, Mutant } from './mutant.js';

/** Many slot migrations, each with many batches, under almost constant client load. */
const BUSY = {
  kind: 'node',
  faults: SLOT_MIGRATION_RUNS.calm.faults,
  swarm: {
    ...SLOT_MIGRATION_RUNS.calm.swarm,
    nodes: 3,
    network: 'usual',
    thinkMsMax: 15,
    copySpeed: '200kb',
  },
} satisfies ArenaOptions;

/** Slow copies, with few clients other than the one that checks whole databases. */
const SLOW: ArenaOptions = {
  ...BUSY,
  swarm: {
    ...BUSY.swarm,
    clients: { resp: 1, sdk: 0, scanners: 0 },
    transactionClients: 0,
    hasCollections: false,
    thinkMsMax: 120,
    copySpeed: '8kb',
  },
};

const COMMANDS = 'src/shard/kv/requests/slot-migration-commands.ts';
const STATE = 'src/shard/kv/state/shard-state.ts';

/** Removes the coordinator's comparison, which would detect an incorrect copy and start another attempt. */
const COMPARISON: Edit = {
  file: 'src/cluster/coordinator/slot-migrations/attempt.ts',
  find: 'if (received.equals(sent)) return',
  replace: 'if (received !== sent) return',
};

export const SLOT_MIGRATION_MUTANTS: readonly Mutant[] = [
  {
    name: 'no-seal',
    rule: 'a sealed source rejects commands on the keys that it migrates',
    arena: BUSY,
    file: STATE,
    find: 'return !this.slotMigration.isSealed || !this.isSealedKey(database, bytes, start, end);',
    replace: 'return true;',
  },
  {
    name: 'old-attempt-commits',
    rule: 'only the current attempt of a slot migration can commit',
    arena: BUSY,
    file: 'src/cluster/meta/slot-migrations.ts',
    find: 'plan.slotMigration.epoch === epoch ?',
    replace: 'plan.slotMigration.epoch >= epoch ?',
  },
  {
    name: 'change-behind-cursor-lost',
    rule: 'a key that changes after it was copied is sent again',
    arena: BUSY,
    file: 'src/shard/kv/state/key-sender.ts',
    find: '    this.queue.push(database, hash, shard.lastVersion, keyBytes, keyStart, keyEnd);\n',
    replace: '',
    without: [COMPARISON],
  },
  {
    name: 'version-not-raised',
    rule: "the target continues above the source's versions",
    arena: BUSY,
    file: COMMANDS,
    find: 'slotMigration.versionFloor = lastVersion;',
    replace: 'slotMigration.versionFloor = 0;',
    without: [
      {
        file: 'src/shard/kv/state/snapshot.ts',
        find: '(item.version > state.lastVersion && !state.slotMigration.mayHaveOrphans)',
        replace: 'false',
      },
    ],
  },
  {
    name: 'orphans-are-listed',
    rule: 'SCAN and KEYS hide orphaned keys',
    arena: SLOW,
    file: 'src/shard/kv/commands/keyspace.ts',
    find: '!isWanted || state.isOrphaned(database, found) ||',
    replace: '!isWanted ||',
  },
  {
    name: 'orphans-are-counted',
    rule: 'DBSIZE excludes orphaned keys',
    arena: SLOW,
    file: 'src/shard/kv/commands/keyspace.ts',
    find: ' - c.state.slotMigration.orphans.keysIn(c.state.database)',
    replace: '',
  },
  {
    name: 'lower-epoch-unseals',
    rule: 'a shard ignores an ownership change from a lower epoch',
    arena: BUSY,
    file: COMMANDS,
    find: 'if (ownership.epoch > state.ownership.epoch)',
    replace: 'if (ownership.epoch !== state.ownership.epoch)',
    without: [{ file: STATE, find: 'assert(ownership.epoch > former.epoch,', replace: 'assert(true,' }],
  },
  {
    name: 'batch-applied-twice',
    rule: 'the target applies each batch once',
    arena: SLOW,
    file: COMMANDS,
    find: 'const isNext = number === slotMigration.receivedCount &&',
    replace: 'const isNext = number <= slotMigration.receivedCount &&',
    without: [
      COMPARISON,
      {
        file: COMMANDS,
        find: 'slotMigration.receivedCount++;',
        replace: 'slotMigration.receivedCount = Math.max(slotMigration.receivedCount, number + 1);',
      },
    ],
  },
  {
    name: 'flush-leaves-copy',
    rule: 'flushing keys that were already copied aborts the attempt',
    arena: SLOW,
    file: 'src/shard/kv/state/key-sender.ts',
    find: '    if (this.isInvolved[database] === true) this.close();\n',
    replace: '',
    without: [COMPARISON],
  },
  {
    name: 'kept-keys-listed-once',
    rule: 'kept keys are checked for deletions after the scan',
    arena: { kind: 'placement' },
    file: 'src/cluster/coordinator/slot-migrations/attempt.ts',
    find: 'for (const target of this.targets) target.listCursor = 0;',
    replace: '',
    without: [COMPARISON],
  },
  {
    name: 'offer-matches-by-name',
    rule: 'a kept key matches an offer only with the same version and digest',
    arena: { kind: 'placement' },
    file: 'src/shard/kv/state/kept-copy.ts',
    find: 'item.version === r.u64()\n    ) {',
    replace: 'true\n    ) { return;',
    without: [COMPARISON],
  },
];
