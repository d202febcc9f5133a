/** Mutants that each break one rule for requests that pause or exceed their budget. */
import type { FaultKind } from '../faults/fault-plan.js';
import type { ArenaOptions, Edit, Mutant } from './mutant.js';

function hostile(...faults: FaultKind[]): ArenaOptions {
  const clients = { resp: 1, sdk: 1, scanners: 0 };
  return {
    kind: 'node',
    faults,
    swarm: { nodes: 3, shards: 2, clients, network: 'usual', memory: null, hasHostileClients: true },
  };
}

const BETWEEN_ENTRIES_ASSERTION: Edit = {
  file: 'src/shard/kv/kv.ts',
  find: "assert(this.entry === null, 'the shard is read while an entry is partly applied');",
  replace: '',
};

export const WORK_MUTANTS: readonly Mutant[] = [
  {
    name: 'reads-while-paused',
    rule: 'no read sees a partly applied request',
    arena: hostile('transfer'),
    file: 'src/replication/group/entry-applier.ts',
    find: '    if (this.entry !== null) return !replica.isInstalling;\n',
    replace: `    if (this.entry !== null) {
      if (!replica.isInstalling) reads.run(untilMonoMs);
      return !replica.isInstalling;
    }
`,
    without: [
      BETWEEN_ENTRIES_ASSERTION,
      {
        // The read finishes at once and leaves the paused request's budget alone, so only clients can notice.
        file: 'src/shard/kv/kv.ts',
        find: '    return this.endReadSlice(reads.start(bytes, start, end, null, out), appliedMs);\n',
        replace: `    const work = { ...state.work };
    let isDone = reads.start(bytes, start, end, null, out);
    for (; !isDone; isDone = reads.resume()) reads.sliceSteps = SLICE_STEPS;
    Object.assign(state.work, work);
    return this.endReadSlice(true, appliedMs);
`,
      },
      {
        file: 'src/shard/kv/requests/request-runner.ts',
        find: '    while (!state.commit()) yield;\n',
        replace: '    while (this.context.local === null && !state.commit()) yield;\n',
      },
      {
        file: 'src/shard/kv/requests/request-runner.ts',
        find: 'if (state.canRollBack) ',
        replace: 'if (this.context.local === null && state.canRollBack) ',
      },
    ],
  },
  {
    name: 'checkpoint-while-paused',
    rule: 'checkpoints are taken only between entries',
    arena: hostile('crash', 'long_crash'),
    file: 'src/replication/group/entry-applier.ts',
    find: '    if (replica.machine.isPaused) return;\n',
    replace: '    if (replica.machine.isPaused) return checkpoints.start();\n',
    without: [
      BETWEEN_ENTRIES_ASSERTION,
      {
        file: 'src/replication/group/snapshots/replica-checkpoints.ts',
        find: 'this.replica.betweenEntries(() => this.write(finished));',
        replace: 'this.write(finished);',
      },
    ],
  },
  {
    name: 'local-clock-offset-in-apply',
    rule: "a write gets the wall clock from its entry, not from the replica's own clock",
    arena: hostile('clocks_step', 'clock'),
    file: 'src/shard/kv/kv.ts',
    find: 'this.writes.context.entry.aheadOfWallMs = aheadOfWallMs;',
    replace: 'this.writes.context.entry.aheadOfWallMs = this.aheadOfWallMs;',
  },
  {
    name: 'cold-compile-is-charged',
    rule: "a request's cost doesn't depend on the replica's caches",
    arena: hostile('crash'),
    file: 'src/shard/kv/scripts/script-runner.ts',
    find: 'budget.shortenSlice(COMPILE_STEPS_PER_BYTE',
    replace: 'budget.spend(COMPILE_STEPS_PER_BYTE',
  },
  {
    name: 'no-rollback',
    rule: 'a request that exceeds its budget changes nothing',
    arena: hostile('transfer'),
    file: 'src/shard/kv/requests/request-runner.ts',
    find: 'if (state.canRollBack) ',
    replace: 'if (false) ',
  },
  {
    name: 'edit-not-undone',
    rule: 'a rollback restores the bytes that were overwritten in place',
    arena: hostile('transfer'),
    file: 'src/shard/kv/state/undo-journal.ts',
    find: 'item.valueBytes, item.valueStart, item.valueEnd, length);',
    replace: 'item.valueBytes, 0, 0, length);',
  },
  {
    name: 'flush-not-undone',
    rule: 'a rollback restores a database that was flushed',
    arena: hostile('transfer'),
    file: 'src/shard/kv/state/shard-state.ts',
    find: 'else undoSteps.push(databases.detach(database));',
    replace: 'else databases.detach(database);',
  },
];
