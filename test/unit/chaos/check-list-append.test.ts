/** The checker for list-append histories: hand-made anomalies, and random histories against a search of every order. */
import { describe, expect, test } from 'vitest';
import {
  checkListAppend,
  type ListStep,
  type ListTransaction,
} from '../../../chaos/history/check-list-append.js';

/** `x+1` appends 1 to x, and `x=12` reads [1, 2]. By default, all transactions are concurrent. */
function transaction(text: string, rest: Partial<ListTransaction> = {}): ListTransaction {
  const steps = text.split(' ').map((step): ListStep => {
    const key = step[0]!;
    return step[1] === '+'
      ? { op: 'append', key, element: step.slice(2) }
      : { op: 'read', key, elements: step.slice(2).split('') };
  });
  return { steps, status: 'ok', callNs: 0, returnNs: 100, ...rest };
}

const concurrent = (...texts: string[]): ListTransaction[] => texts.map((text) => transaction(text));
const LATER = { callNs: 200, returnNs: 300 };

/** The anomaly's kind, or for a cycle its kinds of dependency. */
function verdict(history: ListTransaction[]): string | null {
  const anomaly = checkListAppend(history);
  if (anomaly?.kind !== 'cycle') return anomaly?.kind ?? null;
  const kinds = [...anomaly.explanation.matchAll(/before T\d+ \((.+?)\)/g)].map((match) => match[1]!);
  return kinds.sort().join(' ');
}

describe('checkListAppend', () => {
  test.each<[string, string[], string | null]>([
    ['a serial history', ['x+1 y+1', 'x=1 x+2 x=12 y=1', 'x=12 y+2'], null],
    ['an append that nobody saw, after a read', ['x= x+1', 'x+2', 'x='], null],
    ['a write cycle', ['x+1 y+1', 'x+2 y+2', 'x=12 y=21'], 'ww ww'],
    ['circular information flow', ['x+1 y=1', 'y+1 x=1'], 'wr wr'],
    ['half a transaction', ['x+1 y+1', 'x=1 y='], 'rw wr'],
    ['write skew', ['x= y+1', 'y= x+1'], 'rw rw'],
    ['a lost update', ['x= x+1', 'x= x+2'], 'rw rw'],
    ['a long fork', ['x+1', 'y+1', 'x=1 y=', 'x= y=1'], 'rw rw wr wr'],
    ['an element that was never appended', ['x=1'], 'garbage-read'],
    ['an append that was applied twice', ['x+1', 'x=11'], 'duplicate'],
    ['a read between two appends of a transaction', ['x+1 x+2', 'x=1'], 'intermediate-read'],
    ['two orders of one list', ['x+1', 'x+2', 'x=12', 'x=21'], 'incompatible-order'],
    ["a transaction's appends in reverse", ['x+1 x+2', 'x=21'], 'incompatible-order'],
    ['a transaction that misses its own append', ['x+1 x='], 'internal'],
    ['a transaction that sees its own future', ['x=1 x+1'], 'internal'],
    ['a read that is not repeatable', ['x+1', 'x= x=1'], 'internal'],
  ])('checks %s', (_name, texts, expected) => {
    expect(verdict(concurrent(...texts))).toBe(expected);
  });

  test('finds a read of a failed transaction', () => {
    expect(verdict([transaction('x+1', { status: 'fail' }), transaction('x=1')])).toBe('aborted-read');
  });

  test('finds a stale read, but treats equal times as concurrent', () => {
    expect(verdict([transaction('x+1'), transaction('x=', LATER)])).toBe('real-time rw');
    expect(verdict([transaction('x+1'), transaction('x=', { ...LATER, callNs: 100 })])).toBeNull();
  });

  test('finds a command that overtook an earlier one of its connection', () => {
    expect(verdict([transaction('x+1'), transaction('x+2', { after: [0] }), transaction('x=21')])).toBe(
      'connection ww',
    );
  });

  test('compares the length that an append returned with its position', () => {
    const second = transaction('x+2', { steps: [{ op: 'append', key: 'x', element: '2', length: 1 }] });
    expect(verdict([second, ...concurrent('x+1', 'x=21')])).toBeNull();
    expect(verdict([second, ...concurrent('x+1', 'x=12')])).toBe('incompatible-order');
    expect(verdict([second, ...concurrent('x+1', 'x=1')])).toBe('incompatible-order');
  });

  test('lets an unknown outcome apply late or never, but not in part', () => {
    const unknown = transaction('x+1 y+1', { status: 'unknown', returnNs: null });
    const last = { callNs: 400, returnNs: 500 };
    expect(verdict([unknown, transaction('x= y=', LATER)])).toBeNull();
    expect(verdict([unknown, transaction('x= y=', LATER), transaction('x=1 y=1', last)])).toBeNull();
    expect(verdict([unknown, transaction('x=1', LATER), transaction('y=', last)])).toBe('real-time rw wr');
  });

  test('explains a short cycle in a long history', () => {
    const history = Array.from({ length: 20_000 }, (_, t): ListTransaction => {
      const key = `k${t >> 1}`;
      const step: ListStep =
        t % 2 === 0 ? { op: 'append', key, element: 'a' } : { op: 'read', key, elements: ['a'] };
      return { steps: [step], status: 'ok', callNs: t * 1e6, returnNs: t * 1e6 + 5e5 };
    });
    expect(checkListAppend(history)).toBeNull();
    history.push({
      steps: [{ op: 'read', key: 'k0', elements: [] }],
      status: 'ok',
      callNs: 3e10,
      returnNs: 4e10,
    });
    expect(checkListAppend(history)?.explanation.split('\n')).toEqual([
      'cycle: no serial order exists',
      '  T0 before T20000 (real-time): T0 returned before T20000 was called',
      "  T20000 before T0 (rw): T20000 read k0 without T0's append",
      '  T0: append k0 a (ok, called at 0.000 ms, returned at 0.500 ms)',
      '  T20000: read k0 [] (ok, called at 30000.000 ms, returned at 40000.000 ms)',
    ]);
  });

  test('agrees with a search of every order on small random histories', () => {
    let seed = 1;
    const below = (bound: number): number => (seed = (seed * 48_271) % 2_147_483_647) % bound;
    let validCount = 0;
    for (let round = 0; round < 3000; round++) {
      const history = interleavedHistory(below);
      const isValid = hasSerialOrder(history, {});
      expect(checkListAppend(history) === null, JSON.stringify(history)).toBe(isValid);
      if (isValid) validCount++;
    }
    expect(validCount).toBeGreaterThan(300);
    expect(validCount).toBeLessThan(2700);
  });
});

/** Four transactions without isolation and with made-up times, and then a read of both lists. */
function interleavedHistory(below: (bound: number) => number): ListTransaction[] {
  const lists: Record<string, string[]> = { x: [], y: [] };
  const steps: ListStep[][] = [[], [], [], []];
  for (let i = 0, t = 0; i < 7; i++) {
    if (below(2) === 0) t = below(4);
    const key = below(2) === 0 ? 'x' : 'y';
    if (below(2) === 0) steps[t]!.push({ op: 'read', key, elements: [...lists[key]!] });
    else steps[t]!.push({ op: 'append', key, element: `${i}`, length: lists[key]!.push(`${i}`) });
  }
  const history = steps.map((own): ListTransaction => {
    const callNs = below(10);
    return { steps: own, status: 'ok', callNs, returnNs: callNs + below(20) };
  });
  return [...history, transaction(`x=${lists['x']!.join('')} y=${lists['y']!.join('')}`, LATER)];
}

function hasSerialOrder(rest: ListTransaction[], before: Record<string, string>): boolean {
  if (rest.length === 0) return true;
  return rest.some((first) => {
    if (rest.some(({ returnNs }) => returnNs! < first.callNs)) return false;
    const lists = { ...before };
    for (const step of first.steps) {
      const list = lists[step.key] ?? '';
      if (step.op === 'append') lists[step.key] = list + step.element;
      else if (step.elements.join('') !== list) return false;
    }
    const others = rest.filter((other) => other !== first);
    return hasSerialOrder(others, lists);
  });
}
