/** The check of restored backups passes what a key held during a backup, and nothing else. */
import { expect, test } from 'vitest';

import { twinOf } from '../../../chaos/clients/workloads.js';
import { checkBackups } from '../../../chaos/verdict/check-backups.js';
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
function problemsOf(values: Record<string, string>, more: readonly RecordedOperation[] = []): string {
  const history = [
    put(KEY, 'old', 10),
    put(KEY, 'before', 20),
    put(KEY, 'during', 30),
    put(KEY, 'after', 40),
    ...more,
  ];
  const restored = [{ id: 'b', callNs: 25, returnNs: 35, values: new Map(Object.entries(values)) }];
  return checkBackups(history, { made: 1, unfinished: 0, restored }).problems.join();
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
