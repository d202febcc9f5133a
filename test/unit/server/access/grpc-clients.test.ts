/** Permissions, quotas and the audit trail apply equally to gRPC unary calls, batches and streams. */
import { expect, it } from 'vitest';

import { OPEN_DEFAULT_USER, type User } from '../../../../src/server/access/user-table.js';
import { traceParentFor } from '../../../../src/foundation/base/index.js';
import { CacheExpiryKind, UNARY_REQUESTS } from '../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, readResponses, utf8 } from '../api/grpc/grpc-harness.js';

const KEYS = ['own', 'other', 'own', 'own'].map(utf8);
const WRITES = batch((w) =>
  KEYS.forEach((key, id) => w.set(id, key, utf8('v'), CacheExpiryKind.none, 0, 0, false)),
);

const failuresIn = (responses: Uint8Array[]) =>
  readResponses(responses)
    .results.toSorted((a, b) => a.id - b.id)
    .map(({ error }) => error ?? 'ok');

const loggedIds = ({ log }: GrpcHarness) =>
  log.map((line) => (line as { correlationId: string }).correlationId);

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

it.each(Object.entries(WAYS))(
  'Q3 %s: the audit trail and the log use the same id for a rejected operation',
  (_name, run) => {
    const harness = new GrpcHarness();
    harness.access.setTable({
      users: [{ ...OPEN_DEFAULT_USER, rules: ['+get', '+set', '~own'] }],
      roles: [],
    });
    run(harness);
    run(harness);
    const audited = harness.auditFiles.lines.access.map(({ correlationId }) => correlationId);
    expect(loggedIds(harness)).toEqual(audited);
    expect(audited.join()).toMatch(/^([0-9a-f]{32}),(?!\1)[0-9a-f]{32}$/);
  },
);

it('Q3 an operation of a stream that fails later has the id of its own message', () => {
  const harness = new GrpcHarness();
  for (let shard = 1; shard <= 4; shard++)
    harness.gateway.failing.set(shard, { reason: 'SHARD_LEADER_UNKNOWN', message: 'no leader in time' });
  const ids = ['a', 'b'].map((digit) => digit.repeat(32));
  const stream = harness.open();
  for (const id of ids)
    stream.handler?.onMessage(batch((w) => w.get(1, utf8('k'), false), { traceParent: traceParentFor(id) }));
  harness.settle();
  expect(loggedIds(harness)).toEqual(ids);
});
