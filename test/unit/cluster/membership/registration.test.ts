import { expect, test } from 'vitest';
import type { QuorateError } from '../../../../src/foundation/base/index.js';
import { applyMetaCommand, encodeRegister, type MetaState } from '../../../../src/cluster/meta/index.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import type { MetaClient } from '../../../../src/cluster/membership/meta-client.js';
import { NodeRegistration } from '../../../../src/cluster/membership/registration.js';
import type { ControlFailure, Instance } from '../../../../src/foundation/ports/index.js';
import { makeInstance, makeState } from '../../../support/loop/meta.js';
import { quietLogger } from '../../../support/loop/world.js';

type Reply = Parameters<MetaClient['register']>[2];

/** Node 2 of three. The test controls when the meta group replies. */
function world(
  changes: Partial<Instance['profile']> = {},
  state: MetaState = makeState(3),
  holdsNothing = false,
) {
  const instance = makeInstance(2);
  const self: Instance = { ...instance, profile: { ...instance.profile, ...changes } };
  const view = new ClusterView(state, () => undefined);
  const asked: { address: string; done: Reply }[] = [];
  const ends: { rejection: QuorateError; wasMember: boolean }[] = [];
  const start = new NodeRegistration({
    self,
    nodeId: 2,
    view,
    meta: { register: (_self, fallback, done) => void asked.push({ address: fallback?.() ?? '', done }) },
    join: ['10.0.0.1:7600'],
    logger: quietLogger,
    giveUpMembership: () => holdsNothing,
    onRejected: (rejection, wasMember) => void ends.push({ rejection, wasMember }),
  });
  const reject = (code: ControlFailure['code']): void => asked.at(-1)?.done({ code, message: code }, null);
  const accept = (): void => {
    const { state: after, nodeId: id } = applyMetaCommand(view.state, encodeRegister(self));
    asked.at(-1)?.done(null, { id, state: after });
  };
  return { view, start, asked, ends, reject, accept };
}

test('a start that the meta group has registered is not registered again', () => {
  const { start, asked } = world();
  start.poll();
  expect(asked).toEqual([]);
});

test('a new start tries each known address in turn until the meta group has registered it', () => {
  const { start, asked, reject, accept } = world({ bootNumber: 2 });
  for (let i = 0; i < 3; i++) {
    start.poll();
    start.poll(); // still waiting for the response
    reject('UNAVAILABLE');
  }
  expect(asked.map(({ address }) => address)).toEqual(['127.0.0.1:7601', '127.0.0.1:7603', '10.0.0.1:7600']);
  start.poll();
  accept();
  start.poll();
  expect(asked).toHaveLength(4);
});

test('a permanent rejection by the meta group stops the process, but another cluster’s address does not', () => {
  const { start, ends, reject } = world({ bootNumber: 2 });
  start.poll();
  reject('WRONG_CLUSTER');
  expect(ends).toEqual([]);
  start.poll();
  reject('OLD_DATA_DIRECTORY');
  expect(ends).toMatchObject([{ rejection: { code: 'OLD_DATA_DIRECTORY' }, wasMember: false }]);
});

test('a rejected link only makes the node query the meta group', () => {
  const { start, asked, ends, accept } = world();
  start.poll();
  start.onRejectedByPeer('UNAVAILABLE');
  start.poll();
  expect(asked).toEqual([]);
  start.onRejectedByPeer('OLD_DATA_DIRECTORY');
  start.poll();
  accept();
  start.poll();
  expect([asked.length, ends]).toEqual([1, []]);
});

test('a node that finds itself removed exits, and knows whether it was a member before', () => {
  const removed = (state: MetaState): MetaState => ({
    ...state,
    mapVersion: state.mapVersion + 1,
    nodes: state.nodes.map((node) => (node.id === 2 ? { ...node, state: 'removed' } : node)),
  });
  const running = world();
  running.start.poll();
  running.view.update(removed(running.view.state));
  running.start.poll();
  expect(running.ends).toMatchObject([{ rejection: { code: 'NODE_REMOVED' }, wasMember: true }]);
  // It was removed before the meta group learned of this start. Other nodes had accepted its links.
  const justStarted = world({ bootNumber: 9 });
  justStarted.start.onAcceptedByPeer();
  justStarted.view.update(removed(justStarted.view.state));
  justStarted.start.poll();
  expect(justStarted.ends).toMatchObject([{ wasMember: true }]);
  const returning = world({ bootNumber: 9 }, removed(makeState(3)));
  returning.start.poll();
  expect(returning.ends).toMatchObject([{ rejection: { code: 'NODE_REMOVED' }, wasMember: false }]);
});

test('a node that is unknown to a recovered meta group exits without registering', () => {
  const state = makeState(3);
  const { view, start, asked, ends } = world({}, state);
  const nodes = state.nodes.filter(({ id }) => id !== 2);
  view.update({ ...state, nodes, mapVersion: state.mapVersion + 2 ** 20 });
  start.poll();
  expect([asked, ends]).toEqual([[], [expect.objectContaining({ wasMember: false })]]);
  expect(ends[0]?.rejection.message).toMatch(/no longer has a record of node 2; start it with an empty data/);
});

test('a forgotten node rejoins if it holds no data, even if another node has its id', () => {
  const state = makeState(3);
  const forgotten = state.nodes.filter(({ id }) => id !== 2);
  const other = state.nodes.map((node) => (node.id === 2 ? { ...node, instanceId: 'another' } : node));
  for (const nodes of [forgotten, other]) {
    for (const holdsNothing of [true, false]) {
      const { view, start, ends } = world({}, state, holdsNothing);
      view.update({ ...state, nodes, mapVersion: state.mapVersion + 1 });
      start.poll();
      start.poll();
      expect(ends).toHaveLength(holdsNothing ? 0 : 1);
    }
  }
});
