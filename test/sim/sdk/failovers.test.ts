/** The SDK's writes run once, in order, and return their results, wherever a fault interrupts them (failover-scenarios.ts). */
import { test } from 'vitest';

import { FAULTS, interrupt, SDK_SCENARIOS, WORK } from './failover-scenarios.js';

for (const work of Object.keys(WORK) as (keyof typeof WORK)[])
  for (const fault of Object.keys(FAULTS) as (keyof typeof FAULTS)[])
    test(`${work} run once and return their results after ${fault}`, () => interrupt(1, work, fault));

test('a write does not overtake one that its node lost on the way to the leader', () =>
  SDK_SCENARIOS.forwardedWritesStayInOrder(1));

test("a call that is retried for a lock doesn't hold up its shard's other keys", () =>
  SDK_SCENARIOS.lockHoldsUpOnlyItsKey(1));

test('BL9 a pop whose deadline passes after its node has died has an unknown outcome, and loses nothing', () =>
  SDK_SCENARIOS.popAfterDeadline(1));

test('BL9 a move runs once if its stream breaks while it opens', () => SDK_SCENARIOS.newStreamBreaks(2));

test('BL9 a pop that is aborted after its node has died loses nothing', () => SDK_SCENARIOS.popAfterAbort(1));

test('BL9 a pop whose client is closed after its node has died loses nothing', () =>
  SDK_SCENARIOS.popAfterClose(1));

test("BL9 a pop is undone once, even if its client closes the pop's session in between", () =>
  SDK_SCENARIOS.popIsUndoneOnce(1));

test("BL9 a node doesn't requeue a pop that its client has claimed", () => SDK_SCENARIOS.claimedPopStays(1));

test('BL9 a shard frees the reply of a pop that its client has looked up', () =>
  SDK_SCENARIOS.lookedUpPopIsFreed(1));

test('BL9 a long pop loses nothing if its node runs out of time to shut down', () =>
  SDK_SCENARIOS.longPopInShutdown(1));

test('BL9 an XREAD with $ or + misses no entry if its node dies', () => SDK_SCENARIOS.streamReadContinues(1));

test('BL9 waiting calls leave a node that is cut off from the others', () => SDK_SCENARIOS.nodeIsCutOff(1));
