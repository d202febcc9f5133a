/** Compares the cold tier's filter with a map while it grows and shrinks. */
import { expect, test } from 'vitest';
import { Prng } from '../../../../src/foundation/base/index.js';
import { CuckooFilter, END_OF_HASHES } from '../../../../src/shard/store/cold/cuckoo-filter.js';

function filled(hashes: readonly number[]): CuckooFilter {
  const filter = new CuckooFilter();
  for (const hash of hashes) filter.set(hash, stampFor(hash), Infinity);
  return filter;
}

const stampFor = (hash: number): number => (hash % 0xffff) + 1;
const ascending = (hashes: Iterable<number>): number[] => [...hashes].sort((a, b) => a - b);

test('contains exactly its hashes, lists them in order, and frees memory', () => {
  const prng = new Prng(1);
  const hashes = [...new Set([0, END_OF_HASHES - 1, ...Array.from({ length: 30_000 }, () => prng.u32())])];
  const filter = filled(hashes);
  expect(hashes.filter((hash) => filter.stampOf(hash) !== stampFor(hash))).toEqual([]);
  expect([...filter.hashesIn(0, END_OF_HASHES)]).toEqual(ascending(hashes));
  expect(filter.memoryBytes / hashes.length).toBeLessThan(13);

  const deleted = hashes.splice(100);
  for (const hash of deleted) filter.delete(hash);
  expect(deleted.filter((hash) => filter.stampOf(hash) !== 0)).toEqual([]);
  expect([...filter.hashesIn(0, END_OF_HASHES)]).toEqual(ascending(hashes));
  expect(filter.memoryBytes).toBeLessThanOrEqual(2 * new CuckooFilter().memoryBytes);
});

test('stores hashes that all map to the same bucket', () => {
  const hashes = Array.from({ length: 3000 }, (_, i) => i * 256);
  expect([...filled(hashes).hashesIn(0, END_OF_HASHES)]).toEqual(hashes);
});

test('a record is due starting one second after its expiry, even after its page was split', () => {
  const prng = new Prng(2);
  const filter = new CuckooFilter();
  filter.set(7, 1, 4500);
  for (let i = 0; i < 5000; i++) filter.set(8 + prng.below(2 ** 31), 1, 60_000);
  expect([filter.nextDueMs, filter.due(4999, 10), filter.due(5000, 10)]).toEqual([5000, [], [7]]);
  filter.delete(7);
  expect([filter.due(5000, 10), filter.nextDueMs]).toEqual([[], 60_000]);
  expect(filter.due(60_000, 10)).toHaveLength(10);
});
