/** Which members the coordinator forgets, and when. */
import { expect, test } from 'vitest';
import { NodeForgetter } from '../../../../../src/cluster/coordinator/planning/absent-nodes.js';
import { applyMetaCommand, encodeRegister, type MetaState } from '../../../../../src/cluster/meta/index.js';
import { makeInstance, makeState } from '../../../../support/loop/meta.js';
import { quietLogger } from '../../../../support/loop/world.js';

const MINUTE_MS = 60_000;

/** Creates three nodes with replicas, plus one node without replicas at each given instance's addresses. */
function withJoined(...instances: number[]): MetaState {
  return instances.reduce((state, at, i) => {
    const instance = { ...makeInstance(at), instanceId: `joined-${i}` };
    return applyMetaCommand(state, encodeRegister(instance)).state;
  }, makeState(3));
}

/** The nodes that remain after the coordinator has polled often enough, given how long each node has been down. */
function leftOf(before: MetaState, awayMs: Readonly<Record<number, number>>): number[] {
  let state = before;
  const propose = (command: Uint8Array, done: (rejection: null, plan: number) => void): void => {
    state = applyMetaCommand(state, command).state;
    done(null, 0);
  };
  const absence = { absentForMs: (node: number) => awayMs[node] ?? 0 };
  const forgetting = new NodeForgetter({ propose, logger: quietLogger }, absence);
  for (let i = 0; i < 10; i++) forgetting.poll(state, i * 1_000);
  return state.nodes.map(({ id }) => id);
}

test('nodes replaced at their address are forgotten immediately, others after a day, and nodes with replicas never', () => {
  const state = withJoined(8, 8, 8, 9);
  const minutes = (count: number): Record<number, number> =>
    Object.fromEntries([2, 3, 4, 5, 6, 7].map((node) => [node, count * MINUTE_MS]));
  expect(leftOf(state, {})).toEqual([1, 2, 3, 4, 5, 6, 7]);
  expect(leftOf(state, minutes(0.01))).toEqual([1, 2, 3, 6, 7]);
  expect(leftOf(state, minutes(5))).toEqual([1, 2, 3, 6, 7]);
  expect(leftOf(state, { ...minutes(5), 5: 0 })).toEqual([1, 2, 3, 5, 6, 7]);
  expect(leftOf(state, minutes(24 * 60))).toEqual([1, 2, 3]);
});

test('a node whose address was taken by another member is forgotten only after minutes', () => {
  const { profile, ...moved } = { ...makeInstance(8), instanceId: 'joined-1' };
  const restart = encodeRegister({ ...moved, profile: { ...profile, bootNumber: 9 } });
  const { state } = applyMetaCommand(withJoined(8, 9), restart);
  expect(leftOf(state, { 4: 4 * MINUTE_MS })).toEqual([1, 2, 3, 4, 5]);
  expect(leftOf(state, { 4: 5 * MINUTE_MS })).toEqual([1, 2, 3, 5]);
});
