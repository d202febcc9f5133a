/** Administrators' requests: manual moves and failure domains. */
import { expect, test } from 'vitest';

import { planToMigrate } from '../../../../../src/cluster/coordinator/index.js';
import type { MetaState } from '../../../../../src/cluster/meta/index.js';
import { makeState } from '../../../../support/loop/meta.js';

const FACTS = { isAlive: () => true, isGivenUp: () => false, isAvoided: () => false };

/** Creates four nodes with the given labels, and one shard on nodes 1 to 3. */
function labelled(...labels: string[][]): MetaState {
  const state = makeState(3, 1, 3);
  const [first] = state.nodes;
  if (first === undefined) throw new Error('no node');
  const profile = (labelsOfOne: string[], i: number): MetaState['profiles'][number] => ({
    node: i + 1,
    labels: labelsOfOne,
    weight: 100,
    bootNumber: 1,
    nonce: '',
  });
  return { ...state, nodes: [...state.nodes, { ...first, id: 4 }], profiles: labels.map(profile) };
}

function rejection(state: MetaState, from: number): string {
  const granted = planToMigrate(state, FACTS, 1, from, 4);
  return 'rejection' in granted ? granted.rejection.message : '';
}

test('a manual move that would put two replicas on one host is rejected', () => {
  const state = labelled(
    ['zone=a', 'host=1'],
    ['zone=a', 'host=2'],
    ['zone=a', 'host=3'],
    ['zone=a', 'host=1'],
  );
  expect(rejection(state, 3)).toBe(
    'node 4 and node 1, which has a replica, are both in zone=a, host=1, so they could fail together',
  );
  expect(rejection(state, 1)).toBe('');
});

test('a manual move that would put two replicas in one zone is rejected, and hosts in different zones count as different', () => {
  const state = labelled(
    ['zone=a', 'host=1'],
    ['zone=b', 'host=1'],
    ['zone=c', 'host=1'],
    ['zone=a', 'host=9'],
  );
  expect(rejection(state, 3)).toMatch(/are both in zone=a, so they could fail together/);
  expect(rejection(state, 1)).toBe('');
  const other = labelled(
    ['zone=a', 'host=1'],
    ['zone=b', 'host=2'],
    ['zone=c', 'host=3'],
    ['zone=d', 'host=1'],
  );
  expect(rejection(other, 2)).toBe('');
});

test('labels do not block a move if two replicas already share a failure domain', () => {
  const crowded = labelled(['zone=a'], ['zone=a'], ['zone=a'], ['zone=a']);
  expect(rejection(crowded, 1)).toBe('');
  expect(rejection(labelled(), 1)).toBe('');
});
