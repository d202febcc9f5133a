import { describe, expect, it } from 'vitest';
import { RecordKind, readRecordKey, type RecordKey } from '../../../../../src/replication/codec/index.js';
import type { Histogram } from '../../../../../src/foundation/base/index.js';
import type { Entry } from '../../../../../src/replication/raft/index.js';
import { powerLossOf, type LogStore } from '../../../../../src/replication/storage/index.js';
import {
  CONFIGURATION,
  checkpointAt as checkpoint,
  fetchAll,
  generationsOf,
  groupOf,
  makeEntries,
  makeEntry,
  makeNode,
  STORE,
  StorageWorld,
  textOf,
} from '../harness.js';

function kindsOf(world: StorageWorld, group: number): number[] {
  const at: RecordKey = { group: 0, kind: 0, index: 0 };
  const kinds = new Set<number>();
  for (const { key } of world.disk.storeRecords(STORE)) {
    if (readRecordKey(key, at) && at.group === group) kinds.add(at.kind);
  }
  return [...kinds];
}

/** Longer than the interval between the watermark's fsyncs. */
const WATERMARK_SYNC_MS = 600;

describe('log store', () => {
  it('a removed replica leaves only a tombstone, which blocks its id', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 400);
    const replica = 11;
    log.saveCheckpoint(1, checkpoint(2));
    world.flush(log);
    world.drain();
    log.removeGroup(1);
    expect(log.tombstoneOf(1)).toBe(replica);
    expect(() => log.createGroup(1, replica, CONFIGURATION)).toThrow('cannot be recreated');
    world.flush(log);
    world.drain();
    expect(kindsOf(world, 1)).toEqual([RecordKind.tombstone]);
    expect(fetchAll(world, log, 2, 1, 401)).toHaveLength(400);
    const again = world.reopen();
    expect(again.recovered.groups.map(({ group }) => group)).toEqual([2]);
    expect([...again.recovered.tombstones]).toEqual([[1, replica]]);
    again.createGroup(1, replica + 1, CONFIGURATION);
    world.flush(again);
    expect(groupOf(world.reopen(), 1)).toMatchObject({ replica: replica + 1, lastIndex: 0, suspect: null });
  });

  it('after a crash before the next drain the replica stays removed, and the next start deletes its entries', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 3000);
    log.removeGroup(1);
    world.flush(log);
    expect(kindsOf(world, 1)).toContain(RecordKind.run);
    const again = world.reopen();
    expect(again.recovered.groups.map(({ group }) => group)).toEqual([2]);
    expect(kindsOf(world, 1)).toEqual([RecordKind.tombstone]);
  });

  it('recovers everything that was flushed', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 5);
    log.append(1, [makeEntry(6, 3)]);
    log.saveHardState(1, { term: 3, vote: 2, commit: 4 });
    log.saveConfiguration(1, 4, { ...CONFIGURATION, version: 2, voters: [1, 2], outgoing: [1, 2, 3] });
    log.saveCheckpoint(1, checkpoint(2));
    log.putNodeValue('identity', Uint8Array.of(1, 2, 3));
    world.flush(log);

    const again = world.reopen();
    expect(again.recovered.groups).toHaveLength(2);
    expect(groupOf(again, 1)).toEqual({
      group: 1,
      replica: 11,
      hardState: { term: 3, vote: 2, commit: 4 },
      configuration: { ...CONFIGURATION, version: 2, voters: [1, 2], outgoing: [1, 2, 3] },
      configurationIndex: 4,
      truncatedIndex: 0,
      truncatedTerm: 0,
      lastIndex: 6,
      termRuns: [
        { index: 1, term: 1 },
        { index: 6, term: 3 },
      ],
      checkpoints: [checkpoint(2)],
      suspect: null,
      logBytes: log.logBytes(1),
    });
    expect([...(again.recovered.values.get('identity') ?? [])]).toEqual([1, 2, 3]);
    expect(fetchAll(world, again, 1, 1, 7).map(textOf)).toEqual(makeEntries(1, 6).map(textOf));
  });

  it('replaces a longer suffix in the same batch', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 9);
    log.append(1, makeEntries(4, 5, 2));
    log.saveHardState(1, { term: 2, vote: 0, commit: 0 });
    world.flush(log);
    const again = world.reopen();
    expect(groupOf(again, 1).lastIndex).toBe(5);
    expect(groupOf(again, 1).logBytes).toBe(log.logBytes(1));
  });

  it("doesn't relocate the rest of a busy log's oldest generation, but does once the newer entries are gone", () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 1500);
    for (const from of [1501, 4501]) {
      log.append(1, makeEntries(from, from + 2999));
      world.flush(log);
    }
    const truncate = (group: number, index: number): void => {
      log.saveCheckpoint(group, checkpoint(index));
      log.truncatePrefix(group, index, 1);
      world.flush(log);
      world.drain();
    };
    const [oldest] = generationsOf(world);
    truncate(1, 1490);
    truncate(2, 1490);
    expect(generationsOf(world)).toContain(oldest);
    expect(world.counter('log_relocated_bytes_total')).toBe(0);
    truncate(1, 7500);
    world.drain();
    expect(generationsOf(world)).not.toContain(oldest);
    expect(world.counter('log_relocated_bytes_total')).toBeGreaterThan(0);
  });

  it('hides a truncated prefix at once, and deletes a generation once nothing in it is needed', () => {
    const world = new StorageWorld();
    // Each batch is larger than a segment, and fills a generation.
    const log = makeNode(world, 1, 3000);
    log.append(1, makeEntries(3001, 6000));
    world.flush(log);
    const [, second] = generationsOf(world);
    log.saveCheckpoint(1, checkpoint(3500));
    log.truncatePrefix(1, 3500, 1);
    expect(world.outcome((done) => log.fetch(1, 3500, 3502, 100, done)).value).toBeNull();
    world.flush(log);
    world.drain();
    expect(generationsOf(world)).toEqual([second]);
    const again = world.reopen();
    expect(groupOf(again, 1)).toMatchObject({ truncatedIndex: 3500, lastIndex: 6000, suspect: null });
    expect(fetchAll(world, again, 1, 3501, 6001).map(textOf)).toEqual(makeEntries(3501, 6000).map(textOf));
  });

  it('a snapshot far ahead of the log can be appended to', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 3);
    const index = 2 ** 40;
    log.installSnapshot(
      1,
      { index, term: 7, configuration: CONFIGURATION },
      { ...checkpoint(index), term: 7 },
    );
    log.saveHardState(1, { term: 7, vote: 0, commit: index });
    world.flush(log);
    log.append(1, [makeEntry(index + 1, 7)]);
    world.flush(log);
    expect(groupOf(world.reopen(), 1)).toMatchObject({
      truncatedIndex: index,
      truncatedTerm: 7,
      lastIndex: index + 1,
      suspect: null,
    });
  });

  it('E110 a snapshot that replaces a suffix leaves no dead entry, at whatever point the node crashes', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const world = new StorageWorld(seed);
      const log = makeNode(world, 1, 400);
      const snapshot = { index: 200, term: 1, configuration: CONFIGURATION };
      log.installSnapshot(1, snapshot, checkpoint(200));
      log.saveHardState(1, { term: 1, vote: 0, commit: 200 });
      log.flush(() => undefined);
      world.loop.runUntil(world.loop.now() + seed * 0.05);
      const again = world.reopen();
      const found = groupOf(again, 1);
      expect(found.suspect).toBeNull();
      if (found.truncatedIndex === 0) {
        expect(found.lastIndex).toBe(400);
        continue;
      }
      expect(found).toMatchObject({ truncatedIndex: 200, lastIndex: 200, checkpoints: [checkpoint(200)] });
      again.append(1, makeEntries(201, 203, 2));
      again.saveHardState(1, { term: 2, vote: 0, commit: 200 });
      world.flush(again);
      expect(groupOf(world.reopen(), 1).lastIndex).toBe(203);
    }
  });

  it('a second write never overtakes the first: flush asserts that none is in flight', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    log.append(1, [makeEntry(2)]);
    log.flush(() => undefined);
    log.append(1, [makeEntry(3)]);
    expect(log.writing).toBe(true);
    expect(() => log.flush(() => undefined)).toThrow(/in flight/);
    world.settle();
    expect(log.writing).toBe(false);
    expect(log.dirty).toBe(true);
    world.flush(log);
    expect(groupOf(world.reopen(), 1).lastIndex).toBe(3);
  });

  it('collects the next batch while one is written, and counts both', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    const family = (name: string) =>
      world.metrics.list().find((row) => row.name === name)?.cells[0]?.cell as Histogram;
    const before = family('log_batch_entries').count;
    log.append(1, makeEntries(2, 4));
    log.flush(() => undefined);
    log.append(1, makeEntries(5, 6));
    world.settle();
    world.flush(log);
    expect(family('log_batch_entries').count - before).toBe(2);
    expect(family('log_batch_entries').sum).toBe(1 + 3 + 2);
    expect(family('log_fsync_seconds').count).toBe(family('log_batch_bytes').count);
    expect(groupOf(world.reopen(), 1).lastIndex).toBe(6);
  });

  it('fetches in pages, at least one entry each', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 5);
    const page = world.wait<Entry[] | null>((done) => log.fetch(1, 2, 6, 1, done));
    expect(page?.map((entry) => entry.index)).toEqual([2]);
  });

  describe('a log with one entry per drain', () => {
    function makeTrickle(): { world: StorageWorld; log: LogStore } {
      const world = new StorageWorld();
      const log = makeNode(world, 1, 1);
      world.drain();
      for (const entry of makeEntries(2, 20)) {
        log.append(1, [entry]);
        world.flush(log);
        world.drain();
      }
      return { world, log };
    }

    it.each([
      ['the limit on runs', 21, 1e6, 17],
      ['the end of the range', 6, 1e6, 5],
      ['the byte limit', 21, 1, 2],
    ])('is fetched in pages that end at %s', (_limit, hi, bytesMax, last) => {
      const { world, log } = makeTrickle();
      const page = world.wait<Entry[] | null>((done) => log.fetch(1, 2, hi, bytesMax, done));
      expect(page?.map(textOf)).toEqual(makeEntries(2, last).map(textOf));
    });

    it('R9 is fetched up to a corrupt entry, which the next fetch reports', () => {
      const { world, log } = makeTrickle();
      let packs = 0;
      world.disk.flipStoredValue(generationsOf(world)[0] as string, () => ++packs === 5);
      const page = world.wait<Entry[] | null>((done) => log.fetch(1, 2, 21, 1e6, done));
      expect(page?.map((entry) => entry.index)).toEqual([2, 3, 4]);
      expect(world.outcome((done) => log.fetch(1, 5, 21, 1e6, done)).error?.code).toBe('CORRUPT_ENTRY');
      expect(world.counter('log_corrupt_records_total')).toBe(1);
    });
  });

  it('returns null if the entries were truncated while they were being read', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 5);
    log.saveCheckpoint(1, checkpoint(4));
    const { value } = world.outcome<Entry[] | null>((done) => {
      log.fetch(1, 2, 6, 100, done);
      log.truncatePrefix(1, 3, 1);
    });
    expect(value).toBeNull();
  });

  it('asserts that callers follow its contract', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 5);
    expect(() => log.append(1, [makeEntry(7)])).toThrow(/append at 7/);
    expect(() => log.append(9, [makeEntry(1)])).toThrow(/no log/);
    expect(() => log.append(1, [makeEntry(6, 2), makeEntry(7, 1)])).toThrow(/7\/1/);
    expect(() => log.truncatePrefix(1, 3, 1)).toThrow(/not covered by a checkpoint/);
    expect(() => log.createGroup(1, 11, CONFIGURATION)).toThrow(/cannot replace/);
  });

  it('keeps two checkpoints, and forgets one that is dropped', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 9);
    for (const index of [2, 4, 6]) {
      log.saveCheckpoint(1, checkpoint(index));
      world.flush(log);
    }
    const again = world.reopen();
    expect(groupOf(again, 1).checkpoints).toEqual([checkpoint(6), checkpoint(4)]);
    again.dropCheckpoint(1, '6-1.ckpt');
    world.flush(again);
    const third = world.reopen();
    expect(groupOf(third, 1).checkpoints).toEqual([checkpoint(4)]);
    third.saveCheckpoint(1, checkpoint(8));
    world.flush(third);
    expect(groupOf(world.reopen(), 1).checkpoints).toEqual([checkpoint(8), checkpoint(4)]);
  });

  it('an error is final: every later flush fails, nothing is retried', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    world.disk.failNext('store', 'EIO');
    log.append(1, [makeEntry(2)]);
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('EIO');
    const writes = world.disk.storeWrites;
    log.append(1, [makeEntry(3)]);
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('EIO');
    expect(world.disk.storeWrites).toBe(writes);
  });

  it.each(['file', 'sync'] as const)('if the %s of the watermark fails, the next flush fails', (target) => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    world.settle();
    world.disk.failNext(target, 'EIO');
    log.append(1, [makeEntry(2)]);
    world.flush(log);
    for (const endMs = world.loop.now() + WATERMARK_SYNC_MS; world.loop.step(endMs);) {
      /* the write of the watermark, and its fsync some time later */
    }
    log.append(1, [makeEntry(3)]);
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('EIO');
  });

  it('a rejected flush counts as a write in flight until its callback has run', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    world.disk.failNext('store', 'EIO');
    log.append(1, [makeEntry(2)]);
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('EIO');
    log.append(1, [makeEntry(3)]);
    let told = false;
    log.flush(() => (told = true));
    expect([log.writing, told]).toEqual([true, false]);
    expect(() => log.flush(() => undefined)).toThrow(/in flight/);
    world.do((done) => log.close(done));
    expect([log.writing, told]).toEqual([false, true]);
  });

  it('a slow fsync delays nothing but the flush', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    world.disk.slowFactor = 20_000;
    log.append(1, [makeEntry(2)]);
    let flushed = false;
    log.flush(() => (flushed = true));
    let ticks = 0;
    const tick = (): void => {
      ticks++;
      world.timers.after(50, tick);
    };
    tick();
    world.loop.runUntil(world.loop.now() + 1_000);
    expect(flushed).toBe(false);
    expect(ticks).toBeGreaterThan(19);
    log.append(1, [makeEntry(3)]); // collected for the next batch
    world.loop.runUntil(world.loop.now() + 25_000);
    expect(flushed).toBe(true);
  });

  it('a full disk is named in the error, nothing is acknowledged, and a restart recovers', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 3);
    world.disk.failNext('store', 'ENOSPC');
    log.append(1, makeEntries(4, 6));
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('ENOSPC');
    const again = world.reopen('kill');
    expect(groupOf(again, 1).suspect).toBeNull();
    expect(groupOf(again, 1).lastIndex).toBeGreaterThanOrEqual(3);
    again.append(1, makeEntries(groupOf(again, 1).lastIndex + 1, 7));
    world.flush(again);
    expect(groupOf(world.reopen(), 1).lastIndex).toBe(7);
  });

  it('a new replica replaces the old one, of which nothing is left', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 2, 300);
    log.saveCheckpoint(1, checkpoint(250));
    log.truncatePrefix(1, 250, 1);
    world.flush(log);
    log.createGroup(1, 99, { ...CONFIGURATION, learners: [99] });
    world.flush(log);
    world.drain();
    expect(kindsOf(world, 1)).not.toContain(RecordKind.run);
    log.append(1, makeEntries(1, 2, 5));
    log.saveHardState(1, { term: 5, vote: 0, commit: 0 });
    world.flush(log);
    const found = groupOf(world.reopen(), 1);
    expect(found).toMatchObject({
      replica: 99,
      truncatedIndex: 0,
      lastIndex: 2,
      suspect: null,
      checkpoints: [],
    });
  });

  it('closes after the write in flight and leaves an exact watermark', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 1);
    log.append(1, [makeEntry(2)]);
    let flushed = false;
    log.flush((error) => (flushed = error === null));
    world.do((done) => log.close(done));
    expect(flushed).toBe(true);
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('CLOSED');
    expect(groupOf(world.open(), 1).lastIndex).toBe(2); // the lock is free, so no new process is needed
  });

  it.each([true, false])('closes after a write that a flush callback began (log.sync %s)', (sync) => {
    const world = new StorageWorld();
    world.sync = sync;
    const log = makeNode(world, 1, 1);
    const events: string[] = [];
    log.append(1, [makeEntry(2)]);
    log.flush(() => {
      world.disk.slowFactor = 1_000;
      log.append(1, [makeEntry(3)]);
      log.flush((error) => events.push(`flushed ${String(error)}`));
      world.disk.slowFactor = 1;
      log.close((error) => events.push(`closed ${String(error)}`));
    });
    world.settle(2_000);
    expect(events).toEqual(['flushed null', 'closed null']);
    expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 3, suspect: null });
  });

  it('closes at any event of a drain and a relocation, and leaves nothing open or scheduled', () => {
    for (let events = 0; events < 30; events++) {
      const world = new StorageWorld(events);
      makeNode(world, 2, 5);
      world.drain();
      // The first start's generation is nearly empty, so the second start relocates it immediately.
      const log = world.reopen();
      for (let i = 0; i < events; i++) world.loop.step();
      world.do((done) => log.close(done));
      expect(world.outcome((done) => log.fetch(1, 1, 2, 100, done)).error?.message).toBe('the log is closed');
      expect(world.loop.step(Infinity)).toBe(false);
      expect(fetchAll(world, world.open(), 1, 1, 6)).toHaveLength(5);
    }
  });

  it('a failed drain fails the next flush, and loses nothing', () => {
    const world = new StorageWorld();
    const log = makeNode(world, 1, 5);
    world.disk.failNext('store', 'EIO');
    world.drain();
    log.append(1, [makeEntry(6)]);
    expect(world.outcome<void>((done) => log.flush((e) => done(e))).error?.code).toBe('EIO');
    expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 5, suspect: null });
  });

  it('reports in its metrics that fsync is off, and never claims durability', () => {
    const world = new StorageWorld();
    world.sync = false;
    const log = makeNode(world, 1, 50);
    const gauge = world.metrics.list().find((row) => row.name === 'log_sync_disabled');
    expect(gauge?.read?.()[0]?.value).toBe(1);
    world.settle(1_000);
    const syncs = world.disk.syncs;
    log.append(1, [makeEntry(51)]);
    world.flush(log);
    world.settle(1_000);
    expect(world.disk.syncs).toBe(syncs);
    // A killed process loses nothing, but a power loss may lose data.
    for (const group of world.reopen('kill').recovered.groups) expect(group.suspect).toBeNull();
    const again = world.reopen('power');
    for (const group of again.recovered.groups) expect(powerLossOf(group.suspect)).not.toBeNull();
    expect(again.diskFailures.recent(Infinity)).toEqual([]);
  });
});
