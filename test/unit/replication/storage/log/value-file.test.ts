/** A generation's large values are in a plain file, from cluster version 8 on. crash.test.ts covers the crashes. */
import '../../../../support/checked-buffers.js';
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { BUFFERS, must } from '../../../../../src/foundation/base/index.js';
import type { Done, OrderedStore, StoreRecord } from '../../../../../src/foundation/ports/index.js';
import type { Entry } from '../../../../../src/replication/raft/index.js';
import type { LogStore } from '../../../../../src/replication/storage/index.js';
import { raiseFormat } from '../../../../../src/replication/storage/format-file.js';
import { StoreWithValueFile } from '../../../../../src/replication/storage/log/value-file.js';
import {
  DIRECTORY,
  fetchAll,
  generationsOf,
  groupOf,
  makeEntry,
  makeNode,
  StorageWorld,
} from '../harness.js';

const KIB = 1024;

function largeEntry(index: number, bytes: number): Entry {
  return { index, term: 1, kind: 0, data: Uint8Array.from({ length: bytes }, (_, at) => (at % 251) + index) };
}

function worldAt(clusterVersion: number, masterKeys: number[] = []): { world: StorageWorld; log: LogStore } {
  const world = new StorageWorld();
  world.masterKeys = masterKeys;
  world.logSizes = { ...world.logSizes, generationBytes: 8192 * KIB, valueFileBytesMin: 16 * KIB };
  const log = makeNode(world, 2, 2);
  raise(world, log, clusterVersion);
  return { world, log };
}

function raise(world: StorageWorld, log: LogStore, clusterVersion: number): void {
  world.do((done) => raiseFormat(world.ports.files, DIRECTORY, clusterVersion, done));
  log.onFormatRaised(clusterVersion);
}

function store(world: StorageWorld, log: LogStore, entries: Entry[]): void {
  log.append(1, entries);
  world.flush(log);
  world.drain();
}

const valueFileOf = (world: StorageWorld): string => `${generationsOf(world).at(-1)}/values`;
const valueFileBytes = (world: StorageWorld): number => world.disk.fileBytes(valueFileOf(world))?.length ?? 0;

it.each([[[]], [[1]]])(
  'large entries are written to the file, and come back whole (keys: %j)',
  (masterKeys) => {
    const { world, log } = worldAt(8, masterKeys);
    const owned = BUFFERS.ownedCount;
    // The third is read in several pages, and has a last piece that is too short for the file.
    const entries = [
      largeEntry(3, 20 * KIB),
      makeEntry(4),
      largeEntry(5, 4608 * KIB + 7),
      largeEntry(6, 200 * KIB),
    ];
    store(world, log, entries);
    expect(BUFFERS.ownedCount).toBe(owned);
    expect(valueFileBytes(world)).toBeGreaterThan(4828 * KIB);
    const records = generationsOf(world).flatMap((path) => world.disk.storeRecords(path));
    expect(records.reduce((sum, { value }) => sum + value.length, 0)).toBeLessThan(2 * KIB);
    expect(fetchAll(world, log, 1, 3, 7)).toEqual(entries);
    const again = world.reopen();
    expect(groupOf(again, 1)).toMatchObject({ lastIndex: 6, suspect: null });
    expect(fetchAll(world, again, 1, 3, 7)).toEqual(entries);
    const plain = Buffer.from(largeEntry(6, 100).data);
    expect(Buffer.from(must(world.disk.fileBytes(valueFileOf(world)), 'file')).includes(plain)).toBe(
      masterKeys.length === 0,
    );
  },
);

it('the file is used only once FORMAT keeps the previous release out, and older entries stay readable', () => {
  const { world, log } = worldAt(7);
  const entries = [3, 4, 5, 6].map((index) => largeEntry(index, 100 * KIB));
  store(world, log, entries.slice(0, 1));
  const restarted = world.reopen();
  store(world, restarted, entries.slice(1, 2));
  expect(world.disk.filesBelow(`${DIRECTORY}/log`).filter((path) => path.endsWith('values'))).toEqual([]);
  raise(world, restarted, 8);
  store(world, restarted, entries.slice(2, 3));
  expect(valueFileBytes(world)).toBeGreaterThanOrEqual(100 * KIB);
  const again = world.reopen();
  store(world, again, entries.slice(3));
  expect(valueFileBytes(world)).toBeGreaterThanOrEqual(100 * KIB);
  expect(fetchAll(world, again, 1, 3, 7)).toEqual(entries);
});

it.each<[string, (world: StorageWorld) => unknown]>([
  ['a flipped bit', (world) => world.disk.corruptFile(valueFileOf(world), 150 * KIB)],
  ['a missing file', (world) => world.disk.removeFile(valueFileOf(world))],
  [
    'a corrupt pointer',
    (world) =>
      world.disk.flipStoredValue(generationsOf(world).at(-1) as string, (key) => key.length % 2 === 1),
  ],
])('R32 %s makes only its replica suspect', (_, damage) => {
  const { world, log } = worldAt(8);
  store(world, log, [largeEntry(3, 200 * KIB)]);
  world.endLife('power');
  damage(world);
  const again = world.open();
  expect(groupOf(again, 1)).toMatchObject({ lastIndex: 2, suspect: expect.any(String) });
  expect(groupOf(again, 2).suspect).toBe(null);
});

function openDirectly(world: StorageWorld): OrderedStore {
  const { files } = world.ports;
  world.do((done) => files.makeDirectory('/store', done));
  const inner = world.wait<OrderedStore | null>((done) => world.disk.openStore(world.owner)('/store', done));
  return new StoreWithValueFile(must(inner, 'store'), '/store', {
    files,
    sectorBytes: 16,
    valueBytesMin: () => 4,
  });
}

function write(world: StorageWorld, to: OrderedStore, records: Record<string, string>): void {
  const batch = to.batch();
  for (const [key, value] of Object.entries(records)) batch.put(Buffer.from(key), Buffer.from(value));
  world.do((done: Done) => to.write(batch, true, done));
}

it('a store that is opened again appends, and the bytes are those of the golden sample', () => {
  const world = new StorageWorld();
  const first = openDirectly(world);
  write(world, first, { aa: 'first', bb: 'in', cc: 'second' });
  world.do((done) => first.close(done));
  const second = openDirectly(world);
  write(world, second, { dd: 'third' });
  expect({
    records: world.disk.storeRecords('/store').map(({ key, value }) => [key.toHex(), value.toHex()]),
    values: world.disk.fileBytes('/store/values')?.toHex(),
  }).toEqual(JSON.parse(readFileSync('test/golden/value-file-v1.json', 'utf8')));
  const scan = (gte: string, lt: string, bytesMax = Infinity): string[] =>
    world
      .wait<StoreRecord[]>((done) =>
        second.scan({ gte: Buffer.from(gte), lt: Buffer.from(lt), bytesMax }, done),
      )
      .map(({ key, value }) => `${Buffer.from(key)}=${Buffer.from(value)}`);
  expect(scan('aa', 'zz')).toEqual(['aa=first', 'bb=in', 'cc=second', 'dd=third']);
  expect(scan('aa\0', 'dd')).toEqual(['bb=in', 'cc=second']);
  expect(scan('cc', 'dd\0')).toEqual(['cc=second', 'dd=third']);
  expect(scan('aa', 'zz', 5)).toEqual(['aa=first']);
});
