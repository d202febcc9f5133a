/**
 * Every state of a small model of transactions during a slot migration is safe and can make progress, and each rule is
 * necessary.
 */
import { expect, test } from 'vitest';
import { IS_LONG } from '../../support/runner/run-length.js';
import { checkModel, RULES, type Rule, type Scenario, type Transaction } from './model.js';

const write = (...keys: number[]): Transaction => ({ kind: 'write', keys });
const exchange = (...keys: number[]): Transaction => ({ kind: 'exchange', keys });
const read = (...keys: number[]): Transaction => ({ kind: 'read', keys });
const peek = (...keys: number[]): Transaction => ({ kind: 'peek', keys });
const retried = (transaction: Transaction): Transaction => ({ ...transaction, attempts: 2 });

const TWO = { owners: [0, 1] };
const THREE = { owners: [0, 1, 2] };
/** The new shard becomes the primary shard. */
const SPLIT = { owners: [0, 1], slotMigration: { key: 0, to: 2 } };
const PRIMARY_MERGES = { owners: [0, 2], slotMigration: { key: 1, to: 1 } };
const PARTICIPANT_MERGES = { owners: [0, 2], slotMigration: { key: 0, to: 1 } };

const SCENARIOS = {
  retry: { ...PRIMARY_MERGES, transactions: [retried(write(0, 1))] },
  participantMerges: { ...PARTICIPANT_MERGES, transactions: [exchange(0, 1)] },
  opposite: { ...TWO, transactions: [exchange(0, 1), write(1, 0)] },
  threeShards: { ...THREE, transactions: [write(0, 1, 2), write(1, 0, 2)] },
  read: { ...TWO, transactions: [retried(write(0, 1)), read(0, 1)] },
  peek: { ...SPLIT, transactions: [write(0, 1), peek(0, 1)] },
  peekTwice: { ...TWO, transactions: [write(0, 1), write(0, 1), peek(0, 1)] },
} satisfies Record<string, Scenario>;

const LONG_SCENARIOS: Record<string, Scenario> = {
  retriedExchange: { ...PARTICIPANT_MERGES, transactions: [retried(exchange(0, 1))] },
  twoWritersAndMerge: { ...PRIMARY_MERGES, transactions: [retried(write(0, 1)), exchange(1, 0)] },
  twoWritersAndSplit: { ...SPLIT, transactions: [exchange(0, 1), exchange(1, 0)] },
  readAndMerge: { ...PARTICIPANT_MERGES, transactions: [write(0, 1), read(1, 0), write(0)] },
};

test.each(Object.entries<Scenario>({ ...SCENARIOS, ...(IS_LONG ? LONG_SCENARIOS : {}) }))(
  'the model is strictly serializable, and ends without locks or records: %s',
  (_name, scenario) => {
    expect(checkModel(scenario)).toMatchObject({ violation: null, canSucceed: true });
  },
);

const MISSING = 'committed write is missing';
const TORN = 'not serializable';

/** Where each rule is needed, and what happens without it. */
const WITHOUT: Record<Rule, readonly [keyof typeof SCENARIOS, string]> = {
  writesWait: ['opposite', TORN],
  readsWait: ['retry', MISSING],
  sharedLocks: ['read', TORN],
  floor: ['retry', MISSING],
  readsCheckFloor: ['read', TORN],
  commitRecord: ['retry', MISSING],
  askPrimary: ['retry', MISSING],
  unknownIsNotAborted: ['retry', MISSING],
  forgetLast: ['retry', MISSING],
  preparedOnce: ['retry', 'write without a commit'],
  newSequence: ['retry', MISSING],
  participantsResolve: ['retry', 'lock stays'],
  primaryFinishes: ['participantMerges', 'record stays'],
  validate: ['peek', TORN],
  validateLocks: ['peek', TORN],
  validateAbsence: ['peekTwice', TORN],
  validateOwner: ['peek', TORN],
  firstAttemptFails: ['threeShards', 'deadlock'],
  ascendingOrder: ['threeShards', 'deadlock'],
  primaryIsHighest: ['opposite', 'deadlock'],
  holdersPass: ['opposite', 'deadlock'],
  sealWaits: ['participantMerges', MISSING],
  sealRejects: ['retry', MISSING],
  retireWithoutRecords: ['retry', MISSING],
  retireCheckAfterSeal: ['retry', MISSING],
  retiredPrimaryAborts: ['retry', 'lock stays'],
  newPrimaryIsNotRetired: ['peek', MISSING],
  retiredHasFinished: ['participantMerges', 'record stays'],
};

test.each(Object.keys(RULES) as Rule[])('the model fails without the rule %s', (rule) => {
  const [scenario, what] = WITHOUT[rule];
  expect(checkModel(SCENARIOS[scenario], rule).violation?.what, RULES[rule]).toBe(what);
});
