/** Operations that name their shard, `resolve`, and sessions after keys have moved. */
import { expect, test } from 'vitest';

import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { EMPTY_BYTES, NO_PLACEMENTS } from '../../../../../src/foundation/base/index.js';
import {
  CALL_OPERATION,
  OperationKind,
  Order,
  UNARY_REQUESTS,
  type PipelineRequestWriter,
  type RequestHeader,
} from '../../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, readResponses, utf8, type ReadResult } from './grpc-harness.js';

/** This key is in the harness's shard 4, and moves to shard 1 once it is placed. */
const KEY = utf8('a');
const PLACED = NO_PLACEMENTS.with({ prefix: 'a', slot: 0, isQueue: false });

function sessionOf({ gateway }: GrpcHarness, session = 9): Partial<RequestHeader> {
  return { session, sessionGrantedMs: gateway.nowMs, mapVersion: 7 };
}

function run(
  harness: GrpcHarness,
  fill: (w: PipelineRequestWriter) => void,
  header: Partial<RequestHeader>,
): ReadResult {
  const stream = harness.open();
  stream.handler?.onMessage(batch(fill, header));
  harness.settle();
  return readResponses(stream.writes).results[0] as ReadResult;
}

/** Returns the new number, or the error. */
function increment(
  harness: GrpcHarness,
  { shard = 4, sequence = 1, isResolve = false, header = sessionOf(harness) } = {},
): unknown {
  const fill = (w: PipelineRequestWriter): void => {
    w.inSession(sequence, 0);
    w.inShard(shard, isResolve);
    w.increment(1, KEY, 1);
  };
  const { error, number } = run(harness, fill, header);
  return error ?? number;
}

test('an operation runs in the shard that it names, or not at all', () => {
  const harness = new GrpcHarness();
  expect([3, 99, 4].map((shard) => increment(harness, { shard }))).toEqual(['STALE_MAP', 'STALE_MAP', 1]);
});

test('resolve returns the stored result after the key has moved, or prevents a late attempt from being applied', () => {
  const harness = new GrpcHarness();
  increment(harness);
  harness.gateway.placeInShards(PLACED, 1);
  expect([1, 2].map((sequence) => increment(harness, { sequence, isResolve: true }))).toEqual([
    1,
    'NOT_APPLIED',
  ]);
  harness.gateway.placeInShards(NO_PLACEMENTS, 2);
  expect(increment(harness, { sequence: 2 })).toBe('NOT_APPLIED');
});

test('resolve needs the session and permissions of its write, and a shard that still exists', () => {
  const harness = new GrpcHarness();
  increment(harness);
  const resolve = (fields: object): unknown => increment(harness, { isResolve: true, ...fields });
  const header = sessionOf(harness);
  expect(resolve({ header: sessionOf(harness, 10) })).toBe('NOT_APPLIED');
  expect(resolve({ header: { ...header, sessionGrantedMs: harness.gateway.nowMs - 1 } })).toBe(
    'SESSION_EXPIRED',
  );
  expect([resolve({ shard: 0 }), resolve({ sequence: 0 })]).toEqual(['INVALID_ARGUMENT', 'INVALID_ARGUMENT']);
  expect(resolve({ shard: 99 })).toBe('SESSION_EXPIRED');
  expect(resolve({ shard: 99, header: { ...header, mapVersion: 8 } })).toBe('STALE_MAP');
  const asRead = (w: PipelineRequestWriter): void => {
    w.inSession(1, 0);
    w.inShard(4, true);
    w.get(1, KEY, false);
  };
  expect(run(harness, asRead, header).error).toBe('INVALID_ARGUMENT');
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['+@all', '~b*'] }], roles: [] });
  expect(resolve({})).toBe('PERMISSION_DENIED');
});

test.each([
  ['GETDEL', ['a']],
  ['EVAL', ["return redis.call('GETDEL', KEYS[1])", '1', 'a']],
])("a requeue, which needs no permission, doesn't show the stored reply of %s", (command, args) => {
  const harness = new GrpcHarness();
  const call = CALL_OPERATION.encode({ command, args: args.map(utf8) });
  const send = (sequence: number, requeueSequence: number): ReadResult => {
    const fill = (w: PipelineRequestWriter): void => {
      w.inSession(sequence, 0);
      w.inShard(4, requeueSequence !== 0);
      w.ofShard(1, KEY, OperationKind.call, call);
    };
    return run(harness, fill, { ...sessionOf(harness), order: Order.none, requeueSequence });
  };
  increment(harness);
  expect(send(2, 0).error).toBeUndefined();
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['+@all', '~b*'] }], roles: [] });
  expect([send(2, 1).error, send(3, 2).error]).toEqual(['INCOMPLETE', 'INCOMPLETE']);
  expect(send(4, Number.MAX_SAFE_INTEGER).error).toBeUndefined();
});

test('a session ends when keys move, except for writes that name their shard', () => {
  const harness = new GrpcHarness();
  harness.directory.routingVersion = 7;
  const single = (sessionRoutingVersion: number): string | undefined => {
    const header = { ...sessionOf(harness), sequence: 5, sessionRoutingVersion } as RequestHeader;
    return harness.call('Increment', UNARY_REQUESTS.Increment.encode({ header, key: KEY, delta: 1 })).failure
      ?.code;
  };
  const inBatch = batch((w) => (w.inSession(6, 0), w.increment(1, KEY, 1)), sessionOf(harness));
  expect(readResponses([harness.call('BatchWrite', inBatch).response]).results[0]?.error).toBe(
    'SESSION_EXPIRED',
  );
  expect([single(0), increment(harness, { shard: 0 })]).toEqual(['SESSION_EXPIRED', 'SESSION_EXPIRED']);
  expect([single(7), increment(harness)]).toEqual([undefined, 2]);
});

test('a clear is rejected if the client or the node has missed a slot migration', () => {
  const harness = new GrpcHarness();
  const clear = (mapVersion: number): string | undefined =>
    run(harness, (w) => (w.inShard(4, false), w.ofShard(1, KEY, OperationKind.clear, EMPTY_BYTES)), {
      mapVersion,
    }).error;
  harness.directory.routingVersion = 7;
  expect([clear(6), clear(7)]).toEqual(['STALE_MAP', undefined]);
  harness.gateway.placeInShards(PLACED);
  expect(clear(7)).toBe('STALE_MAP');
});

test('a resolve of an unknown kind of write is looked up while its key is audited', () => {
  const harness = new GrpcHarness();
  harness.access.audit.setRules([{ prefix: '', user: '', oneIn: 1 }]);
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['+@all', '~a'] }], roles: [] });
  const newerKind = 99 as OperationKind;
  const fill = (w: PipelineRequestWriter): void => {
    w.inSession(1, 0);
    w.inShard(4, true);
    w.ofShard(1, KEY, newerKind, EMPTY_BYTES);
  };
  expect(run(harness, fill, { ...sessionOf(harness), order: Order.strict }).error).toBe('INVALID_ARGUMENT');
});
