/** When a disk counts as failing, and that each failure counts once. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { DiskFailures, VALUE_DISK } from '../../../../src/replication/storage/disk-failures.js';
import { JOURNAL, makeEntry, makeNode, StorageWorld } from './harness.js';

const MINUTE_MS = 60_000;
const DAY_MS = 1440 * MINUTE_MS;
const NOW_MS = 1_800_000_000_000;

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/disk-failures-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

test('all errors within ten minutes count as one failure, and one failure is tolerated', () => {
  const disk = DiskFailures.from(undefined);
  expect([0, 4, 8].map((minutes) => disk.record(NOW_MS + minutes * MINUTE_MS))).toEqual([true, false, false]);
  expect(disk.isUnacknowledged(NOW_MS + 9 * MINUTE_MS)).toBe(false);
  expect(disk.record(NOW_MS + 10 * MINUTE_MS)).toBe(true);
  expect(disk.isUnacknowledged(NOW_MS + 10 * MINUTE_MS)).toBe(true);
});

test('a failure is forgotten after a week', () => {
  const disk = DiskFailures.from(undefined);
  disk.record(NOW_MS);
  disk.record(NOW_MS + 7 * DAY_MS);
  expect(disk.recent(NOW_MS + 7 * DAY_MS).length).toBe(1);
  expect(disk.isUnacknowledged(NOW_MS + 7 * DAY_MS)).toBe(false);
  disk.record(NOW_MS + 13 * DAY_MS);
  expect(disk.isUnacknowledged(NOW_MS + 13 * DAY_MS)).toBe(true);
  expect(disk.isUnacknowledged(NOW_MS + 14 * DAY_MS)).toBe(false);
});

test('after an acknowledgement only new failures count', () => {
  const disk = DiskFailures.from(undefined);
  disk.record(NOW_MS);
  disk.record(NOW_MS + DAY_MS);
  disk.acknowledge();
  expect(disk.isUnacknowledged(NOW_MS + DAY_MS)).toBe(false);
  expect(disk.recent(NOW_MS + DAY_MS).length).toBe(2);
  disk.record(NOW_MS + 2 * DAY_MS);
  expect(disk.isUnacknowledged(NOW_MS + 2 * DAY_MS)).toBe(true);
});

test('a clock that was ahead hides no failure, and the number of stored failures is bounded', () => {
  const disk = DiskFailures.from(undefined);
  disk.record(NOW_MS + 99 * DAY_MS);
  expect([disk.record(NOW_MS), disk.recent(NOW_MS)]).toEqual([true, [NOW_MS]]);
  for (let day = 1; day < 99; day++) disk.record(NOW_MS + day * DAY_MS);
  expect(disk.encode().length).toBe(1 + 8 + 8 * 8);
});

test('is encoded as in the golden file, and gives the same answers when decoded', () => {
  const disk = DiskFailures.from(undefined);
  disk.record(NOW_MS);
  disk.acknowledge();
  disk.record(NOW_MS + DAY_MS);
  expect(Buffer.from(disk.encode()).toString('hex')).toBe(golden[VALUE_DISK]);
  const again = DiskFailures.from(Uint8Array.from(Buffer.from(golden[VALUE_DISK] ?? '', 'hex')));
  expect(again.recent(NOW_MS + DAY_MS)).toEqual([NOW_MS, NOW_MS + DAY_MS]);
  expect(again.isUnacknowledged(NOW_MS + DAY_MS)).toBe(true);
  expect(() => DiskFailures.from(Uint8Array.of(2))).toThrow('version 2');
});

test('the log store records corruption found at startup and at runtime once; a power loss without fsync does not count', () => {
  for (const sync of [true, false]) {
    const world = new StorageWorld();
    world.sync = sync;
    const later = (): void => void world.loop.runUntil(world.loop.now() + 11 * MINUTE_MS);
    const log = makeNode(world, 2, 1);
    for (let index = 2; index < 9; index++) {
      log.append(1, [makeEntry(index)]);
      world.flush(log);
    }
    later();
    world.disk.removeFile(JOURNAL);
    const hurt = world.reopen('kill');
    const count = (store: typeof log): number => store.diskFailures.recent(world.loop.now()).length;
    expect(hurt.recovered.groups.every(({ suspect }) => suspect !== null)).toBe(true);
    expect(count(hurt)).toBe(sync ? 1 : 0);
    later();
    const again = world.reopen('kill');
    expect(count(again)).toBe(sync ? 1 : 0);
    again.saveSuspect(1, 'a test says so');
    world.flush(again);
    expect(count(world.reopen('kill'))).toBe(sync ? 2 : 0);
  }
});
