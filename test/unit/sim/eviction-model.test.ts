/** A key may disappear without a client's action only if its eviction is on record. */
import { expect, test } from 'vitest';
import { checkHistory } from '../../../chaos/history/check-history.js';
import { toOperation } from '../../../chaos/history/evictions.js';
import { History, type HistoryOp, type HistoryValue } from '../../../chaos/history/history-record.js';

interface Told {
  readonly value?: HistoryValue;
  readonly output?: HistoryValue;
  readonly ttlMs?: number;
  readonly unknown?: boolean;
}
type Step = readonly [HistoryOp | 'evicted', Told];

/** Runs the steps in sequence, one millisecond each. Returns null if some order explains them. */
function problem(...steps: readonly Step[]): string | null {
  const history = new History();
  const evictions = steps.flatMap(([op, { value = null, output = null, unknown = false, ttlMs = 0 }], i) => {
    const atNs = 2 * i * 1e6;
    if (op === 'evicted') return [toOperation({ key: 'k', value, atNs }, history)];
    const client = history.freshClient();
    const asked = {
      ...{ client, op, key: 'k', value, expected: null, ttlMs, callNs: atNs },
      ...({ connection: client, position: i, order: 'none' } as const),
    };
    history.begin(asked);
    history.end(asked, unknown ? 'unknown' : 'ok', unknown ? null : output, atNs + 1e6);
    return [];
  });
  return checkHistory({ operations: [...history.operations, ...evictions] })?.what ?? null;
}

const evicted = (value: HistoryValue): Step => ['evicted', { value }];

test('a value that vanished is legal only where it was evicted', () => {
  const written: Step = ['put', { value: 'a' }];
  const findings: readonly Step[] = [
    ['get', { output: null }],
    ['put_if_absent', { value: 'b', output: 1 }],
    ['del', { output: 0 }],
  ];
  for (const finding of findings) {
    expect(problem(written, finding)).toContain('no order explains');
    expect(problem(written, evicted('a'), finding)).toBe(null);
    // Neither another value's eviction nor an earlier eviction explains the absence.
    expect(problem(written, evicted('b'), finding)).toContain('no order explains');
    expect(problem(written, evicted('a'), written, finding)).toContain('no order explains');
    // A later eviction doesn't explain an earlier absence either.
    expect(problem(written, finding, evicted('a'))).toContain('no order explains');
  }
});

test('what was evicted stays gone, and no other value shows', () => {
  const written: Step = ['put', { value: 'a' }];
  expect(problem(written, evicted('a'), ['get', { output: 'a' }])).toContain('no order explains');
  const again: Step = ['put', { value: 'b' }];
  expect(problem(written, again, evicted('b'), ['get', { output: 'a' }])).toContain('no order explains');
});

test('a counter restarts only after it was evicted', () => {
  const count = (output: number): Step => ['incr', { value: 1, output }];
  expect(problem(count(1), count(2), count(1))).toContain('no order explains');
  expect(problem(count(1), count(2), evicted('2'), count(1))).toBe(null);
  expect(problem(count(1), count(2), evicted('2'), count(3))).toContain('no order explains');
  expect(problem(count(1), count(2), evicted('1'), count(1))).toContain('no order explains');
});

test("a counter's eviction reveals whether an INCR with an unknown outcome was applied", () => {
  const start: readonly Step[] = [
    ['incr', { value: 1, output: 1 }],
    ['incr', { value: 1, unknown: true }],
  ];
  expect(problem(...start, evicted('2'), ['get', {}])).toBe(null);
  expect(problem(...start, evicted('1'), ['get', {}])).toBe(null);
  expect(problem(...start, evicted('3'), ['get', {}])).toContain('no order explains');
  // Applied after the eviction.
  expect(problem(...start, evicted('1'), ['get', { output: '1' }])).toBe(null);
  expect(problem(...start, evicted('2'), ['get', { output: '1' }])).toContain('no order explains');
});

test('an eviction may be committed after its item has expired, when no client may see the item', () => {
  const written: Step = ['put', { value: 'a', ttlMs: 0.1 }];
  expect(problem(written, evicted('a'))).toBe(null);
  expect(problem(written, evicted('b'))).toContain('no order explains');
  expect(problem(written, ['get', { output: 'a' }], evicted('a'))).toContain('no order explains');
});
