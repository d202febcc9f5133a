/** The backup checker accepts only a state that the cluster had at one moment during the backup. */
import { expect, test } from 'vitest';

import { twinOf } from '../../../chaos/clients/workloads.js';
import { checkBackups, type Original } from '../../../chaos/verdict/check-backups.js';
import { createLedgers, OPENING_BALANCE } from '../../../chaos/verdict/check-bank.js';
import { TOKENS } from '../../../chaos/workloads/tokens.js';
import type { ListTransaction } from '../../../chaos/history/check-list-append.js';
import type { RecordedOperation } from '../../../chaos/history/history-record.js';

const KEY = 'register:0:0';

function put(key: string, value: string, callNs: number): RecordedOperation {
  const asked = {
    client: 1,
    op: 'put',
    key,
    value,
    expected: null,
    ttlMs: 0,
    callNs,
    connection: 1,
    position: callNs,
  } as const;
  return { asked, status: 'ok', output: null, version: undefined, returnNs: callNs + 1 };
}

/** The backup runs from 25 to 35. */
function check(original: Partial<Original>, values: Record<string, string | string[]>): string {
  const cut = {
    name: 'b',
    callNs: 25,
    returnNs: 35,
    isComplete: true,
    values: new Map(Object.entries(values)),
  };
  const findings = { made: 1, unfinished: 0, cuts: 0, restored: [cut] };
  return checkBackups(
    { operations: [], hasBank: false, appends: null, ...original },
    findings,
  ).problems.join();
}

function problemsOf(values: Record<string, string>, more: readonly RecordedOperation[] = []): string {
  const history = [
    put(KEY, 'old', 10),
    put(KEY, 'before', 20),
    put(KEY, 'during', 30),
    put(KEY, 'after', 40),
    ...more,
  ];
  return check({ operations: history }, values);
}

test('a value from the time of the backup passes; an older one, a later one and none do not', () => {
  expect([problemsOf({ [KEY]: 'before' }), problemsOf({ [KEY]: 'during' })]).toEqual(['', '']);
  for (const values of [{ [KEY]: 'old' }, { [KEY]: 'after' }, {}]) expect(problemsOf(values)).toContain(KEY);
});

test('an invented key and half of a transaction are found', () => {
  expect(problemsOf({ [KEY]: 'before', 'set:9': '1' })).toContain('which nobody wrote');
  const pair = [put('transaction:0:0', '1', 30), put(twinOf('transaction:0:0'), '1', 30)];
  expect(problemsOf({ [KEY]: 'before', 'transaction:0:0': '1' }, pair)).toContain('half of a transaction');
});

test('a restored bank must have its total and its tokens', () => {
  const keys = createLedgers().flatMap((ledger) =>
    ledger.flatMap(({ reads }) => reads.map(([, key]) => key!)),
  );
  const fill = (pattern: RegExp, value: string | string[]) =>
    Object.fromEntries(keys.filter((key) => pattern.test(key)).map((key) => [key, value]));
  const accounts = fill(/:account:/, String(OPENING_BALANCE));
  const bank = { ...accounts, ...fill(/(list|set|name)0$/, TOKENS) };
  expect(check({ hasBank: true }, bank)).toBe('');
  expect(check({ hasBank: true }, { ...bank, 'bank:account:1:1': '999' })).toContain('total of 5999');
  expect(check({ hasBank: true }, accounts)).toContain('tokens []');
});

test('an effect without its cause is found, although both happened during the backup', () => {
  const append = (key: string, callNs: number): ListTransaction => ({
    steps: [{ op: 'append', key, element: '1' }],
    status: 'ok',
    callNs,
    returnNs: callNs + 1,
  });
  const appends = { history: [append('cause', 27), append('effect', 30)], keys: ['cause', 'effect'] };
  for (const values of [{}, { cause: ['1'] }, { cause: ['1'], effect: '1 ' }])
    expect(check({ appends }, values)).toBe('');
  expect(check({ appends }, { effect: '1 ' })).toContain('cycle');
});
