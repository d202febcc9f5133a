/** The checker of the workload `queue` accepts what the guarantees allow, and finds each planted violation. */
import { expect, it } from 'vitest';

import {
  checkQueues,
  QUEUE_KINDS,
  type Push,
  type QueueFindings,
  type QueueKind,
} from '../../../chaos/verdict/check-queues.js';

const KILL = { kind: 'kill', node: 1, fromMs: 60_000, untilMs: 62_000 };
const TAKE = { node: 1, fromMs: 59_500, untilMs: 60_001 };

function push(status: Push['status'], callMs: number, returnMs: number, deliveredMs = Infinity): Push {
  return {
    list: 'l',
    status,
    callNs: callMs * 1e6,
    returnNs: returnMs * 1e6,
    deliveredNs: deliveredMs * 1e6,
  };
}

/**
 * `a` and then `b` were acknowledged, `c` has an unknown outcome, and `d` was rejected. `a` was consumed, and `b` is
 * still queued.
 */
function problemsOf(
  kind: QueueKind,
  changes: Partial<QueueFindings> = {},
  faults = [KILL],
): readonly string[] {
  const pushes: QueueFindings['pushes'] = new Map([
    ['a', push('ok', 1, 2)],
    ['b', push('ok', 3, 4)],
    ['c', push('unknown', 0, Infinity)],
    ['d', push('fail', 5, Infinity)],
  ]);
  const destinations = kind === 'moved' ? [['a']] : [];
  const usual = {
    kind,
    pushes,
    delivered: ['a'],
    interruptedTakes: [],
    errors: [],
    waiting: ['b'],
    destinations,
  };
  return checkQueues([{ ...usual, ...changes }], faults).problems;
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

const LOST = ['b was acknowledged, but is lost'];

it('a plain pop loses a job only if the death of its own node interrupted it', () => {
  const lost = { waiting: [], interruptedTakes: [TAKE] };
  expect(problemsOf('popped', lost)).toEqual([]);
  expect(problemsOf('popped', { waiting: [] })).toEqual(LOST);
  for (const other of [
    { kind: 'partition' },
    { kind: 'clock' },
    { node: 2 },
    { fromMs: 0, untilMs: 1_000 },
    { fromMs: 61_000 },
  ])
    expect(problemsOf('popped', lost, [{ ...KILL, ...other }])).toEqual(LOST);
});

it('an interrupted pop excuses one job, which must have been in its list at that time', () => {
  const problems = (b: Push, c: Push, delivered = ['c']): readonly string[] =>
    problemsOf('popped', {
      pushes: new Map(Object.entries({ b, c })),
      delivered,
      waiting: [],
      interruptedTakes: [TAKE],
    });
  expect(problems(push('ok', 1, 2), push('ok', 3, 4, 60_000))).toEqual([]);
  expect(problems(push('ok', 1, 2), push('ok', 3, 4, 5))).toEqual(LOST);
  expect(problems(push('ok', 1, 2), { ...push('ok', 3, 4, 5), list: 'other' })).toEqual([]);
  expect(problems(push('ok', 70_000, 70_001), push('ok', 3, 4, 5))).toEqual(LOST);
  expect(problems(push('ok', 1, 2), push('ok', 3, 4), [])).toHaveLength(1);
});

it('a plain pop duplicates no job', () => {
  expect(problemsOf('popped', { waiting: ['a', 'b'], interruptedTakes: [TAKE] })).toEqual([
    'a was duplicated',
  ]);
});

it('redelivery may duplicate a job, and loses none', () => {
  expect(problemsOf('redelivered', { delivered: ['a', 'a'] })).toEqual([]);
  expect(problemsOf('redelivered', { waiting: [], interruptedTakes: [TAKE] })).toEqual([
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
