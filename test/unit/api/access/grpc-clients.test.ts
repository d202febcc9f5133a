/** Rights, quotas and the audit trail hold for single calls, batches and streams of gRPC alike. */
import { expect, it } from 'vitest';

import { OPEN_DEFAULT_USER, type User } from '../../../../src/api/access/user-table.js';
import { CacheExpiryKind, UNARY_REQUESTS } from '../../../../src/codec/cache/index.js';
import { batch, GrpcHarness, readResponses, utf8 } from '../grpc/grpc-harness.js';

const KEYS = ['own', 'other', 'own', 'own'].map(utf8);
const WRITES = batch((w) =>
  KEYS.forEach((key, id) => w.set(id, key, utf8('v'), CacheExpiryKind.none, 0, 0, false)),
);

const failuresIn = (responses: Uint8Array[]) =>
  readResponses(responses)
    .results.toSorted((a, b) => a.id - b.id)
    .map(({ error }) => error ?? 'ok');

const WAYS = {
  'single calls': (harness: GrpcHarness) =>
    KEYS.map((key) => harness.call('Get', UNARY_REQUESTS.Get.encode({ key })).failure?.code ?? 'ok'),
  BatchGet: (harness: GrpcHarness) =>
    failuresIn([harness.call('BatchGet', UNARY_REQUESTS.BatchGet.encode({ keys: KEYS })).response]),
  BatchWrite: (harness: GrpcHarness) => failuresIn([harness.call('BatchWrite', WRITES).response]),
  Pipeline: (harness: GrpcHarness) => {
    const stream = harness.open();
    stream.handler?.onMessage(WRITES);
    harness.settle();
    return failuresIn(stream.writes);
  },
};

it.each(Object.entries(WAYS))('%s: each operation is checked, counted and recorded', (_name, run) => {
  const harness = new GrpcHarness();
  const set = (user: Partial<User>): void =>
    harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, ...user }], roles: [] });
  harness.access.audit.setRules([{ prefix: 'own', user: '', oneIn: 1 }]);
  set({ rules: ['+get', '+set', '~own'], requestsPerSecondMax: 2 });
  expect(run(harness)).toEqual(['ok', 'PERMISSION_DENIED', 'ok', 'QUOTA_EXCEEDED']);
  expect(
    Object.values(harness.auditFiles.lines)
      .flat()
      .map(({ result }) => result),
  ).toEqual(['PERMISSION_DENIED', 'ok', 'ok']);
  set({ isEnabled: false });
  expect(run(harness)).toEqual(KEYS.map(() => 'UNAUTHENTICATED'));
});
