/** Large entries are stored in pieces. Covers the work per turn, crashes and corruption. */
import { expect, it, vi } from 'vitest';

import { crc32 } from '../../../../../src/adapters/hashes.js';
import type { Entry } from '../../../../../src/replication/raft/index.js';
import { SimBatch } from '../../../../sim/world/disk-store.js';
import { fetchAll, generationsOf, groupOf, makeEntry, makeNode, StorageWorld, tamper } from '../harness.js';

const MIB = 1024 * 1024;
const isPiece = (key: Uint8Array): boolean => key.length === 18;

function largeEntry(index: number, bytes: number, term = 1): Entry {
  const data = new Uint8Array(bytes);
  for (let at = 0; at < bytes; at += 1000) data[at] = at / 1000 + index + term;
  return { index, term, kind: 0, data };
}

const pieceCount = (world: StorageWorld): number =>
  generationsOf(world)
    .flatMap((path) => world.disk.storeKeys(path))
    .filter(isPiece).length;
const shown = ({ index, term, data }: Entry): string =>
  `${index}/${term}: ${data.length} bytes, CRC ${crc32(data)}`;

it('a turn encodes less than one MiB of an entry, and the entry comes back whole', () => {
  const world = new StorageWorld();
  const log = makeNode(world, 2, 2);
  const entries = [largeEntry(3, 8 * MIB + 1), makeEntry(4), largeEntry(5, MIB)];
  const put = vi.spyOn(SimBatch.prototype, 'put');
  log.append(1, entries);
  log.flush(() => undefined);
  let mostBytes = 0;
  do {
    mostBytes = Math.max(
      mostBytes,
      put.mock.calls.reduce((sum, [, value]) => sum + value.length, 0),
    );
    put.mockClear();
  } while (log.writing && world.loop.step(Infinity));
  put.mockRestore();
  expect(mostBytes).toBeGreaterThan(0);
  expect(mostBytes).toBeLessThan(MIB);
  expect(pieceCount(world)).toBe(33 + 4);
  expect(fetchAll(world, log, 1, 3, 6).map(shown)).toEqual(entries.map(shown));
  const again = world.reopen();
  expect(groupOf(again, 1)).toMatchObject({ lastIndex: 5, suspect: null, logBytes: log.logBytes(1) });
  expect(fetchAll(world, again, 1, 3, 6).map(shown)).toEqual(entries.map(shown));
});

it('a large entry is written and read a few MiB at a time, and the writes count as progress', () => {
  const world = new StorageWorld();
  const log = makeNode(world, 2, 2);
  const entry = largeEntry(3, 13 * MIB);
  log.append(1, [entry]);
  world.flush(log);
  expect(log.partialWrites).toBe(2);
  const set = vi.spyOn(Uint8Array.prototype, 'set');
  let [mostBytes, fetched] = [0, [] as Entry[] | null];
  log.fetch(1, 3, 4, 1000, (_error, entries) => (fetched = entries));
  while (fetched?.length === 0 && world.loop.step(Infinity)) {
    mostBytes = Math.max(
      mostBytes,
      set.mock.calls.reduce((sum, [source]) => sum + source.length, 0),
    );
    set.mockClear();
  }
  set.mockRestore();
  expect(mostBytes).toBeLessThan(5 * MIB);
  expect(fetched?.map(shown)).toEqual([shown(entry)]);
});

it('R25 after a crash at any step of its write, an entry in pieces is there whole or not at all', () => {
  const lastIndexes = new Set<number>();
  for (let steps = 0, isWritten = false; !isWritten; steps++) {
    const world = new StorageWorld(steps);
    const log = makeNode(world, 2, 2);
    log.append(1, [largeEntry(3, 6.5 * MIB)]);
    log.flush(() => undefined);
    for (let i = 0; i < steps; i++) world.loop.step(Infinity);
    isWritten = !log.writing;
    const { lastIndex, suspect } = groupOf(world.reopen(), 1);
    world.settle();
    expect([suspect, pieceCount(world)]).toEqual([null, lastIndex === 3 ? 26 : 0]);
    if (isWritten) expect(lastIndex).toBe(3);
    lastIndexes.add(lastIndex);
  }
  expect([...lastIndexes].sort()).toEqual([2, 3]);
});

it.each(['damaged', 'missing'])('R26 a %s piece makes the entry corrupt, and its space is freed', (how) => {
  const world = new StorageWorld();
  const log = makeNode(world, 2, 2);
  world.drain();
  log.append(1, [largeEntry(3, MIB), largeEntry(4, MIB)]);
  world.flush(log);
  const generation = generationsOf(world)[0] as string;
  const piece = world.disk.storeKeys(generation).filter(isPiece)[1] as Uint8Array;
  if (how === 'missing') tamper(world, generation, (batch) => batch.del(piece));
  else {
    world.disk.flipStoredValue(generation, (key) => key === piece);
    expect(world.outcome((done) => log.fetch(1, 3, 5, 1000, done)).error?.code).toBe('CORRUPT_ENTRY');
  }
  const again = world.reopen();
  expect(groupOf(again, 1)).toMatchObject({ lastIndex: 2, suspect: 'log entry 3 is missing or corrupt' });
  expect(groupOf(again, 2).suspect).toBeNull();
  world.settle();
  expect(pieceCount(world)).toBe(0);
});

it('entries around the size of a pack come back whole, from memory and from their generation', () => {
  const world = new StorageWorld();
  const log = makeNode(world, 1, 0);
  const entries = [0, 65_514, 65_515, 65_516, 0, 65_536, 262_144, 262_145, 0].map((bytes, i) =>
    largeEntry(i + 1, bytes),
  );
  log.append(1, entries);
  expect(fetchAll(world, log, 1, 1, 10).map(shown)).toEqual(entries.map(shown));
  world.flush(log);
  expect(fetchAll(world, world.reopen(), 1, 1, 10).map(shown)).toEqual(entries.map(shown));
});
