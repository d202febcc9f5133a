/** The order of an SDK client's calls that aren't awaited (order-scenarios.ts). For failovers, see failovers.test.ts. */
import { test } from 'vitest';

import { ORDER_SCENARIOS, pipelineFollowsExpiringKey } from './order-scenarios.js';

test.each(['leader', 'follower'] as const)(
  'A3 while all disks hang, a client with pending writes reads other keys through a %s',
  (via) => ORDER_SCENARIOS.readsPassHungWrites(1, via),
);

test.each(['leader', 'follower'] as const)(
  'A3 a read that waits for a key to expire holds up only the reads of its keys, through a %s',
  (via) => ORDER_SCENARIOS.readsPassExpiringKey(1, via),
);

test.each(['leader', 'follower'] as const)(
  "a Redis connection's reads stay behind one that waits for a key to expire, through a %s",
  (via) => pipelineFollowsExpiringKey(1, via),
);

test('A3 reads pass a write that fills their stream', () => ORDER_SCENARIOS.readsPassLargeWrite(1));

test('A3 reads stay in order with a script, whose keys are unknown', () =>
  ORDER_SCENARIOS.readsKeepOrderWithScripts(1));

test.each([1, 2, 3])(
  "A3 a namespace's read follows the writes to its tags and its lease, with seed %i",
  (seed) => ORDER_SCENARIOS.namespaceReadsFollowTagsAndLeases(seed),
);

test('A3 a write that waits for an earlier read keeps its place among the writes', () =>
  ORDER_SCENARIOS.writesWaitForEarlierReads(1));

test.each([1, 2, 3])('A3 reads and writes of a key take effect in call order, with seed %i', (seed) =>
  ORDER_SCENARIOS.unawaitedCallsStayInOrder(seed),
);
