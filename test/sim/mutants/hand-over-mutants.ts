/** Mutants that each break one hand-over rule (docs/decisions/0110-hand-over.md). */
import { HAND_OVER_RUNS } from '../hand-overs/runs.js';
import type { ArenaOptions, Edit, Mutant } from './mutant.js';

/** Many hand-overs, each with many batches, under almost constant client load. */
const BUSY = {
  kind: 'node',
  faults: HAND_OVER_RUNS.calm.faults,
  swarm: { ...HAND_OVER_RUNS.calm.swarm, nodes: 3, network: 'usual', thinkMsMax: 15, copySpeed: '200kb' },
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

const COMMANDS = 'src/kv/requests/hand-over-commands.ts';
const STATE = 'src/kv/state/shard-state.ts';

/** Removes the coordinator's comparison, which would detect an incorrect copy and start another attempt. */
const COMPARISON: Edit = {
  file: 'src/coordinator/hand-overs/attempt.ts',
  find: 'if (received.equals(sent)) return',
  replace: 'if (received !== sent) return',
};

export const HAND_OVER_MUTANTS: readonly Mutant[] = [
  {
    name: 'no-seal',
    rule: 'a sealed source rejects commands on the keys that it hands over',
    arena: BUSY,
    file: STATE,
    find: 'return !this.handOver.isSealed || !this.isSealedKey(database, bytes, start, end);',
    replace: 'return true;',
  },
  {
    name: 'old-attempt-commits',
    rule: 'only the current attempt of a hand-over can commit',
    arena: BUSY,
    file: 'src/meta/hand-overs.ts',
    find: 'plan.handOver.epoch === epoch ?',
    replace: 'plan.handOver.epoch >= epoch ?',
  },
  {
    name: 'change-behind-cursor-lost',
    rule: 'a key that changes after it was copied is sent again',
    arena: BUSY,
    file: 'src/kv/state/key-sender.ts',
    find: '    this.queue.push(database, hash, shard.lastVersion, keyBytes, keyStart, keyEnd);\n',
    replace: '',
    without: [COMPARISON],
  },
  {
    name: 'version-not-raised',
    rule: "the target continues above the source's versions",
    arena: BUSY,
    file: COMMANDS,
    find: 'handOver.versionFloor = lastVersion;',
    replace: 'handOver.versionFloor = 0;',
    without: [
      {
        file: 'src/kv/state/snapshot.ts',
        find: '(item.version > state.lastVersion && !state.handOver.mayHaveStrays)',
        replace: 'false',
      },
    ],
  },
  {
    name: 'strays-are-listed',
    rule: 'SCAN and KEYS hide stray keys',
    arena: SLOW,
    file: 'src/kv/commands/keyspace.ts',
    find: 'isWanted && !state.isStray(database, found) &&',
    replace: 'isWanted &&',
  },
  {
    name: 'strays-are-counted',
    rule: 'DBSIZE excludes stray keys',
    arena: SLOW,
    file: 'src/kv/commands/keyspace.ts',
    find: ' - c.state.handOver.strays.keysIn(c.state.database)',
    replace: '',
  },
  {
    name: 'lower-epoch-unseals',
    rule: 'a shard ignores an ownership change from a lower epoch',
    arena: BUSY,
    file: COMMANDS,
    find: 'if (ownership.epoch > state.ownership.epoch)',
    replace: 'if (ownership.epoch !== state.ownership.epoch)',
  },
  {
    name: 'batch-applied-twice',
    rule: 'the target applies each batch once',
    arena: SLOW,
    file: COMMANDS,
    find: 'const isNext = number === handOver.receivedCount &&',
    replace: 'const isNext = number <= handOver.receivedCount &&',
    without: [
      COMPARISON,
      {
        file: COMMANDS,
        find: 'handOver.receivedCount++;',
        replace: 'handOver.receivedCount = Math.max(handOver.receivedCount, number + 1);',
      },
    ],
  },
  {
    name: 'flush-leaves-copy',
    rule: 'flushing keys that were already copied aborts the attempt',
    arena: SLOW,
    file: 'src/kv/state/key-sender.ts',
    find: '    if (this.isInvolved[database] === true) this.close();\n',
    replace: '',
    without: [COMPARISON],
  },
];
