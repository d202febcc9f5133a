/**
 * Writes that clients and gateways retry in a session apply once, despite leader, link and node failures. These are
 * normal runs with all checks, plus per-client counters whose totals reveal duplicates (counting-engine.ts).
 */
import { expect, test } from 'vitest';
import { CountingEngine, CountTotals } from '../clients/counting-engine.js';
import type { FaultKind } from '../faults/fault-plan.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation, type RunReport } from './run.js';

const FAULTS: readonly FaultKind[] = [
  'isolate_leader',
  'crash',
  'transfer',
  'cut_client',
  'strike_acknowledgement',
];

function play(seed: number, sessions: boolean, totals: CountTotals): RunReport {
  return runSimulation({
    seed,
    steps: 800,
    createNode: nodeUnderTest(null),
    faults: FAULTS,
    // A scanner would find unknown keys, and an evicted counter would restart from zero.
    swarm: {
      nodes: 3,
      replicas: 3,
      faultsPerSecond: 2.5,
      clients: { resp: 2, sdk: 3, scanners: 0 },
      memory: null,
    },
    createEngine: (ports, options) => new CountingEngine(ports, { ...options, sessions }, totals),
  });
}

test('with sessions, increments apply once across leader failures, and fewer have an unknown outcome', () => {
  const withSessions = new CountTotals();
  const without = new CountTotals();
  for (const seed of [1069, 2069, 3069]) {
    expect([seed, play(seed, true, withSessions).failure]).toEqual([seed, null]);
    expect([seed, play(seed, false, without).failure]).toEqual([seed, null]);
  }
  expect(withSessions.acknowledged).toBeGreaterThan(500);
  expect(without.unknown).toBeGreaterThan(5);
  const share = ({ unknown, acknowledged }: CountTotals): number => unknown / acknowledged;
  expect(share(withSessions)).toBeLessThan(share(without));
});
