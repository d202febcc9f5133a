/** The values, rows and table of the `sizes` suite. */
import { describe, expect, it } from 'vitest';

import { UsageError } from '../../../scripts/bench/bench-context.js';
import { sizedDataSet, uniformDataSet } from '../../../scripts/bench/load/data-sets.js';
import {
  SIZE_NAMES,
  sizedKeyName,
  VALUE_SIZES,
  valueBytesOf,
  type SizeName,
} from '../../../scripts/bench/load/value-sizes.js';
import { EMPTY_SAMPLE, Results, type Sample } from '../../../scripts/bench/results/samples.js';
import { median } from '../../../scripts/bench/results/statistics.js';
import { selectSizeRows, splitGuardWords, type SizeRow } from '../../../scripts/bench/sizes/rows.js';
import { compareWithRedis, sizesTable } from '../../../scripts/bench/sizes/table.js';

const idsOf = (rows: readonly SizeRow[]): string[] => rows.map(({ id }) => id);

describe('the values', () => {
  const lengthsOf = (size: SizeName): number[] =>
    Array.from({ length: VALUE_SIZES[size].keys }, (_, key) => valueBytesOf(size, key));

  it.each([
    ['10kb', 10_000],
    ['200kb', 200_000],
    ['2mb', 2_000_000],
  ] as const)('of %s all have that length', (size, bytes) => {
    expect(new Set(lengthsOf(size))).toEqual(new Set([bytes]));
  });

  it('of the mix range from 2 to 500 KB, and most are small', () => {
    const lengths = lengthsOf('mixed');
    expect([Math.min(...lengths), Math.max(...lengths)]).toEqual([2000, 500_000]);
    expect(Math.round(median(lengths) / 1000)).toBe(32);
  });

  it('of different sizes have different keys', () => {
    expect(new Set(SIZE_NAMES.map((size) => sizedKeyName(size, 0))).size).toBe(SIZE_NAMES.length);
  });

  it("are accepted from a read only with their own key's length", () => {
    const data = sizedDataSet('mixed');
    expect(data.problemIn(0, data.valueFor(0))).toBeNull();
    expect(data.problemIn(0, new Uint8Array(2000))).toBeNull();
    expect(data.problemIn(0, new Uint8Array(1999))).toContain('has 1999 bytes instead of 2000');
    expect(data.problemIn(0, data.valueFor(1))).toContain('instead of 2000');
  });

  it.each([null, undefined])('are missing if a read returns %s', (reply) => {
    expect(sizedDataSet('10kb').problemIn(0, reply)).toContain('is missing');
    expect(uniformDataSet(100, 128).problemIn(0, reply)).toContain('is missing');
  });
});

describe('the rows', () => {
  it('cover every setup, interface, load and size', () => {
    expect(new Set(idsOf(selectSizeRows([]))).size).toBe(2 * 4 * 2 * 4);
  });

  it('are selected by words: words of one kind are ORed, and kinds are ANDed', () => {
    expect(idsOf(selectSizeRows(['cluster', 'http', 'proxy', 'writes', '2mb']))).toEqual([
      'sizes.cluster.http.writes.2mb',
      'sizes.cluster.proxy.writes.2mb',
    ]);
  });

  it('are selected by name, also in addition to words', () => {
    const id = 'sizes.single.sdk.reads.mixed';
    expect(idsOf(selectSizeRows([id]))).toEqual([id]);
    expect(selectSizeRows([id, 'http'])).toHaveLength(1 + 16);
  });

  it.each(['3mb', '', 'redis'])('cannot be selected by "%s"', (word) => {
    expect(() => selectSizeRows([word])).toThrow(UsageError);
  });
});

describe("the guard's words", () => {
  it('select 200 KB and the mix through the Redis port and the SDK with "sizes"', () => {
    const { sizeRows, otherWords } = splitGuardWords(['spread', 'reads', 'sizes']);
    expect(otherWords).toEqual(['spread', 'reads']);
    expect(sizeRows).toHaveLength(8);
    for (const id of idsOf(sizeRows)) expect(id).toMatch(/^sizes\.single\.(resp|sdk)\.\w+\.(200kb|mixed)$/);
  });

  it('select other rows by their words or names, each once', () => {
    const { sizeRows } = splitGuardWords(['sizes.cluster.http.2mb', 'sizes.cluster.http.reads.2mb']);
    expect(idsOf(sizeRows)).toEqual(['sizes.cluster.http.reads.2mb', 'sizes.cluster.http.writes.2mb']);
  });

  it('select none of these rows without the prefix', () => {
    expect(splitGuardWords(['sdk', 'writes']).sizeRows).toEqual([]);
  });

  it('are rejected if they are unknown', () => {
    expect(() => splitGuardWords(['sizes.3mb'])).toThrow('"3mb"');
  });
});

describe('the table', () => {
  const sample = (perSecond: number, cpuUs: number, notes: string[] = []): Sample => ({
    ...EMPTY_SAMPLE,
    operations: perSecond,
    perSecond,
    serverCpuSeconds: (cpuUs * perSecond) / 1e6,
    notes,
  });
  const results = new Results();
  // The machine is half as fast in the last round.
  for (const [round, speed] of [1, 1, 0.5].entries()) {
    results.add('sizes.redis.resp.reads.2mb', round, sample(1000 * speed, 100 / speed));
    results.add('sizes.single.resp.reads.2mb', round, sample(800 * speed, 200 / speed));
    results.add('sizes.single.sdk.reads.2mb', round, sample(200 * speed, 1200 / speed, ['1 error']));
  }
  results.reject('sizes.single.http.reads.2mb', 'a key is missing');
  results.add('sizes.single.resp.writes.2mb', 0, sample(10, 10));
  results.reject('sizes.redis.resp.writes.2mb', 'the disk is full');
  const linesOf = (...words: string[]): string[][] =>
    sizesTable(compareWithRedis(selectSizeRows(['single', '2mb', ...words]), results), results)
      .split('\n')
      .slice(1)
      .map((line) => line.split(/ {2,}/));

  it('compares with Redis within each round, and lists the worst rows first', () => {
    expect(linesOf('reads', 'resp', 'sdk', 'http').map((cells) => cells.join('|'))).toEqual([
      'sizes.single.http.reads.2mb|-|-|-|1,000|-|100|INVALID: a key is missing',
      'sizes.single.sdk.reads.2mb|0.20 (0.20 to 0.20)|12.00 (12.00 to 12.00)|200|1,000|1,200|100|1 error',
      'sizes.single.resp.reads.2mb|0.80 (0.80 to 0.80)|2.00 (2.00 to 2.00)|800|1,000|200|100',
    ]);
  });

  it('says why Redis has no result', () => {
    expect(linesOf('writes', 'resp')[0]?.at(-1)).toBe('Redis: INVALID: the disk is full');
  });
});
