/** The SDK's writes run once, in order, and return their results, wherever a fault interrupts them (failover-scenarios.ts). */
import { test } from 'vitest';

import { FAULTS, interrupt, SDK_SCENARIOS, WORK } from './failover-scenarios.js';

for (const work of Object.keys(WORK) as (keyof typeof WORK)[])
  for (const fault of Object.keys(FAULTS) as (keyof typeof FAULTS)[])
    test(`E69 ${work} run once and return their results after ${fault}`, () => interrupt(1, work, fault));

test('a write does not overtake one that its node lost on the way to the leader', () =>
  SDK_SCENARIOS.forwardedWritesStayInOrder(1));

test("a call that is retried for a lock doesn't hold up its shard's other keys", () =>
  SDK_SCENARIOS.lockHoldsUpOnlyItsKey(1));
