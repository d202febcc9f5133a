/** Each chaos checker accepts a small correct run, and rejects runs that each break one rule. */
import { expect, test } from 'vitest';

import { checkDisks, type DiskContents } from '../../../chaos/verdict/check-disks.js';
import { checkErrors } from '../../../chaos/verdict/check-errors.js';
import { checkFeeds } from '../../../chaos/verdict/check-feeds.js';
import { checkSlotMigrations } from '../../../chaos/verdict/check-slot-migrations.js';
import { checkKeys } from '../../../chaos/verdict/check-keys.js';
import { checkNear } from '../../../chaos/verdict/check-near.js';
import { checkWatch } from '../../../chaos/verdict/check-watch.js';
import { checkHandles, checkMemory, residentBytesMax } from '../../../chaos/verdict/check-resources.js';
import { checkSets } from '../../../chaos/verdict/check-sets.js';
import { findZombies } from '../../../chaos/verdict/check-zombies.js';
import { checkAvailability, longestOfOneFault } from '../../../chaos/verdict/check-availability.js';
import { checkEnough } from '../../../chaos/verdict/check-enough.js';
import { checkTier } from '../../../chaos/verdict/check-tier.js';
import {
  checkCourse,
  checkEvictions,
  checkFaultCounts,
  checkPlans,
} from '../../../chaos/verdict/check-run.js';
import {
  History,
  type HistoryOp,
  type HistoryStatus,
  type HistoryValue,
} from '../../../chaos/history/history-record.js';
import { NO_CPU_RECORD } from '../../../chaos/processes/cpu-meter.js';
import { makePlan } from '../../support/clients/cluster-replies.js';

const EXPIRY = { earlyMs: 600, lateMs: 10_000 };
const WATCHED = { nearHits: 100, events: 10 };

interface Step {
  readonly op: HistoryOp;
  readonly output: HistoryValue;
  readonly value?: HistoryValue;
  readonly key?: string;
  readonly status?: HistoryStatus;
  readonly ttlMs?: number;
  readonly expectedVersion?: number;
  readonly version?: number;
  /** The bound for a read that may be stale. */
  readonly staleMs?: number;
  /** The call and return times. By default, each step starts after the previous one. */
  readonly atMs?: readonly [number, number];
}

function historyOf(steps: readonly Step[]): History {
  const history = new History();
  steps.forEach((step, i) => {
    const { op, output, value = null, key = 'k', status = 'ok', ttlMs = 0, version } = step;
    const [callMs, returnMs] = step.atMs ?? [i * 10, i * 10 + 5];
    const client = history.freshClient();
    const asked = {
      ...{ client, op, key, value, expected: null, ttlMs, callNs: callMs * 1e6, connection: client },
      ...({ position: i, order: 'none', expectedVersion: step.expectedVersion } as const),
      staleMs: step.staleMs,
    };
    history.begin(asked);
    history.end(asked, status, output, returnMs * 1e6, version);
  });
  return history;
}

const problemsOf = (...steps: readonly Step[]): readonly string[] =>
  checkKeys(historyOf(steps), EXPIRY).problems;

test('a register that reads what was written passes; a lost write and a stale read do not', () => {
  const written: Step = { op: 'put', value: 'a', output: null };
  expect(problemsOf(written, { op: 'get', output: 'a' })).toEqual([]);
  expect(problemsOf(written, { op: 'get', output: null })[0]).toContain('no order explains');
  const again: Step = { op: 'put', value: 'b', output: null };
  expect(problemsOf(written, again, { op: 'get', output: 'a' })[0]).toContain('no order explains');
});

test('a stale read may show what was there within its bound, and nothing older', () => {
  const write = (value: string, atMs: number): Step => ({
    ...{ op: 'put', value, output: null, atMs: [atMs, atMs + 5] },
  });
  const read = (output: string | null, atMs: number, staleMs?: number): Step => ({
    ...{ op: 'get', output, atMs: [atMs, atMs + 5], ...(staleMs === undefined ? {} : { staleMs }) },
  });
  const twice = [write('a', 0), write('b', 1_000)];
  expect(problemsOf(...twice, read('a', 1_500, 1_000))).toEqual([]);
  expect(problemsOf(...twice, read('a', 1_500))).toHaveLength(1);
  expect(problemsOf(...twice, read('a', 2_500, 1_000))).toHaveLength(1);
});

test('a stale read that misses a key that existed the whole time is rejected', () => {
  const written: Step = { op: 'put_if_absent', value: 'a', output: 1, atMs: [0, 5] };
  const read: Step = { op: 'get', output: null, staleMs: 5_000, atMs: [9_000, 9_005] };
  expect(problemsOf(written, read)[0]).toContain('no order explains');
  // Within the staleness bound, the key didn't exist yet.
  expect(problemsOf(written, { ...read, atMs: [4_000, 4_005] })).toEqual([]);
});

test('a counter that counts one write twice, or loses one, is rejected', () => {
  const count = (output: number): Step => ({ op: 'incr', value: 1, output });
  expect(problemsOf(count(1), count(2))).toEqual([]);
  expect(problemsOf(count(1), count(3))).toHaveLength(1);
  expect(problemsOf(count(1), count(1))).toHaveLength(1);
});

test('two comparisons cannot both have found the same version', () => {
  const written: Step = { op: 'put', value: 'a', output: null, version: 4 };
  const compare = (value: string, version: number): Step => ({
    ...{ op: 'cas', value, expectedVersion: 4, output: 1, version },
  });
  expect(problemsOf(written, compare('b', 5))).toEqual([]);
  expect(problemsOf(written, compare('b', 5), compare('c', 6))).toHaveLength(1);
});

test('a value with a TTL may neither expire early nor come back', () => {
  const written: Step = { op: 'put', value: 'a', output: null, ttlMs: 2_000, atMs: [0, 5] };
  const read = (output: string | null, atMs: number): Step => ({ op: 'get', output, atMs: [atMs, atMs + 5] });
  expect(problemsOf(written, read('a', 1_000), read(null, 2_100))).toEqual([]);
  expect(problemsOf(written, read(null, 1_450))).toEqual([]); // within the allowed clock skew
  expect(problemsOf(written, read(null, 1_000))).toHaveLength(1);
  expect(problemsOf(written, read(null, 2_100), read('a', 2_200))).toHaveLength(1);
  expect(problemsOf(written, read('a', 60_000))).toHaveLength(1);
});

test('a key whose search gives up is a problem, and its operations count as not checked', () => {
  const steps = Array.from({ length: 8 }, (_, i): Step => ({
    op: 'put',
    value: `${i}`,
    output: null,
    atMs: [0, 9],
  }));
  const { problems } = checkKeys(historyOf([...steps, { op: 'get', output: '3' }]), EXPIRY, 3);
  expect(problems[0]).toContain('undecided');
  expect(problems[1]).toBe('9 acknowledged operations were not checked');
});

test('an acknowledged operation that is not in the history is a problem', () => {
  const { operations } = historyOf([{ op: 'get', output: null }]);
  expect(checkKeys({ operations, acknowledged: 2 }, EXPIRY).problems).toEqual([
    '1 acknowledged operations were not checked',
  ]);
});

test('only the first few of many wrong keys are reported', () => {
  const steps = Array.from({ length: 7 }, (_, i): Step => ({
    op: 'get',
    key: `k${i}`,
    output: 'never written',
  }));
  const { problems } = checkKeys(historyOf(steps), EXPIRY);
  expect(problems).toHaveLength(6);
  expect(problems[5]).toBe('and 2 more');
});

const ADDED = new Map<string, HistoryStatus>([
  ['a', 'ok'],
  ['b', 'unknown'],
  ['c', 'fail'],
]);

test.each([
  ['all acknowledged members', { a: '1' }, []],
  ['a member whose addition has an unknown outcome', { a: '1', b: '1' }, []],
  ['a lost member', { b: '1' }, ['a was acknowledged, but is missing']],
  ['a duplicate member', { a: '2' }, ['a was added once, but its count is 2']],
  [
    'a duplicate member with an unknown outcome',
    { a: '1', b: '2' },
    ['b was added once, but its count is 2'],
  ],
  ['a rejected member', { a: '1', c: '1' }, ['c was rejected, but is present']],
  ['a member that was never added', { a: '1', d: '1' }, ['d is present, but was never added']],
])('a set with %s', (_, found, problems) => {
  expect(checkSets(ADDED, new Map(Object.entries(found))).problems).toEqual(problems);
});

test('a member may be missing only if its eviction is on record', () => {
  const missing = (...evicted: string[]): readonly string[] =>
    checkSets(ADDED, new Map(), new Set(evicted)).problems;
  expect(missing('a')).toEqual([]);
  expect(missing('b')).toEqual(['a was acknowledged, but is missing']);
});

test('a run that should evict but evicts nothing is rejected', () => {
  expect(checkEvictions({ evictions: [] }).problems).toEqual(['nothing was evicted']);
  const { operations } = historyOf([{ op: 'cad', output: 1 }]);
  expect(checkEvictions({ evictions: operations }).problems).toEqual([]);
});

const SHARDS = [{ id: 3, replicas: [{ node: 1, replica: 5, isLearner: false }] }];
const TIDY: DiskContents = { node: 1, replicas: [{ group: 3, replica: 5 }], files: ['g3/10-2.ckpt'] };

test.each([
  ['only the expected replicas', [TIDY], []],
  [
    'a replica that was removed',
    [TIDY, { node: 2, replicas: [{ group: 3, replica: 4 }], files: [] }],
    ['node 2 keeps replica 4 of shard 3, which is not a member of that shard'],
  ],
  [
    'checkpoints without a replica',
    [{ ...TIDY, files: ['g9/1-1.ckpt'] }],
    ['node 1 keeps checkpoints/g9/1-1.ckpt, which belongs to none of its replicas'],
  ],
  ['a temporary file', [{ ...TIDY, files: ['g3/tmp-2'] }], ['node 1 left checkpoints/g3/tmp-2 half written']],
  [
    'a member missing',
    [{ ...TIDY, replicas: [], files: [] }],
    ['replica 5 of shard 3 is not on the disk of node 1'],
  ],
])('disks with %s', (_, disks, problems) => {
  expect(checkDisks(SHARDS, disks).problems).toEqual(problems);
});

test('memory and handles above their bounds are reported, with node and time', () => {
  const memoryMaxBytes = 100 * 1024 * 1024;
  const boundBytes = residentBytesMax(memoryMaxBytes);
  const usage = { node: 2, atMs: 4_000, residentBytes: boundBytes, handles: 1_000 };
  expect(checkMemory([usage], memoryMaxBytes).problems).toEqual([]);
  expect(checkHandles([usage], []).problems).toEqual([]);
  const more = { node: 2, atMs: 9_000, residentBytes: boundBytes + 1024 * 1024, handles: 1_001 };
  expect(checkMemory([usage, more], memoryMaxBytes).problems).toEqual([
    'node 2 had 372 MiB after 9 s; the bound is 371 MiB',
  ]);
  expect(checkHandles([more, usage], []).problems).toEqual([
    'node 2 had 1001 open files after 9 s; the bound is 1000 open files',
  ]);
  expect(checkHandles([usage], [{ node: 1, before: 20, after: 90 }]).problems).toEqual([
    'node 1 has 90 connections after all clients left; it started with 20',
  ]);
  expect(checkMemory([], memoryMaxBytes).problems).toEqual(['no process was ever sampled']);
});

test('an open plan is a problem', () => {
  expect(checkPlans([makePlan(1, { state: 'done' }), makePlan(2, { state: 'aborted' })]).problems).toEqual(
    [],
  );
  expect(checkPlans([makePlan(3, { note: 'waits' })]).problems).toEqual(['plan 3 (drain) is running: waits']);
});

test('a run in which clients completed few operations is rejected, not counting requests from the harness', () => {
  const read = (key: string, atMs: number, status: HistoryStatus = 'ok'): Step => ({
    ...{ op: 'get', output: null, key, status, atMs: [atMs, atMs + 1] },
  });
  const many = (count: number, key: string, atMs = 0, status: HistoryStatus = 'ok'): Step[] =>
    Array.from({ length: count }, () => read(key, atMs, status));
  const problems = (...steps: readonly Step[]): readonly string[] =>
    checkEnough(historyOf(steps).operations, ['register', 'cas'], 1_000, WATCHED).problems;
  const enough = [...many(95, 'register:1'), ...many(5, 'cas:1')];
  expect(problems(...enough)).toEqual([]);
  expect(problems(...enough.slice(1), ...many(90, 'pulse:1'))).toHaveLength(1);
  expect(problems(...enough.slice(1), ...many(90, 'register:1', 1_001))).toHaveLength(1);
  expect(problems(...many(200, 'register:1'), ...many(50, 'cas:1', 0, 'fail'))).toEqual([
    'the "cas" workload had only 0.0 acknowledged operations per second',
  ]);
});

test('large values are rare, but there must be some', () => {
  const small = Array.from({ length: 1_000 }, (): Step => ({ op: 'get', output: null, key: 'register:1' }));
  const large: Step = { op: 'get', output: null, key: 'large:1' };
  const problems = (...steps: readonly Step[]): readonly string[] =>
    checkEnough(historyOf(steps).operations, ['register', 'large'], 10_000, WATCHED).problems;
  expect(problems(large, ...small)).toEqual([]);
  expect(problems(...small)).toEqual([
    'the "large" workload had only 0.0 acknowledged operations per second',
  ]);
});

test('a run with few near hits that relied on the watch, or with few events, is rejected', () => {
  const { operations } = historyOf(Array<Step>(1_000).fill({ op: 'get', output: null, key: 'register:1' }));
  expect(checkEnough(operations, ['register'], 10_000, { nearHits: 99, events: 9 }).problems).toEqual([
    'only 99 near hits relied on the watch',
    'the watch delivered only 9 changes',
  ]);
});

test('a near read may show what was replaced within its bound, and nothing older', () => {
  // It is unknown whether or when the change to 2 took effect.
  const problems = (way: 'set' | 'tag', count: number, callMs: number): readonly string[] =>
    checkNear({
      writes: [1_000, null, 5_000].map((returnMs, i) => ({ key: 'k', way, count: i + 1, returnMs })),
      reads: [{ key: 'k', count, callMs, reliesOnWatch: true }],
    }).problems;
  expect(
    [
      problems('set', 0, 2_000),
      problems('set', 1, 6_000),
      problems('set', 2, 9_000),
      problems('set', 3, 9_000),
    ].flat(),
  ).toEqual([]);
  expect(problems('set', 0, 2_001)).toEqual([
    'a read of k at 2001 ms returned 0, which had been replaced 1001 ms earlier',
  ]);
  expect([problems('set', 1, 6_001), problems('tag', 2, 6_001)].flat()).toHaveLength(2);
});

test('a watch that repeats a change, or leaves one out without a resync that covers it, is rejected', () => {
  const change = (version: number, key: string | null = 'k', shard = 1) => ({
    shard,
    version,
    key,
    atMs: version,
  });
  const [first, second, third] = [change(2), change(5), change(9)];
  const writes = [2, 5, 9].map((version) => ({ key: 'k', version, fromMs: 0, untilMs: 1 }));
  const problems = (...events: ReturnType<typeof change>[]): readonly string[] =>
    checkWatch({ writes, events }, () => [1]).problems;
  expect(problems(first, change(3), second, change(1, 'other', 2), third)).toEqual([]);
  expect(problems(first, change(5, 'k', 2), third)).toEqual([]);
  expect(problems(first, third, change(5, 'k', 2))).toEqual(['version 5 of k came after 9']);
  expect(problems(first, change(5, null), third)).toEqual([]);
  expect(problems(first, third)).toEqual(['version 5 of k (shard 1) was acknowledged, but never delivered']);
  expect(problems(first, second, second, third)).toEqual(['shard 1 delivered version 5 (k) after 5']);
  expect(problems(second, first, third)).toHaveLength(1);
  expect(problems(first, second)).toHaveLength(1);
  for (const resync of [change(4, null), change(5, null, 2)])
    expect(problems(first, resync, third)).toHaveLength(1);
  // The key moves to shard 2, whose resync must come before the key's next event.
  const afterMove = (...events: ReturnType<typeof change>[]): readonly string[] =>
    checkWatch({ writes, events }, (_, { untilMs }) => (untilMs > 5 ? [1, 2] : [1])).problems;
  expect(afterMove(first, change(7, null, 2), change(9, 'k', 2))).toEqual([]);
  expect(afterMove(first, change(9, 'k', 2), change(10, null, 2))).toHaveLength(1);
  expect(afterMove(first, change(7, null, 3), change(9, 'k', 2))).toHaveLength(1);
});

test('a long stall of a shard is rejected if most of its replicas were healthy', () => {
  const outage = { shard: 4, fromMs: 5_000, untilMs: 15_001, replicas: 3, faulty: 1 };
  const problems = (...outages: (typeof outage)[]): readonly string[] =>
    checkAvailability([{ firstSlot: 0, lastSlot: 99, outages }], NO_CPU_RECORD).problems;
  expect(problems({ ...outage, untilMs: 15_000 }, { ...outage, faulty: 2 })).toEqual([]);
  expect(problems(outage)).toEqual([
    'shard 4 accepted no writes to slots 0-99 for 10 s starting at 5 s, with 1 of its 3 replicas affected',
  ]);
});

test('the longest single-fault outage is one with no other active fault and most replicas healthy', () => {
  const kill = { kind: 'kill', node: 1, fromMs: 1_000, untilMs: 4_000 };
  const pause = { kind: 'pause', node: 2, fromMs: 10_000, untilMs: 20_000 };
  const faults = [kill, pause, { kind: 'slow-net', node: 0, fromMs: 14_000, untilMs: 15_000 }];
  const outage = (fromMs: number, untilMs: number, faulty = 1) => ({
    shard: 4,
    fromMs,
    untilMs,
    replicas: 3,
    faulty,
  });
  const shards = [
    { outages: [outage(1_500, 3_000), outage(10_000, 14_500), outage(30_000, 39_000, 0)] },
    { outages: [outage(11_000, 13_000), outage(15_000, 19_000, 2)] },
  ];
  const found = { longest: outage(11_000, 13_000), fault: pause };
  expect(longestOfOneFault(shards, faults)).toEqual(found);
  expect(longestOfOneFault(shards.slice(0, 1), faults)?.fault).toEqual(kill);
  expect(longestOfOneFault(shards, [])).toBe(null);
});

test('operations may fail during a fault and for five seconds afterward, but hardly at any other time', () => {
  const many = (count: number, atMs: number, status: HistoryStatus): Step[] =>
    Array<Step>(count).fill({ op: 'put', output: null, status, atMs: [atMs, atMs + 1] });
  const problems = (...steps: readonly Step[]): readonly string[] =>
    checkErrors(historyOf(steps).operations, [{ fromMs: 20_000, untilMs: 21_000 }], 60_000, NO_CPU_RECORD)
      .problems;
  expect(
    problems(...many(99, 20_000, 'fail'), ...many(99, 25_999, 'fail'), ...many(99, 19_000, 'unknown')),
  ).toEqual([]);
  expect(problems(...many(10, 0, 'fail'), ...many(20, 30_000, 'fail'), ...many(2_000, 30_000, 'ok'))).toEqual(
    [],
  );
  expect(problems(...many(11, 26_000, 'fail'), ...many(2_000, 30_000, 'ok'))).toEqual([
    '11 of 11 operations failed without a fault in the 10 s from 20 s',
  ]);
  expect(problems(...many(11, 1_000, 'unknown'))).toHaveLength(1);
});

test('a run that must inject every kind of fault is rejected if one was too rare', () => {
  const faults = ['kill', 'kill', 'pause'].map((kind) => ({ kind, node: 1, fromMs: 0, untilMs: 1 }));
  const options = { faults: ['kill', 'pause'], atLeast: { faultsOfEachKind: 2 } } as const;
  expect(checkFaultCounts({ faults, options }).problems).toEqual([
    'pause was injected only 1 times; expected at least 2',
  ]);
});

test('a run in which every slot migration was aborted is rejected', () => {
  const plan = { id: 1, kind: 'split', node: 0, state: 'aborted', shards: [1, 2], fromMs: 0, untilMs: 1 };
  const plans = Array.from({ length: 6 }, () => plan);
  expect(checkSlotMigrations(plans, []).problems).toEqual(['all 6 slot migrations were aborted']);
  expect(checkSlotMigrations([...plans, { ...plan, state: 'done' }], []).problems).toEqual([]);
});

test('a fault that never ended and any other error during the run are problems', () => {
  const ended = { kind: 'kill', node: 1, fromMs: 1_000, untilMs: 2_000 } as const;
  expect(checkCourse({ faults: [ended], errors: [] }).problems).toEqual([]);
  const endless = { ...ended, node: 2, untilMs: 0 };
  expect(checkCourse({ faults: [ended, endless], errors: ['a client was told nonsense'] }).problems).toEqual([
    'kill of node 2, which started at 1 s, never ended',
    'a client was told nonsense',
  ]);
});

test('feeds with a gap are rejected, and so are feeds that nobody read or compared', () => {
  const found = { events: 9, moves: 2, resyncs: 1, compared: 3, uncompared: [], violations: [] };
  expect(checkFeeds(found).problems).toEqual([]);
  expect(checkFeeds({ ...found, violations: ['shard 1: event 5 after 3'] }).problems).toHaveLength(1);
  expect(checkFeeds({ ...found, events: 0, uncompared: [7] }).problems).toEqual([
    'no event was read',
    'no replica of shard 7 was compared with a copy',
  ]);
});

test('the final check requires one leader per shard, no replicas outside the map, and one meta group state', () => {
  const shards = [0, 1].map((id) => ({ id, replicas: [1, 2].map((node) => ({ node, replica: node })) }));
  const nodeWith = (nodeId: number, changes: object = {}): Parameters<typeof findZombies>[0][number] => {
    const role = nodeId === 1 ? 'leader' : 'follower';
    const replicas = [0, 1].map((group) => {
      return { group, replica: nodeId, role, applied: 7, hash: 'a', ...changes };
    });
    return { nodeId, replicas } as unknown as Parameters<typeof findZombies>[0][number];
  };
  const find = (...nodes: Parameters<typeof findZombies>[0]): string[] =>
    findZombies(nodes, shards as unknown as Parameters<typeof findZombies>[1]);
  expect(find(nodeWith(1), nodeWith(2))).toEqual([]);
  expect(find(nodeWith(1), nodeWith(2, { role: 'leader' }))).toContain('shard 1 has 2 leaders: nodes 1, 2');
  expect(find(nodeWith(2))).toContain('shard 1 has 0 leaders: nodes none');
  expect(find(nodeWith(1), nodeWith(2, { replica: 3 }))).toContain(
    'node 2 runs replica 3 of shard 1, which is not a member',
  );
  expect(find(nodeWith(1), nodeWith(2, { group: 7 }))).toContain(
    'node 2 runs a replica of shard 7, which was retired',
  );
  expect(find(nodeWith(1), nodeWith(2, { hash: 'b' }))).toEqual([
    'replicas of the meta group differ: 7/a, 7/b',
  ]);
});

test('a run with a cold tier in which no key was on disk, was read there, or came back, is rejected', () => {
  const page = 'quorate_cold_items{shard="1"} 3\nquorate_cold_hits_total 2\nquorate_cold_promoted_total 1\n';
  expect(checkTier([page, '']).problems).toEqual([]);
  expect(checkTier([page.replace(/ \d/g, ' 0')]).problems).toHaveLength(3);
});
