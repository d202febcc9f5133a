/** On a running cluster, the harness uses only keys with its prefix, and undoes the changes that it started. */
import { expect, test } from 'vitest';

import { Prng, slotOfKey } from '../../../src/foundation/base/index.js';
import type { ClusterResponse, ManageRequest } from '../../../src/foundation/ports/index.js';
import { twinOf } from '../../../chaos/clients/workloads.js';
import { OutsideFaults, type Stage } from '../../../chaos/running/outside-faults.js';
import { OwnKeys } from '../../../chaos/running/own-keys.js';
import { rangesOf } from '../../../chaos/slot-ranges.js';
import { asScript } from '../../../chaos/clients/scripted-requests.js';

const keys = new OwnKeys('run:');

test.each(['set:1.2', 'pulse:{7}:3', twinOf('transaction:0:1'), twinOf('transaction:0:2')])(
  '%s is stored below the prefix, in its slot',
  (key) => {
    expect(keys.stored(key)).toMatch(/^run:/);
    expect(slotOfKey(Buffer.from(keys.stored(key)))).toBe(slotOfKey(Buffer.from(key)));
  },
);

test('a script gets the stored key in both places, and an unknown command is not sent', async () => {
  const sent: (readonly unknown[])[] = [];
  const connection = keys.confineResp({
    call: (...words) => Promise.resolve(sent.push(words)),
    close: () => undefined,
  });
  await connection.call(...asScript('put', ['SET', 'k', 'v']));
  expect(() => connection.call('FLUSHALL')).toThrow("FLUSHALL can't be sent");
  expect(sent.map((words) => words.slice(2))).toEqual([['1', 'run:{k}', 'SET', 'run:{k}', 'v']]);
});

/** A cluster with four nodes and one shard. Requests take effect immediately, but their responses are lost. */
function silentCluster(): { stage: Stage; seen: () => ClusterResponse; actions: string[] } {
  const nodes = [1, 2, 3, 4].map((id) => ({ id, state: 'up', isAlive: true }));
  const replicas = [1, 2, 3].map((node) => ({ node }));
  const whole = { id: 1, replicas, firstSlot: 0, lastSlot: 16_383 };
  let shards = [whole];
  const actions: string[] = [];
  const seen = (): ClusterResponse =>
    structuredClone({ nodes, shards, plans: [] }) as unknown as ClusterResponse;
  const ask = (_: string, request: ManageRequest): Promise<null> => {
    actions.push(request.action);
    if (request.action === 'split')
      shards = [
        { ...whole, lastSlot: request.at - 1 },
        { ...whole, id: 2, firstSlot: request.at },
      ];
    if (request.action === 'merge' && request.group === 1 && request.source === 2) shards = [whole];
    for (const replica of replicas)
      if (request.action === 'migrate' && replica.node === request.from) replica.node = request.to;
    for (const node of nodes)
      if ('node' in request && node.id === request.node)
        node.state = request.action === 'drain' ? 'draining' : 'up';
    return Promise.resolve(null);
  };
  const cluster = {
    ask,
    fetchStatus: () => Promise.resolve(seen()),
    lastFailure: 'no answer',
  } as unknown as Stage['cluster'];
  return {
    stage: {
      cluster,
      ranges: () => rangesOf([whole], true),
      nowMs: () => 0,
      isOver: () => true,
      note: () => undefined,
    },
    seen,
    actions,
  };
}

test.each([
  ['migrate', ['migrate', 'migrate']],
  ['split', ['split', 'merge']],
  ['membership', ['drain', 'undrain']],
] as const)('%s is undone although its response was lost', async (kind, expected) => {
  const { stage, seen, actions } = silentCluster();
  const before = seen();
  const faults = new OutsideFaults(stage);
  await faults.play(kind, before, new Prng(1));
  expect([actions, seen(), faults.pendingUndos.size]).toEqual([expected, before, 0]);
});
