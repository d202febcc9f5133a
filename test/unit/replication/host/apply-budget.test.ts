/** A backlog of entries gets half of a busy event loop, and an ordinary turn stays short. */
import { expect, test } from 'vitest';
import { ApplyBudget } from '../../../../src/replication/host/apply-budget.js';

/** The time for each of three turns, which take `usedMs(budget)` and are `gapMs` apart. */
function budgetsOf(gapMs: number, usedMs: (budgetMs: number) => number, leavesWork: boolean): number[] {
  const budget = new ApplyBudget();
  let nowMs = 5000;
  return [1, 2, 3].map(() => {
    const budgetMs = budget.begin(nowMs) - nowMs;
    nowMs += usedMs(budgetMs);
    budget.end(leavesWork ? nowMs : null);
    nowMs += gapMs;
    return budgetMs;
  });
}

const all = (budgetMs: number): number => budgetMs;

test.each([
  ['an otherwise idle node', 1, [8, 8, 8]],
  ['a node whose clients take 30 ms between turns', 30, [8, 30, 30]],
  ['a node that was paused', 3000, [8, 50, 50]],
])('a backlog on %s', (_name, gapMs, expected) => {
  expect(budgetsOf(gapMs, all, true)).toEqual(expected);
});

test('the wait for the next request, or for the disk, earns no time', () => {
  expect(budgetsOf(70, all, false)).toEqual([8, 8, 8]);
  expect(budgetsOf(70, () => 1, true)).toEqual([8, 8, 8]);
});
