/** The RDB writer's buffering, versions and rejections. Real servers load its files in round-trip.test.ts. */
import { expect, it } from 'vitest';

import { elementsOfPiece, type CollectionType } from '../../../../src/foundation/base/index.js';
import { RdbReader, RdbWriter, type Dialect } from '../../../../src/shard/rdb/index.js';

const NOW_MS = 1000;

/** Writes the collection between two strings, and reads the file back. Each element is a line of words. */
function roundTrip(dialect: Dialect, type: CollectionType, lines: readonly string[]) {
  const body = Buffer.alloc(2 ** 21);
  let longestWrite = 0;
  const writer = new RdbWriter(dialect, (bytes, position) => {
    longestWrite = Math.max(longestWrite, bytes.length);
    body.set(bytes, position);
  });
  const keyOf = (name: string) => ({ database: 0, key: Buffer.from(name), expiresAtMs: 0 });
  writer.addString(keyOf('before'), Buffer.of(1));
  writer.addCollection(
    keyOf('key'),
    type,
    lines.map((line) => line.split(' ').map((word) => Buffer.from(word))),
    NOW_MS,
  );
  writer.addString(keyOf('after'), Buffer.of(2));
  const { header, rdbVersion } = writer.finish();
  const reader = new RdbReader(2 ** 20);
  // A checksum of zero isn't verified.
  const entries = [...reader.push(Buffer.concat([header, body.subarray(0, writer.bodyBytes + 8)]))].flat();
  expect(reader.finish()).toHaveLength(0);
  const elements = entries.slice(1, -1).flatMap(({ value }) => [...elementsOfPiece(value as Uint8Array)]);
  const read = elements.map((element) => element.map((word) => Buffer.from(word).toString()).join(' '));
  return { read, rdbVersion, longestWrite, keys: writer.keys };
}

const many = (lineOf: (text: string, i: number) => string): string[] =>
  Array.from({ length: 300 }, (_, i) => lineOf(`${i}`.padEnd(4000, 'x'), i + 1));
const STREAM = [
  ...many((text, i) => `entry ${i}-0 f ${text}`),
  'stream 300-0 300 0-0',
  'group g 2-0 2',
  'consumer g c 5',
  'pending g c 1-0 5 1',
];

it.each<[Dialect, CollectionType, number, string[]]>([
  ['valkey', 'list', 10, many((text) => text)],
  ['redis', 'hash', 12, many((text, i) => `${text} v ${NOW_MS + i}`)],
  ['valkey', 'hash', 80, many((text, i) => `${text} v ${NOW_MS + i}`)],
  ['redis', 'stream', 10, STREAM],
  ['redis', 'stream', 13, [...STREAM, 'idmp-id p m 1-0', 'idmp 100 100 1 0']],
  ['redis', 'stream', 14, [...STREAM, 'nacked g 2-0 0 1']],
])('for %s, a large %s is written in parts, as version %d', (dialect, type, rdbVersion, lines) => {
  const { longestWrite, ...result } = roundTrip(dialect, type, lines);
  expect(result).toEqual({ read: lines, rdbVersion, keys: 3 });
  expect(longestWrite).toBeLessThan(600_000);
});

it("expired fields are left out, and don't raise the version", () => {
  expect(roundTrip('redis', 'hash', [`a 1 ${NOW_MS}`, 'b 2'])).toMatchObject({
    read: ['b 2'],
    rdbVersion: 10,
  });
  expect(roundTrip('redis', 'hash', [`a 1 ${NOW_MS}`])).toMatchObject({ read: [], keys: 2 });
});

it("what a server can't load is rejected", () => {
  expect(() => roundTrip('redis', 'hash', [`a 1 ${2 ** 48}`])).toThrow('later than Redis allows');
  expect(() => roundTrip('valkey', 'stream', [...STREAM, 'nacked g 2-0 0 1'])).toThrow('XNACK');
});
