/** How the history records the calls of Redis Cluster libraries, and the check of those libraries. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { ClusterClients } from '../../../chaos/clients/cluster-clients.js';
import type { CallOutcome } from '../../../chaos/clients/cluster-libraries.js';
import { ReplyError } from '../../../chaos/clients/resp-client.js';
import { record, type ClientContext } from '../../../chaos/clients/workers.js';
import { checkHistory } from '../../../chaos/history/check-history.js';
import { History } from '../../../chaos/history/history-record.js';
import { checkClusterClients } from '../../../chaos/verdict/check-cluster-clients.js';

async function isLinearizable(
  ...calls: readonly (readonly ['get' | 'incr', CallOutcome])[]
): Promise<boolean> {
  let nowNs = 0;
  const context = { history: new History(), nowNs: () => ++nowNs } as ClientContext;
  for (const [op, outcome] of calls) {
    const library = { name: 'library', redirects: () => 0, call: () => Promise.resolve(outcome), close() {} };
    const clients = new ClusterClients(context, new Prng(1), library);
    const asked = { op, key: 'k', value: op === 'incr' ? 1 : null };
    await record(context, context.history.freshClient(), asked, clients.ask.bind(clients));
  }
  return checkHistory(context.history) === null;
}

test.each([
  [0, 1, true],
  [0, 2, false],
  [1, 1, true],
  [1, 2, true],
  [1, 3, false],
])('an increment with %i earlier writes in doubt may return %i: %s', async (doubts, reply, isPossible) => {
  expect(await isLinearizable(['incr', { reply, doubts }])).toBe(isPossible);
});

test.each([
  [0, null, true],
  [0, '1', false],
  [2, null, true],
  [2, '2', true],
  [2, '3', false],
])('a failed increment with %i writes in doubt may leave %s: %s', async (doubts, reply, isPossible) => {
  expect(await isLinearizable(['incr', { reply: undefined, doubts }], ['get', { reply, doubts: 1 }])).toBe(
    isPossible,
  );
});

test('an error that no fault explains fails the client', async () => {
  await expect(isLinearizable(['get', { reply: new ReplyError('CROSSSLOT'), doubts: 0 }])).rejects.toThrow(
    'CROSSSLOT',
  );
});

test('each library must reach every slot range in the end', () => {
  const good = { name: 'a', successes: 0, redirects: 0, doubts: 0, unreached: [] };
  expect(checkClusterClients([good, { ...good, name: 'b', unreached: ['{3}'] }]).problems).toEqual([
    expect.stringContaining("b can't write to the slot of {3}"),
  ]);
});
