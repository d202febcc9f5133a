/** Meta group changes that another node has to make, and what the caller learns when the reply is lost. */
import { expect, it } from 'vitest';
import { ERROR_REASONS } from '../../../../src/foundation/base/index.js';
import { encodeMetaState } from '../../../../src/cluster/meta/index.js';
import { handleConfig, type ConfigDeps } from '../../../../src/server/admin/cluster-config.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import { MetaClient } from '../../../../src/cluster/membership/meta-client.js';
import { NodeCalls } from '../../../../src/cluster/membership/node-calls.js';
import type {
  ConfigRequest,
  ConfigResponse,
  ControlClient,
  ControlFailure,
} from '../../../../src/foundation/ports/index.js';
import { makeInstance, makeState } from '../../../support/loop/meta.js';

const STATE = makeState(3);
const SET: ConfigRequest = { action: 'set', name: 'rebalance', value: 'manual' };
const GET: ConfigRequest = { action: 'get', name: 'rebalance', value: '' };

/** Sends a request to node 1 of three. Node 2 leads the meta group and gives the specified reply. */
function ask(
  request: ConfigRequest,
  failure: ControlFailure | null,
  response: Partial<ConfigResponse> | null,
): ConfigResponse | ControlFailure {
  const view = new ClusterView(STATE, () => undefined);
  view.hints.update(0, 1, 1, 2);
  const client: ControlClient = {
    call: (_address, _method, _request, _deadlineMs, done) => done(failure, response as never),
  };
  const host = { nodeId: 1, replica: () => null };
  const calls = new NodeCalls({ host, view, client });
  const meta = new MetaClient({ host, view, client, calls, self: makeInstance(1) });
  const replies: (ConfigResponse | ControlFailure | null)[] = [];
  handleConfig({ view, meta } as ConfigDeps, request, (problem, reply) => replies.push(reply ?? problem));
  return replies[0] as ConfigResponse | ControlFailure;
}

it('a settings change whose reply was lost is never reported as definitely not applied', () => {
  const lost: ControlFailure = { code: 'OUTCOME_UNKNOWN', message: 'no answer in time', isTimeout: true };
  const replies = [ask(SET, lost, null), ask(SET, null, { state: new Uint8Array([255, 1]) })];
  for (const reply of replies) {
    expect(reply).toMatchObject({ code: 'OUTCOME_UNKNOWN' });
    expect(ERROR_REASONS[(reply as ControlFailure).code].definite).toBe(false);
  }
});

it('a query whose reply was lost can be retried, because it changed nothing', () => {
  const lost: ControlFailure = { code: 'OUTCOME_UNKNOWN', message: 'no answer in time', isTimeout: true };
  expect(ask(GET, lost, null)).toMatchObject({ code: 'UNAVAILABLE' });
});

it('the leader’s rejection is passed on unchanged', () => {
  const rejection: ControlFailure = { code: 'NOT_LEADER', message: 'the meta group rejected the command' };
  expect(ask(SET, rejection, null)).toEqual(rejection);
});

it("a leader of release 0.1.0 rejects a long label as invalid, and the node learns that it's too early for it", () => {
  const register = (clusterVersion: number, failure: ControlFailure): ControlFailure | null => {
    const view = new ClusterView({ ...STATE, clusterVersion }, () => undefined);
    const client: ControlClient = {
      call: (_address, _method, _request, _deadlineMs, done) => done(failure, null),
    };
    const host = { nodeId: 1, replica: () => null };
    const instance = makeInstance(1);
    const self = { ...instance, profile: { ...instance.profile, labels: [`host=${'a'.repeat(65)}`] } };
    const meta = new MetaClient({ host, view, client, calls: new NodeCalls({ host, view, client }), self });
    let result: ControlFailure | null = null;
    meta.register(
      self,
      () => 'n2:7600',
      (problem) => (result = problem),
    );
    return result;
  };
  expect(register(7, { code: 'INVALID_ARGUMENT', message: '' })?.code).toBe('UNSUPPORTED_VERSION');
  expect(register(7, { code: 'UNAVAILABLE', message: '' })?.code).toBe('UNAVAILABLE');
  expect(register(8, { code: 'INVALID_ARGUMENT', message: '' })?.code).toBe('INVALID_ARGUMENT');
});

it('a reply contains the settings after the change', () => {
  const reply = ask(SET, null, { settings: [], state: encodeMetaState(STATE) });
  expect(reply).toMatchObject({ settings: [{ name: 'rebalance', isDefault: true }] });
});
