/** How failures are reported to callers. */
import { expect, test } from 'vitest';
import { ERROR_REASONS } from '../../../../src/foundation/base/index.js';
import { errorOf, type ClientOperation } from '../../../../src/client/connections/operation.js';
import { OperationKind } from '../../../../src/foundation/cache-codec/index.js';

test.each([
  ['get', 'UNAVAILABLE'],
  ['set', 'OUTCOME_UNKNOWN'],
] as const)('a %s whose entry was left unresolved by a stopped node is reported as %s', (kind, code) => {
  const message = {
    reason: ERROR_REASONS.OUTCOME_UNKNOWN.number,
    message: 'the node is stopping',
    shard: 1,
    leaderNode: 0,
    leaderAddress: '',
    mapVersion: 0,
    retryAfterMs: 0,
  };
  const operation = { kind: OperationKind[kind] } as ClientOperation;
  expect(errorOf(operation, message)).toMatchObject({ code, message: 'the node is stopping' });
});
