/** Goal: the default encoding uses JSON only for what JSON returns unchanged, so every value reads back as it was written. */
import { isDeepStrictEqual } from 'node:util';
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';

import { valueFormats } from '../../../src/adapters/sdk/index.js';
import { decodeInForm, encodeByType, encodeInForm } from '../../../src/client/value-forms.js';

const shared = { a: 1 };
const cycle: unknown[] = [];
cycle.push(cycle);
const nested = (depth: number): unknown => (depth === 0 ? 1 : [nested(depth - 1)]);

function roundTrip(value: unknown): { codec: string; read: unknown } {
  const coded = encodeByType(valueFormats, value);
  return { codec: coded.codec, read: decodeInForm(valueFormats, coded, undefined) };
}

test.each([
  ['an empty object', {}],
  ['an empty array', []],
  ['leaves', { text: '<é>\u2028', lone: '\ud800', '\udc00': 1e21, tiny: 5e-324, yes: true, none: null }],
  ['rows', [{ tags: ['a'] }, { tags: ['a'] }]],
  ['a property named constructor', { constructor: 1 }],
])('%s is stored as JSON', (_, value) => {
  const { codec, read } = roundTrip(value);
  expect([codec, isDeepStrictEqual(read, value)]).toEqual(['json', true]);
});

test("another realm's object is stored as JSON", () => {
  expect(roundTrip(runInNewContext('({ list: [1] })'))).toEqual({ codec: 'json', read: { list: [1] } });
});

test.each([
  ['undefined', { a: undefined }],
  ['a hole', Object.assign([], { 1: 1 })],
  ['minus zero', [-0]],
  ['NaN and Infinity', [NaN, Infinity]],
  ['a bigint', [1n]],
  ['a date', { at: new Date(0) }],
  ['bytes', [Uint8Array.of(1)]],
  ['a map', { map: new Map([[1, 2]]) }],
  ['a boxed number', [Object(1)]],
  ['no prototype', [Object.create(null)]],
  ['a property named toJSON', { toJSON: 1 }],
  ['deep nesting', nested(200)],
  ['a lone surrogate beside a date', ['\ud800', { '\udc00': new Date(0) }]],
  ['a lone surrogate', '\ud800'],
])('a value with %s keeps the structured format', (_, value) => {
  const { codec, read } = roundTrip(value);
  expect([codec, isDeepStrictEqual(read, value)]).toEqual(['structured', true]);
});

test.each(['string', 'bytes'] as const)(
  "an object can't be read as %s, unless it was written as JSON",
  (form) => {
    expect(() => decodeInForm(valueFormats, encodeByType(valueFormats, shared), form)).toThrow(
      "wasn't written as",
    );
    const json = decodeInForm(valueFormats, encodeInForm(valueFormats, shared, 'json'), form) as string;
    expect(Buffer.from(json).toString()).toBe('{"a":1}');
  },
);

test('an object that occurs twice is still one object', () => {
  const [first, second] = roundTrip([shared, shared]).read as unknown[];
  expect(first).toBe(second);
  const read = roundTrip(cycle).read as unknown[];
  expect(read[0]).toBe(read);
});

test.each([
  ['a function', { f: () => 1 }],
  ['toJSON', { toJSON: () => 1 }],
  ['a symbol key', { [Symbol('s')]: 1 }],
  ['a class instance', [new (class Row {})()]],
  ['an own __proto__', JSON.parse('{"__proto__": 1}')],
])('a value with %s is still rejected', (_, value) => {
  expect(() => encodeByType(valueFormats, value)).toThrow('is not supported');
});
