/** The `Watch` call on one node. test/sim/sdk tests it on whole clusters. */
import { expect, it } from 'vitest';

import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import {
  UNARY_REQUESTS,
  WATCH_REQUEST,
  WATCH_RESPONSE,
  type WatchRequest,
} from '../../../../../src/foundation/cache-codec/index.js';
import { FakeMessageStream, GrpcHarness, utf8 } from './grpc-harness.js';

const KEY = utf8('own:1');

function open(harness: GrpcHarness, request: Partial<WatchRequest> | Uint8Array) {
  const stream = new FakeMessageStream();
  const handler = (stream.handler = harness.handler.watch(stream));
  const send = (next: Partial<WatchRequest> | Uint8Array): void =>
    handler.onMessage(next instanceof Uint8Array ? next : WATCH_REQUEST.encode(next));
  send(request);
  harness.settle();
  const take = () => stream.writes.splice(0).flatMap((bytes) => WATCH_RESPONSE.decode(bytes).shards);
  return { stream, send, take };
}

function write(harness: GrpcHarness, value = utf8('v')): void {
  harness.call('Set', UNARY_REQUESTS.Set.encode({ key: KEY, value }));
}

it("starts in every shard for a prefix, and in the key's shard for a key", () => {
  const harness = new GrpcHarness();
  expect(open(harness, { prefixes: [KEY] }).take()).toHaveLength(4);
  expect(open(harness, { keys: [KEY] }).take()).toHaveLength(1);
});

it('returns a probe only with a read that started after the probe arrived', () => {
  const harness = new GrpcHarness();
  const { send, take } = open(harness, { keys: [KEY] });
  take();
  send({ probe: 1 });
  harness.time.runTurn();
  // The first read has a result, which is still in flight.
  const underWay = harness.gateway.waiting.splice(0);
  write(harness);
  send({ probe: 2 });
  harness.gateway.waiting.push(...underWay);
  harness.settle();
  expect(take().map(({ probe, events }) => [probe, events.length])).toEqual([
    [1, 0],
    [2, 1],
  ]);
});

it('reads nothing for a client that does not read, and returns its probe after the last event', () => {
  const harness = new GrpcHarness();
  const { stream, send, take } = open(harness, { prefixes: [KEY], withValues: true });
  take();
  stream.takes = false;
  for (let i = 0; i < 100; i++) {
    harness.call(
      'Set',
      UNARY_REQUESTS.Set.encode({ key: utf8(`own:1{t}${i}`), value: new Uint8Array(20_000) }),
    );
  }
  send({ probe: 1, probeShards: [4] });
  harness.settle();
  expect(stream.bufferedBytes()).toBeGreaterThan(0);
  expect(stream.bufferedBytes()).toBeLessThan(200_000);
  stream.drain();
  harness.settle();
  const changes = take();
  expect(changes.flatMap(({ events }) => events)).toHaveLength(100);
  expect(changes.findIndex(({ probe }) => probe === 1)).toBe(changes.length - 1);
});

it('needs read permission for all its keys, and ends when the permission is revoked', () => {
  const harness = new GrpcHarness();
  const allow = (...rules: string[]): void =>
    harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules }], roles: [] });
  allow('+get', '%R~own:*', '%W~*');
  for (const request of [{ prefixes: [utf8('own')] }, { prefixes: [KEY], keys: [utf8('other')] }]) {
    expect(open(harness, request).stream.ended?.failure?.code).toBe('PERMISSION_DENIED');
  }
  const { stream, send, take } = open(harness, { prefixes: [utf8('own:')] });
  expect([take().length, stream.ended]).toEqual([4, null]);
  allow('+get', '+set', '%W~*');
  write(harness);
  send({ probe: 1 });
  harness.settle();
  expect([take(), stream.ended?.failure?.code]).toEqual([[], 'PERMISSION_DENIED']);
});

it('rejects requests that it cannot serve, and ends when the node stops', () => {
  const harness = new GrpcHarness();
  const codeOf = (request: Parameters<typeof open>[1]) => open(harness, request).stream.ended?.failure?.code;
  expect(
    [
      {},
      Uint8Array.of(0xff),
      { keys: Array<Uint8Array>(65).fill(KEY) },
      { keys: [new Uint8Array(70_000)] },
    ].map(codeOf),
  ).toEqual(['INVALID_ARGUMENT', 'INVALID_ARGUMENT', 'TOO_LARGE', 'TOO_LARGE']);
  const { stream } = open(harness, { keys: [KEY] });
  harness.server.closeWhenIdle();
  expect([stream.ended?.failure?.code, codeOf({ keys: [KEY] })]).toEqual(['UNAVAILABLE', 'UNAVAILABLE']);
});

it('lists hot keys for one prefix at a time, and none once the permission is revoked', () => {
  const harness = new GrpcHarness();
  const ask = (prefixes = [KEY]) => open(harness, { prefixes, keys: [KEY], hotKeysLimit: 1 }).stream;
  expect(ask([]).ended?.failure?.code).toBe('INVALID_ARGUMENT');
  const streams = Array.from({ length: 64 }, (_, i) => ask([utf8(`own:${i % 2}`)]));
  expect(ask().ended?.failure?.code).toBe('OVERLOADED');
  expect(harness.hotKeyQueries).toHaveLength(1);
  harness.hotKeyQueries[0]?.([KEY, KEY]);
  harness.time.advance(20);
  expect(harness.hotKeyQueries).toHaveLength(2);
  expect(ask().ended).toBeNull();
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['+get', '%W~*'] }], roles: [] });
  harness.hotKeyQueries[1]?.([KEY]);
  const listed = streams.map(
    ({ writes }) => writes.flatMap((bytes) => WATCH_RESPONSE.decode(bytes).hotKeys).length,
  );
  expect(listed.slice(0, 4)).toEqual([1, 0, 1, 0]);
});

it('limits the size and frequency of the reports of hits', () => {
  const harness = new GrpcHarness();
  const { send } = open(harness, { prefixes: [KEY] });
  for (let i = 0; i < 20; i++) {
    for (let again = 0; again < 3; again++) send({ hitKeys: Array.from({ length: 1100 }, () => KEY) });
    harness.time.advance(1000);
  }
  expect(harness.nearReads).toBe(20 * 1024);
  expect(harness.nearHits).toBe(2 * 256);
});

it('counts a limited number of the watched keys that hits depend on', () => {
  const harness = new GrpcHarness();
  const other = Uint8Array.of(1, 2);
  const { send } = open(harness, { prefixes: [KEY, other] });
  send({ hitKeys: [KEY], hitDependencies: [Uint8Array.of(1, 2, 3), Uint8Array.of(1), Uint8Array.of(2, 2)] });
  expect([harness.nearReads, harness.nearHits]).toEqual([2, 1]);
  harness.time.advance(1000);
  send({ hitKeys: [KEY], hitDependencies: Array.from({ length: 5000 }, () => other) });
  expect([harness.nearReads, harness.nearHits]).toEqual([3 + 4096, 2]);
});
