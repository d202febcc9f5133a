/** Every state of a small slot migration model is safe, and each of the model's rules is necessary. */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { checkModel, RULES, type Bounds, type Rule } from './model.js';

const BOUNDS: readonly Bounds[] = [
  { slotMigrations: 2, attempts: 2, batches: 1, writes: 2, leaderChanges: 1 },
  { slotMigrations: 2, attempts: 3, batches: 1, writes: 2, leaderChanges: 1 },
  { slotMigrations: 1, attempts: 1, batches: 3, writes: 3, leaderChanges: 1 },
];

test.each(BOUNDS.slice(0, seedsToPlay(1, BOUNDS.length)))(
  'the model always has one owner, loses no write and has increasing versions: %j',
  (bounds) => {
    expect(checkModel(bounds)).toMatchObject({ violation: null, commits: bounds.slotMigrations });
  },
);

const NEED_TWO_ATTEMPTS: readonly Rule[] = ['commitNamesEpoch', 'dropOldCopy'];

test.each(Object.keys(RULES) as Rule[])('the model fails without the rule %s', (rule) => {
  const attempts = NEED_TWO_ATTEMPTS.includes(rule) ? 2 : 1;
  const leaderChanges = rule === 'lastBatchAfterSeal' ? 1 : 0;
  const { violation } = checkModel(
    { slotMigrations: 1, attempts, batches: 1, writes: 1, leaderChanges },
    rule,
  );
  expect(violation, RULES[rule]).not.toBe(null);
});
