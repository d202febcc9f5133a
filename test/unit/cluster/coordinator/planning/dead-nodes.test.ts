/**
 * Which nodes count as dead. A node isn't dead if only the coordinator can't reach it, or if the time limit hasn't
 * passed.
 */
import { expect, test } from 'vitest';

import { DeadNodes, flappingNodes } from '../../../../../src/cluster/coordinator/planning/absent-nodes.js';
import { makeState } from '../../../../support/loop/meta.js';

const AFTER_MS = 1000;
const HOUR_MS = 3_600_000;

/** `deaf` lists the nodes that report that they can't reach node 5. Node 1 is the coordinator. */
function isGivenUp(deaf: readonly number[], dead: readonly number[] = [5], afterMs = AFTER_MS): boolean {
  const settings = {
    movesPerNodeMax: 1,
    pauseMsMax: 200,
    isRebalancing: true,
    repairAfterMs: AFTER_MS,
    copyBytesPerSecondMax: 1,
    retireAfterMs: 0,
  };
  const absence = new DeadNodes({
    isAlive: (node) => !dead.includes(node),
    canReach: (witness, node) => node !== 5 || !deaf.includes(witness),
    settings: () => settings,
  });
  const state = makeState(5);
  absence.poll(state, 0);
  absence.poll(state, afterMs);
  return absence.isGivenUp(5, afterMs);
}

test('a node counts as dead once most other nodes have been unable to reach it for long enough', () => {
  expect(isGivenUp([1, 2, 3, 4])).toBe(true);
  expect(isGivenUp([1, 2, 3])).toBe(true);
  expect(isGivenUp([1, 2, 3, 4], [5], AFTER_MS - 1)).toBe(false);
  expect(isGivenUp([1, 2, 3, 4], [])).toBe(false);
});

test('a node does not count as dead if half of the others can reach it, or if there are no reports', () => {
  expect(isGivenUp([1, 2])).toBe(false);
  expect(isGivenUp([1])).toBe(false);
  expect(isGivenUp([])).toBe(false);
});

test('reports of nodes that are gone don’t count', () => {
  expect(isGivenUp([2, 3, 4], [3, 4, 5])).toBe(false);
  expect(isGivenUp([1, 2], [3, 4, 5])).toBe(true);
});

test('a node whose replicas were rebuilt twice within an hour counts as flapping until the hour is over', () => {
  const repair = (node: number, endedMs: number) => ({ kind: 'repair', node, endedMs }) as const;
  const plans = [repair(3, HOUR_MS), repair(3, 1.5 * HOUR_MS), repair(4, HOUR_MS)];
  expect(flappingNodes(plans, 1.6 * HOUR_MS)).toEqual([3]);
  expect(flappingNodes(plans, 2 * HOUR_MS)).toEqual([]);
  expect(flappingNodes([repair(4, HOUR_MS), repair(4, 0)], 1.1 * HOUR_MS)).toEqual([4]);
  expect(flappingNodes([{ ...repair(3, HOUR_MS), kind: 'drain' }, repair(3, HOUR_MS)], HOUR_MS)).toEqual([]);
});
