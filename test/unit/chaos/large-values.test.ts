/** A chaos run with `--values` notices every wrong byte, and fails if it compared too little. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import {
  drawRange,
  drawSize,
  LargeValues,
  READ_WAYS,
  sizeClassOf,
  WHOLE,
  type ComparedRead,
} from '../../../chaos/clients/large-values.js';
import { largeValue } from '../../../chaos/clients/values.js';
import { NO_CPU_RECORD } from '../../../chaos/processes/cpu-meter.js';
import { checkValues } from '../../../chaos/verdict/check-values.js';
import { verdictOf } from '../../../chaos/verdict/verdict.js';

const MIB = 1024 * 1024;
const DURATION_MS = 10_000;
/** Enough correct reads of every kind. */
const ENOUGH: readonly ComparedRead[] = READ_WAYS.flatMap((way) =>
  [100, 10_000, 200_000, 8 * MIB].map((bytes) => ({ way, bytes, wasOverwritten: true, problem: null })),
);

const safetyOf = (reads: readonly ComparedRead[]): string =>
  verdictOf([checkValues(reads, DURATION_MS)], NO_CPU_RECORD).safety;
const withWrongByte = (text: string, at: number): string =>
  text.slice(0, at) + (text[at] === 'A' ? 'B' : 'A') + text.slice(at + 1);

test('sizes range from 100 bytes to 8 MiB, and most are pooled', () => {
  const prng = new Prng(1);
  const sizes = Array.from({ length: 2000 }, () => drawSize(prng));
  expect([Math.min(...sizes), Math.max(...sizes)]).toEqual([100, 8 * MIB]);
  expect(sizes.filter((bytes) => sizeClassOf(bytes) === '8 KiB to 2 MiB').length).toBeGreaterThan(1500);
});

test('no piece of a value occurs in another value, or in another block of the same value', () => {
  const blocksOf = new Map<string, Set<string>>();
  for (const name of ['a', 'b', 'c', 'd']) {
    const value = largeValue(name, 20_000);
    for (let at = 0; at < value.length; at += 8) {
      const piece = value.slice(at, at + 8);
      blocksOf.set(piece, (blocksOf.get(piece) ?? new Set<string>()).add(`${name} ${at >> 10}`));
    }
  }
  expect([...blocksOf.values()].filter(({ size }) => size > 1)).toEqual([]);
});

test('a value, a range of it and the start of a reply are all recorded as the write that they came from', () => {
  const prng = new Prng(1);
  const values = new LargeValues();
  for (const { text, recorded } of [100, 1024, 5000, 70_001].map((bytes) => values.create('k', bytes))) {
    const correct = { recorded, problem: null };
    expect(values.compare('k', WHOLE, { text })).toEqual(correct);
    expect(values.compare('k', WHOLE, { text: text.slice(0, 50), announcedBytes: text.length })).toEqual(
      correct,
    );
    for (let i = 0; i < 20; i++) {
      const [first, last] = drawRange(prng);
      const part = text.slice(first, last === -1 ? undefined : last + 1);
      expect(values.compare('k', [first, last], { text: part })).toEqual(correct);
    }
  }
});

test('one wrong byte anywhere fails the verdict, and matches no write in the history', () => {
  const values = new LargeValues();
  const { text, recorded } = values.create('k', 2100);
  const verdicts = new Set<string>();
  for (let at = 0; at < text.length; at++) {
    const found = values.compare('k', WHOLE, { text: withWrongByte(text, at) });
    verdicts.add(
      safetyOf([...ENOUGH, { way: 'GET', bytes: 2100, wasOverwritten: false, problem: found.problem }]),
    );
    if (found.recorded === recorded) verdicts.add('recorded as correct');
  }
  expect([...verdicts]).toEqual(['failed']);
  expect(safetyOf(ENOUGH)).toBe('passed');
});

test('the problem names the first wrong byte, also in the largest value, a range and an unfinished reply', () => {
  const values = new LargeValues();
  const { text } = values.create('k', 8 * MIB);
  const last = text.length - 1;
  const wrong = withWrongByte(text, last);
  expect(values.compare('k', WHOLE, { text: wrong }).problem).toContain(`from byte ${last} of write 1`);
  expect(values.compare('k', [-5000, -1], { text: wrong.slice(-5000) }).problem).toContain(
    `from byte ${last} `,
  );
  const unfinished = { text: withWrongByte(text.slice(0, 999), 998), announcedBytes: text.length };
  expect(values.compare('k', WHOLE, unfinished).problem).toContain('from byte 998 ');
});

test("a mix of two values, a wrong length, and another key's value are problems", () => {
  const values = new LargeValues();
  const [{ text }, { text: newer }] = [values.create('k', 9000), values.create('k', 9000)];
  const wrong = [
    text.slice(0, 4096) + newer.slice(4096, 4104) + text.slice(4104),
    text.slice(0, -1),
    largeValue('write 1', 9001),
    '',
    values.create('other', 9000).text,
  ];
  for (const each of wrong) expect(values.compare('k', WHOLE, { text: each }).problem).not.toBe(null);
});

test.each<[string, (read: ComparedRead) => boolean]>([
  ['8 KiB to 2 MiB', ({ bytes }) => bytes !== 10_000],
  ['above 2 MiB', ({ bytes }) => bytes < 8 * MIB],
  ['large by HTTP', ({ way, bytes }) => way !== 'HTTP' || bytes === 100],
])('the verdict fails if too few reads were %s', (kind, isKept) => {
  const reads = ENOUGH.filter(isKept);
  expect(checkValues(reads, DURATION_MS).problems).toEqual([expect.stringContaining(`"${kind}"`)]);
  expect(safetyOf(reads)).toBe('failed');
});

test('the verdict fails if no key was overwritten while it was read', () => {
  expect(safetyOf(ENOUGH.map((read) => ({ ...read, wasOverwritten: false })))).toBe('failed');
});
