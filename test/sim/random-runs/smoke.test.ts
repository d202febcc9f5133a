/** A few random runs pass on the real node, and a run depends only on its seed. */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation, STEPS_MIN, type RunReport } from './run.js';

function run(seed: number, steps = 600): RunReport {
  return runSimulation({ seed, steps, createNode: nodeUnderTest(null) });
}

const firstRuns = new Map<number, RunReport>();

/** Runs a seed only if no earlier test did. */
function firstRunOf(seed: number): RunReport {
  const report = firstRuns.get(seed) ?? run(seed);
  firstRuns.set(seed, report);
  return report;
}

for (let seed = 1; seed <= seedsToPlay(6); seed++) {
  test(`seed ${seed} passes`, () => {
    const report = firstRunOf(seed);
    expect(report.failure).toBe(null);
    expect(report.acknowledged).toBeGreaterThanOrEqual(STEPS_MIN);
  });
}

test.each([
  ['quorum', 'follower_read_by_index'],
  ['lease', 'follower_read_by_lease'],
] as const)('C2c with reads: %s, followers answer the reads of a random run', (reads, mark) => {
  const swarm = { reads, nodes: 3, replicas: 3 };
  const report = runSimulation({ seed: 2, steps: 600, createNode: nodeUnderTest(null), swarm });
  expect(report.failure).toBe(null);
  expect(report.marks.get(mark)).toBeGreaterThan(0);
});

test('the same seed gives the same trace hash, and a different seed gives a different one', () => {
  const first = firstRunOf(1);
  expect(run(1).traceHash).toBe(first.traceHash);
  expect(firstRunOf(2).traceHash).not.toBe(first.traceHash);
});
