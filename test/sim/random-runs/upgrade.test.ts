/**
 * Goal: a cluster of an older build is upgraded node by node, in any order and with faults, and the upgrade finished,
 * with nothing lost and replicas that agree at every index. Method: the usual runs with all their checks, of the clusters
 * of upgrade-cluster.ts.
 */
import { expect, test } from 'vitest';
import { CountingEngine, CountTotals } from '../clients/counting-engine.js';
import { NEXT_VERSION, Upgrade } from '../worlds/upgrade-cluster.js';

test('E125 clusters go to the next version under faults, and nothing is lost', () => {
  const totals = new CountTotals();
  let raised = 0;
  let refusals = 0;
  for (const seed of [1125, 3125]) {
    const upgrade = new Upgrade();
    const failure = upgrade.run({
      seed,
      steps: 700,
      createEngine: (ports, options) => new CountingEngine(ports, options, totals),
    });
    expect([seed, failure]).toEqual([seed, null]);
    for (const { kv, isNewer } of upgrade.kvs) {
      if (!isNewer) expect(kv.clusterVersion).toBe(NEXT_VERSION - 1);
      else if (kv.clusterVersion === NEXT_VERSION) raised++;
    }
    if (upgrade.finishes > 0) refusals += upgrade.refusals;
  }
  // The runs were of the kind that this is about.
  expect(raised).toBeGreaterThan(5);
  expect(refusals).toBeGreaterThan(0);
  expect(totals.acknowledged).toBeGreaterThan(300);
});
