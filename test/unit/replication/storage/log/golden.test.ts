/** The bytes of the journal and of packs, pinned in test/golden/log-v1.json. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { crc32 } from '../../../../../src/adapters/hashes.js';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import {
  decodeJournalHeader,
  encodeJournalFile,
  EntryPack,
  findJournalBatches,
  JournalBatchWriter,
  replayJournalBatch,
  StoredPack,
  type JournalBatch,
} from '../../../../../src/replication/codec/index.js';
import type { StoreRecord } from '../../../../../src/foundation/ports/index.js';
import type { Entry } from '../../../../../src/replication/raft/index.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../../golden/log-v1.json', import.meta.url), 'utf8'),
) as Record<'journal header' | 'journal batch' | 'pack' | 'pack of a large entry' | 'last piece', string>;

const HEADER = { salt: Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8), sectorBytes: 64, fileBytes: 256 };
const ENTRY: Entry = { index: 2 ** 40 + 5, term: 2 ** 33, kind: 1, data: Uint8Array.of(1, 2, 3) };
const HARD_STATE = { term: 7, vote: 2, commit: 2 ** 40 };

function goldenFile(): Uint8Array {
  const file = new Uint8Array(256);
  file.set(Uint8Array.fromHex(golden['journal header']));
  file.set(Uint8Array.fromHex(golden['journal batch']), 64);
  return file;
}

function goldenRecord(text: string): StoreRecord {
  const [key, value] = text.split(' ').map((part) => Uint8Array.fromHex(part)) as [Uint8Array, Uint8Array];
  return { key, value };
}

function packed(entries: readonly Entry[]): StoreRecord[] {
  const pack = new EntryPack(ENTRY.index, ENTRY.term, new ByteWriter());
  for (const entry of entries) pack.add(entry);
  return [...pack.records(7, 1, crc32)];
}

const flipped = (bytes: Uint8Array, bit: number): Uint8Array =>
  bytes.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte));

it('the journal is written as in the golden file', () => {
  const batch = new JournalBatchWriter(Infinity);
  batch.entry(1, ENTRY);
  batch.hardState(1, HARD_STATE);
  batch.clear(2);
  batch.put(Uint8Array.of(10), Uint8Array.of(11, 12));
  batch.delete(Uint8Array.of(13));
  const file = encodeJournalFile(HEADER, crc32);
  file.set(batch.finish(HEADER, 2 ** 35 + 1, 2 ** 35, crc32), 64);
  expect(file.toHex()).toBe(goldenFile().toHex());
});

it('the journal is read from the golden file', () => {
  expect(decodeJournalHeader(goldenFile(), crc32)).toEqual(HEADER);
  const batches = findJournalBatches(goldenFile(), HEADER, 0, crc32);
  expect(batches).toMatchObject([{ number: 2 ** 35 + 1, durable: 2 ** 35 }]);
  const changes: unknown[][] = [];
  const note =
    (name: string) =>
    (...fields: unknown[]) =>
      void changes.push([name, ...fields]);
  replayJournalBatch(batches[0] as JournalBatch, {
    entry: note('entry'),
    hardState: note('hardState'),
    clear: note('clear'),
    put: note('put'),
    delete: note('delete'),
  });
  expect(changes).toEqual([
    ['entry', 1, ENTRY],
    ['hardState', 1, HARD_STATE],
    ['clear', 2],
    ['put', Uint8Array.of(10), Uint8Array.of(11, 12)],
    ['delete', Uint8Array.of(13)],
  ]);
});

it('any flipped bit in the journal’s header or in a batch is noticed', () => {
  for (let bit = 0; bit < 21 * 8; bit++)
    expect(decodeJournalHeader(flipped(goldenFile(), bit), crc32)).toBeNull();
  // The batch has 105 bytes before its padding.
  for (let bit = 64 * 8; bit < (64 + 105) * 8; bit++)
    expect(findJournalBatches(flipped(goldenFile(), bit), HEADER, 0, crc32)).toEqual([]);
});

it('a pack is written and read as in the golden file, and any flipped bit is noticed', () => {
  const entries: Entry[] = [ENTRY, { ...ENTRY, index: ENTRY.index + 1, kind: 2, data: new Uint8Array(0) }];
  const { key, value } = goldenRecord(golden.pack);
  expect(packed(entries)).toEqual([{ key, value }]);
  const pack = new StoredPack(key, value);
  expect(pack.verify(1, ENTRY.term, crc32)).toBe(true);
  expect(pack.entries()).toEqual(entries);
  for (let bit = 0; bit < value.length * 8; bit++)
    expect(new StoredPack(key, flipped(value, bit)).verify(1, ENTRY.term, crc32)).toBe(false);
  for (let bit = 0; bit < key.length * 8; bit++)
    expect(new StoredPack(flipped(key, bit), value).verify(1, ENTRY.term, crc32)).toBe(false);
});

it('a large entry is written and read in pieces, as in the golden file', () => {
  const data = new Uint8Array(256 * 1024 + 2);
  data.set([4, 5], 256 * 1024);
  const [head, last] = [goldenRecord(golden['pack of a large entry']), goldenRecord(golden['last piece'])];
  const [first, ...others] = packed([{ ...ENTRY, data }]);
  expect(others).toEqual([last, head]);
  const pack = new StoredPack(head.key, head.value);
  expect([pack.join(first as StoreRecord), pack.lacksPieces, pack.join(last), pack.lacksPieces]).toEqual([
    true,
    true,
    true,
    false,
  ]);
  expect(pack.verify(1, ENTRY.term, crc32)).toBe(true);
  expect(pack.entries().map((entry) => crc32(entry.data))).toEqual([crc32(data)]);
});
