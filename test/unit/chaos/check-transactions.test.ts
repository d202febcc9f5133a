/** The checks for the `bank` and `append` workloads accept atomic histories and reject all others. */
import { expect, test } from 'vitest';

import type { ListTransaction } from '../../../chaos/history/check-list-append.js';
import { checkAppends } from '../../../chaos/verdict/check-appends.js';
import { checkBank, createLedgers, OPENING_BALANCE } from '../../../chaos/verdict/check-bank.js';
import { findLocks } from '../../../chaos/verdict/check-locks.js';
import { checkEnough } from '../../../chaos/verdict/check-enough.js';
import { elementsOf } from '../../../chaos/workloads/list-append.js';
import { TOKENS } from '../../../chaos/workloads/tokens.js';

const [bank, tokens] = createLedgers()[0]!;

function balanceProblem(first: readonly (number | null)[]): string | null {
  const balances = [...first, ...bank.reads.slice(first.length).map(() => OPENING_BALANCE)];
  return bank.problemIn(balances.map((balance) => (balance === null ? null : String(balance))));
}

function tokenProblem(list: string[], set = TOKENS, name = TOKENS): string | null {
  return tokens.problemIn([
    1,
    ...[list, set, name].flatMap((group) => [group.slice(0, 1), [], group.slice(1)]),
  ]);
}

test('an audit passes with the opening total and each token once', () => {
  expect(balanceProblem([2_100, -100])).toBe(null);
  expect(balanceProblem([])).toBe(null);
  expect(tokenProblem([...TOKENS].reverse())).toBe(null);
});

test('half of a transfer, a missing account, and a lost or doubled token are found', () => {
  expect(balanceProblem([990])).toContain('total of 5990');
  expect(balanceProblem([2_000, null])).toContain('total');
  for (const wrong of [TOKENS.slice(1), [...TOKENS, 'a']]) {
    expect(tokenProblem(wrong)).toContain('in the lists');
    expect(tokenProblem(TOKENS, wrong)).toContain('in the sets');
    expect(tokenProblem(TOKENS, TOKENS, wrong)).toContain('in the names');
  }
});

test('a ledger that has lost all of its keys is found', () => {
  expect(bank.problemIn(bank.reads.map(() => null))).toContain('total');
  expect(tokens.problemIn([0, ...tokens.reads.slice(1).map(() => [])])).toContain('tokens []');
});

test('a problem in an audit fails the check', () => {
  expect(checkBank({ problems: ['wrong total'], acknowledged: new Map() }).problems).toEqual(['wrong total']);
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
