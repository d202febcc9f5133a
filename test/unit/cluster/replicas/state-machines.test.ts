/** A shard's hash seed is always the same on all replicas, and unknown to clients. */
import { expect, test } from 'vitest';

import { hashSeed } from '../../../../src/cluster/replicas/replica-loader.js';
import { makeState } from '../../../support/loop/meta.js';

const state = makeState(3);
const renamed = {
  ...state,
  nodes: state.nodes.map((node) => (node.id === 1 ? { ...node, instanceId: 'another' } : node)),
};

test('the seed of a shard comes from the id of the first node, even after that node has left', () => {
  const seed = hashSeed(state);
  expect(Number.isSafeInteger(seed)).toBe(true);
  const nodes = state.nodes.map((node) => ({ ...node, state: 'removed' as const }));
  expect(hashSeed({ ...state, nodes })).toBe(seed);
  expect(hashSeed(renamed)).not.toBe(seed);
  expect(hashSeed({ ...state, clusterId: 'another' })).not.toBe(seed);
});
