/** Which nodes can reach each other. Only each node's newest report counts, however it arrived. */
import { expect, test } from 'vitest';

import { Reachability } from '../../../../src/foundation/topology/index.js';

test('a node without a report reaches all others, and a later report replaces an earlier one', () => {
  const hearing = new Reachability();
  expect(hearing.canReach(1, 2)).toBe(true);
  hearing.report(1, 7, [2, 3]);
  expect([2, 3, 4].map((node) => hearing.canReach(1, node))).toEqual([false, false, true]);
  expect(hearing.canReach(2, 3)).toBe(true);
  hearing.report(1, 7, []);
  expect(hearing.canReach(1, 2)).toBe(true);
});

test('a repeated report does not count as a change, and is not passed on', () => {
  const hearing = new Reachability();
  hearing.report(1, 7, [2]);
  const { sequence } = hearing;
  hearing.report(1, 7, [2]);
  for (const statement of hearing.list()) hearing.merge(statement);
  expect(hearing.sequence).toBe(sequence);
});

test('late, repeated and reordered reports change nothing; a report of a newer start of the node replaces all', () => {
  const teller = new Reachability();
  const told = [[2], [2, 3], [3]].map((silentNodes) => {
    teller.report(1, 7, silentNodes);
    return teller.list()[0] ?? expect.unreachable();
  });
  teller.report(1, 8, []);
  const restarted = teller.list()[0] ?? expect.unreachable();
  for (const order of [
    [0, 1, 2],
    [2, 1, 0],
    [1, 2, 1, 0, 2],
  ]) {
    const hearing = new Reachability();
    for (const i of order) hearing.merge(told[i] ?? expect.unreachable());
    expect([2, 3].map((node) => hearing.canReach(1, node))).toEqual([true, false]);
    hearing.merge(restarted);
    for (const statement of told) hearing.merge(statement);
    expect([2, 3].map((node) => hearing.canReach(1, node))).toEqual([true, true]);
  }
});

test('the report of a removed node is dropped', () => {
  const hearing = new Reachability();
  hearing.report(1, 1, [2]);
  hearing.merge({ node: 3, bootNumber: 1, sequence: 1, unreachable: [2] });
  hearing.retain(new Set([1, 2]));
  expect(hearing.list().map(({ node }) => node)).toEqual([1]);
});

test('dead nodes, however many, make no other node look unreachable; a node that most live nodes can’t reach is', () => {
  const hearing = new Reachability();
  const dead = [5, 6, 7, 8, 9, 10];
  const isApart = (node: number): boolean =>
    hearing.isIsolated(
      node,
      [1, 2, 3, 4, ...dead].filter((other) => other !== node),
    );
  for (const node of [1, 2, 3, 4]) hearing.report(node, 1, dead);
  expect([1, 2, 3, 4].map(isApart)).toEqual([false, false, false, false]);
  for (const node of [1, 2]) hearing.report(node, 1, [...dead, 4]);
  expect([1, 2, 3, 4].map(isApart)).toEqual([false, false, false, true]);
});
