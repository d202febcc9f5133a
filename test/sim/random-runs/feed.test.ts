/**
 * A reader of a shard's change feed, on any replica, reconstructs the shard's state and misses nothing, despite leader,
 * node, disk and link failures. Uses the standard readers (feed-readers.ts) with the faults that move and replace
 * replicas.
 */
import { expect, test } from 'vitest';
import type { FaultKind } from '../faults/fault-plan.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';
import type { Swarm } from './swarm.js';

const LEADERS: readonly FaultKind[] = ['isolate_leader', 'transfer', 'pause', 'strike_election'];
const LIVES: readonly FaultKind[] = ['crash', 'crash_all', 'long_crash', 'rolling_restart', 'partition'];
const MEMBERS: readonly FaultKind[] = ['membership', 'crash', 'transfer'];
/** Forces frequent snapshots. */
const SMALL_LOGS: Partial<Swarm> = { checkpointEntries: 16, checkpointBytes: 4096 };
/** For a run whose nodes are down so often that few clients would produce few events. */
const MANY_CLIENTS: Partial<Swarm> = { clients: { resp: 10, sdk: 6, scanners: 1 } };

/** The scenarios and their seeds. */
const RUNS: readonly (readonly [string, number, readonly FaultKind[], Partial<Swarm>])[] = [
  ['leaders change', 1401, LEADERS, { nodes: 3 }],
  ['nodes crash, and get snapshots', 1402, LIVES, { nodes: 3, ...SMALL_LOGS }],
  ['members come and go, and get snapshots', 1403, MEMBERS, { nodes: 5, replicas: 3, ...SMALL_LOGS }],
  ['items are evicted', 1404, LIVES, { nodes: 3, memory: { bytesMax: 0, itemsMax: 4 }, ...MANY_CLIENTS }],
  ['readers fall behind', 1405, LIVES, { nodes: 3, feed: { bytesMax: 4096, eventsMax: 20 } }],
];

test('feed readers reconstruct the state across leader, node and membership changes and evictions', () => {
  let resyncs = 0;
  for (const [what, seed, faults, swarm] of RUNS) {
    const report = runSimulation({
      seed,
      steps: 1400,
      createNode: nodeUnderTest(null),
      faults,
      swarm: { ...swarm, faultsPerSecond: 1.5, shards: 2 },
    });
    expect([what, report.failure]).toEqual([what, null]);
    expect(report.feedEvents).toBeGreaterThan(1000);
    expect(report.feedMoves).toBeGreaterThan(20);
    resyncs += report.marks.get('feed_resync') ?? 0;
  }
  // The last run's feeds are too short for its readers. In the other runs, that depends on the seed.
  expect(resyncs).toBeGreaterThan(0);
});
