import { assert, expect, test } from 'vitest';
import { copyBytes, KNOWN_VERSIONS } from '../../../../../src/foundation/base/index.js';
import { CompactTable } from '../../../../../src/shard/store/table/compact-table.js';
import { createKv } from '../../../../../src/shard/kv/index.js';
import { Item } from '../../../../../src/shard/store/table/item.js';
import { SEGMENT_BYTES, Arenas, SHARED_ARENAS } from '../../../../../src/shard/store/table/arenas.js';
import { KvSnapshotLoader, KvSnapshotSource } from '../../../../../src/shard/kv/state/snapshot.js';
import { ShardState } from '../../../../../src/shard/kv/state/shard-state.js';
import { freeClosedTables } from '../../../../support/table-memory.js';
import { expectEqual } from '../../../../support/expect-equal.js';
import {
  applyTo,
  chunksOf,
  cmd,
  DEFAULTS,
  encodeEntry,
  KvDriver,
  loadedFrom,
  restOf,
  dueForReap,
} from '../kv-driver.js';

/** The bytes used by the index and by the pages of due items. */
function besidesItems(table: CompactTable): number {
  return table.memoryBytes - table['store'].memoryBytes;
}

function filled(count: number): KvDriver {
  const d = new KvDriver({
    hashSeed: 2 ** 52 + 12345,
    firstSlot: 1,
    lastSlot: 16382,
  });
  for (let i = 0; i < count; i++) d.run(cmd.set(`key-${i}`, `value-${i}`, i % 3 ? {} : { px: 1000 + i }));
  return d;
}

test('the loaded state equals the written one, including versions, time, seed and slots', () => {
  // One search for expired items covers this many. Which part of a larger table it covers depends on the table's pages.
  const d = filled(250);
  d.run(cmd.many('del', ['key-5']));
  const kv = loadedFrom(chunksOf(d.kv));
  expect(kv.stateHash()).toBe(d.kv.stateHash());
  expect([kv.itemCount, kv.bytes, kv.lastVersion]).toEqual([d.kv.itemCount, d.kv.bytes, d.kv.lastVersion]);
  expect([kv.timestampMs(), kv.hashSeed, kv.firstSlot, kv.lastSlot]).toEqual([
    d.nowMs,
    2 ** 52 + 12345,
    1,
    16382,
  ]);
  expect(kv.nextDueMs()).toBe(d.kv.nextDueMs());
  expect(new Set(dueForReap(kv, d.nowMs + 5000, 9999).map((item) => item.version))).toEqual(
    new Set(dueForReap(d.kv, d.nowMs + 5000, 9999).map((item) => item.version)),
  );
});

test.each([1, 48, 49, 700, 5000, 20_000])('a loaded table of %i items remains usable', (count) => {
  const state = new ShardState({ hashSeed: 7, firstSlot: 0, lastSlot: 16383 });
  const put = (i: number): void => {
    const key = Buffer.from(`key-${i}`);
    state.draft.setKey(key, 0, key.length);
    state.draft.setValue(key, 0, key.length);
    state.draft.expiryMs = i % 5 === 0 ? 1 + i : 0;
    expectEqual(state.find(key, 0, key.length, 0), false);
    state.putDraft();
  };
  for (let i = 0; i < count; i++) put(i);
  let loaded: ShardState | null = null;
  const loader = new KvSnapshotLoader(KNOWN_VERSIONS, (got) => (loaded = got));
  const source = new KvSnapshotSource(state);
  for (let chunk = source.next(1000); chunk !== null; chunk = source.next(1000)) loader.push(chunk);
  loader.finish();
  const { table } = loaded as unknown as ShardState;
  assert(table instanceof CompactTable);
  table.check();
  // How much of an open segment is resident depends on that memory's previous user. So segments are counted, and the
  // rest is measured in bytes.
  const original = state.table;
  assert(original instanceof CompactTable);
  expect(table['store'].segmentCount).toBeLessThanOrEqual(original['store'].segmentCount);
  expect(besidesItems(table)).toBeLessThanOrEqual(besidesItems(original) * 1.05 + 8192);
  const item = new Item();
  for (let i = 0; i < count; i++) {
    const key = Buffer.from(`key-${i}`);
    expectEqual(table.find(state.hash(key, 0, key.length), key, 0, key.length, item), true);
    if (i % 2 === 0) table.remove(item);
  }
  table.check();
});

test('a state that was discarded for a snapshot is empty, and then has the snapshot’s content', () => {
  const d = new KvDriver();
  for (let i = 0; i < 500; i++) d.run(cmd.set(`key-${i}`, 'v'.repeat(100)));
  const [chunks, hash, before] = [chunksOf(d.kv), d.kv.stateHash(), d.kv.memoryBytes];
  d.kv.discardState();
  expect(d.kv.itemCount).toBe(0);
  expect(d.kv.memoryBytes).toBeLessThan(before / 2);
  const loader = d.kv.loader();
  for (const chunk of chunks) loader.push(chunk);
  loader.finish();
  expect([d.kv.itemCount, d.kv.stateHash()]).toEqual([500, hash]);
});

test('the snapshot of an empty state can be loaded', () => {
  const d = new KvDriver();
  d.apply();
  const chunks = chunksOf(d.kv);
  expect(chunks).toHaveLength(1);
  expect(loadedFrom(chunks).stateHash()).toBe(d.kv.stateHash());
});

test('a snapshot keeps the old state of items that are overwritten, deleted or flushed while it is read', () => {
  const d = filled(2000);
  const hash = d.kv.stateHash();
  const source = d.kv.snapshot();
  const second = d.kv.snapshot();
  const chunks: Uint8Array[] = [];
  let turn = 0;
  for (let chunk = source.next(1000); chunk !== null; chunk = source.next(1000)) {
    chunks.push(copyBytes(chunk));
    for (let i = 0; i < 60; i++) {
      const key = `key-${(turn * 60 + i) % 2500}`;
      d.apply(cmd.set(key, `new-${turn}`), cmd.many('del', [`key-${(turn * 7 + i * 31) % 2000}`]));
    }
    if (turn++ === 40) d.run(cmd.flush());
  }
  expect(turn).toBeGreaterThan(40);
  expect(loadedFrom(chunks).stateHash()).toBe(hash);
  expect(loadedFrom(restOf(second, 5000)).stateHash()).toBe(hash);
  expect(loadedFrom(chunksOf(d.kv)).stateHash()).toBe(d.kv.stateHash());
});

test('snapshot and the rest of the log give the same state as the whole log', () => {
  const d = filled(500);
  const chunks = chunksOf(d.kv);
  const tail = d.log.length;
  for (let i = 0; i < 500; i++) d.apply(cmd.incrby(`n${i % 50}`, 3n), cmd.expire(`key-${i}`, { px: 77 }));
  d.nowMs += 80;
  d.reap();
  const kv = loadedFrom(chunks);
  for (const [i, entry] of d.log.slice(tail).entries()) applyTo(kv, entry, tail + i + 1);
  expect(kv.stateHash()).toBe(d.kv.stateHash());
});

test('chunks end near the requested size, and one large item makes one chunk', () => {
  const d = new KvDriver({ valueBytesMax: 1 << 20 });
  d.run(cmd.set('large', new Uint8Array(1 << 20)));
  for (let i = 0; i < 100; i++) d.run(cmd.set(`k${i}`, 'v'.repeat(50)));
  const sizes = chunksOf(d.kv, 500).map((chunk) => chunk.length);
  expect(sizes.filter((size) => size > 600)).toHaveLength(1);
  expect(sizes.length).toBeGreaterThan(10);
});

test('a missing, repeated, truncated or changed chunk is rejected, and the state is unchanged', () => {
  const chunks = chunksOf(filled(200).kv, 2000);
  const target = new KvDriver();
  target.run(cmd.set('mine', 'stays'));
  const before = target.kv.stateHash();
  const load = (list: readonly Uint8Array[]) => () => {
    const loader = target.kv.loader();
    for (const chunk of list) loader.push(chunk);
    loader.finish();
  };
  const first = chunks[1] as Uint8Array;
  expect(load([])).toThrow('empty');
  expect(load(chunks.slice(1))).toThrow('begins with');
  expect(load(chunks.slice(0, -1))).toThrow('items');
  expect(load([...chunks, chunks[0] as Uint8Array])).toThrow('after the first');
  expect(load([chunks[0] as Uint8Array, first.slice(0, -1)])).toThrow();
  expect(load([chunks[0] as Uint8Array, new Uint8Array(0)])).toThrow();
  for (let at = 0; at < first.length; at++) {
    const changed = first.slice();
    changed[at] = (changed[at] as number) ^ 4;
    expect(load(chunks.map((chunk) => (chunk === first ? changed : chunk)))).toThrow();
    freeClosedTables();
  }
  expect(target.kv.stateHash()).toBe(before);
  expect(target.read(cmd.get('mine'))).toBe('$stays');
  load(chunks)();
  expect(target.read(cmd.get('key-7'))).toBe('$value-7');
  expect(target.read(cmd.get('mine'))).toBeNull();
});

test('a load that is aborted leaves the state as it was, and writes continue after a load', () => {
  const kv = createKv(DEFAULTS);
  const loader = kv.loader();
  for (const chunk of chunksOf(filled(50).kv)) loader.push(chunk);
  expect(kv.itemCount).toBe(0);
  loader.finish();
  expect(() => loader.finish()).toThrow('empty');
  expect(applyTo(kv, encodeEntry(2_000_000, [cmd.get('key-1'), cmd.set('key-1', 'x')]), 1)).toEqual([
    '$value-1',
    'OK',
  ]);
  expect(kv.itemCount).toBe(50);
});

test('a snapshot that is aborted frees the items that were overwritten since it began', () => {
  const value = 'v'.repeat(1000);
  const d = new KvDriver();
  const write = (text: string): void => {
    for (let i = 0; i < 500; i++) d.run(cmd.set(`key-${i}`, value + text));
  };
  write('1');
  const source = d.kv.snapshot();
  source.next(1);
  source.next(10_000);
  for (let i = 2; i < 6; i++) write(String(i));
  while (d.kv.maintain(1000));
  const pinned = d.kv.memoryBytes;
  source.release();
  source.release();
  write('6');
  while (d.kv.maintain(1000));
  expect(d.kv.memoryBytes).toBeLessThan(pinned - 300_000);
});

test('closing a state machine ends its snapshots, which then report that they are incomplete', () => {
  const d = filled(3000);
  const source = d.kv.snapshot();
  source.next(1000);
  source.next(1000);
  const rehash = d.kv.rehash();
  // Loading a snapshot meanwhile doesn't interrupt readers of the earlier state.
  const other = filled(10);
  const loader = d.kv.loader();
  for (const chunk of chunksOf(other.kv)) loader.push(chunk);
  loader.finish();
  expect(d.kv.itemCount).toBe(10);
  expect(source.next(1000)?.length).toBeGreaterThan(1000);
  d.kv.close();
  expect(() => source.next(1000)).toThrow('closed');
  // A state check ends early instead of reporting corruption.
  for (let i = 0; i < 100; i++) expect(rehash.step()).toBe(true);
});

test('memory that was pinned by views of a closed state machine is returned to the process', () => {
  const d = filled(20_000);
  const source = d.kv.snapshot();
  source.next(1000);
  for (let i = 0; i < 20_000; i++) d.run(cmd.set(`key-${i}`, `other-${i}`));
  const segments = Math.floor(d.kv.memoryBytes / SEGMENT_BYTES);
  const { free } = Arenas.prototype;
  let given = 0;
  Arenas.prototype.free = function (holder) {
    given++;
    free.call(this, holder);
  };
  try {
    d.kv.close();
    while (SHARED_ARENAS.reclaimFreed());
  } finally {
    Arenas.prototype.free = free;
  }
  expect(segments).toBeGreaterThan(10);
  expect(given).toBeGreaterThanOrEqual(segments - 4); // two or three segments belong to the index
});
