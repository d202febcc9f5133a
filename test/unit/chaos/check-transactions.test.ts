/** The checks for the `bank` and `append` workloads accept atomic histories and reject all others. */
import { expect, test } from 'vitest';

import type { ListTransaction } from '../../../chaos/history/check-list-append.js';
import { checkAppends, elementsOf } from '../../../chaos/verdict/check-appends.js';
import {
  BRANCHES,
  checkBank,
  COINS,
  OPENING_BALANCE,
  type Audit,
} from '../../../chaos/verdict/check-bank.js';
import { findLocks } from '../../../chaos/verdict/check-locks.js';
import { checkEnough } from '../../../chaos/verdict/check-enough.js';

function bankProblems(first: Audit['balances'], coins: Audit['coins']): string {
  const balances = [...first, ...BRANCHES[0]!.accounts.slice(first.length).map(() => OPENING_BALANCE)];
  return checkBank({ audits: [{ name: 'audit', balances, coins }], acknowledged: new Map() }).problems.join();
}

test('an audit passes with the opening total and each coin once', () => {
  expect(bankProblems([2_100, -100], [...COINS].reverse())).toBe('');
  expect(bankProblems([], null)).toBe('');
});

test('half of a transfer, a missing account, and a lost or doubled coin are found', () => {
  expect(bankProblems([990], COINS)).toContain('total of 4990');
  expect(bankProblems([2_000, null], COINS)).toContain('total');
  expect(bankProblems([], COINS.slice(1))).toContain('coins');
  expect(bankProblems([], [...COINS, 'a'])).toContain('coins');
});

test('a read of half of a transaction has no serial order', () => {
  const during = { status: 'ok', callNs: 0, returnNs: 10 } as const;
  const write: ListTransaction = {
    ...during,
    steps: ['x', 'y'].map((key) => ({ op: 'append', key, element: '1' })),
  };
  const problemsOf = (x: string | null, y: string | null): string => {
    const steps = Object.entries({ x, y }).map(
      ([key, value]) => ({ op: 'read', key, elements: elementsOf(value) }) as const,
    );
    return checkAppends({ history: [write, { ...during, steps }] }).problems.join();
  };
  expect([problemsOf(null, null), problemsOf('1 ', '1 ')]).toEqual(['', '']);
  expect(problemsOf('1 ', null)).toContain('no serial order');
});

test('a kind of request that always fails proves nothing', () => {
  const transactions = [
    ['bank: MULTI', 50],
    ['bank: LMOVE', 0],
  ] as const;
  const { problems } = checkEnough([], [], 10_000, { nearHits: null, events: 100, transactions });
  expect(problems.filter((problem) => problem.includes('bank'))).toEqual([
    'only 0 requests of "bank: LMOVE" were acknowledged',
  ]);
});

test('a prepared part or a commit record that is left is found', () => {
  const replicas = [
    undefined,
    { prepared: 0, commits: 0 },
    { prepared: 1, commits: 0 },
    { prepared: 0, commits: 2 },
  ].map((transactions, group) => ({ group, transactions }));
  expect(findLocks([{ nodeId: 7, replicas }])).toEqual([
    'shard 2 on node 7 has 1 prepared parts and 0 commit records',
    'shard 3 on node 7 has 0 prepared parts and 2 commit records',
  ]);
});
