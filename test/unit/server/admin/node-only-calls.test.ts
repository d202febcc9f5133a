/** Which control calls the client port accepts. */
import { expect, test } from 'vitest';
import { FIRST_CLUSTER_VERSION } from '../../../../src/foundation/base/index.js';
import { atClientsPort, NODE_ONLY_CALLS } from '../../../../src/server/admin/call-filters.js';
import type { ControlHandler, ControlMethod } from '../../../../src/foundation/ports/index.js';
import { makeInstance } from '../../../support/loop/meta.js';

const WITH_STATE = { state: Uint8Array.of(1) };

/** The failure or the response. */
function call(method: ControlMethod, request: object): unknown {
  const control: ControlHandler = (_method, _request, reply) => reply(null, WITH_STATE as never);
  const deps = { hasAuthenticator: true, selfNow: () => makeInstance(1), clusterIdNow: () => 'c' };
  let reply: unknown;
  atClientsPort(control, deps)(
    method,
    request as never,
    (failure, response) => (reply = failure ?? response),
  );
  return reply;
}

test('node-only calls are rejected, and other replies omit the cluster’s state', () => {
  for (const method of NODE_ONLY_CALLS) expect(call(method, {})).toMatchObject({ code: 'REJECTED' });
  expect(call('config', {})).toEqual({ state: new Uint8Array(0) });
});

test('a hello from a build with an older format gets a reply that suggests export and import', () => {
  const from = makeInstance(7);
  expect(call('hello', { from, clusterId: '' })).toMatchObject({ clusterId: 'c', self: { instanceId: '' } });
  const old = { ...from, versions: { min: 1, max: FIRST_CLUSTER_VERSION - 1 } };
  expect(call('hello', { from: old, clusterId: '' })).toEqual({
    code: 'UNSUPPORTED_VERSION',
    message: expect.stringMatching(/older format.*quorate export.*quorate import/),
  });
});
