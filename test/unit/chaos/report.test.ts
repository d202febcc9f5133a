/** How a report is built from histories and cluster samples, and its human-readable summary. */
import { expect, test } from 'vitest';

import { availabilityOf, during, maxFaultyAtOnce, lengthOf } from '../../../chaos/report/outages.js';
import { rangeReports } from '../../../chaos/report/report.js';
import { checkAvailability } from '../../../chaos/verdict/check-availability.js';
import { NO_CPU_RECORD } from '../../../chaos/processes/cpu-meter.js';
import { secondsOf } from '../../../chaos/report/seconds.js';
import { groupsServing, votersDuring, plansOf, leadershipsOf } from '../../../chaos/report/run-events.js';
import { pausesOf, summaryOf } from '../../../chaos/report/summary.js';
import { ownerOf, rangesOf, shardsWithSlots, slotOf, tagsOf } from '../../../chaos/slot-ranges.js';
import { makeCluster, makeMove, makePlan } from '../../support/clients/cluster-replies.js';
import type {
  History,
  HistoryOp,
  HistoryStatus,
  RecordedOperation,
} from '../../../chaos/history/history-record.js';
import { madeUpReport } from './made-up-report.js';

function told(
  op: HistoryOp,
  key: string,
  [callMs, returnMs]: readonly [number, number],
  status: HistoryStatus = 'ok',
): RecordedOperation {
  const asked = { op, key, client: 1, value: null, expected: null, ttlMs: 0, connection: 1, position: 0 };
  const returnNs = status === 'unknown' ? null : returnMs * 1e6;
  return { asked: { ...asked, callNs: callMs * 1e6 }, status, returnNs, output: null, version: undefined };
}

test('each second has the operations that completed in it, and their latency', () => {
  const operations = [
    told('put', 'a', [0, 10]),
    told('put', 'a', [100, 130]),
    told('get', 'a', [900, 1_100]),
    told('put', 'a', [1_200, 1_300], 'fail'),
    told('put', 'a', [1_500, 0], 'unknown'),
    told('get', 'a', [9_000, 9_100]), // after the run
  ];
  expect(secondsOf(operations, 3)).toEqual([
    { acknowledged: 2, rejected: 0, unknown: 0, p50Ms: 30, p99Ms: 30 },
    { acknowledged: 1, rejected: 1, unknown: 1, p50Ms: 200, p99Ms: 200 },
    { acknowledged: 0, rejected: 0, unknown: 0, p50Ms: null, p99Ms: null },
  ]);
});

test('a shard is unavailable between two acknowledged writes; reads and rejections do not count', () => {
  const operations = [
    told('put', 'a', [400, 500]),
    told('get', 'a', [1_000, 1_100]),
    told('put', 'a', [1_200, 1_300], 'fail'),
    told('put', 'a', [2_900, 3_000]),
    told('put', 'b', [3_900, 4_000]),
  ];
  const [a, b, c] = availabilityOf(operations, 3, (key) => (key === 'a' ? 0 : 1), 4_000);
  expect(a?.longest).toEqual({ fromMs: 500, untilMs: 3_000 });
  expect(a?.outages).toEqual([a?.longest, { fromMs: 3_000, untilMs: 4_000 }]);
  expect(b?.longest).toEqual({ fromMs: 0, untilMs: 4_000 });
  expect(lengthOf(c?.longest ?? { fromMs: 0, untilMs: 0 })).toBe(4_000); // never a write
});

test('a fault belongs to a pause if they overlap in time', () => {
  const faults = [
    { name: 'before', fromMs: 0, untilMs: 10 },
    { name: 'into', fromMs: 5, untilMs: 15 },
    { name: 'behind', fromMs: 20, untilMs: 30 },
  ];
  expect(during(faults, { fromMs: 10, untilMs: 20 }).map(({ name }) => name)).toEqual(['into']);
});

test('only faults that were active at the same moment of a pause count as simultaneous', () => {
  const fault = (node: number, fromMs: number, untilMs: number) => ({ node, fromMs, untilMs });
  const faults = [fault(1, 0, 20), fault(2, 15, 30), fault(3, 25, 40), fault(4, 15, 20), fault(2, 16, 18)];
  expect(maxFaultyAtOnce([1, 2, 3], faults, { fromMs: 10, untilMs: 50 })).toBe(2);
  expect(maxFaultyAtOnce([1, 2, 3], faults, { fromMs: 10, untilMs: 14 })).toBe(1);
  expect(maxFaultyAtOnce([1, 2, 3], faults, { fromMs: 40, untilMs: 50 })).toBe(0);
  expect(maxFaultyAtOnce([5], faults, { fromMs: 0, untilMs: 50 })).toBe(0);
});

test('a shard is located where it was last seen', () => {
  const at = (node: number) => {
    const cluster = makeCluster();
    const replicas = [{ replica: 1, node, isLearner: false }];
    return { ...cluster, shards: cluster.shards.map((shard) => ({ ...shard, replicas })) };
  };
  const samples = [
    { atMs: 1_000, cluster: at(7) },
    { atMs: 2_000, cluster: null },
    { atMs: 3_000, cluster: at(8) },
  ];
  const nodesAt = (fromMs: number): unknown =>
    votersDuring(1, samples, { fromMs, untilMs: fromMs + 100 }).map(({ nodes }) => nodes);
  expect([500, 2_500, 3_000].map(nodesAt)).toEqual([[[7]], [[7]], [[8]]]);
  // Its voters may change during an outage.
  expect(votersDuring(1, samples, { fromMs: 2_500, untilMs: 9_000 })).toEqual([
    { nodes: [7], fromMs: 2_500, untilMs: 3_000 },
    { nodes: [8], fromMs: 3_000, untilMs: 9_000 },
  ]);
});

test('leaders are reported as observed, and as unknown while no node was reachable', () => {
  const led = (leader: number) => {
    const cluster = makeCluster();
    return { ...cluster, shards: cluster.shards.map((shard) => ({ ...shard, leader })) };
  };
  const samples = [1, 1, null, 2].map((leader, i) => ({
    atMs: i * 1000,
    cluster: leader === null ? null : led(leader),
  }));
  expect(leadershipsOf(1, samples, 3_500)).toEqual([
    { node: 1, fromMs: 0, untilMs: 2_000 },
    { node: 0, fromMs: 2_000, untilMs: 3_000 },
    { node: 2, fromMs: 3_000, untilMs: 3_500 },
  ]);
});

test('plans are tracked from first sight to their end, even if they start and finish between two samples', () => {
  const moves = [makeMove(2)];
  const samples = [
    { atMs: 0, cluster: makeCluster() },
    { atMs: 1_000, cluster: makeCluster({ plans: [makePlan(1, { moves })] }) },
    {
      atMs: 2_000,
      cluster: makeCluster({
        plans: [
          makePlan(1, { moves, state: 'done' }),
          makePlan(2, { moves, state: 'done', begunMs: 50, endedMs: 350 }),
        ],
      }),
    },
    { atMs: 3_000, cluster: makeCluster({ plans: [makePlan(1, { moves, state: 'done' })] }) },
  ];
  expect(plansOf(samples).map(({ id, fromMs, untilMs, shards }) => [id, fromMs, untilMs, shards])).toEqual([
    [1, 1_000, 2_000, [2]],
    [2, 1_700, 2_000, [2]],
  ]);
});

test('every shard has its own tag, or one for each half if it may split', () => {
  const { shards } = makeCluster();
  const ids = shardsWithSlots(shards).map(({ id }) => id);
  const owners = (maySplit: boolean) =>
    tagsOf(rangesOf(shards, maySplit)).map((tag) => ownerOf(shards, slotOf(`pulse:${tag}:9`))?.id);
  expect(owners(false)).toEqual(ids);
  expect(owners(true)).toEqual(ids.flatMap((id) => [id, id]));
});

test('a slot depends on both shards and the meta group only around its slot migration', () => {
  const cluster = makeCluster();
  const moved = {
    ...cluster,
    shards: cluster.shards.map((shard) => (shard.id === 1 ? { ...shard, id: 9 } : shard)),
  };
  const samples = [cluster, cluster, cluster, null, moved, moved, moved].map((seen, i) => ({
    atMs: i * 1000,
    cluster: seen,
  }));
  const at = (slot: number, fromMs: number) => groupsServing(slot, samples, { fromMs, untilMs: fromMs + 10 });
  expect([at(0, 500), at(0, 3_500), at(0, 5_500)]).toEqual([[1], [1, 9, 0], [9]]);
  expect(at(16_383, 3_500)).toHaveLength(1);
});

test("learners don't count toward a shard's majority", () => {
  const cluster = makeCluster();
  const shards = cluster.shards.map((shard) => ({
    ...shard,
    replicas: shard.replicas.map((replica) => ({ ...replica, isLearner: replica.node === 2 })),
  }));
  const samples = [{ atMs: 0, cluster: { ...cluster, shards } }];
  expect(votersDuring(1, samples, { fromMs: 0, untilMs: 1 })).toMatchObject([{ nodes: [1, 3] }]);
});

test('a shard that is changing its voters needs the majority of the new ones too', () => {
  const places = new Map([1, 2, 3, 4].map((node) => [node, node]));
  /** The shards are on the nodes 1 to 3, and shard 1 moves from node 1 to node 4. The nodes 2 and 4 are down. */
  const problems = (...phases: (string | null)[]): readonly string[] => {
    const samples = phases.map((phase, i) => ({
      atMs: i * 10_000,
      cluster:
        phase === null ? null : makeCluster({ plans: [makePlan(1, { moves: [makeMove(1, { phase })] })] }),
    }));
    const history = { operations: [] } as unknown as History;
    const watch = { samples, usage: [], places };
    const run = { history, ranges: [{ firstSlot: 0, lastSlot: 99 }], durationMs: 20_000, watch };
    const played = [2, 4].map((node) => ({ kind: 'kill', node, fromMs: 0, untilMs: 20_000 }));
    return checkAvailability(rangeReports(run, played), NO_CPU_RECORD).problems;
  };
  expect(problems('catching_up', null, 'switching')).toEqual([]);
  expect(problems('catching_up', null, 'catching_up')).toEqual([expect.stringContaining('for 20 s')]);
  expect(problems('catching_up', 'catching_up', 'catching_up', 'switching')).toEqual([
    expect.stringContaining('for 20 s'),
  ]);
});

test('a lost majority excuses an outage only while it lasts, and for five seconds afterward', () => {
  const places = new Map([1, 2, 3].map((node) => [node, node]));
  const watch = { samples: [{ atMs: 0, cluster: makeCluster() }], usage: [], places };
  const problems = (outageMs: number, ...faults: [number, number, number][]): readonly string[] => {
    const history = { operations: [] } as unknown as History;
    const run = { history, ranges: [{ firstSlot: 0, lastSlot: 99 }], durationMs: outageMs, watch };
    const played = faults.map(([node, fromMs, untilMs]) => ({ kind: 'kill', node, fromMs, untilMs }));
    return checkAvailability(rangeReports(run, played), NO_CPU_RECORD).problems;
  };
  expect(problems(600_000, [1, 0, 600_000], [2, 1_000, 590_000])).toEqual([]);
  expect(problems(17_000, [1, 0, 17_000], [2, 1_000, 2_000])).toEqual([]);
  expect(problems(600_000, [1, 0, 600_000], [2, 1_000, 2_000])).toEqual([
    expect.stringContaining('for 593 s starting at 7 s, with 1 of its 3 replicas affected'),
  ]);
  expect(problems(21_000, [1, 0, 21_000], [2, 20_000, 21_000])).toEqual([
    expect.stringContaining('for 20 s starting at 0 s'),
  ]);
  expect(problems(11_000, [1, 0, 5_000], [2, 5_000, 11_000])).toHaveLength(1);
});

test('the summary of a run that passed', () => {
  expect(summaryOf(madeUpReport()).join('\n')).toMatchInlineSnapshot(`
    "safety      PASSED
    speed       PASSED (the machine left the run 1.90 cores on average, and is starved while it leaves less than 1.5)

    run         seed 7, 3 nodes, 30 s
    operations  35,420 acknowledged, 270 rejected, 60 with an unknown outcome
    available   operations were acknowledged in 30 of 30 seconds; shards accepted writes 98.7 % of the time
    no writes   shard 2: 1.6 s starting at 0:08, 1 of its 3 replicas affected (kill of node 2)
                shard 1: 0.1 s starting at 0:03, none of its replicas affected
                shard 3: 0.1 s starting at 0:03, none of its replicas affected
    minority    longest outage while a majority of the replicas were healthy: shard 2: 1.6 s starting at 0:08, 1 of its 3 replicas affected (kill of node 2)
    one fault   longest outage while only one fault was active: shard 2: 1.6 s starting at 0:08, 1 of its 3 replicas affected (kill of node 2)
    faults      kill 1, partition 1, migrate 1

      ok    sets: all 12 acknowledged members are there

    repeat: npm run chaos -- --seed 7"
  `);
});

test('the summary of a run in which no single fault made a shard unavailable', () => {
  expect(summaryOf(madeUpReport({ oneFault: null }))).toContain(
    'one fault   no outage of a second or more while only one fault was active',
  );
});

test('every range shows its longest pause next to the active faults', () => {
  expect(pausesOf(madeUpReport())).toHaveLength(5);
  expect(pausesOf(madeUpReport())[2]).toBe(
    '  slots 4096-8191, shard 2: 1.6 s starting at 0:08, 1 of its 3 replicas affected (kill of node 2)',
  );
});

test('the summary names the checks that failed', () => {
  const checks = [
    { name: 'sets', holds: 'all is there', problems: ['a is missing\nand its history', 'b is missing'] },
    { name: 'plans', holds: 'all ended', problems: [] },
  ];
  const report = madeUpReport({ checks, verdict: { safety: 'failed', speed: 'passed', cores: null } });
  const summary = summaryOf(report);
  expect(summary.slice(0, 2)).toEqual(['safety      FAILED: sets', 'speed       PASSED']);
  expect(summary).toContain('  FAIL  sets: a is missing');
  expect(summary).toContain('  FAIL  sets: b is missing');
});
