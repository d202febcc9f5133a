/**
 * A cluster on an older build is upgraded node by node, in any order and under faults. The upgrade must finish with
 * nothing lost and with replicas that agree at every index. These are normal runs with all checks, on the clusters from
 * upgrade-cluster.ts.
 */
import { expect, test } from 'vitest';
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { CountingEngine, CountTotals } from '../clients/counting-engine.js';
import { NEXT_VERSION, Upgrade } from '../worlds/upgrade-cluster.js';

test('clusters upgrade to the next version under faults, and nothing is lost', () => {
  const totals = new CountTotals();
  let raised = 0;
  let rejections = 0;
  for (const seed of [1125, 3125]) {
    const upgrade = new Upgrade();
    const failure = upgrade.run({
      seed,
      steps: 700,
      createEngine: (ports, options) => new CountingEngine(ports, options, totals),
    });
    expect([seed, failure]).toEqual([seed, null]);
    for (const { kv, isNewer } of upgrade.kvs) {
      if (!isNewer) expect(kv.clusterVersion).toBe(KNOWN_VERSIONS.min);
      else if (kv.clusterVersion === NEXT_VERSION) raised++;
    }
    if (upgrade.finishes > 0) rejections += upgrade.rejections;
  }
  // Confirms that the runs exercised the behavior under test.
  expect(raised).toBeGreaterThan(5);
  expect(rejections).toBeGreaterThan(0);
  expect(totals.acknowledged).toBeGreaterThan(300);
});
