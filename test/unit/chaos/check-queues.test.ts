/** The checker of the workload `queue` accepts what the guarantees allow, and finds each planted violation. */
import { expect, it } from 'vitest';

import {
  checkQueues,
  QUEUE_KINDS,
  type QueueFindings,
  type QueueKind,
} from '../../../chaos/verdict/check-queues.js';

/**
 * `a` and then `b` were acknowledged, `c` has an unknown outcome, and `d` was rejected. `a` was consumed, and `b` is
 * still queued.
 */
function problemsOf(
  kind: QueueKind,
  changes: Partial<QueueFindings> = {},
  canNodesDie = true,
): readonly string[] {
  const pushes: QueueFindings['pushes'] = new Map([
    ['a', { status: 'ok', callNs: 1, returnNs: 2 }],
    ['b', { status: 'ok', callNs: 3, returnNs: 4 }],
    ['c', { status: 'unknown', callNs: 0, returnNs: Infinity }],
    ['d', { status: 'fail', callNs: 5, returnNs: Infinity }],
  ]);
  const destinations = kind === 'moved' ? [['a']] : [];
  const usual = {
    kind,
    pushes,
    delivered: ['a'],
    interruptedTakes: 0,
    errors: [],
    waiting: ['b'],
    destinations,
  };
  return checkQueues([{ ...usual, ...changes }], canNodesDie).problems;
}

it.each(QUEUE_KINDS)(
  '%s: a job with an unknown outcome may be there, but no rejected or invented one',
  (kind) => {
    expect(problemsOf(kind)).toEqual([]);
    expect(problemsOf(kind, { waiting: ['b', 'c'] })).toEqual([]);
    expect(problemsOf(kind, { waiting: ['b', 'd', 'e'] })).toEqual([
      'd was rejected, but was queued anyway',
      'e was never pushed',
    ]);
  },
);

it.each(QUEUE_KINDS)('%s: a blocking command gets no error', (kind) => {
  expect(problemsOf(kind, { errors: ['BLPOP: CLUSTERDOWN'] })).toEqual(['BLPOP: CLUSTERDOWN']);
});

it('a plain pop loses no job if no node can die', () => {
  expect(problemsOf('popped', { waiting: [], interruptedTakes: 1 }, false)).toEqual([
    'b was acknowledged, but is lost',
  ]);
});

it('a plain pop loses at most one job for each interrupted pop, and duplicates none', () => {
  expect(problemsOf('popped', { waiting: [], interruptedTakes: 1 })).toEqual([]);
  expect(problemsOf('popped', { waiting: [] })).toEqual([
    '1 jobs are lost, such as b, but only 0 pops were interrupted',
  ]);
  expect(problemsOf('popped', { waiting: ['a', 'b'], interruptedTakes: 1 })).toEqual(['a was duplicated']);
});

it('redelivery may duplicate a job, and loses none', () => {
  expect(problemsOf('redelivered', { delivered: ['a', 'a'] })).toEqual([]);
  expect(problemsOf('redelivered', { waiting: [], interruptedTakes: 9 })).toEqual([
    'b was acknowledged, but is lost',
  ]);
});

it('a moved job is in exactly one list, in the order of the pushes', () => {
  const moved = (...ids: string[]): readonly string[] =>
    problemsOf('moved', { waiting: [], destinations: [ids] });
  expect(moved('a', 'b', 'c')).toEqual([]);
  expect(moved('a')).toEqual(['b was acknowledged, but is lost']);
  expect(moved('a', 'b', 'b')).toEqual(['b was duplicated']);
  expect(moved('b', 'a')).toEqual(['b overtook a, which was pushed earlier']);
  expect(problemsOf('moved', { delivered: ['a', 'a'] })).toEqual(['a was duplicated']);
  expect(problemsOf('moved', { delivered: ['a', 'b'] })).toEqual([
    'b was moved, but is not in its destination',
  ]);
});
