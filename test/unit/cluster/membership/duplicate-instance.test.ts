import { expect, test } from 'vitest';
import { encodeRegister, applyMetaCommand, type MetaState } from '../../../../src/cluster/meta/index.js';
import { findDuplicateInstance } from '../../../../src/cluster/membership/meta-client.js';
import type { ControlClient, ControlFailure, Instance } from '../../../../src/foundation/ports/index.js';
import { makeInstance, makeState } from '../../../support/loop/meta.js';

function startOf(node: number, bootNumber: number, nonce = `${node}-${bootNumber}`): Instance {
  const instance = makeInstance(node);
  return { ...instance, profile: { ...instance.profile, bootNumber, nonce } };
}

/** The meta group has registered start 5 of node 2. `running` is the instance that responds at node 2's address. */
function rejectionOf(start: Instance, running: Instance | null, self = startOf(1, 1)): string | null {
  const state: MetaState = applyMetaCommand(makeState(3), encodeRegister(startOf(2, 5))).state;
  const asked: string[] = [];
  const client = {
    call: (
      address: string,
      method: string,
      _request: unknown,
      _ms: number,
      done: (...a: unknown[]) => void,
    ) => {
      asked.push(`${method} ${address}`);
      if (running === null) done({ code: 'UNAVAILABLE', message: '' }, null);
      else done(null, { self: running, clusterId: state.clusterId, waiting: [] });
    },
  } as unknown as ControlClient;
  let rejection: ControlFailure | null | undefined;
  findDuplicateInstance(state, start, self, client, (failure) => (rejection = failure));
  if (rejection === undefined) throw new Error('no answer');
  for (const question of asked) expect(question).toBe(`hello ${makeInstance(2).addresses.grpc}`);
  return rejection === null ? null : rejection.code;
}

test('a later start is rejected while the start that the meta group knows still responds', () => {
  expect(rejectionOf(startOf(2, 6), startOf(2, 5))).toBe('OLD_DATA_DIRECTORY');
});

test('a restart is accepted if the old address is answered by the new start, by another node or not at all', () => {
  const restart = startOf(2, 6);
  for (const running of [restart, null, startOf(3, 1)]) expect(rejectionOf(restart, running)).toBe(null);
});

test('no node is called for a known start, nor for an unknown node', () => {
  expect(rejectionOf(startOf(2, 5), startOf(2, 5))).toBe(null);
  expect(rejectionOf(startOf(9, 1), startOf(2, 5))).toBe(null);
});

test('the meta group’s leader rejects a copy of itself', () => {
  expect(rejectionOf(startOf(2, 6), null, startOf(2, 5))).toBe('OLD_DATA_DIRECTORY');
});
