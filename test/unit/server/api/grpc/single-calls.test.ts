/** Each unary call against real state machines: its responses, its rejections, and that it leaks nothing. */
import { describe, expect, it } from 'vitest';

import {
  CacheExpiryKind,
  CacheSetCondition,
  UNARY_REQUESTS,
  UNARY_RESPONSES,
  type RequestHeader,
  type SetRequest,
} from '../../../../../src/foundation/cache-codec/index.js';
import { readFlags } from '../../../../../src/replication/group/index.js';
import { ownerOf, SessionKind } from '../../../../../src/shard/protocol/index.js';
import type { Kv } from '../../../../../src/shard/kv/index.js';
import type { LocalState } from '../../../../../src/shard/kv/commands/command-context.js';
import { SESSIONS_MAX } from '../../../../../src/shard/kv/sessions/sessions.js';
import { Consistency, slotOfKey } from '../../../../../src/foundation/base/index.js';
import { GrpcHarness, utf8 } from './grpc-harness.js';

const HOUR_MS = 3_600_000;

function set(harness: GrpcHarness, key: string, value: string, more: Partial<SetRequest> = {}) {
  const request = UNARY_REQUESTS.Set.encode({ key: utf8(key), value: utf8(value), ...more });
  const { failure, response } = harness.call('Set', request);
  return failure?.code ?? UNARY_RESPONSES.Set.decode(response);
}

function get(harness: GrpcHarness, key: string, withMeta = false) {
  const { failure, response } = harness.call('Get', UNARY_REQUESTS.Get.encode({ key: utf8(key), withMeta }));
  if (failure !== null) return failure.code;
  const { found, value, version, ttlMs } = UNARY_RESPONSES.Get.decode(response);
  return { found, value: Buffer.from(value).toString(), version, ttlMs };
}

function versionOf(harness: GrpcHarness, key: string): number {
  const read = get(harness, key, true);
  if (typeof read === 'string') throw new Error(read);
  return read.version;
}

describe('single calls', () => {
  it('Get distinguishes a missing key from an empty value', () => {
    const harness = new GrpcHarness();
    expect(get(harness, 'k')).toEqual({ found: false, value: '', version: 0, ttlMs: 0 });
    set(harness, 'k', '');
    expect(get(harness, 'k')).toEqual({ found: true, value: '', version: 0, ttlMs: 0 });
  });

  it('Get with_meta returns the version and TTL', () => {
    const harness = new GrpcHarness();
    const written = set(harness, 'k', 'v', { expiry: { kind: CacheExpiryKind.ttl, ms: HOUR_MS } });
    expect(written).toEqual({ applied: true, version: expect.any(Number) });
    const version = typeof written === 'string' ? 0 : written.version;
    expect(version).toBeGreaterThan(0);
    expect(get(harness, 'k', true)).toEqual({ found: true, value: 'v', version, ttlMs: HOUR_MS });
    expect(get(harness, 'none', true)).toEqual({ found: false, value: '', version: 0, ttlMs: 0 });
  });

  it('Set obeys its condition, and returns the version in both cases', () => {
    const harness = new GrpcHarness();
    const ifPresent = { condition: CacheSetCondition.ifPresent };
    const ifAbsent = { condition: CacheSetCondition.ifAbsent };
    expect(set(harness, 'k', '1', ifPresent)).toEqual({ applied: false, version: 0 });
    expect(set(harness, 'k', '2', ifAbsent)).toMatchObject({ applied: true });
    const version = versionOf(harness, 'k');
    expect(set(harness, 'k', '3', ifAbsent)).toEqual({ applied: false, version });
    expect(set(harness, 'k', '4', ifPresent)).toMatchObject({ applied: true });
    expect(get(harness, 'k')).toMatchObject({ value: '4' });
    expect(versionOf(harness, 'k')).toBeGreaterThan(version);
  });

  it('Set can keep the TTL, and accepts an absolute expiry', () => {
    const harness = new GrpcHarness();
    const at = harness.gateway.nowMs + HOUR_MS;
    set(harness, 'k', '1', { expiry: { kind: CacheExpiryKind.at, ms: at } });
    set(harness, 'k', '2', { keepTtl: true });
    expect(get(harness, 'k', true)).toMatchObject({ value: '2', ttlMs: HOUR_MS });
    set(harness, 'k', '3');
    expect(get(harness, 'k', true)).toMatchObject({ value: '3', ttlMs: 0 });
  });

  it('Delete returns whether the key existed', () => {
    const harness = new GrpcHarness();
    const del = () =>
      UNARY_RESPONSES.Delete.decode(
        harness.call('Delete', UNARY_REQUESTS.Delete.encode({ key: utf8('k') })).response,
      ).found;
    expect(del()).toBe(false);
    set(harness, 'k', 'v');
    expect([del(), del()]).toEqual([true, false]);
  });

  it('CompareAndSet applies only at the expected version; 0 means absent', () => {
    const harness = new GrpcHarness();
    const cas = (expectedVersion: number, value: string) =>
      UNARY_RESPONSES.CompareAndSet.decode(
        harness.call(
          'CompareAndSet',
          UNARY_REQUESTS.CompareAndSet.encode({ key: utf8('k'), expectedVersion, value: utf8(value) }),
        ).response,
      );
    expect(cas(5, 'a')).toEqual({ applied: false, version: 0 });
    const created = cas(0, 'b');
    expect(created).toEqual({ applied: true, version: versionOf(harness, 'k') });
    expect(cas(0, 'c')).toEqual({ applied: false, version: created.version });
    expect(cas(created.version, 'd').applied).toBe(true);
    expect(get(harness, 'k')).toMatchObject({ value: 'd' });
  });

  it('CompareAndDelete applies only at the expected version', () => {
    const harness = new GrpcHarness();
    const cad = (expectedVersion: number) =>
      UNARY_RESPONSES.CompareAndDelete.decode(
        harness.call(
          'CompareAndDelete',
          UNARY_REQUESTS.CompareAndDelete.encode({ key: utf8('k'), expectedVersion }),
        ).response,
      );
    set(harness, 'k', 'v');
    const version = versionOf(harness, 'k');
    expect(cad(version + 1)).toEqual({ applied: false, version });
    expect(cad(version)).toEqual({ applied: true, version: 0 });
    expect(get(harness, 'k')).toMatchObject({ found: false });
  });

  it('Increment covers the full 64-bit range, and rejects overflows and non-numeric values', () => {
    const harness = new GrpcHarness();
    const add = (key: string, delta: bigint | number) => {
      const request = UNARY_REQUESTS.Increment.encode({ key: utf8(key), delta });
      const { failure, response } = harness.call('Increment', request);
      return failure?.code ?? UNARY_RESPONSES.Increment.decode(response).number;
    };
    expect(add('n', 5)).toBe(5);
    expect(add('n', -12)).toBe(-7);
    expect(add('big', 2n ** 62n)).toBe(2n ** 62n);
    expect(add('big', 2n ** 62n)).toBe('OVERFLOW');
    expect(add('low', -(2n ** 63n))).toBe(-(2n ** 63n));
    set(harness, 'text', 'abc');
    expect(add('text', 1)).toBe('NOT_A_NUMBER');
    expect(get(harness, 'text')).toMatchObject({ value: 'abc' });
  });

  it('Touch and Persist change the TTL of an existing key', () => {
    const harness = new GrpcHarness();
    const touch = (ms: number) =>
      UNARY_RESPONSES.Touch.decode(
        harness.call(
          'Touch',
          UNARY_REQUESTS.Touch.encode({ key: utf8('k'), expiry: { kind: CacheExpiryKind.ttl, ms } }),
        ).response,
      ).found;
    const persist = () =>
      UNARY_RESPONSES.Persist.decode(
        harness.call('Persist', UNARY_REQUESTS.Persist.encode({ key: utf8('k') })).response,
      );
    expect(touch(HOUR_MS)).toBe(false);
    expect(persist()).toEqual({ found: false, applied: false });
    set(harness, 'k', 'v');
    expect(persist()).toEqual({ found: true, applied: false });
    expect(touch(HOUR_MS)).toBe(true);
    expect(get(harness, 'k', true)).toMatchObject({ ttlMs: HOUR_MS });
    expect(persist()).toEqual({ found: true, applied: true });
    expect(get(harness, 'k', true)).toMatchObject({ ttlMs: 0 });
  });

  it('reject bad arguments before anything is submitted', () => {
    const harness = new GrpcHarness({ valueBytesMax: 10 });
    const ttl = (ms: number) => ({ expiry: { kind: CacheExpiryKind.ttl, ms } });
    expect(set(harness, 'k', 'v'.repeat(11))).toBe('TOO_LARGE');
    expect(set(harness, 'k'.repeat(65_536), 'v')).toBe('TOO_LARGE');
    expect(set(harness, 'k', 'v', { ...ttl(5), keepTtl: true })).toBe('INVALID_ARGUMENT');
    expect(set(harness, 'k', 'v', ttl(0))).toBe('INVALID_ARGUMENT');
    expect(set(harness, 'k', 'v', ttl(2 ** 52 + 1))).toBe('INVALID_ARGUMENT');
    expect(set(harness, 'k', 'v', { condition: 3 })).toBe('INVALID_ARGUMENT');
    expect(harness.call('Touch', UNARY_REQUESTS.Touch.encode({ key: utf8('k') })).failure?.code).toBe(
      'INVALID_ARGUMENT',
    );
    expect(harness.gateway.submitted).toBe(0);
    expect(set(harness, 'k'.repeat(65_535), 'v'.repeat(10))).toMatchObject({ applied: true });
  });

  it('apply a write once in a session, however often it is sent', () => {
    const harness = new GrpcHarness();
    const grant = UNARY_RESPONSES.OpenSession.decode(harness.call('OpenSession', new Uint8Array(0)).response);
    expect(grant).toEqual({
      session: 2 ** 37 + 2 ** 32 + 1,
      grantedMs: harness.gateway.nowMs,
      lifetimeMs: 600_000,
      routingVersion: 0,
    });
    const header = {
      session: grant.session,
      sessionGrantedMs: grant.grantedMs,
      sequence: 1,
    } as RequestHeader;
    const request = UNARY_REQUESTS.Increment.encode({ header, key: utf8('n'), delta: 5 });
    for (let attempt = 0; attempt < 3; attempt++) {
      const { response } = harness.call('Increment', request);
      expect(UNARY_RESPONSES.Increment.decode(response)).toEqual({ number: 5, version: 1 });
    }
    const get = harness.call('Get', UNARY_REQUESTS.Get.encode({ header, key: utf8('n') }));
    expect(UNARY_RESPONSES.Get.decode(get.response).value).toEqual(utf8('5'));
  });

  it.each([
    ['Set', 'Increment'],
    ['Increment', 'Set'],
    ['Set', 'Delete'],
    ['Delete', 'Set'],
  ] as const)('reject the sequence number of a %s that is reused for a %s', (first, second) => {
    const harness = new GrpcHarness();
    const header = {
      session: 1,
      sessionGrantedMs: harness.gateway.nowMs,
      sequence: 1,
    } as RequestHeader;
    const request = { header, key: utf8('n') };
    expect(harness.call(first, UNARY_REQUESTS[first].encode(request)).failure).toBeNull();
    const before = get(harness, 'n', true);
    expect(harness.call(second, UNARY_REQUESTS[second].encode(request)).failure).toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining('this sequence was already used'),
    });
    expect(get(harness, 'n', true)).toEqual(before);
  });

  it.each<Partial<RequestHeader>>([
    { session: 1 },
    { sequence: 1 },
    { lowestPending: 1 },
    { sessionGrantedMs: 1 },
    { session: 1, sessionGrantedMs: 1 },
    { session: 1, sessionGrantedMs: 1, sequence: 1, lowestPending: 2 },
  ])('reject the incomplete session header %j', (header) => {
    const harness = new GrpcHarness();
    const request = UNARY_REQUESTS.Set.encode({ header: header as RequestHeader, key: utf8('k') });
    const { failure } = harness.call('Set', request);
    expect(failure?.code).toBe('INVALID_ARGUMENT');
    expect(failure?.message).toMatch(/^(session and session_granted_ms|a write in a session needs)/);
    expect(harness.gateway.submitted).toBe(0);
  });

  it("reject a made-up grant time, and count a session toward its user's share", () => {
    const harness = new GrpcHarness();
    const set = (header: Partial<RequestHeader>): string =>
      harness.call('Set', UNARY_REQUESTS.Set.encode({ header: header as RequestHeader, key: utf8('k') }))
        .failure?.code ?? 'ok';
    const setIn = (session: number, sessionGrantedMs = harness.gateway.nowMs): string =>
      set({ session, sessionGrantedMs, sequence: 1 });
    expect(setIn(1, 2 ** 50)).toBe('INVALID_ARGUMENT');
    const { sessions } = (harness.gateway['machines'][1] as Kv & LocalState).state;
    for (let session = 2; session <= SESSIONS_MAX / 2; session++)
      sessions.add(SessionKind.client, { session, grantedMs: 1, owner: ownerOf('default') });
    expect([setIn(1), setIn(SESSIONS_MAX), set({})]).toEqual(['ok', 'SESSIONS_FULL', 'ok']);
  });

  it('pass the consistency in the header to the gateway, with a default bound for stale reads', () => {
    const harness = new GrpcHarness();
    const get = (header: Partial<RequestHeader>): number | undefined => {
      harness.call('Get', UNARY_REQUESTS.Get.encode({ header: header as RequestHeader, key: utf8('k') }));
      return harness.gateway.flags.at(-1);
    };
    expect(get({})).toBe(Consistency.linearizable);
    expect(get({ consistency: 2, maxStalenessMs: 250 })).toBe(readFlags(Consistency.stale, 250));
    expect(get({ consistency: 2 })).toBe(readFlags(Consistency.stale, 10_000));
    expect(get({ consistency: 4 })).toBe(Consistency.quorum);
  });

  it.each([
    [0, undefined],
    [2, undefined],
    [4, undefined],
    [5, 'INVALID_ARGUMENT'],
    [77, 'INVALID_ARGUMENT'],
  ] as const)('of consistency %i end with %s', (consistency, code) => {
    const harness = new GrpcHarness();
    const header = { consistency } as RequestHeader;
    const { failure } = harness.call('Get', UNARY_REQUESTS.Get.encode({ header, key: utf8('k') }));
    expect(failure?.code).toBe(code);
    expect(harness.gateway.submitted).toBe(code === undefined ? 1 : 0);
  });

  it.each([1, 3])('of the reserved consistency %i are rejected', (consistency) => {
    const header = { consistency } as RequestHeader;
    const { failure } = new GrpcHarness().call('Get', UNARY_REQUESTS.Get.encode({ header, key: utf8('k') }));
    expect(failure?.code).toBe('INVALID_ARGUMENT');
    expect(failure?.message).toBe('unknown consistency level');
  });

  it('answer a malformed request once, and run none of it', () => {
    const harness = new GrpcHarness();
    for (const method of ['Get', 'Set', 'BatchGet', 'BatchWrite', 'Increment'] as const) {
      const { failure, replies } = harness.call(method, Uint8Array.of(0x0a, 0x7f, 1));
      expect([method, failure?.code, replies]).toEqual([method, 'INVALID_ARGUMENT', 1]);
    }
    expect(harness.gateway.submitted).toBe(0);
    expect(harness.server.pendingCount).toBe(0);
  });

  it('report the shard, leader and map version with a failure', () => {
    const harness = new GrpcHarness();
    for (let shard = 1; shard <= 4; shard++)
      harness.gateway.failing.set(shard, { reason: 'SHARD_LEADER_UNKNOWN', message: 'no leader in time' });
    const header = { traceParent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` } as RequestHeader;
    const { failure } = harness.call('Get', UNARY_REQUESTS.Get.encode({ header, key: utf8('k') }));
    const shard = harness.gateway.shardOf(slotOfKey(utf8('k')));
    const leader = harness.directory.leaderOf(shard);
    expect(failure).toMatchObject({ code: 'SHARD_LEADER_UNKNOWN', message: 'no leader in time' });
    expect(failure?.details).toEqual({
      shard,
      leaderNode: leader,
      leaderAddress: `10.0.0.${leader}:7600`,
      mapVersion: 7,
    });
    expect(harness.log).toContainEqual(
      expect.objectContaining({ reason: 'SHARD_LEADER_UNKNOWN', correlationId: 'a'.repeat(32) }),
    );
  });

  it('use the shortest deadline of header, call and server', () => {
    const harness = new GrpcHarness({ requestTimeoutMs: 1000 });
    const ask = (deadlineMs: number, callMs: number) => {
      const header = { deadlineMs } as RequestHeader;
      harness.call('Get', UNARY_REQUESTS.Get.encode({ header, key: utf8('k') }), callMs);
      return (harness.gateway.deadlines.at(-1) ?? 0) - harness.time.monoMs();
    };
    expect(ask(0, Infinity)).toBe(1000);
    expect(ask(300, Infinity)).toBe(300);
    expect(ask(300, 200)).toBe(200);
    expect(ask(0, 400)).toBe(400);
    expect(ask(90_000, 80_000)).toBe(1000);
  });

  it('are rejected as OVERLOADED while the gateway is at capacity', () => {
    const harness = new GrpcHarness();
    harness.gateway.hasRoom = false;
    expect(get(harness, 'k')).toBe('OVERLOADED');
    harness.gateway.giveRoom();
    expect(get(harness, 'k')).toMatchObject({ found: false });
  });

  it('leak nothing when canceled, although their write may still take effect', () => {
    const harness = new GrpcHarness();
    let replies = 0;
    const request = UNARY_REQUESTS.Set.encode({ key: utf8('k'), value: utf8('v') });
    const cancel = harness.handler.unary('Set', request, Infinity, () => replies++);
    expect([harness.server.pendingCount, harness.gauge('requests_pending', 'grpc')]).toEqual([1, 1]);
    cancel();
    cancel();
    expect(harness.gateway.forgotten.size).toBe(1);
    expect([harness.server.pendingCount, harness.gauge('requests_pending', 'grpc')]).toEqual([0, 0]);
    harness.settle();
    expect(replies).toBe(0);
    expect(get(harness, 'k')).toMatchObject({ value: 'v' }); // the gateway's state machine had already applied the write
  });

  it('are rejected by a closing server', () => {
    const harness = new GrpcHarness();
    let closed = 0;
    harness.server.close(() => closed++);
    harness.settle();
    expect(closed).toBe(1);
    expect(get(harness, 'k')).toBe('UNAVAILABLE');
  });

  it('count in the metrics of both protocols', () => {
    const harness = new GrpcHarness();
    set(harness, 'k', 'v');
    get(harness, 'k');
    get(harness, 'none');
    expect(harness.counter('requests_total', { operation: 'get', protocol: 'grpc', outcome: 'ok' })).toBe(2);
    expect(harness.counter('cache_get_hits_total')).toBe(1);
    expect(harness.counter('cache_get_misses_total')).toBe(1);
    expect(harness.counter('cache_put_success_total')).toBe(1);
    expect(harness.counter('bytes_in_total')).toBeGreaterThan(0);
    expect(harness.counter('bytes_out_total')).toBeGreaterThan(0);
  });
});
