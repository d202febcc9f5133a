/** The cold tier's store on a simulated disk, and the same disk operations on LevelDB. */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { crc32, createMemoryStorage, levelColdDisks, systemTimers } from '../../../../src/adapters/index.js';
import {
  decodeUtf8,
  encodeUtf8,
  MetricsRegistry,
  must,
  Prng,
} from '../../../../src/foundation/base/index.js';
import type { ColdDisk, Done } from '../../../../src/foundation/ports/index.js';
import { BufferedColdStore } from '../../../../src/replication/storage/index.js';
import { findMarkers, marker } from '../../../support/markers.js';
import { SimColdDisk } from '../../../sim/world/cold-disk.js';
import { SimLoop } from '../../../sim/world/loop.js';
import { NodeClock, NodeTimers } from '../../../sim/world/ports.js';
import { cmd } from '../../shard/kv/kv-driver.js';
import { RuleDriver } from '../../shard/kv/rules/rule-driver.js';

function simulated() {
  const loop = new SimLoop();
  const timers = new NodeTimers(loop, loop.owner(), new NodeClock(loop, 1, 0), 'cold');
  const disk = new SimColdDisk(timers, new Prng(1));
  const ends: string[] = [];
  const fatal = (reason: string, _message: string, cause?: unknown): void =>
    void ends.push(`${reason}: ${String(cause)}`);
  const store = new BufferedColdStore({ disk, crc32, timers, metrics: new MetricsRegistry(), fatal });
  return { loop, disk, store, ends, settle: () => loop.runUntil(loop.now() + 1000) };
}

describe('the store', () => {
  test('a read sees the latest write, whether or not it has reached the disk; dropped spaces leave nothing behind', () => {
    const { loop, disk, store, settle } = simulated();
    const prng = new Prng(3);
    const create = () => ({ space: store.createSpace(), model: new Map<number, string>() });
    const spaces = [create(), create()];
    for (let step = 0; step < 3000; step++) {
      const which = prng.below(spaces.length);
      const { space, model } = must(spaces[which], 'space');
      const id = prng.pick([0, 1, 2, 2 ** 32 - 1, 2 ** 32, 2 ** 53 - 1]);
      if (model.has(id)) expect(decodeUtf8(space.get(id))).toBe(model.get(id));
      if (prng.chance(0.02)) {
        space.drop();
        spaces[which] = create();
      } else if (prng.chance(0.3) && model.delete(id)) space.delete(id);
      else {
        model.set(id, String(step));
        space.put(id, encodeUtf8(String(step)));
      }
      loop.runUntil(loop.now() + prng.below(8));
    }
    settle();
    expect(disk.records.size).toBe(spaces.reduce((sum, { model }) => sum + model.size, 0));
  });

  test('writers wait while too much data is unwritten, and are called back once', () => {
    const { store, settle } = simulated();
    const space = store.createSpace();
    let calls = 0;
    const resume = (): void => void calls++;
    let megabytes = 0;
    while (!store.mustWait(resume)) space.put(megabytes++, new Uint8Array(1024 * 1024));
    expect([megabytes, store.mustWait(resume), calls]).toEqual([4, true, 0]);
    settle();
    expect([store.mustWait(resume), calls]).toEqual([false, 1]);
  });

  test('a purge waits for older point-in-time views, and needs disk space', () => {
    const { store, settle } = simulated();
    const shard = new RuleDriver({ '': { bytesMax: 1, diskBytesMax: 1000 } }, { cold: { store } });
    shard.run(cmd.set('key', 'old'));
    const older = shard.kv.snapshot();
    shard.run(cmd.set('key', 'new'));
    const outcomes: string[] = [];
    const purge = (hasRoom: boolean): void =>
      store.purge(
        () => hasRoom,
        (error) => outcomes.push(error?.message ?? 'done'),
      );
    purge(true);
    const newer = shard.kv.snapshot();
    settle();
    expect(outcomes).toEqual([]);
    older.release();
    settle();
    expect(outcomes).toEqual(['done']);
    newer.release();
    shard.run(cmd.set('key', 'last'));
    purge(false);
    settle();
    expect(outcomes).toEqual(['done', 'not enough disk space']);
  });

  test('a full disk stops the node, and no record is lost before that', () => {
    const { disk, store, ends, settle } = simulated();
    const space = store.createSpace();
    disk.failure = new Error('No space left on device');
    space.put(1, encodeUtf8('one'));
    settle();
    expect([ends, decodeUtf8(space.get(1))]).toEqual([['disk: Error: No space left on device'], 'one']);
  });

  type Damage = (records: Map<string, Uint8Array>, key: string, older: Uint8Array) => void;
  test.each<[string, Damage]>([
    ['failed its CRC check', (records, key) => void (must(records.get(key), 'record')[20]! ^= 1)],
    ['is missing', (records, key) => void records.delete(key)],
    ['is older than its last write', (records, key, older) => void records.set(key, older)],
  ])('a record that %s stops the node, and produces no reply, even in a script', (what, damage) => {
    const { disk, store, ends, settle } = simulated();
    const shard = new RuleDriver({ '': { bytesMax: 1, diskBytesMax: 1000 } }, { cold: { store } });
    shard.run(cmd.set('key', 'old'));
    settle();
    const [key, older] = must([...disk.records][0], 'record');
    shard.run(cmd.set('key', 'new'));
    settle();
    damage(disk.records, key, older);
    expect(() => shard.read(cmd.get('key'))).toThrow(what);
    expect(() => shard.script("return redis.pcall('GET', 'key')")).toThrow(what);
    expect(ends).toEqual([`disk: StorageError: cold tier: a record ${what}`]);
  });
});

describe('the disk', () => {
  const finished = (work: (done: Done) => void): Promise<Error | null> => new Promise(work);
  const temporaryDirectory = (): string => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-cold-'));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    return directory;
  };

  test.each<[string, () => ColdDisk]>([
    ['LevelDB', () => levelColdDisks(100)(temporaryDirectory())],
    ['the one in memory', () => createMemoryStorage().openColdDisk('')],
    ['the simulated one', () => new SimColdDisk(systemTimers, new Prng(1))],
  ])('%s writes, deletes, and clears a range', async (_name, open) => {
    const disk = open();
    const keys = [1, 2, 3, 4].map((byte) => Uint8Array.of(byte, 0));
    const writes = [...keys.map((key) => ({ key, value: key })), { key: Uint8Array.of(1, 0), value: null }];
    expect(await finished((done) => disk.write(writes, done))).toBe(null);
    expect(await finished((done) => disk.clear(Uint8Array.of(3, 0), Uint8Array.of(4, 0), done))).toBe(null);
    expect(keys.map((key) => disk.get(key)?.[0] ?? null)).toEqual([null, 2, null, 4]);
    expect(await finished((done) => disk.close(done))).toBe(null);
  });

  test('LevelDB rewrites its files without deleted records, and keeps the writes made in the meantime', async () => {
    const directory = temporaryDirectory();
    const disk = levelColdDisks(100)(directory);
    const expected = new Map<number, string | null>();
    const keyOf = (id: number): Uint8Array => Uint8Array.of(id >> 8, id);
    const write = async (ids: number[], text: string | null): Promise<void> => {
      for (const id of ids) expected.set(id, text);
      const writes = ids.map((id) => ({ key: keyOf(id), value: text === null ? null : Buffer.from(text) }));
      expect(await finished((done) => disk.write(writes, done))).toBe(null);
    };
    await write([...Array(3000).keys()], 'first');
    await write([7], marker('dead', 'cold'));
    await write([7], null);
    expect(findMarkers([directory], 'dead')).toHaveLength(1);
    const outcomes: (Error | null)[] = [];
    disk.rewrite((error) => outcomes.push(error));
    for (let round = 0; outcomes.length === 0; round++) {
      const ids = [0, 600, 1200, 1800, 2400, 3000].map((id) => id + round);
      await write(ids, round % 2 === 0 ? null : `round ${round}`);
    }
    expect([outcomes, findMarkers([directory], 'dead')]).toEqual([[null], []]);
    const found = [...expected.keys()].map((id) => disk.get(keyOf(id)));
    expect(found.map((bytes) => bytes && Buffer.from(bytes).toString())).toEqual([...expected.values()]);
    disk.rewrite(() => undefined);
    expect(await finished((done) => disk.close(done))).toBe(null);
  });

  test('LevelDB deletes what an earlier process left, and creates nothing without a write', async () => {
    const directory = temporaryDirectory();
    writeFileSync(join(directory, 'CURRENT'), 'torn');
    expect(await finished((done) => levelColdDisks(100)(directory).close(done))).toBe(null);
    expect(existsSync(directory)).toBe(false);
  });
});
