/** The checks of locks, semaphores, elections and rate limits, on made-up histories. */
import { describe, expect, test } from 'vitest';

import { expiryBounds } from '../../../chaos/expiry-bounds.js';
import { checkEnough, extraCounts } from '../../../chaos/verdict/check-enough.js';
import {
  checkHolds,
  type Hold,
  type HoldFindings,
  type HoldKind,
  type Sighting,
} from '../../../chaos/verdict/check-holds.js';
import { checkRateLimits, type LimitedRequest } from '../../../chaos/verdict/check-rate-limits.js';

const USUAL = expiryBounds([]).earlyMs;
const WRONG_CLOCK = expiryBounds([{ kind: 'clock', fromMs: 0, untilMs: 3_000 }]).earlyMs;
const EARLIER_WRONG_CLOCK = expiryBounds([{ kind: 'clock', fromMs: -20_000, untilMs: -10_000 }]).earlyMs;

function hold(token: number, fromMs: number, untilMs: number, more: Partial<Hold> = {}): Hold {
  return {
    key: 'k',
    holder: `h${token}`,
    token,
    calledMs: fromMs - 1,
    fromMs,
    untilMs,
    isConfirmed: true,
    ...more,
  };
}

function sighting(fromMs: number, untilMs: number, token?: number, name = `h${token}`): Sighting {
  return { key: 'k', fromMs, untilMs, leader: token === undefined ? undefined : { name, token } };
}

function problemsOf(kind: HoldKind, found: Partial<HoldFindings>, earlyMs = USUAL): readonly string[] {
  return checkHolds({ kind, holds: [], sightings: [], stuck: [], ...found }, earlyMs).problems;
}

describe('holders', () => {
  test('a lock has one at a time, and a semaphore has one for each permit', () => {
    const holds = [hold(1, 10, 50), hold(2, 40, 90), hold(3, 50, 60)];
    expect(problemsOf('semaphore', { holds })).toEqual([]);
    expect(problemsOf('lock', { holds })[0]).toBe(
      'k had 2 holders at once: h1 (token 1, 10 to 50 ms), h2 (token 2, 40 to 90 ms)',
    );
    expect(problemsOf('semaphore', { holds: [...holds, hold(4, 55, 70)] })).toEqual([
      expect.stringContaining('k had 3 holders at once'),
    ]);
  });

  test('a wrong clock excuses a short overlap, but only with a hold that it may have ended', () => {
    const overlapping = (overlapMs: number, isConfirmed: boolean): Partial<HoldFindings> => ({
      holds: [hold(1, 10, 2_000, { isConfirmed }), hold(2, 2_000 - overlapMs, 3_000)],
    });
    expect(problemsOf('lock', overlapping(400, false), WRONG_CLOCK)).toEqual([]);
    expect(problemsOf('lock', overlapping(700, false), WRONG_CLOCK)).toHaveLength(1);
    expect(problemsOf('lock', overlapping(400, true), WRONG_CLOCK)).toHaveLength(1);
    expect(problemsOf('lock', overlapping(400, false), EARLIER_WRONG_CLOCK)).toHaveLength(1);
  });

  test('nothing excuses an overlap long before the TTL ends', () => {
    const holds = [hold(1, 10, 100, { isConfirmed: false }), hold(2, 15, 300)];
    expect(problemsOf('lock', { holds })).toHaveLength(1);
    expect(problemsOf('lock', { holds }, WRONG_CLOCK)).toHaveLength(1);
  });

  test('a key that stays taken fails the check', () => {
    expect(problemsOf('lock', { stuck: ['k'] })).toEqual(['k never became free after its holders had gone']);
  });
});

describe('tokens', () => {
  test('increase with each holder of a lock, however long it has waited', () => {
    expect(problemsOf('lock', { holds: [hold(7, 10, 20), hold(6, 30, 40, { calledMs: 0 })] })).toEqual([
      expect.stringContaining('the tokens of k decreased from h7'),
    ]);
  });

  test('may arrive out of order if a grant expired on its way', () => {
    const late = hold(6, 30, 0, { calledMs: 0, isConfirmed: false });
    expect(problemsOf('lock', { holds: [hold(7, 10, 40), late] })).toEqual([]);
  });

  test('of a semaphore are unique, and increase between calls that follow each other', () => {
    const after = (second: Hold): readonly string[] =>
      problemsOf('semaphore', { holds: [hold(7, 10, 40), second] });
    expect(after(hold(6, 30, 40, { calledMs: 5 }))).toEqual([]);
    expect(after(hold(6, 30, 40))).toEqual([expect.stringContaining('decreased')]);
    expect(after(hold(7, 30, 40, { calledMs: 5 }))).toEqual([expect.stringContaining('twice')]);
  });
});

test.each([
  ['the leader', sighting(15, 16, 5), null],
  ['the earlier leader, in a read that began before the change', sighting(15, 35, 5), null],
  ['no leader between two', sighting(22, 23), null],
  ['a candidate whose reply was lost', sighting(22, 23, 6), null],
  ['no leader during a term', sighting(15, 16), 'while h5'],
  ['a former leader', sighting(45, 46, 5), 'after h8'],
  ["a leader with another's token", sighting(15, 16, 5, 'h8'), 'the token of h5'],
])('an observer sees %s', (_, seen, problem) => {
  expect(problemsOf('election', { holds: [hold(5, 10, 20), hold(8, 30, 40)], sightings: [seen] })).toEqual(
    problem === null ? [] : [expect.stringContaining(problem)],
  );
});

describe('rate limits', () => {
  /** Ten requests, 10 ms apart, of which the first five are admitted. */
  const windowAt = (startMs: number, lengthMs = 2_000): LimitedRequest[] =>
    Array.from({ length: 10 }, (_, i) => ({
      key: 'k',
      fromMs: startMs + 10 * i,
      untilMs: startMs + 10 * i + 5,
      allowed: i < 5,
      remaining: Math.max(0, 4 - i),
      resetMs: lengthMs - 10 * i,
    }));
  const problems = (requests: LimitedRequest[], earlyMs = USUAL): readonly string[] =>
    checkRateLimits({ requests, stuck: [] }, earlyMs).problems;

  test('each window admits the limit, and no more', () => {
    const requests = [...windowAt(0), ...windowAt(2_000)];
    expect(problems(requests)).toEqual([]);
    const sixth = { key: 'k', fromMs: 900, untilMs: 905, allowed: true, remaining: 0, resetMs: 1_100 };
    expect(problems([...requests, sixth])).toEqual([expect.stringContaining('another in that window')]);
    expect(problems([...requests, { ...sixth, remaining: 5 }])).toEqual([
      expect.stringContaining('without counting'),
    ]);
    expect(problems([...requests, { ...sixth, key: 'other' }])).toEqual([]);
  });

  test('a window that never ends fails the check', () => {
    expect(checkRateLimits({ requests: windowAt(0), stuck: ['k'] }, USUAL).problems).toEqual([
      'the last window of k never ended',
    ]);
  });

  test('a slow request may count toward a later window than one that was sent after it', () => {
    const slow = windowAt(2_000).map((request) => ({ ...request, fromMs: -100 }));
    expect(problems([...slow, ...windowAt(0)])).toEqual([]);
  });

  test('a window may end early only while a clock is wrong', () => {
    const requests = [...windowAt(0), ...windowAt(1_500)];
    expect(problems(requests, WRONG_CLOCK)).toEqual([]);
    expect(problems(requests, EARLIER_WRONG_CLOCK)).not.toEqual([]);
  });

  test('windows that are too short are found, even if the replies agree with them', () => {
    expect(problems([0, 500, 1_000].flatMap((atMs) => windowAt(atMs, 500)))[0]).toContain(
      'admitted 15 requests',
    );
  });
});

test('a run without contention, leaders, rejections or redirects is safe, but not enough', () => {
  const holds = [hold(1, 10, 20), hold(2, 30, 40), hold(3, 30, 40, { key: 'other', calledMs: 15 })];
  const found: HoldFindings = { kind: 'election', holds, sightings: [sighting(22, 23)], stuck: [] };
  const requests = [{ key: 'k', fromMs: 0, untilMs: 5, allowed: true, remaining: 4, resetMs: 2_000 }];
  const rateLimits = { requests, stuck: [] };
  expect([checkHolds(found, USUAL).problems, checkRateLimits(rateLimits, USUAL).problems]).toEqual([[], []]);
  const waited: HoldFindings = {
    ...found,
    kind: 'lock',
    holds: [...holds, hold(4, 50, 60, { calledMs: 35 })],
  };
  const extras = extraCounts({
    coordination: { holds: [found, waited], rateLimits },
    libraries: [{ name: 'ioredis', successes: 1, redirects: 0, doubts: 0, unreached: [] }],
  });
  expect(checkEnough([], [], 10_000, { nearHits: null, events: 10, extras }).problems.slice(1)).toEqual([
    'only 0 callers of "election" had to wait',
    'only 0 observations named a leader',
    'only 0 requests exceeded a rate limit',
    'only 0 calls of ioredis were redirected',
  ]);
});
