import { expect, test } from 'vitest';
import type { CallHandlers, MemberContext } from '../../../../../src/cluster/membership/index.js';
import { handleJoin } from '../../../../../src/cluster/membership/join-calls.js';
import { encodeMetaState } from '../../../../../src/cluster/meta/index.js';
import {
  handleControlCall,
  type ControlledNode,
} from '../../../../../src/server/node/listeners/control-service.js';
import type { ClusterNode } from '../../../../../src/server/node/cluster-node.js';
import type { UninitializedNode } from '../../../../../src/cluster/membership/bootstrap.js';
import type { ControlMethod, ControlMethods } from '../../../../../src/foundation/ports/index.js';
import { makeInstance, makeState } from '../../../../support/loop/meta.js';

const STATUS = { clusterId: '', nodeId: 0, ready: false, missing: ['all'], json: '{}' };
const STATE = makeState(3);

function service(context: Partial<ControlledNode>): {
  ask: <M extends ControlMethod>(method: M, request: ControlMethods[M]['request']) => unknown;
} {
  const full: ControlledNode = {
    self: makeInstance(1),
    uninitializedNode: null,
    clusterNode: null,
    access: { state: null },
    status: () => STATUS,
    ...context,
  };
  return {
    ask: (method, request) => {
      let reply: unknown = 'nothing';
      handleControlCall(full, method, request, (failure, response) => {
        if (reply !== 'nothing') throw new Error('answered twice');
        reply = response ?? failure;
      });
      return reply;
    },
  };
}

function memberOf(): ClusterNode {
  const context = {
    self: makeInstance(1),
    view: { state: STATE },
    meta: {
      register: (_from: unknown, _fallback: unknown, done: (failure: null, outcome: unknown) => void) =>
        done(null, { id: 4, state: STATE }),
    },
  } as unknown as MemberContext;
  const handlers: CallHandlers<'join'> = { join: (request, reply) => handleJoin(context, request, reply) };
  return { view: context.view, handlers } as ClusterNode;
}

const HELLO = { from: makeInstance(2), clusterId: '' };
const INIT = { shards: 1, replicas: 1, waitMs: 0, allowFewer: false };

function bootstrapStep(step: 'claim' | 'genesis', state = STATE): ControlMethods['bootstrap']['request'] {
  return { step, initiator: makeInstance(2), nodeId: 1, state: encodeMetaState(state), declared: [] };
}

test('status is answered at any time', () => {
  expect(service({ self: null }).ask('status', {})).toEqual(STATUS);
});

test('a node reports that it is starting while it opens its directory', () => {
  for (const context of [{ self: null }, {}]) {
    const { ask } = service(context);
    expect(ask('hello', HELLO)).toMatchObject({ code: 'UNAVAILABLE' });
    expect(ask('init', INIT)).toMatchObject({ code: 'UNAVAILABLE' });
    expect(ask('bootstrap', bootstrapStep('claim'))).toMatchObject({ code: 'UNAVAILABLE' });
  }
});

test('a server without a cluster answers hello, init and found, and rejects a join', () => {
  const calls: string[] = [];
  const uninitializedNode = {
    onHello: () => {
      calls.push('hello');
      return { self: makeInstance(1), clusterId: '', waiting: [] };
    },
    onInit: (_request: unknown, reply: (failure: null, response: unknown) => void) => {
      calls.push('init');
      reply(null, 'founded');
    },
    onBootstrap: (_request: unknown, reply: (failure: null, response: unknown) => void) => {
      calls.push('bootstrap');
      reply(null, 'accepted');
    },
  } as unknown as UninitializedNode;
  const { ask } = service({ uninitializedNode });
  expect(ask('hello', HELLO)).toMatchObject({ clusterId: '' });
  expect(ask('init', INIT)).toBe('founded');
  expect(ask('bootstrap', bootstrapStep('claim'))).toBe('accepted');
  expect(ask('join', { from: makeInstance(2), clusterId: '' })).toMatchObject({ code: 'NOT_INITIALIZED' });
  expect(calls).toEqual(['hello', 'init', 'bootstrap']);
});

test('a member rejects another init, naming its cluster', () => {
  const reply = service({ clusterNode: memberOf() }).ask('init', INIT);
  expect(reply).toMatchObject({ code: 'ALREADY_INITIALIZED' });
  expect(JSON.stringify(reply)).toContain('cluster-a');
});

test('a member answers hello with its cluster, and a join with id and state', () => {
  const { ask } = service({ clusterNode: memberOf() });
  expect(ask('hello', HELLO)).toEqual({ self: makeInstance(1), clusterId: 'cluster-a', waiting: [] });
  expect(ask('join', { from: makeInstance(9), clusterId: '' })).toEqual({
    clusterId: 'cluster-a',
    nodeId: 4,
    state: encodeMetaState(STATE),
  });
});

test('a member accepts the genesis of its own cluster again, and no claim or genesis of another one', () => {
  const { ask } = service({ clusterNode: memberOf() });
  expect(ask('bootstrap', bootstrapStep('genesis'))).toEqual({ accepted: true, reason: '' });
  expect(ask('bootstrap', bootstrapStep('genesis', makeState(3, 4, 3, 'cluster-b')))).toMatchObject({
    accepted: false,
  });
  const claimed = ask('bootstrap', bootstrapStep('claim'));
  expect(claimed).toMatchObject({ accepted: false });
  expect(JSON.stringify(claimed)).toContain('cluster-a');
});

test('a caller with an address that can’t be dialed is rejected, and nothing about it is stored', () => {
  const { ask } = service({ clusterNode: memberOf() });
  const good = makeInstance(9);
  for (const peer of ['', 'x', 'host', 'host:99999', 'a b:1']) {
    const bad = { ...good, addresses: { ...good.addresses, peer } };
    expect(ask('join', { from: bad, clusterId: '' })).toMatchObject({ code: 'INVALID_ARGUMENT' });
    expect(ask('hello', { ...HELLO, from: bad })).toMatchObject({ code: 'INVALID_ARGUMENT' });
  }
  expect(ask('join', { from: { ...good, instanceId: '' }, clusterId: '' })).toMatchObject({
    code: 'INVALID_ARGUMENT',
  });
});
