/**
 * Edge cases that need complete nodes. Each test runs seeds with the faults that trigger its case, and asserts that the
 * case occurred. The standard checkers (docs/internals/testing.md) verify the invariants.
 */
import { expect, test } from 'vitest';
import { DAMAGE_KINDS, type FaultKind } from '../faults/fault-plan.js';
import type { Mark } from '../checks/marks.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation, type RunReport } from './run.js';
import type { Swarm } from './swarm.js';

const SWARM: Partial<Swarm> = {
  nodes: 3,
  replicas: 3,
  network: 'usual',
  thinkMsMax: 300,
  faultsPerSecond: 1.5,
  clients: { resp: 2, sdk: 3, scanners: 1 },
};

const REPORT_COUNTERS = [
  'unknown',
  'failed',
  'elections',
  'crashes',
  'checkpoints',
  'acknowledged',
  'walksAcrossElections',
] as const;
type Sums = Record<(typeof REPORT_COUNTERS)[number] | 'sdkOk' | 'sdkRejected' | 'sdkUnknown', number> & {
  readonly marks: Map<Mark, number>;
};

/** Runs the seeds with only these faults, and returns the summed counts. */
function play(seeds: readonly number[], faults: readonly FaultKind[], swarm: Partial<Swarm> = {}): Sums {
  const sums: Sums = {
    unknown: 0,
    failed: 0,
    elections: 0,
    crashes: 0,
    checkpoints: 0,
    acknowledged: 0,
    walksAcrossElections: 0,
    sdkOk: 0,
    sdkRejected: 0,
    sdkUnknown: 0,
    marks: new Map(),
  };
  for (const seed of seeds) {
    const report: RunReport = runSimulation({
      seed,
      steps: 500,
      createNode: nodeUnderTest(null),
      faults,
      swarm: { ...SWARM, ...swarm },
    });
    expect([seed, report.failure]).toEqual([seed, null]);
    for (const name of REPORT_COUNTERS) sums[name] += report[name];
    sums.sdkOk += report.sdk.ok;
    sums.sdkRejected += report.sdk.rejected;
    sums.sdkUnknown += report.sdk.unknown;
    for (const [mark, count] of report.marks) sums.marks.set(mark, (sums.marks.get(mark) ?? 0) + count);
  }
  return sums;
}

test('pipelines of a connection keep their order through leader changes, re-routing and forwarding', () => {
  const sums = play([107, 1107, 2107], ['isolate_leader', 'strike_election', 'partition']);
  expect(sums.elections).toBeGreaterThan(10);
  expect(sums.acknowledged).toBeGreaterThan(1000);
  expect(sums.sdkOk).toBeGreaterThan(500);
});

test('INCR and SET NX apply at most once, and never if rejected, whichever link, leader or node fails', () => {
  // Each of these seeds fails if the gateway resends a write after its link breaks.
  const sums = play([69, 1117, 2069], ['isolate_leader', 'partition', 'bad_network']);
  // Both kinds of reply that the history checker verifies occurred.
  expect(sums.unknown).toBeGreaterThan(10);
  expect(sums.failed).toBeGreaterThan(10);
  expect(sums.sdkUnknown).toBeGreaterThan(10);
  expect(sums.sdkRejected).toBeGreaterThan(10);
});

test('crashes between checkpoint and log: every command counts once, and replicas agree at every index', () => {
  const sums = play([51, 1051, 2056], ['crash', 'crash_all', 'long_crash']);
  expect(sums.crashes).toBeGreaterThan(10);
  expect(sums.checkpoints).toBeGreaterThan(10);
});

test('the cluster keeps serving when one node has a slow or failing disk, and the node recovers', () => {
  const sums = play([35, 1035], ['slow_disk', 'disk_error']);
  expect(sums.crashes).toBeGreaterThan(2);
  expect(sums.acknowledged).toBeGreaterThan(800);
});

test('SCAN returns every key that exists throughout the scan, across leader changes and while the table grows', () => {
  const sums = play([122, 1122, 2122, 3122, 4122], ['isolate_leader', 'strike_election', 'crash'], {
    clients: { resp: 1, sdk: 1, scanners: 1 },
  });
  expect(sums.walksAcrossElections).toBeGreaterThan(5);
});

test('paused processes behave correctly when they resume with a backlog of messages', () => {
  const sums = play([22, 1022, 2022], ['pause']);
  expect(sums.crashes).toBe(0);
  // Leaders were paused long enough to be deposed, and discovered it when they resumed.
  expect(sums.marks.get('leader_deposed') ?? 0).toBeGreaterThan(2);
  expect(sums.acknowledged).toBeGreaterThan(1000);
});

test('leadership transfers under load lose nothing, and the group keeps serving', () => {
  const sums = play([20, 1020], ['transfer']);
  expect(sums.marks.get('leadership_transferred') ?? 0).toBeGreaterThan(5);
  expect(sums.crashes).toBe(0);
  expect(sums.acknowledged).toBeGreaterThan(800);
});

test('if a disk loses or corrupts synced data, its replicas become suspect and the others serve', () => {
  const sums = play([58, 62, 1062, 2062], [...DAMAGE_KINDS, 'crash']);
  expect(sums.marks.get('suspect_found') ?? 0).toBeGreaterThan(2);
  expect(sums.acknowledged).toBeGreaterThan(1500);
});

test('full disks, failed writes and slow fsyncs stop nodes without false acknowledgments, and the cluster recovers', () => {
  const sums = play([63, 64, 65], ['disk_full', 'fsync_error', 'disk_error', 'slow_fsync']);
  expect(sums.marks.get('ended_for_full_disk') ?? 0).toBeGreaterThan(0);
  expect(sums.marks.get('ended_for_failed_write') ?? 0).toBeGreaterThan(0);
  expect(sums.acknowledged).toBeGreaterThan(1000);
});

test('repeated power loss under load leaves no replica suspect', () => {
  const sums = play([104, 1104], ['crash_all', 'strike_acknowledgement']);
  expect(sums.crashes).toBeGreaterThan(15);
  expect(sums.marks.get('suspect_found') ?? 0).toBe(0);
});

test('a clock jump of seconds or years expires no key early, because leaders follow the majority', () => {
  // Seed 106 fails if offsets are stored relative to the wall clock that jumps.
  const sums = play([106, 1106, 2106], ['clock_jump', 'clock', 'clock_drift', 'transfer']);
  // The jumps also lasted long enough for leaders to step down.
  expect(sums.marks.get('clock_skew') ?? 0).toBeGreaterThan(0);
  expect(sums.acknowledged).toBeGreaterThan(1000);
});

test('concurrent membership changes under load and leader failures keep a single quorum, and all finish', () => {
  const sums = play(
    [36, 39, 1039, 2036],
    ['membership', 'membership', 'membership', 'isolate_leader', 'crash'],
    {
      nodes: 5,
      faultsPerSecond: 4,
    },
  );
  expect(sums.marks.get('learner_added') ?? 0).toBeGreaterThan(5);
  expect(sums.marks.get('joint_entered') ?? 0).toBeGreaterThan(3);
  expect(sums.marks.get('replica_removed') ?? 0).toBeGreaterThan(2);
  expect(sums.marks.get('leader_deposed') ?? 0).toBeGreaterThan(2);
});
