import { expect, it } from 'vitest';
import { KNOWN_VERSIONS } from '../../../../src/foundation/base/index.js';
import {
  applyMetaCommand,
  decodeMetaState,
  encodeAdmit,
  encodeForget,
  encodeMetaState,
  encodeRegister,
  encodeSetting,
  type MetaOutcome,
  type MetaState,
  type NodeProfile,
} from '../../../../src/cluster/meta/index.js';
import { makeAddresses, makeState } from '../../../support/loop/meta.js';

/** The cluster was just raised to version 3, so no node has reported its profile yet. */
const START = { ...makeState(3), profiles: [] };

function register(
  state: MetaState,
  i: number,
  profile: Partial<NodeProfile> = {},
  addresses = makeAddresses(i),
): MetaOutcome {
  const whole = { weight: 100, labels: ['zone=a'], bootNumber: 1, nonce: 'x', ...profile };
  const start = { instanceId: `instance-${i}`, addresses, versions: KNOWN_VERSIONS, profile: whole };
  return applyMetaCommand(state, encodeRegister(start), 0);
}

it('a start is stored with labels and weight; reported twice it changes nothing', () => {
  const first = register(START, 2);
  expect(first.nodeId).toBe(2);
  expect(first.state.profiles).toEqual([
    { node: 2, weight: 100, labels: ['zone=a'], bootNumber: 1, nonce: 'x' },
  ]);
  expect(register(first.state, 2)).toEqual({ state: first.state, nodeId: 2 });
  expect(decodeMetaState(encodeMetaState(first.state))).toEqual(first.state);
  const later = register(
    first.state,
    2,
    { bootNumber: 2, nonce: 'y', weight: 300, labels: [] },
    makeAddresses(9),
  );
  expect(later.state.profiles).toMatchObject([{ weight: 300, labels: [], bootNumber: 2 }]);
  expect(later.state.nodes[1]?.addresses).toEqual(makeAddresses(9));
});

it('an older start, and a second start with the same number, are rejected with distinct errors', () => {
  const { state } = register(START, 2, { bootNumber: 7, nonce: 'x' });
  for (const profile of [{ bootNumber: 6 }, { bootNumber: 7, nonce: 'y' }]) {
    const outcome = register(state, 2, profile);
    expect(outcome).toMatchObject({ state, code: 'OLD_DATA_DIRECTORY' });
    expect(outcome.rejection).toMatch(/directory is an old or duplicate copy of node 2's/);
  }
  expect(register(state, 2, { bootNumber: 8, nonce: 'y' }).rejection).toBeUndefined();
});

it('a removed node stays removed, even if it reports years later', () => {
  const nodes = START.nodes.map((node) => (node.id === 3 ? { ...node, state: 'removed' as const } : node));
  const state = { ...START, nodes };
  expect(register(state, 3, { bootNumber: 99 })).toMatchObject({ state, code: 'NODE_REMOVED' });
});

it('a new node is admitted at once, or, with manual admission, by an administrator', () => {
  const open = register(START, 4);
  expect(open.state.nodes[3]).toMatchObject({ id: 4, state: 'up' });
  const manual = applyMetaCommand(START, encodeSetting('admission', 'manual')).state;
  const waits = register(manual, 4);
  expect(waits.state.nodes[3]).toMatchObject({ id: 4, state: 'joining' });
  expect(applyMetaCommand(waits.state, encodeAdmit(4)).state.nodes[3]?.state).toBe('up');
});

it('a node without replicas can be forgotten, unlike the first node, a node with a replica or a restarted node', () => {
  const state = register(START, 7, { bootNumber: 1, nonce: 'x' }).state;
  const forget = (node: number, bootNumber = 1): MetaOutcome => {
    const start = { node, bootNumber, nonce: 'x', weight: 100, labels: [] };
    return applyMetaCommand(state, encodeForget(start), 0);
  };
  const { state: after } = forget(4);
  expect(after.nodes.map(({ id }) => id)).toEqual([1, 2, 3]);
  expect([after.profiles, after.nextNodeId, after.mapVersion]).toEqual([[], 5, state.mapVersion + 1]);
  expect(forget(4, 2)).toMatchObject({ state, rejection: 'node 4 has restarted' });
  expect(forget(3)).toMatchObject({
    state,
    rejection: expect.stringMatching(/has a replica of group/) as string,
  });
  expect(forget(1)).toMatchObject({
    state,
    rejection: "node 1 can't be dropped from the member list because it is the bootstrap node",
  });
  expect(forget(9).rejection).toMatch(/there is no node 9/);
  expect(register(after, 7, { bootNumber: 2, nonce: 'y' }).nodeId).toBe(5);
});
