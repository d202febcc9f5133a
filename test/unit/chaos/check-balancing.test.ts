/** The check of automatic balancing, on made-up samples. */
import { expect, test } from 'vitest';

import { unevenLoads } from '../../../chaos/balancing.js';
import { NO_CPU_RECORD } from '../../../chaos/processes/cpu-meter.js';
import {
  checkBalancing,
  type BalanceFindings,
  type BalanceSample,
  type PlacedLoad,
} from '../../../chaos/verdict/check-balancing.js';
import type { ShardInfo } from '../../../src/foundation/ports/index.js';

const NODES = [1, 2, 3];

/** Shards 1 and 2 are busy. */
function ledBy(...leaders: number[]): PlacedLoad[] {
  return leaders.map((leader, i) => ({ id: i + 1, leader, nodes: NODES, load: i < 2 ? 3 : 1 }));
}

function samplesOf(lastChangeSeconds: number, seconds: number, isSteady = true): BalanceSample[] {
  return Array.from({ length: seconds }, (_, i) => ({
    atMs: 1000 * (i + 1),
    hasChanged: i < lastChangeSeconds,
    isSteady,
    hasElection: false,
  }));
}

function problemsOf(more: Partial<BalanceFindings>): { safety: readonly string[]; speed: readonly string[] } {
  const found = {
    fromMs: 0,
    samples: samplesOf(20, 56),
    before: ledBy(1, 1, 2, 3),
    after: ledBy(1, 2, 3, 3),
    nodes: NODES,
    isRebalancePaused: false,
  };
  const [safety, speed] = checkBalancing({ ...found, ...more }, NO_CPU_RECORD);
  return { safety: safety.problems, speed: speed.problems };
}

test('a cluster that comes to rest in balance passes', () => {
  expect(problemsOf({})).toEqual({ safety: [], speed: [] });
});

test('coming to rest late fails speed, and never coming to rest fails safety', () => {
  expect(problemsOf({ samples: samplesOf(130, 166) })).toEqual({
    safety: [],
    speed: [expect.stringContaining('after 130 s')],
  });
  expect(problemsOf({ samples: samplesOf(361, 361) }).safety).toEqual([
    expect.stringContaining('still moving'),
  ]);
});

test("moves that an election may have caused don't fail safety", () => {
  const samples = samplesOf(361, 361).map((sample, i) => ({ ...sample, hasElection: i === 300 }));
  expect(problemsOf({ samples })).toEqual({
    safety: [],
    speed: [expect.stringContaining('1 had an election'), expect.stringContaining('after 361 s')],
  });
});

test('an overloaded node is a problem only if a transfer would help', () => {
  const after = ledBy(1, 1, 2, 3);
  expect(problemsOf({ after }).safety).toEqual([
    'node 1 serves 225% of its share, although node 2 serves only 38% and could lead shard 1',
  ]);
  expect(problemsOf({ after, nodes: [1] }).safety).toEqual([]);
  const oneHotShard = ledBy(1, 2, 3, 3).map((shard) => ({ ...shard, load: shard.id === 1 ? 20 : 1 }));
  expect(problemsOf({ after: oneHotShard }).safety).toEqual([]);
});

test('the numbers of replicas must be even, unless a rebalance was aborted', () => {
  const after = ledBy(1, 2, 3, 3).map((shard) => (shard.id <= 2 ? { ...shard, nodes: [1, 2] } : shard));
  expect(problemsOf({ after }).safety).toEqual(['nodes 1, 2, 3 hold 4, 4, 2 replicas']);
  expect(problemsOf({ after, isRebalancePaused: true }).safety).toEqual([]);
});

test("a run doesn't pass if its load wasn't steady, or was even from the start", () => {
  expect(problemsOf({ samples: samplesOf(20, 56, false), after: ledBy(1, 1, 2, 3) })).toEqual({
    safety: [],
    speed: ['the load was steady in 0 of 36 samples, and 0 had an election'],
  });
  expect(problemsOf({ before: ledBy(1, 2, 3, 3) }).speed).toEqual([
    'the load gave the balancer nothing to do',
  ]);
});

test('more shards than nodes are not enough for an uneven load, if the extra one is on a node that is left out', () => {
  const replicas = [...NODES, 4].map((node) => ({ node }));
  const shardsLedBy = (...leaders: number[]): ShardInfo[] =>
    leaders.map((leader, i) => ({ id: i + 1, leader, replicas }) as unknown as ShardInfo);
  expect(unevenLoads(shardsLedBy(1, 2, 3, 4, 4), NODES)).toBeNull();
  expect([...(unevenLoads(shardsLedBy(1, 2, 3, 4, 4, 2), NODES)?.values() ?? [])]).toEqual([
    1, 3, 1, 1, 1, 3,
  ]);
});
