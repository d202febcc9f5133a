/**
 * The bytes of compressed strings are pinned in test/golden/kv-compressed-v1.json. The strings are written by hand, so
 * that the samples don't depend on a compressor.
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { ByteWriter, encodeUtf8 } from '../../../../src/foundation/base/index.js';
import {
  KeyRecordKind,
  KeyRecordReader,
  plainBytesOfValue,
  putKeyRecord,
  viewOfValue,
} from '../../../../src/replication/codec/index.js';
import { createKv, DATA_COMMAND_LIST } from '../../../../src/shard/kv/index.js';
import { operandsAt } from '../../../../src/shard/protocol/index.js';
import {
  applyTo,
  call,
  chunksOf,
  cmd,
  DEFAULTS,
  encodeEntry,
  loadedFrom,
  type Argument,
} from './kv-driver.js';

const NOW_MS = 1_700_000_000_000;
const OPTIONS = { ...DEFAULTS, valueBytesMax: 1 << 20, initialClusterVersion: 8 };
const bytesOf = (hex: string): Uint8Array => Uint8Array.fromHex(hex.replaceAll(' ', ''));

/** The literals `ab`, a match of 1,017 bytes at distance 2, and the literals `-end-`. */
const ONE_BLOCK = bytesOf('00000400 0000000f 2f 6162 0200 ffffffe9 50 2d656e642d');
const ONE_BLOCK_TEXT = `${'ab'.repeat(510).slice(0, 1019)}-end-`;
/** An LZ4 block of 65,536 times `x`, and the plain block `end`. */
const TWO_BLOCKS = bytesOf(
  `00010003 0000010b 0000010e 1f 78 0100 ${'ff'.repeat(256)} e7 50 7878787878 656e64`,
);
const TWO_BLOCKS_TEXT = `${'x'.repeat(65_536)}end`;
const MARKED_PLAIN = bytesOf('00000000 706c61696e');

const CALLS: [id: number, name: string, ...Argument[]][] = [
  [30, 'set', 'set', TWO_BLOCKS, 'px', 9000],
  [31, 'setnx', 'setnx', ONE_BLOCK],
  [32, 'setex', 'setex', 60, ONE_BLOCK],
  [33, 'psetex', 'psetex', 70_000, ONE_BLOCK],
  [34, 'getset', 'getset', ONE_BLOCK],
  [35, 'mset', 'mset', ONE_BLOCK, 'mset:plain', MARKED_PLAIN],
  [36, 'msetnx', 'msetnx:plain', MARKED_PLAIN, 'msetnx', ONE_BLOCK],
  [37, 'compare-and-set', 'compare-and-set', ONE_BLOCK, 0],
  [38, 'msetex', 2, 'msetex', ONE_BLOCK, 'msetex:plain', MARKED_PLAIN, 'ex', 60],
];

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/kv-compressed-v1.json', import.meta.url), 'utf8'),
) as Record<'kv entries' | 'kv results' | 'kv snapshot', string[]> &
  Record<'kv state hash' | 'key record', string>;

function compressedCall([id, name, ...args]: (typeof CALLS)[number]): Uint8Array {
  const request = call(name, ...args);
  new DataView(request.buffer, request.byteOffset).setUint16(operandsAt(request, 0), id);
  return request;
}

test('this build writes the pinned bytes', () => {
  const kv = createKv(OPTIONS);
  const entry = encodeEntry(NOW_MS, CALLS.map(compressedCall));
  const results: string[] = [];
  kv.apply(1, 1, entry, {
    onResult: (_position, bytes, start, end) => void results.push(bytes.subarray(start, end).toHex()),
  });
  const record = new ByteWriter();
  const key = { keyBytes: encodeUtf8('k'), keyStart: 0, keyEnd: 1 };
  putKeyRecord(record, KeyRecordKind.putWithTtl, 3, 9000, key, viewOfValue(ONE_BLOCK, true));
  const actual = {
    'kv entries': [entry.toHex()],
    'kv results': results,
    'kv snapshot': chunksOf(kv).map((chunk) => chunk.toHex()),
    'kv state hash': kv.stateHash(),
    'key record': record.view().toHex(),
  };
  expect(actual).toEqual(golden);
});

test('the samples call each command that has an id for compressed values', () => {
  const ids = DATA_COMMAND_LIST.flatMap(({ name, definition }) =>
    definition?.compressed === undefined ? [] : [[name, definition.compressed.id] as const],
  );
  expect(new Map(ids)).toEqual(new Map(CALLS.map(([id, name]) => [name, id])));
});

test('the pinned snapshot has items of type 8, which are read as their plain bytes', () => {
  const item = `0005 ${(2 ** 31 + ONE_BLOCK.length).toString(16)} 08 7365746e78 ${ONE_BLOCK.toHex()}`;
  expect(golden['kv snapshot'].join('')).toContain(bytesOf(item).toHex());
  const kv = loadedFrom(golden['kv snapshot'].map(bytesOf), OPTIONS);
  expect(kv.stateHash()).toBe(golden['kv state hash']);
  const keys = [...CALLS.map(([, name]) => name), 'mset:plain', 'msetnx:plain', 'msetex:plain'];
  const texts = [TWO_BLOCKS_TEXT, ...Array<string>(8).fill(ONE_BLOCK_TEXT), 'plain', 'plain', 'plain'];
  const reads = keys.map((key) => cmd.get(key));
  expect(applyTo(kv, encodeEntry(NOW_MS, reads), 2)).toEqual(texts.map((text) => `$${text}`));
});

test("a restore's pinned record is read as its plain bytes", () => {
  const record = new KeyRecordReader(bytesOf(golden['key record']));
  expect(record.next()).toBe(true);
  expect(record).toMatchObject({ kind: KeyRecordKind.putWithTtl, isCompressed: true, isPiece: false });
  expect(plainBytesOfValue(record)).toEqual(encodeUtf8(ONE_BLOCK_TEXT));
});
