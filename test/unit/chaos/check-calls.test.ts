/** The audit of numbered calls finds every way in which one call can go wrong. */
import { expect, test } from 'vitest';

import { ReplyError, type Reply } from '../../../chaos/clients/resp-client.js';
import { NO_CPU_RECORD } from '../../../chaos/processes/cpu-meter.js';
import { checkCalls, checkTimeouts } from '../../../chaos/verdict/check-calls.js';
import { NumberedCalls } from '../../../chaos/workloads/numbered-calls.js';
import type { Command } from '../../../chaos/workloads/workload.js';

type Flaw = (writes: readonly Command[], run: (command: Command) => Reply) => Reply;

async function problemsWith(flawed: number, flaw: Flaw, kind = 'kill'): Promise<readonly string[]> {
  const store = new Map<string, string[]>();
  const run = ([name, key = '', element = '']: Command): Reply => {
    const list = store.get(key) ?? [];
    store.set(key, list);
    if (name === 'GET') return list.length === 0 ? null : String(list.length);
    return name === 'LRANGE' ? list : list.unshift(element);
  };
  const calls = new NumberedCalls('client');
  for (let number = 0; number < 1_100; number++)
    await calls.call((request) => {
      const [name, , , counter = '', list = '', element = ''] = request[0] ?? [];
      const writes =
        name === 'EVAL'
          ? [
              ['INCR', counter],
              ['LPUSH', list, element],
            ]
          : request.filter(({ length }) => length > 1);
      return Promise.resolve(number === flawed ? flaw(writes, run) : writes.map(run));
    });
  return checkCalls(await calls.audit((command) => Promise.resolve(run(command))), [
    { kind, fromMs: 0, untilMs: Infinity },
  ]).problems;
}

test.each([1_048, 1_049, 1_050, 1_051])('call %i must run once and get its own reply', async (number) => {
  const problems = (flaw: Flaw): Promise<readonly string[]> => problemsWith(number, flaw);
  expect(await problems((writes, run) => writes.map(run))).toEqual([]);
  expect(await problems((writes, run) => [...writes, ...writes].map(run))).toEqual([
    '1 calls ran more than once',
  ]);
  expect(await problems((writes, run) => writes.slice(1).map(run))).toEqual([
    '1 calls were lost, or ran only in part',
  ]);
  expect(await problems((writes, run) => writes.map(run).fill(0))).toEqual(['1 calls got a wrong reply']);
});

test('an error needs a fault that explains it, and never excuses half a transaction', async () => {
  const error = new ReplyError('MISCONF full');
  expect(await problemsWith(2, () => error)).toEqual([
    expect.stringMatching(/^1 calls failed with MISCONF full; the first started at /),
  ]);
  expect(await problemsWith(2, () => error, 'disk-full')).toEqual([]);
  expect(await problemsWith(2, ([first = []], run) => run(first) && error, 'disk-full')).toHaveLength(1);
});

function countsWith(text: string, fromMs: number, untilMs: number) {
  return {
    client: 'client',
    calls: 2,
    duplicated: 0,
    lost: 0,
    wrongReplies: 0,
    failures: [{ text, fromMs, untilMs }],
  };
}

test('a fault excuses its errors only while it lasts, and for five seconds afterward', () => {
  const problems = (kind: string, text: string, atMs: number): number =>
    checkCalls(countsWith(text, atMs, atMs + 10), [{ kind, fromMs: 1_000, untilMs: 2_000 }]).problems.length;
  for (const text of ['MISCONF full', 'TRYAGAIN the keys are locked', 'EXECABORT discarded'])
    expect([980, 995, 6_999, 7_000, 600_000].map((atMs) => problems('disk-full', text, atMs))).toEqual([
      1, 0, 0, 1, 1,
    ]);
  for (const text of ['OUTCOMEUNKNOWN it may have run', 'Error: the connection was closed'])
    expect([1_500, 600_000].map((atMs) => problems('clock', text, atMs))).toEqual([1, 1]);
});

test('a timeout is a matter of speed, and any other error one of safety', () => {
  const failedChecks = (text: string, tookMs: number): string[] => {
    const counts = countsWith(text, 0, tookMs);
    const checks = [checkCalls(counts), checkTimeouts(counts, NO_CPU_RECORD)];
    return checks.filter(({ problems }) => problems.length > 0).map(({ kind }) => kind ?? 'safety');
  };
  for (const text of [
    'CLUSTERDOWN not available',
    "ClusterDownError('no leader')",
    'OUTCOME_UNKNOWN no reply',
  ]) {
    expect(failedChecks(text, 5_000)).toEqual(['speed']);
    expect(failedChecks(text, 100)).toEqual(['safety']);
  }
  expect(failedChecks('TRYAGAIN a key is locked by a transaction', 4_000)).toEqual(['speed']);
  expect(failedChecks('TRYAGAIN a key is locked by a transaction', 3_000)).toEqual(['safety']);
  expect(failedChecks('TRYAGAIN the node is overloaded', 1)).toEqual(['speed']);
  expect(failedChecks('ERR syntax error', 8_000)).toEqual(['safety']);
  expect(failedChecks('Error: the connection was closed', 8_000)).toEqual(['safety']);
});

test('a call may time out only if faults kept shards unavailable for its whole timeout', () => {
  const problems = (faultEndMs: number, ...outages: [number, number][]): number => {
    const counts = countsWith('CLUSTERDOWN the shard is not available', 10_000, 18_000);
    const spans = outages.map(([fromMs, untilMs]) => ({ fromMs, untilMs }));
    return checkTimeouts(counts, NO_CPU_RECORD, [{ kind: 'kill', fromMs: 0, untilMs: faultEndMs }], spans)
      .problems.length;
  };
  expect(problems(30_000, [9_000, 15_000])).toBe(0);
  expect(problems(30_000, [15_000, 30_000], [10_000, 12_000])).toBe(0);
  expect(problems(30_000)).toBe(1);
  expect(problems(30_000, [0, 14_000], [11_000, 14_500], [17_900, 30_000])).toBe(1);
  expect(problems(10_000, [0, 30_000])).toBe(0);
  expect(problems(9_000, [0, 30_000])).toBe(1);
});

test('a call may wait in vain for a lock during an outage, and for five seconds afterward', () => {
  const problems = (fromMs: number): number => {
    const counts = countsWith('TRYAGAIN a key is locked by a transaction', fromMs, fromMs + 4_000);
    const outage = { fromMs: 0, untilMs: 10_000 };
    return checkTimeouts(counts, NO_CPU_RECORD, [{ kind: 'pause', ...outage }], [outage]).problems.length;
  };
  expect([2_000, 11_000, 12_000].map(problems)).toEqual([0, 0, 1]);
});

test('no two calls share a counter, even if all of them cross slots', async () => {
  const counters: string[] = [];
  const calls = new NumberedCalls('client', () => true);
  for (let number = 0; number < 5_000; number++)
    await calls.call((request) => {
      for (const [name, key = '', , firstKey = ''] of request)
        if (name === 'INCR' || name === 'EVAL') counters.push(name === 'INCR' ? key : firstKey);
      return Promise.resolve(1);
    });
  expect(new Set(counters).size).toBe(3_750);
});

test('the summary counts the excused errors by code', () => {
  const failures = ['MISCONF a', 'TRYAGAIN b', 'MISCONF c'].map((text) => ({ text, fromMs: 0, untilMs: 1 }));
  const counts = { client: 'proxy', calls: 9, duplicated: 0, lost: 0, wrongReplies: 0, failures };
  expect(checkCalls(counts, [{ kind: 'disk-full', fromMs: 0, untilMs: 1 }]).holds).toContain(
    '3 failed (2 MISCONF, 1 TRYAGAIN)',
  );
});
