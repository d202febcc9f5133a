/** One row for each rule of memory admission. Every row starts from a shard that has filled its budget of 64,000 bytes. */
import { expect, test } from 'vitest';
import { MemoryPressure } from '../../../../../src/foundation/base/index.js';
import {
  decide,
  DECISIONS,
  LONG_WAIT_MS,
  SHORT_WAIT_MS,
  type Reason,
} from '../../../../../src/replication/shard-replica/memory/decide.js';
import { Ledger, type Account } from '../../../../../src/replication/shard-replica/memory/ledger.js';
import { Need, type Amount } from '../../../../../src/replication/shard-replica/memory/need.js';
import { NO_OUTLOOK, type Outlook } from '../../../../../src/replication/shard-replica/memory/outlook.js';
import { SHARD_BYTES_MAX } from '../../../../../src/shard/store/index.js';

const BUDGET = 64_000;
const MIB = 1024 * 1024;

/** How a row differs from a write of 100 bytes to that shard, which can't evict, on a node without spare memory. */
interface Change {
  readonly need?: Partial<Need>;
  readonly needBytes?: Partial<Amount>;
  readonly ledger?: Partial<Ledger>;
  readonly bytes?: Partial<Account>;
  readonly items?: Partial<Account>;
  readonly outlook?: Partial<Outlook>;
}

const room: Change = { bytes: { held: BUDGET - 100 } };
const cache: Change = { ledger: { hasEvictor: true, evictableBytes: BUDGET } };
const noVictims: Change = { ledger: { hasEvictor: true }, need: { mayEvict: false } };
const evicting: Change = { ledger: { hasEvictor: true, evictionsInFlight: 1 }, need: { mayEvict: false } };
const itemLimit: Change = { items: { held: 10, limit: 10 } };
const overwrite: Change = { need: { isOverwrite: true } };
const script: Change = { need: { checksItself: true, isOnlyScripts: true } };
const newLeader: Change = { ledger: { isSettled: false } };
const paused: Change = { ledger: { isPaused: true } };
const pinned: Change = { ledger: { pinnedBytes: 5 * MIB } };
const writeAhead: Change = { ledger: { writesInTurn: 1 } };
const unsureAhead: Change = { bytes: { held: BUDGET - 5000, reserved: 5000, unsure: 5000 } };
const untried: Change = { need: { basis: 'unknown' } };
const freeable: Change = { outlook: { spare: 'freeable' } };
const unused: Change = { outlook: { spare: 'unused' } };
const migration: Change = { outlook: { reducedUntilMs: Infinity } };
const ceiling: Change = { ledger: { pressure: MemoryPressure.low, ceilingBytes: BUDGET - 100 } };
const critical: Change = { ledger: { pressure: MemoryPressure.critical, ceilingBytes: BUDGET } };
const longLine: Change = { need: { line: 'tooManyCommands' } };
const waited = (waitedMs: number): Change => ({ need: { waitedMs } });
const huge = (bytesMax: number, obtainableBytes: number): Change => ({
  needBytes: { max: 2 * BUDGET },
  need: { possibleBudget: { bytesMax, itemsMax: 0, obtainableBytes } },
});
const newShard = (firstBytesMax: number): Change => ({
  ledger: { budget: { version: 0, bytesMax: 0, itemsMax: 0 }, firstBytesMax },
  bytes: { limit: SHARD_BYTES_MAX },
});
const largest: Change = {
  ledger: { budget: { version: 1, bytesMax: 0, itemsMax: 0 } },
  bytes: { held: SHARD_BYTES_MAX, limit: SHARD_BYTES_MAX },
};

/** The situation, the reason, the action or error, and whether the shard then asks for a larger budget. */
const ROWS: readonly (readonly [string, readonly Change[], Reason, string, 'asks'?])[] = [
  ['there is just enough room', [room], 'fits', 'admit'],
  ['one byte is missing', [{ bytes: { held: BUDGET - 99 } }], 'nodeFull', 'OUT_OF_MEMORY', 'asks'],
  ['writes in flight have the room', [room, { bytes: { reserved: 1 } }], 'nodeFull', 'OUT_OF_MEMORY', 'asks'],
  ['evictions in flight free enough', [{ bytes: { freed: 100 } }], 'fits', 'admit'],
  ['the item limit is reached', [room, itemLimit], 'nodeFull', 'OUT_OF_MEMORY', 'asks'],
  ['an overwrite', [overwrite], 'overwrite', 'admit', 'asks'],
  [
    'an overwrite far over budget',
    [overwrite, { bytes: { held: 2 * BUDGET } }],
    'overwrite',
    'admit',
    'asks',
  ],
  [
    'the same behind a rename',
    [overwrite, { bytes: { held: 2 * BUDGET }, ledger: { hasMoves: true } }],
    'nodeFull',
    'OUT_OF_MEMORY',
    'asks',
  ],
  ['the cold tier has room', [{ need: { mayGoToDisk: true } }], 'goesToDisk', 'admit', 'asks'],
  ['a script', [script], 'scriptInFullShard', 'admit', 'asks'],
  ['a script that is too large', [script, huge(BUDGET, BUDGET)], 'scriptChecksItself', 'admit'],

  ['a cache', [cache], 'makesRoom', 'evict'],
  ['a cache at its item limit', [cache, room, itemLimit], 'makesRoom', 'evict'],
  [
    'too little is evictable',
    [cache, { ledger: { evictableBytes: 99 } }],
    'nodeFull',
    'OUT_OF_MEMORY',
    'asks',
  ],
  [
    'the same over budget',
    [cache, { ledger: { evictableBytes: 99 }, bytes: { held: BUDGET + 1 } }],
    'overLimit',
    'evict',
  ],
  ['evictions are in flight', [evicting, waited(SHORT_WAIT_MS)], 'evictions', 'wait'],
  ['the search for victims goes on', [noVictims, { ledger: { isSearching: true } }], 'evictions', 'wait'],
  [
    'a script during that search',
    [noVictims, script, { ledger: { isSearching: true } }],
    'scriptInFullShard',
    'admit',
    'asks',
  ],
  ['evictions take too long', [evicting, waited(LONG_WAIT_MS)], 'tooSlow', 'OVERLOADED'],
  ['too many wait for evictions', [evicting, longLine], 'tooSlow', 'OVERLOADED'],
  ['a write ahead may make room', [noVictims, writeAhead], 'writesAhead', 'wait'],
  ['it has not', [noVictims, writeAhead, waited(SHORT_WAIT_MS)], 'nodeFull', 'OUT_OF_MEMORY', 'asks'],

  ['a new leader', [room, newLeader], 'earlierLeader', 'wait'],
  ['a new leader of a full cache', [cache, newLeader], 'earlierLeader', 'wait'],
  ['a new leader stays behind', [room, newLeader, waited(SHORT_WAIT_MS)], 'tooSlow', 'OVERLOADED'],
  ['an entry is paused', [cache, paused], 'pausedEntry', 'wait'],
  ['it stays paused', [cache, paused, waited(SHORT_WAIT_MS)], 'tooSlow', 'OVERLOADED'],
  ['a checkpoint pins too much', [room, pinned], 'checkpoint', 'wait'],
  [
    'it goes on, even for an overwrite',
    [room, pinned, overwrite, waited(SHORT_WAIT_MS)],
    'tooSlow',
    'OVERLOADED',
  ],

  ['writes in flight may add nothing', [cache, unsureAhead], 'realGrowth', 'wait'],
  ['the same with many waiting', [cache, unsureAhead, longLine], 'realGrowth', 'wait'],
  [
    'the same with too many bytes waiting',
    [cache, unsureAhead, { need: { line: 'tooManyBytes' } }],
    'tooSlow',
    'OVERLOADED',
  ],
  ['the same for an overwrite', [cache, unsureAhead, overwrite], 'overwrite', 'admit'],
  ['a trial run is needed', [cache, untried], 'trialRun', 'wait'],
  ['the same behind a paused entry', [cache, untried, paused], 'trialAfterEntry', 'wait'],
  ['it never gets its turn', [cache, untried, waited(LONG_WAIT_MS)], 'tooSlow', 'OVERLOADED'],
  ['a trial run is exact', [room, { need: { basis: 'exact' } }], 'fits', 'admit'],
  ['a write has come between', [room, writeAhead, { need: { basis: 'exact' } }], 'trialRun', 'wait'],
  ['a trial run is outdated', [room, { need: { basis: 'outdated' } }], 'trialRun', 'wait'],

  ['a shard without a budget has room', [newShard(BUDGET + 1)], 'fits', 'admit'],
  ['it has taken its part of the node', [newShard(BUDGET)], 'firstBudget', 'wait'],
  ['the same for an overwrite', [newShard(BUDGET), overwrite], 'overwrite', 'admit'],
  [
    'its budget does not come',
    [newShard(BUDGET), waited(LONG_WAIT_MS)],
    'shareFull',
    'MEMORY_SHARE_EXCEEDED',
  ],

  ['other shards can free memory', [freeable], 'largerBudget', 'wait', 'asks'],
  ['the same in a cache', [cache, freeable], 'makesRoom', 'evict'],
  [
    'the same during a restore',
    [cache, freeable, { outlook: { isLoading: true } }],
    'largerBudget',
    'wait',
    'asks',
  ],
  ['a slot migration has reduced the budget', [migration], 'largerBudget', 'wait', 'asks'],
  ['too many wait for the budget', [freeable, longLine], 'tooSlow', 'OVERLOADED', 'asks'],
  [
    'the budget does not grow',
    [freeable, waited(LONG_WAIT_MS)],
    'shareFull',
    'MEMORY_SHARE_EXCEEDED',
    'asks',
  ],
  [
    'it did not for an earlier write',
    [freeable, { ledger: { finalBudgetVersion: 1 } }],
    'shareFull',
    'MEMORY_SHARE_EXCEEDED',
    'asks',
  ],
  ['a cache whose node has unused memory', [cache, unused], 'unusedMemory', 'wait', 'asks'],
  [
    'that memory does not come',
    [cache, unused, waited(LONG_WAIT_MS - SHORT_WAIT_MS)],
    'unusedMemoryIsLate',
    'wait',
    'asks',
  ],
  ['that cache has just evicted', [cache, unused, { ledger: { evictedAtMs: 0 } }], 'makesRoom', 'evict'],
  ['the largest possible shard', [largest], 'shardFull', 'SHARD_FULL', 'asks'],

  ['larger than any budget', [cache, huge(BUDGET, BUDGET)], 'largerThanNode', 'TOO_LARGE'],
  ['larger than what can be freed', [cache, huge(MIB, BUDGET)], 'largerThanFreeable', 'OUT_OF_MEMORY'],
  [
    'the same during a slot migration',
    [huge(MIB, BUDGET), migration],
    'largerDuringMigration',
    'MEMORY_SHARE_EXCEEDED',
  ],
  ['larger than this budget only', [cache, huge(MIB, MIB), freeable], 'largerBudget', 'wait', 'asks'],
  [
    'which does not grow',
    [huge(MIB, MIB), freeable, waited(LONG_WAIT_MS)],
    'largerThanShare',
    'MEMORY_SHARE_EXCEEDED',
    'asks',
  ],

  ['above the ceiling', [room, ceiling], 'aboveCeiling', 'LOW_MEMORY'],
  ['the same in a cache', [room, ceiling, cache], 'makesRoom', 'evict'],
  [
    'the same while garbage is collected',
    [room, ceiling, { ledger: { collectsUntilMs: 1 } }],
    'ceiling',
    'wait',
  ],
  ['the same for an overwrite', [room, ceiling, overwrite], 'overwrite', 'admit'],
  ['the same for a script', [room, ceiling, script], 'scriptChecksItself', 'admit'],
  ['an overwrite under critical pressure', [room, critical, overwrite], 'aboveCeiling', 'LOW_MEMORY'],
];

/** The inputs are frozen, so that `decide` throws if it changes one. */
function inputsOf(changes: readonly Change[]): Parameters<typeof decide> {
  const [need, ledger, outlook] = [new Need(), new Ledger(), { ...NO_OUTLOOK }];
  need.setBound(100, 1, 0, 0);
  ledger.budget = { version: 1, bytesMax: BUDGET, itemsMax: 0 };
  ledger.bytes.held = ledger.bytes.limit = BUDGET;
  for (const change of changes) {
    Object.assign(need, change.need);
    Object.assign(need.bytes, change.needBytes);
    Object.assign(ledger, change.ledger);
    Object.assign(ledger.bytes, change.bytes);
    Object.assign(ledger.items, change.items);
    Object.assign(outlook, change.outlook);
  }
  for (const each of [need, need.bytes, need.items, ledger, ledger.bytes, ledger.items, outlook])
    Object.freeze(each);
  return [need, ledger, outlook];
}

test.for(ROWS)('%s', ([, changes, reason, outcome, asks]) => {
  const decision = decide(...inputsOf(changes));
  expect([decision.reason, decision.error ?? decision.action, decision.lacksBudget]).toEqual([
    reason,
    outcome,
    asks === 'asks',
  ]);
});

test('the table has every reason', () => {
  expect(new Set(ROWS.map(([, , reason]) => reason))).toEqual(new Set(Object.keys(DECISIONS)));
});
