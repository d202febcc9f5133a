/** Transactions, scans and clearing on a stream. Requests and results are written and read by protobufjs, from the proto. */
import { describe, expect, it } from 'vitest';
import { VALUE_RANGE } from '../../../../../src/foundation/cache-codec/index.js';

import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { KeyPlacements, reasonFromNumber, slotOfKey } from '../../../../../src/foundation/base/index.js';
import { theirs } from '../../../../property/foundation/cache-codec/cache-wire-support.js';
import { GrpcHarness, utf8 } from './grpc-harness.js';

interface Result {
  readonly error?: { readonly reason: number; readonly message: string };
  readonly applied?: boolean;
  readonly transaction?: { readonly results: readonly Result[] };
  readonly page?: { readonly keys?: readonly Buffer[]; readonly cursor?: number; readonly isLast?: boolean };
}

const { requestSerialize, responseDeserialize } = theirs['Pipeline']!;
const [A, B] = [utf8('{t}a'), utf8('{t}b')];
const set = (key: Uint8Array, value = 'v'): object => ({ key, set: { value: utf8(value) } });
const transaction = (operations: object[], comparisons: object[] = []): object => ({
  key: A,
  transaction: { operations, comparisons },
});

function run(harness: GrpcHarness, operation: object, header: object = {}): Result {
  const stream = harness.open();
  stream.handler?.onMessage(requestSerialize({ header, operations: [operation] }));
  harness.settle();
  return (responseDeserialize(Buffer.from(stream.writes[0] ?? [])) as { results: Result[] }).results[0] ?? {};
}

const reasonOf = ({ error }: Result): string => (error === undefined ? 'ok' : reasonFromNumber(error.reason));

function allow(harness: GrpcHarness, ...rules: string[]): void {
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules }], roles: [] });
}

describe('a transaction', () => {
  it('has a result for each kind of operation, and an error for one that fails', () => {
    const operations = [
      { id: 1, key: A, set: { value: utf8('text'), expiry: { ttlMs: 5000 } } },
      { id: 2, key: A, get: { withMeta: true } },
      { id: 3, key: A, get: { ttlOnly: true } },
      { id: 4, key: A, increment: { delta: 1 } },
      { id: 5, key: B, increment: { delta: -2 } },
      { id: 6, key: A, persist: {} },
      { id: 7, key: B, compareAndDelete: { expectedVersion: 2 } },
      { id: 8, key: B, get: { ttlOnly: true } },
    ];
    expect(run(new GrpcHarness(), transaction(operations, [{ key: A }]))).toEqual({
      applied: true,
      transaction: {
        results: [
          { id: 1, applied: true },
          { id: 2, found: true, value: Buffer.from('text'), version: '1', ttlMs: '5000' },
          { id: 3, found: true, ttlMs: '5000' },
          { id: 4, error: expect.objectContaining({ message: 'the value is not a 64-bit integer' }) },
          { id: 5, applied: true, number: '-2' },
          { id: 6, found: true, applied: true },
          { id: 7, found: true, applied: true },
          { id: 8 },
        ],
      },
    });
  });

  it('builds a value in pieces and reads a range of it; building needs more than write permission', () => {
    const harness = new GrpcHarness();
    const withFields = (fields: object, operation: object): Result =>
      run(harness, { key: A, transaction: { operations: [operation], ...fields } });
    const resultOf = (fields: object, operation: object): Result | undefined =>
      withFields(fields, operation).transaction?.results[0];
    resultOf({ isAppend: true }, set(B, 'abc'));
    expect(resultOf({ isAppend: true }, set(B, 'def'))).toMatchObject({ number: '6' });
    expect(resultOf({ renameFrom: B }, set(A, ''))).toMatchObject({ applied: true });
    expect(resultOf({ renameFrom: B }, set(A, ''))?.error).toBeDefined();
    const range = { isRead: true, withExpiryTimes: true, rangeOffset: 2, rangeLength: 3 };
    expect(resultOf(range, { key: A, get: {} })).toMatchObject({
      found: true,
      value: Buffer.from(VALUE_RANGE.encode({ content: utf8('cde') })),
      number: '6',
    });
    expect(resultOf(range, { key: B, get: {} })).toEqual({});
    expect(reasonOf(withFields({ renameFrom: utf8('b') }, set(A)))).toBe('INVALID_ARGUMENT');
    allow(harness, '~*', '+@all', '-config');
    for (const fields of [{ isAppend: true }, { renameFrom: A }, { pieceKinds: Uint8Array.of(1) }])
      expect(reasonOf(withFields(fields, set(B)))).toBe('PERMISSION_DENIED');
    allow(harness, '~*', '+@all', '-dump');
    expect(reasonOf(withFields(range, { key: A, get: {} }))).toBe('PERMISSION_DENIED');
  });

  it('changes nothing if a comparison fails, or it is rejected', () => {
    const harness = new GrpcHarness({ commandBytesMax: 1000, valueBytesMax: 600 });
    expect(run(harness, transaction([set(A)], [{ key: B, version: 1 }]))).toEqual({});
    const rejected = [
      { key: A, transaction: { operations: [set(A), set(utf8('b'))], isBatch: true } },
      transaction([set(A), { key: utf8('b'), compareAndDelete: { expectedVersion: 1 } }]),
      transaction([set(A), transaction([])]),
      transaction([set(A), { key: A, clear: {} }]),
      transaction([set(A), { key: A }]),
      transaction([set(A), set(B, 'x'.repeat(601))]),
      transaction([set(A, 'x'.repeat(600)), set(B, 'x'.repeat(600))]),
    ];
    expect(rejected.map((one) => reasonOf(run(harness, one)))).toEqual([
      ...Array<string>(5).fill('INVALID_ARGUMENT'),
      'TOO_LARGE',
      'TOO_LARGE',
    ]);
    expect(run(harness, { key: A, get: {} })).toEqual({});
  });

  it('may have keys in several shards, and then has no session, and returns versions only if it just reads', () => {
    const harness = new GrpcHarness();
    const other = utf8('b');
    const get = { key: other, get: { withMeta: true } };
    for (const each of [get, { key: other, get: { envelopeOnly: true } }])
      expect(reasonOf(run(harness, transaction([set(A), set(other), each])))).toBe('INVALID_ARGUMENT');
    const both = transaction([set(A), set(other), { key: other, get: {} }], [{ key: other }]);
    const header = { session: 7, sessionGrantedMs: harness.gateway.nowMs };
    expect(reasonOf(run(harness, { ...both, sequence: 1 }, header))).toBe('SEVERAL_SHARDS');
    const found = { found: true, value: Buffer.from('v') };
    expect(run(harness, both).transaction?.results).toEqual([{ applied: true }, { applied: true }, found]);
    expect(run(harness, both)).toEqual({});
    const read = { key: A, transaction: { operations: [{ key: A, get: {} }, get], isRead: true } };
    expect(run(harness, read).transaction?.results).toEqual([
      found,
      { ...found, version: expect.any(String) },
    ]);
  });

  it('has an error instead of a version if its keys move apart while it runs', () => {
    const harness = new GrpcHarness();
    const stream = harness.open();
    const operation = transaction([set(A), set(B), { key: B, get: { withMeta: true } }]);
    stream.handler?.onMessage(requestSerialize({ operations: [operation] }));
    const slot = (slotOfKey(A) + 8192) % 16_384;
    harness.gateway.placements = new KeyPlacements([{ prefix: '{t}b', slot, isQueue: false }]);
    harness.settle();
    const { results } = responseDeserialize(Buffer.from(stream.writes[0] ?? [])) as { results: Result[] };
    expect(results[0]?.transaction?.results.map(reasonOf)).toEqual(['ok', 'ok', 'INCOMPLETE']);
  });

  it('is applied once in a session, and a retry gets all its results', () => {
    const harness = new GrpcHarness();
    const header = { session: 7, sessionGrantedMs: harness.gateway.nowMs };
    const increments = (count: number, sequence: number): object => ({
      ...transaction(Array<object>(count).fill({ key: A, increment: { delta: 1 } })),
      sequence,
    });
    const first = run(harness, increments(2, 1), header);
    expect(run(harness, increments(2, 1), header)).toEqual(first);
    const second = run(harness, increments(3, 2), header);
    expect(second.transaction?.results).toHaveLength(3);
    expect(run(harness, increments(3, 2), header)).toEqual(second);
    expect(run(harness, { key: A, get: {} })).toMatchObject({ value: Buffer.from('5') });

    const gets = transaction([
      { key: A, get: {} },
      { key: B, get: {} },
    ]);
    for (const other of [increments(1, 1), gets, { key: A, clear: {} }, set(A)]) {
      expect(reasonOf(run(harness, { ...other, sequence: 1 }, header))).toBe('INVALID_ARGUMENT');
    }
  });

  it('needs permission for each operation and comparison, and each is in the audit trail', () => {
    const harness = new GrpcHarness();
    harness.access.audit.setRules([{ prefix: '', user: '', oneIn: 1 }]);
    allow(harness, '+get', '+set', '~{t}a');
    const attempts = [
      transaction([set(A), set(B)]),
      transaction([set(A)], [{ key: B }]),
      transaction([{ key: A, delete: {} }]),
    ];
    for (const attempt of attempts) expect(reasonOf(run(harness, attempt))).toBe('PERMISSION_DENIED');
    expect(run(harness, transaction([set(A), { key: A, get: {} }], [{ key: A }])).applied).toBe(true);
    expect(harness.auditFiles.lines.data.map(({ action }) => action)).toEqual(['set', 'get']);
  });
});

describe('a scan and a clear', () => {
  it('go through the shard of their key', () => {
    const harness = new GrpcHarness();
    for (const key of ['{t}a', '{t}b', '{t}c', 'x{t}', 'b']) run(harness, set(utf8(key)));
    const keys: string[] = [];
    for (let page: Result['page'] = {}; page?.isLast !== true;) {
      ({ page } = run(harness, {
        scan: { prefix: utf8('{t}'), count: 1, firstSlot: slotOfKey(A), cursor: page?.cursor },
      }));
      keys.push(...(page?.keys ?? []).map(String));
    }
    expect(keys.sort()).toEqual(['{t}a', '{t}b', '{t}c']);
    expect(run(harness, { key: A, clear: {} })).toEqual({ applied: true });
    expect([A, utf8('b')].map((key) => 'found' in run(harness, { key, get: {} }))).toEqual([false, true]);
  });

  it('need permission for all affected keys', () => {
    const harness = new GrpcHarness();
    const outcomes = (): string[] =>
      [{ scan: { prefix: utf8('own:1') } }, { scan: { prefix: utf8('own') } }, { clear: {} }].map((kind) =>
        reasonOf(run(harness, { key: A, ...kind })),
      );
    allow(harness, '+@all', '~own:*');
    expect(outcomes()).toEqual(['ok', 'PERMISSION_DENIED', 'PERMISSION_DENIED']);
    allow(harness, '+@all', '-@dangerous', '~*');
    expect(outcomes()).toEqual(['ok', 'ok', 'PERMISSION_DENIED']);
  });
});
