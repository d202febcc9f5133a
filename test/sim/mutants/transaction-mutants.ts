/**
 * Mutants that each break one rule of cross-shard transactions (docs/design/transactions.md#across-shards) or
 * of a backup's cut (docs/design/copies.md#the-cut).
 */
import { TRANSACTION_RUNS } from '../transactions/runs.js';
import type { TRANSACTION_SCENARIOS } from '../transactions/scenarios.js';
import type { ArenaOptions, Edit, Mutant } from './mutant.js';

/** Many conflicts, and hardly any other clients. */
const BUSY = {
  kind: 'node',
  faults: ['transfer'],
  swarm: {
    ...TRANSACTION_RUNS.crashes.swarm,
    shards: 4,
    clients: { resp: 1, sdk: 0, scanners: 0 },
    network: 'uneven',
    thinkMsMax: 40,
    faultsPerSecond: 0.5,
  },
} satisfies ArenaOptions;
const CRASHES: ArenaOptions = {
  ...BUSY,
  faults: ['crash', 'one_way', 'pause'],
  swarm: { ...BUSY.swarm, faultsPerSecond: 2 },
};

function scenario(name: keyof typeof TRANSACTION_SCENARIOS): ArenaOptions {
  return { kind: 'transaction', scenario: name };
}

const LOCK_TABLE = 'src/shard/kv/lock-table.ts';
const PARTS = 'src/shard/kv/transactions/parts.ts';
const FOOTPRINT = 'src/shard/kv/transactions/footprint.ts';
const COORDINATOR = 'src/server/gateway/transactions/coordinator.ts';
const RUNNER = 'src/server/gateway/transactions/transaction-runner.ts';
const RESOLVER = 'src/server/gateway/transactions/resolver.ts';
const SLOT_MIGRATION_COMMANDS = 'src/shard/kv/requests/slot-migration-commands.ts';
const CUT_TAKER = 'src/server/admin/backup/cut-taker.ts';
const WRITE_PAUSES = 'src/server/admin/backup/write-pauses.ts';
const BLOCKS = { file: LOCK_TABLE, find: 'return holders >= (isRead ? WRITER : 1);' };

/**
 * No outcome may depend on when a leader resolves a lock. Resolving immediately makes the race with the coordinator
 * common.
 */
const EAGER_RESOLVE: Edit = {
  file: RESOLVER,
  find: 'RESOLVE_AFTER_MS = 1500;',
  replace: 'RESOLVE_AFTER_MS = 0;',
};

export const TRANSACTION_MUTANTS: readonly Mutant[] = [
  {
    name: 'reads-ignore-locks',
    rule: 'a read waits for a write lock',
    arena: BUSY,
    ...BLOCKS,
    replace: 'return !isRead && holders >= 1;',
  },
  {
    name: 'writes-ignore-locks',
    rule: 'a write waits for a lock',
    arena: BUSY,
    ...BLOCKS,
    replace: 'return isRead && holders >= WRITER;',
  },
  {
    name: 'no-shared-locks',
    rule: 'a locking read blocks writers',
    arena: BUSY,
    ...BLOCKS,
    replace: 'return holders >= WRITER;',
  },
  {
    name: 'apply-ignores-locks',
    rule: "apply checks locks, for the keys that a script doesn't declare",
    arena: BUSY,
    file: 'src/shard/kv/commands/command-context.ts',
    find: 'else if (state.transactions.hasLocks) this.checkLock(bytes, start, end);',
    replace: '',
  },
  {
    name: 'connection-queue-overtakes',
    rule: 'a command that waits for a lock delays later commands on its connection',
    arena: scenario('othersPass'),
    file: 'src/replication/shard-replica/locks/lock-queue.ts',
    find: 'if (queueId !== NO_QUEUE) backlogs.set(queueId, 1);',
    replace: '',
  },
  {
    name: 'no-validation',
    rule: 'a read without locks checks that its keys have not changed',
    arena: BUSY,
    file: PARTS,
    find: 'hasExpired || hasChanged ? 0 : 1',
    replace: 'hasExpired ? 0 : 1',
  },
  {
    name: 'no-floor',
    rule: 'the primary shard rejects a decide after it has responded to a resolve',
    arena: BUSY,
    file: PARTS,
    find: 'if (!isCommitted) transactions.raiseFloor(id.sequence);',
    replace: '',
    without: [EAGER_RESOLVE],
  },
  {
    name: 'resolve-misses-commit',
    rule: 'resolve finds the commit',
    arena: BUSY,
    file: PARTS,
    find: 'putInt(out, isCommitted ? 1 : 0);',
    replace: 'putInt(out, 0);',
    without: [EAGER_RESOLVE],
  },
  {
    name: 'abort-applies',
    rule: 'an aborted part has no effect',
    arena: BUSY,
    file: PARTS,
    find: 'if (prepared !== undefined && isCommitted)',
    replace: 'if (prepared !== undefined)',
  },
  {
    name: 'time-releases-lock',
    rule: 'time alone never releases a lock',
    arena: scenario('primaryLosesMajority'),
    file: RESOLVER,
    find: 'if (this.isRetired(primary, mapVersion)) finish(false);',
    replace:
      'if (this.isRetired(primary, mapVersion) || this.deps.now() > watched.sinceMs + 30_000) finish(false);',
  },
  {
    name: 'aborted-waiter-locks',
    rule: "a waiting `prepare` takes no lock after its transaction's `finish`",
    arena: scenario('waiterOutlastsItsBatch'),
    file: 'src/replication/shard-replica/locks/lock-queue.ts',
    find: 'queued.isPrepare && isFinishOf(',
    replace: 'false && isFinishOf(',
  },
  {
    name: 'nobody-resolves',
    rule: 'a participant resolves the locks of a dead coordinator',
    arena: scenario('coordinatorDies'),
    file: RESOLVER,
    find: 'if (watched !== null) this.resolve(watched, part);',
    replace: '',
  },
  {
    name: 'primary-never-finishes',
    rule: "the primary shard completes a dead coordinator's commit",
    arena: scenario('coordinatorDies'),
    file: RESOLVER,
    find: 'if (watched !== null) this.finishAll(watched, record);',
    replace: '',
  },
  {
    name: 'forget-early',
    rule: 'the primary shard forgets a commit only after all participants have finished',
    arena: scenario('primaryMerges'),
    file: RESOLVER,
    find: 'if (shards.length === 0) forget();',
    replace: 'if (shards.length >= 0) forget();',
  },
  {
    name: 'unknown-aborts',
    rule: "a coordinator doesn't abort while its decide may have been applied",
    arena: CRASHES,
    file: COORDINATOR,
    find: "      return { kind: 'unknown', result: reply };",
    // The coordinator's own assertion would otherwise stop the run before a checker could.
    replace:
      "      return this.abort(Object.assign(transaction, { phase: 'rejected' }), { kind: 'unknown', result: reply });",
  },
  {
    name: 'parallel-attempt-waits',
    rule: 'only an attempt that locks in ascending shard id order may wait',
    arena: scenario('oppositeOrders'),
    file: COORDINATOR,
    find: 'const prepareHead = waits ?',
    replace: 'const prepareHead = isFirst ?',
  },
  {
    name: 'batch-shares-error',
    rule: 'a request gets the error of an aborted attempt only if it ran alone',
    arena: scenario('failingMembers'),
    file: RUNNER,
    find: "outcome.kind === 'failed' && !isBatch && !this.mayRetry",
    replace: "outcome.kind === 'failed' && !this.mayRetry",
  },
  {
    name: 'batch-shares-keys',
    rule: "a script can't use a key that only another script of its batch declares",
    arena: scenario('failingMembers'),
    file: 'src/shard/kv/transactions/remote-keys.ts',
    find: 'keys.keys = yield* declaredKeysOf(c, script, all);',
    replace: '',
  },
  {
    name: 'batch-order-differs',
    rule: "all shards run a batch's requests in the same order",
    arena: { kind: 'node', ...TRANSACTION_RUNS.batches },
    file: COORDINATOR,
    find: 'else part.indexes.push(index);',
    replace: 'else if (shard % 2 === 0) part.indexes.unshift(index); else part.indexes.push(index);',
  },
  {
    name: 'finish-at-present-time',
    rule: 'a part is rerun with the timestamp of its prepare',
    arena: scenario('readOnly'),
    file: PARTS,
    find: 'yield* this.runAt(prepared, new CommittedKeys',
    replace: 'yield* this.runAt(this.firstRunMoment(null), new CommittedKeys',
  },
  {
    name: 'finish-rejected',
    rule: 'no limit rejects a committed part',
    arena: scenario('readOnly'),
    file: PARTS,
    find: 'state.readOnly.isOn && !c.part.ignoresLimits && ',
    replace: 'state.readOnly.isOn && ',
  },
  {
    name: 'locked-key-evicted',
    rule: 'expiry and eviction skip locked keys',
    arena: { kind: 'node', ...TRANSACTION_RUNS.full },
    file: 'src/shard/kv/state/shard-state.ts',
    find: 'if (this.transactions.isLocked(item.hash)) return false;',
    replace: '',
    without: [
      {
        file: 'src/shard/kv/requests/internal-commands.ts',
        find: '!state.transactions.isLocked(found.hash) &&',
        replace: '',
      },
    ],
  },
  {
    name: 'seal-ignores-locks',
    rule: 'a seal waits for all locks',
    arena: scenario('participantMerges'),
    file: SLOT_MIGRATION_COMMANDS,
    find: 'if (!slotMigration.isSealed && state.transactions.hasLocks) throw LOCK_CONFLICT;',
    replace: '',
    without: [
      { file: FOOTPRINT, find: 'this.isWholeShard = op === Op.seal;', replace: 'this.isWholeShard = false;' },
    ],
  },
  {
    name: 'retire-with-commits',
    rule: 'a merged primary shard is retired only without commit records',
    arena: scenario('primaryMerges'),
    file: SLOT_MIGRATION_COMMANDS,
    find: 'prepared.size + commits.size',
    replace: 'prepared.size',
  },
  {
    name: 'cut-not-compared',
    rule: 'a cut is valid only if no shard has advanced between its two rounds',
    arena: { kind: 'backup' },
    file: CUT_TAKER,
    find: 'if (now?.index !== position.index || now.term !== position.term)',
    replace: 'if (now === undefined)',
    // Shards rarely advance during the write pause, so these edits make each node start its pause 100 ms after the
    // previous node.
    without: [
      { file: CUT_TAKER, find: 'next(second, timeMs);', replace: 'next(first, timeMs);' },
      {
        file: WRITE_PAUSES,
        find: 'return this.begin(replicas, Math.min(pauseMsMax, CUT_PAUSE_MS_MAX), reply);',
        replace:
          'return void this.deps.timers.after(100 * host.nodeId, () => this.begin(replicas, pauseMsMax, reply));',
      },
      {
        file: WRITE_PAUSES,
        find: 'if (busy !== undefined) return reply(notAtRest(busy), null);',
        replace: '',
      },
    ],
  },
  {
    name: 'flush-shard-by-shard',
    rule: 'a flush is one transaction on all shards',
    arena: scenario('flushRacesWrites'),
    file: 'src/server/api/resp/dispatch.ts',
    find: 'if (isAtomic || isStored)',
    replace: 'if (isStored)',
  },
  {
    name: 'flush-skips-probe',
    rule: 'whole shards are locked only if every shard has a majority',
    arena: scenario('flushWithLostShard'),
    file: COORDINATOR,
    find: 'locksShards ? yield* probeShards(attempt) : null',
    replace: 'null',
  },
  {
    name: 'flush-looks-abandoned',
    rule: 'a transaction that locks whole shards in order announces that it is alive',
    arena: scenario('flushAmongTransactions'),
    file: COORDINATOR,
    find: 'if (locksShards && isInOrder) transaction.progressMs = clock.monoMs();',
    replace: '',
  },
  {
    name: 'cut-drops-commits',
    rule: 'a prepared part counts if its primary shard has the commit at the cut',
    arena: { kind: 'backup' },
    file: CUT_TAKER,
    find: 'prepared.filter((id) => commits.has(id))',
    replace: '[]',
  },
  {
    name: 'cut-commits-all',
    rule: "a prepared part doesn't count if its primary shard has no commit at the cut",
    arena: { kind: 'backup' },
    file: CUT_TAKER,
    find: 'prepared.filter((id) => commits.has(id))',
    replace: 'prepared',
  },
];
