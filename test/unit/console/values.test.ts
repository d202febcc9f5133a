/** How the console searches for keys, shows values, and turns an edit into the bytes to store. */
import * as fc from 'fast-check';
import { deflateRawSync } from 'node:zlib';
import { expect, it } from 'vitest';

import { parseValue } from '../../../console/data/js-literal.js';
import { formatValue } from '../../../console/data/js-value.js';
import { INDENTED, layOutJson } from '../../../console/data/json-text.js';
import { searchForPrefix, searchOf } from '../../../console/data/key-pattern.js';
import { ESCAPED, HEX, notationFor } from '../../../console/data/notations.js';
import { partOf, viewsOf, withPart, type View } from '../../../console/data/value-views.js';
import { decodeSdkValue } from '../../../src/adapters/sdk/browser.js';
import { msgpackFormat } from '../../../src/adapters/sdk/portable-formats.js';
import { concatBytes } from '../../../src/foundation/base/index.js';
import {
  decodeEntry,
  encodeEnvelope,
  EntryKind,
  shapePieces,
} from '../../../src/foundation/cache-codec/index.js';

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);
const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString();
/** What a browser does to the text of a text area. */
const inTextArea = (text: string): string => text.replaceAll(/\r\n?/g, '\n');

async function viewOf(stored: Uint8Array, name: View['name']): Promise<View> {
  return (await viewsOf(stored)).views.find((view) => view.name === name) as View;
}

/** Replaces text in the editor of the part that has it, and saves. */
async function edit(stored: Uint8Array, name: View['name'], from: string, to: string): Promise<Uint8Array> {
  const view = await viewOf(stored, name);
  if (typeof view.store === 'string') throw new Error(view.store);
  const texts = view.starts.map((_, i) => inTextArea(view.notation(partOf(view, i)).write(partOf(view, i))));
  const part = texts.findIndex((text) => text.includes(from));
  return view.store(withPart(view, part, (texts[part] as string).replace(from, to)));
}

it.each([
  ['user:', 'user:', ['user:1', 'user:[1]', 'user:1:cart']],
  ['user:*', 'user:', ['user:1', 'user:[1]', 'user:1:cart']],
  ['user:?', 'user:', ['user:1']],
  ['*:cart', '', ['user:1:cart']],
  ['[tu]se*[^t]', '', ['user:1', 'user:[1]', 'users']],
  [searchForPrefix('user:['), 'user:[', ['user:[1]']],
])('the search %s asks the cluster for the prefix "%s"', (text, prefix, found) => {
  const search = searchOf(text);
  const keys = ['user:1', 'user:[1]', 'user:1:cart', 'users'];
  expect(search.prefix).toBe(prefix);
  expect(keys.filter((key) => key.startsWith(prefix) && search.matches(bytesOf(key)))).toEqual(found);
});

it('indents JSON without changing a number, an escape, or the order of the keys', () => {
  const json = String.raw`{"b":1.10,"2":1e400,"b":[ ],"id":9007199254740993,"s":"\u00e9\/ ,:{\"\\"}`;
  expect(layOutJson(json, INDENTED).split('\n')).toEqual([
    '{',
    '  "b": 1.10,',
    '  "2": 1e400,',
    '  "b": [],',
    '  "id": 9007199254740993,',
    String.raw`  "s": "\u00e9\/ ,:{\"\\"`,
    '}',
  ]);
});

it('reads back any bytes that it wrote into a text area', async () => {
  const pieces = fc.constantFrom('\r', '\n', '\r\n', '\\', 'x0a', '\\x41', '\0', 'é', '\ufeff', '\u202e');
  const texts = fc.array(pieces).map((all) => bytesOf(all.join('')));
  await fc.assert(
    fc.property(fc.oneof(texts, fc.uint8Array()), (bytes) => {
      for (const { read, write } of [notationFor(bytes), ESCAPED, HEX])
        expect(read(inTextArea(write(bytes)))).toEqual(bytes);
    }),
  );
});

it.each([
  ['JSON', '{"price":1.10,"big":1e400,"name":"old"}'],
  ['JSON', '{"price": 1.10, "names": ["old", "b"]}'],
  ['JSON', '{\n  "price": 1.10,\n  "name": "old"\n}'],
  ['JSON', JSON.stringify({ long: 'é\n'.repeat(500_000), rows: Array(50_000).fill([1]), name: 'old' })],
  ['Text', '{\r\n\t"name" : "old"\r\n}\r\n'],
  ['Text', '\ufeff\nold\r\nmixed\nline ends\r\\n\0'],
  ['Text', `${'€'.repeat(400_000)}old${'€'.repeat(400_000)}`],
] as const)('an edit as %s changes only what was typed (%#)', async (name, stored) => {
  expect(textOf(await edit(bytesOf(stored), name, 'old', 'newer')) === stored.replace('old', 'newer')).toBe(
    true,
  );
});

it('divides text into parts that a text area handles quickly', async () => {
  const startsOf = async (text: string): Promise<unknown> => (await viewOf(bytesOf(text), 'Text')).starts;
  expect(await startsOf('')).toEqual([0]);
  expect(await startsOf('a\n'.repeat(2001))).toEqual([0, 2000, 4000]);
  expect(await startsOf(`a\n${'€'.repeat(100_000)}`)).toEqual([0, 2, 262_145]);
});

it('edits binary data, and names what is wrong with an edit', async () => {
  const stored = Uint8Array.of(0xff, 0x0d, 0x5c, 0x41);
  expect(await edit(stored, 'Hex', '41', '00 01')).toEqual(Uint8Array.of(0xff, 0x0d, 0x5c, 0, 1));
  expect(await edit(stored, 'Escaped', 'A', '\\x80')).toEqual(Uint8Array.of(0xff, 0x0d, 0x5c, 0x80));
  await expect(edit(stored, 'Hex', '41', '4')).rejects.toThrow('"4" is not a pair');
  await expect(edit(stored, 'Escaped', 'A', '\\q')).rejects.toThrow('a backslash must');
  await expect(edit(bytesOf('[1]'), 'JSON', '1', '1 2')).rejects.toThrow("isn't valid JSON");
  await expect(edit(bytesOf('[ 1 ]'), 'JSON', '1', '2')).rejects.toThrow('edit it as Text');
});

it('parses the literals that it formats, and rejects what it would have to round or guess', () => {
  const value = {
    at: new Date(0),
    ids: new Set([7n, -0, 1e21, 1e20, NaN]),
    by: new Map([[[], { a: undefined }]]),
  };
  expect(parseValue(formatValue(value))).toEqual(value);
  for (const text of [
    '9007199254740993',
    '1e400',
    'Date(2030-02-30T00:00:00.000Z)',
    '[1',
    '"a',
    '{a: 1}',
    '1 1',
    '',
  ])
    expect(() => parseValue(text), text).toThrow(/^line 1: /);
});

it("edits the value in an SDK envelope, and keeps the envelope's other fields", async () => {
  const fields = { staleMs: 5000, tags: [{ name: 'shop', generation: 7 }] };
  const json = '{"price":1.10,"name":"old"}';
  const compressed = encodeEnvelope({
    ...fields,
    codec: 'json',
    isCompressed: true,
    payload: deflateRawSync(json),
  });
  const edited = await edit(compressed, 'JSON', 'old', 'new');
  expect(decodeEntry(edited)).toMatchObject({ ...fields, codec: 'json', isCompressed: true });
  expect(textOf((await viewOf(edited, 'Text')).bytes)).toBe(json.replace('old', 'new'));
  await expect(edit(compressed, 'Text', '}', '')).rejects.toThrow(/JSON/);

  const entry = decodeEntry(
    encodeEnvelope({ ...fields, codec: 'msgpack', payload: msgpackFormat.encode({ a: 'old' }) }),
  );
  const versioned = await edit(concatBytes(shapePieces([{ version: '2', entry }])), 'Decoded', 'old', 'new');
  expect((await viewOf(versioned, 'Hex')).bytes).toEqual(msgpackFormat.encode({ a: 'new' }));
  expect(await decodeSdkValue(versioned)).toMatchObject({
    value: { a: 'new' },
    versions: ['2'],
    tags: ['shop'],
  });
});

it("says why an SDK value can't be edited", async () => {
  const entry = decodeEntry(encodeEnvelope({ codec: 'string', payload: bytesOf('a') }));
  for (const [stored, why] of [
    [encodeEnvelope({ kind: EntryKind.loading }), /has no value/],
    [encodeEnvelope({ codec: 'structured', payload: bytesOf('[[1,1],{}]') }), /would change it/],
    [concatBytes(shapePieces(['2', '1'].map((version) => ({ version, entry })))), /two namespace versions/],
  ] as const)
    expect((await viewsOf(stored)).views[0].store).toMatch(why);
});
