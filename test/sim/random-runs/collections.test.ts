/**
 * The five collection types match a simple model while leaders change and nodes restart (clients/collection-client.ts).
 */
import { expect, test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation } from './run.js';

const SEEDS_MAX = 12;

test.each([
  { hasPauses: false, hasTier: false, marks: ['collection_scan_continued', 'leader_deposed'] },
  { hasPauses: true, hasTier: false, marks: ['collection_scan_continued', 'leadership_transferred'] },
  { hasPauses: true, hasTier: true, marks: ['demoted', 'cold_read'] },
])('replicas agree with the model (pauses: $hasPauses, cold tier: $hasTier)', ({ marks, ...swarm }) => {
  const missing = new Set(['collection_checked', 'snapshot_installed', ...marks]);
  // Code changes affect which seed reaches which situation, so run seeds until every situation has been reached.
  for (let seed = 1; seed <= seedsToPlay(1, 40) || (seed <= SEEDS_MAX && missing.size > 0); seed++) {
    const report = runSimulation({
      seed,
      steps: 200,
      createNode: nodeUnderTest(null),
      faults: ['crash', 'long_crash', 'transfer', 'isolate_leader', 'cut_client'],
      swarm: {
        ...swarm,
        nodes: 3,
        shards: 2,
        clients: { resp: 1, sdk: 1, scanners: 0 },
        transactionClients: 0,
        thinkMsMax: 40,
        network: 'usual',
        faultsPerSecond: 2.5,
        inflightBytesMax: 64 * 1024 * 1024,
        memory: null,
        hasCollections: true,
      },
    });
    expect(report.failure, `seed ${seed}`).toBe(null);
    for (const mark of report.marks.keys()) missing.delete(mark);
  }
  expect([...missing]).toEqual([]);
});
