/** Large entries are stored in pieces: their bytes, the work of a turn, crashes, damage, and that no piece is left behind. */
import { readFileSync } from 'node:fs';
import { expect, it, vi } from 'vitest';

import { crc32 } from '../../../../src/adapters/hashes.js';
import { fromHex, Prng, toHex } from '../../../../src/base/index.js';
import { ENTRY_PIECE_BYTES, EntryPieces, PieceJoiner, RecordReader } from '../../../../src/codec/index.js';
import type { Entry } from '../../../../src/raft/index.js';
import type { LogStore } from '../../../../src/storage/index.js';
import { CONFIGURATION, fetchAll, groupOf, makeEntry, makeNode, STORE, StorageWorld } from '../harness.js';

const MIB = 1024 * 1024;
const isPiece = (key: Uint8Array): boolean => key.length === 15 && key[0] === 0;

function largeEntry(index: number, bytes: number, term = 1): Entry {
  const data = new Uint8Array(bytes);
  for (let at = 0; at < bytes; at += 1000) data[at] = at / 1000 + index + term;
  return { index, term, kind: 0, data };
}

function start(world: StorageWorld, log = makeNode(world, 2, 2)): LogStore {
  return log;
}

const pieceCount = (world: StorageWorld): number =>
  world.disk.storeRecords(STORE).filter(({ key }) => isPiece(key)).length;
const shown = ({ index, term, data }: Entry): string =>
  `${index}/${term}: ${data.length} bytes, CRC ${crc32(data)}`;

it('an entry in pieces has the bytes of the golden file, and is read from them', () => {
  const file = new URL('../../../golden/entry-pieces-v1.json', import.meta.url);
  const golden = (JSON.parse(readFileSync(file, 'utf8')) as { 'entry in pieces': string[] })[
    'entry in pieces'
  ];
  const entry = { index: 2 ** 40 + 5, term: 2 ** 33, kind: 0, data: Uint8Array.of(1, 2, 3, 4, 5) } as const;
  const written: string[] = [];
  for (const pieces = new EntryPieces(1, entry, crc32, 2); pieces.hasNext;) {
    const { key, value } = pieces.next();
    written.push(`${toHex(key)} ${toHex(value)}`);
  }
  expect(written.sort()).toEqual(golden);

  const read: (Entry | null)[] = [];
  const joiner = new PieceJoiner((key, value) =>
    read.push(new RecordReader(crc32).entry(key, value, entry.index)),
  );
  for (const [key = '', value = ''] of golden.map((line) => line.split(' ')))
    joiner.push({ key: fromHex(key), value: fromHex(value) });
  joiner.end();
  expect(read).toEqual([entry]);
});

it('E114 a turn encodes one MiB of an entry at most, and the entry comes back whole', () => {
  const world = new StorageWorld();
  const log = start(world);
  const entries = [largeEntry(3, 8 * MIB + 1), makeEntry(4), largeEntry(5, MIB)];
  const next = vi.spyOn(EntryPieces.prototype, 'next');
  log.append(1, entries);
  expect(next).not.toHaveBeenCalled();
  log.flush(() => undefined);
  let mostRecords = 0;
  do {
    mostRecords = Math.max(mostRecords, next.mock.calls.length);
    next.mockClear();
  } while (log.writing && world.loop.step(Infinity));
  next.mockRestore();
  // The last piece of the first entry, and its own record, have a few bytes only.
  expect(mostRecords).toBe(MIB / ENTRY_PIECE_BYTES + 2);
  expect(pieceCount(world)).toBe(33 + 4);
  expect(fetchAll(world, log, 1, 3, 6).map(shown)).toEqual(entries.map(shown));
  const again = world.reopen();
  expect(groupOf(again, 1)).toMatchObject({ lastIndex: 5, suspect: null, logBytes: log.logBytes(1) });
  expect(fetchAll(world, again, 1, 3, 6).map(shown)).toEqual(entries.map(shown));
});

it('R25 after a crash at any step of its write, an entry in pieces is there whole or not at all', () => {
  const lastIndexes = new Set<number>();
  for (let steps = 0, isWritten = false; !isWritten; steps++) {
    const world = new StorageWorld(steps);
    const log = start(world);
    log.append(1, [largeEntry(3, 3 * MIB)]);
    log.flush(() => undefined);
    for (let i = 0; i < steps; i++) world.loop.step(Infinity);
    isWritten = !log.writing;
    const { lastIndex, suspect } = groupOf(world.reopen(), 1);
    expect([suspect, pieceCount(world)]).toEqual([null, lastIndex === 3 ? 12 : 0]);
    if (isWritten) expect(lastIndex).toBe(3);
    lastIndexes.add(lastIndex);
  }
  expect([...lastIndexes].sort()).toEqual([2, 3]);
});

it('R26 a damaged piece is a damaged entry, and the opening batch deletes all its pieces', () => {
  const world = new StorageWorld();
  const log = start(world);
  log.append(1, [largeEntry(3, MIB), largeEntry(4, MIB)]);
  world.flush(log);
  world.disk.flipStoredValue(STORE, (key) => isPiece(key) && key[12] === 3 && key[14] === 2);
  expect(world.outcome((done) => log.fetch(1, 3, 5, 1000, done)).error?.code).toBe('DAMAGED_ENTRY');
  const again = world.reopen();
  expect(groupOf(again, 1)).toMatchObject({ lastIndex: 2, suspect: 'log entry 3 is damaged' });
  expect(groupOf(again, 2).suspect).toBeNull();
  expect(pieceCount(world)).toBe(0);
});

it.each([1, 2, 3])('pieces go with their entry, however it is replaced or deleted (seed %i)', (seed) => {
  const [world, prng] = [new StorageWorld(seed), new Prng(seed)];
  let log = start(world, makeNode(world, 1, 0));
  let [replica, truncated, term] = [11, 0, 1];
  let entries: Entry[] = [];
  const checkpoint = (index: number) => ({ index, term, file: `${index}-${term}.ckpt` });
  const append = (): void => {
    const kept = prng.chance(0.3) ? prng.below(entries.length + 1) : entries.length;
    const entry = largeEntry(truncated + kept + 1, prng.pick([10, 0.6 * MIB, MIB, 1.5 * MIB]) | 0, ++term);
    log.saveHardState(1, { term, vote: 0, commit: 0 });
    log.append(1, [entry]);
    entries = [...entries.slice(0, kept), entry];
  };
  const truncate = (): void => {
    const first = entries.shift();
    if (first === undefined) return;
    log.saveCheckpoint(1, checkpoint(++truncated));
    log.truncatePrefix(1, truncated, first.term);
  };
  const installSnapshot = (): void => {
    truncated += 1 + prng.below(3);
    log.saveHardState(1, { term, vote: 0, commit: 0 });
    log.installSnapshot(1, { index: truncated, term, configuration: CONFIGURATION }, checkpoint(truncated));
    entries = [];
  };
  const replaceReplica = (): void => {
    if (prng.chance(0.5)) log.removeGroup(1);
    log.createGroup(1, ++replica, CONFIGURATION);
    [truncated, entries] = [0, []];
  };
  for (let step = 0; step < 60; step++) {
    prng.pick([append, append, append, append, append, truncate, installSnapshot, replaceReplica])();
    if (prng.chance(0.5)) continue;
    world.flush(log);
    if (prng.chance(0.3)) {
      log = start(world, world.reopen());
      expect(groupOf(log, 1).suspect).toBeNull();
    }
    const end = truncated + entries.length + 1;
    expect(fetchAll(world, log, 1, truncated + 1, end).map(shown)).toEqual(entries.map(shown));
    const pieces = entries.map(({ data }) =>
      data.length > 10 ? Math.ceil(data.length / ENTRY_PIECE_BYTES) : 0,
    );
    expect(pieceCount(world)).toBe(pieces.reduce((sum, count) => sum + count, 0));
  }
});
