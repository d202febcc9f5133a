/** Which of a get's further keys a node reads, and how it counts them. */
import { expect, it } from 'vitest';
import { CacheExpiryKind, PipelineResponseReader } from '../../../../../src/foundation/cache-codec/index.js';
import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { batch, GrpcHarness, utf8 } from './grpc-harness.js';

/** Returns each result as `further key's number:value`. */
function read(harness: GrpcHarness, key: string, further: readonly string[]): string[] {
  const stream = harness.open();
  stream.handler?.onMessage(
    batch((w) => w.get(1, utf8(key), true, false, false, false, true, further.map(utf8))),
  );
  harness.settle();
  const results: string[] = [];
  for (const message of stream.writes) {
    for (const r = new PipelineResponseReader().reset(message); r.nextResult();) {
      const value = r.found ? Buffer.from(r.bytes.subarray(r.valueStart, r.valueEnd)).toString() : '-';
      results.push(`${r.furtherKey}:${r.errorReason === 0 ? value.slice(0, 5) : 'error'}`);
    }
  }
  return results;
}

function filled(values: Record<string, string> = { '{t}a': 'A', '{t}b': 'B', '{t}c': 'C' }): GrpcHarness {
  const harness = new GrpcHarness();
  for (const [key, value] of Object.entries(values)) {
    harness
      .open()
      .handler?.onMessage(batch((w) => w.set(1, utf8(key), utf8(value), CacheExpiryKind.none, 0, 0, false)));
    harness.settle();
  }
  return harness;
}

function restrict(harness: GrpcHarness, user: object): void {
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, ...user }], roles: [] });
}

it("sends their results before the get's own, and counts each as a get", () => {
  const harness = filled();
  expect(read(harness, '{t}a', ['{t}b', '{t}none', '{t}c'])).toEqual(['1:B', '2:-', '3:C', '0:A']);
  expect([harness.counter('cache_get_hits_total'), harness.counter('cache_get_misses_total')]).toEqual([
    3, 1,
  ]);
  expect(harness.counter('requests_total', { operation: 'get', protocol: 'grpc', outcome: 'ok' })).toBe(4);
});

it('reads at most 127', () => {
  expect(read(filled(), '{t}a', Array<string>(1000).fill('{t}b'))).toHaveLength(128);
});

it("stops at a value that doesn't fit, but always reads the get's own key", () => {
  const harness = filled({ '{t}large': 'L'.repeat(200_000), '{t}b': 'B' });
  expect(read(harness, '{t}large', ['{t}large', '{t}large', '{t}b'])).toEqual(['1:LLLLL', '0:LLLLL']);
});

it('reads none before cluster version 8', () => {
  const harness = filled();
  harness.clusterVersion = 7;
  expect(read(harness, '{t}a', ['{t}b'])).toEqual(['0:A']);
});

it('stops at a key that the user may not read', () => {
  const harness = filled();
  restrict(harness, { rules: ['~{t}a', '~{t}b', '+@all'] });
  expect(read(harness, '{t}a', ['{t}b', '{t}c', '{t}b'])).toEqual(['1:B', '0:A']);
  expect(read(harness, '{t}c', ['{t}b'])).toEqual(['0:error']);
});

it('returns no more than the quota allows', () => {
  const harness = filled();
  restrict(harness, { requestsPerSecondMax: 3 });
  expect(read(harness, '{t}a', Array<string>(20).fill('{t}b'))).toEqual(['1:B', '2:B', '0:A']);
});
