/** A shard's databases share only its log, memory and versions. */
import { describe, expect, test } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { encodeEvict } from '../../../../../src/shard/kv/index.js';
import { chunksOf, cmd, KvDriver, loadedFrom, dueForReap, type Shown } from '../kv-driver.js';

/** Runs the command in database `n`. */
function runIn(d: KvDriver, n: number, command: Uint8Array): Shown {
  return d.run(cmd.inDatabase(n, command));
}

function filled(): KvDriver {
  const d = new KvDriver();
  for (const database of [0, 1, 15]) {
    for (let i = 0; i < 100 + database; i++)
      runIn(d, database, cmd.set(`key-${i}`, `value-${database}`, i % 4 ? {} : { px: 100 }));
  }
  return d;
}

describe('the same key in several databases', () => {
  test('has its own value, expiry and version in each', () => {
    const d = new KvDriver();
    runIn(d, 0, cmd.set('k', 'zero'));
    runIn(d, 3, cmd.set('k', 'three', { px: 50 }));
    expect([0, 3, 4].map((n) => runIn(d, n, cmd.getMeta('k')))).toEqual([
      ['$zero', 1n, -1n],
      ['$three', 2n, 50n],
      null,
    ]);
    expect(runIn(d, 3, cmd.many('del', ['k']))).toBe(1n);
    expect([0, 3].map((n) => runIn(d, n, cmd.get('k')))).toEqual(['$zero', null]);
  });

  test('is read outside the log, too', () => {
    const d = new KvDriver();
    runIn(d, 3, cmd.set('k', 'three'));
    expect([0, 3].map((n) => d.read(cmd.inDatabase(n, cmd.get('k'))))).toEqual([null, '$three']);
  });
});

test('DBSIZE, SCAN and RANDOMKEY see one database', () => {
  const d = filled();
  expect([0, 1, 2, 15].map((n) => runIn(d, n, cmd.dbsize()))).toEqual([100n, 101n, 0n, 115n]);
  const [, keys] = runIn(d, 1, cmd.scan(0, 1000)) as [bigint, Shown[]];
  expect(keys).toHaveLength(101);
  expect(runIn(d, 2, cmd.randomKey(0))).toBe(null);
  expect(runIn(d, 2, cmd.scan(0, 1000))).toEqual([2n ** 32n, []]);
  expect([d.kv.itemCount, d.kv.charge > d.kv.bytes]).toEqual([316, true]);
});

test("each database's statistics reflect its own items", () => {
  const d = filled();
  runIn(d, 2, cmd.set('passing', 'x', { px: 5 }));
  runIn(d, 2, cmd.many('del', ['passing']));
  runIn(d, 15, cmd.set('key-0', 'now for ever'));
  runIn(d, 15, cmd.expire('key-1', { px: 1_000_000 }));
  expect(d.kv.databaseStats()).toEqual([
    { database: 0, items: 100, expiringItems: 25, averageExpiryMs: d.nowMs },
    { database: 1, items: 101, expiringItems: 26, averageExpiryMs: d.nowMs },
    { database: 15, items: 115, expiringItems: 29, averageExpiryMs: d.nowMs + Math.round(1_000_000 / 29) },
  ]);
});

test('FLUSHDB empties one database, and FLUSHALL all of them', () => {
  const d = filled();
  runIn(d, 1, cmd.flush());
  expect([0, 1, 15].map((n) => runIn(d, n, cmd.dbsize()))).toEqual([100n, 0n, 115n]);
  runIn(d, 1, cmd.flushAll());
  expect(d.kv.itemCount).toBe(0);
});

test('a database can be swapped with another, with an empty one, and with itself', () => {
  const d = filled();
  const sizes = (): Shown[] => [0, 1, 2, 15].map((n) => runIn(d, n, cmd.dbsize()));
  expect(d.run(cmd.swapDatabases(0, 15))).toBe('OK');
  expect(sizes()).toEqual([115n, 101n, 0n, 100n]);
  d.run(cmd.swapDatabases(1, 2));
  d.run(cmd.swapDatabases(2, 2));
  expect(sizes()).toEqual([115n, 0n, 101n, 100n]);
  d.run(cmd.swapDatabases(0, 7));
  expect(sizes()).toEqual([0n, 0n, 101n, 100n]);
  expect(runIn(d, 7, cmd.get('key-1'))).toBe('$value-15');
  expect(d.run(cmd.swapDatabases(0, 16))).toBe('-ERR DB index is out of range');
});

test('items of all databases expire, and can be evicted', () => {
  const d = filled();
  d.nowMs += 100;
  expect(d.reap()).toBe(25n + 26n + 29n);
  const w = new ByteWriter();
  const [item] = dueForReap(filled().kv, Infinity, 1000).slice(-1);
  encodeEvict(w, [item as { hash: number; version: number }]);
  const other = filled();
  expect(other.run(w.take())).toBe(1n);
  expect(runIn(other, 15, cmd.dbsize())).toBe(114n);
});

test('the evictor chooses items of every database', () => {
  const d = filled();
  d.kv.setEviction('lru', 1);
  const w = new ByteWriter();
  w.u8(195);
  w.bytes(new Uint8Array(3), 0, 3);
  for (const value of [1, 1000, 0]) w.u64(value);
  d.run(w.take());
  const chosen: { hash: number; version: number }[] = [];
  while ((d.kv.evictor?.choose(1000, 1000, chosen) ?? 0) > 0 && chosen.length < 5000);
  const versions = new Set(chosen.map((item) => item.version));
  expect([50, 150, 300].every((version) => [...versions].some((each) => Math.abs(each - version) < 50))).toBe(
    true,
  );
});

describe('the state hash', () => {
  test('differs for the same item in another database', () => {
    const hashes = [0, 1, 2].map((n) => {
      const d = new KvDriver();
      runIn(d, n, cmd.set('k', 'v'));
      return d.kv.stateHash();
    });
    expect(new Set(hashes).size).toBe(3);
  });

  test("doesn't depend on whether an empty database was ever used", () => {
    const [used, fresh] = [new KvDriver(), new KvDriver()];
    runIn(used, 1, cmd.get('k'));
    fresh.run(cmd.get('k'));
    expect(used.kv.stateHash()).toBe(fresh.kv.stateHash());
  });
});

describe('a snapshot', () => {
  test('has all databases, whatever happens while it is read', () => {
    const d = filled();
    const hash = d.kv.stateHash();
    const source = d.kv.snapshot();
    const chunks: Uint8Array[] = [];
    const steps = [
      cmd.flushAll(),
      cmd.inDatabase(1, cmd.set('new', 'x')),
      cmd.swapDatabases(0, 1),
      cmd.inDatabase(15, cmd.set('new', 'x')),
      cmd.flushAll(),
    ];
    for (let chunk = source.next(500); chunk !== null; chunk = source.next(500)) {
      chunks.push(chunk.slice());
      const step = steps.shift();
      if (step !== undefined) d.run(step);
    }
    source.release();
    const kv = loadedFrom(chunks);
    expect([kv.stateHash(), kv.itemCount]).toEqual([hash, 316]);
  });

  test('that lacks a chunk, or has one in another database, is rejected', () => {
    const chunks = chunksOf(filled().kv, 500);
    expect(() => loadedFrom(chunks)).not.toThrow();
    for (let i = 1; i < chunks.length; i++) {
      expect(() => loadedFrom(chunks.filter((_, at) => at !== i))).toThrow('snapshot: ');
      const moved = (chunks[i] as Uint8Array).slice();
      if (moved[0] !== 4) continue;
      moved[1] = 5;
      expect(() => loadedFrom(chunks.with(i, moved))).toThrow('snapshot: its items are not those');
    }
  });

  test('gives no more memory to tables than the original has', () => {
    const d = new KvDriver();
    for (let i = 0; i < 20_000; i++) runIn(d, i % 2, cmd.set(`key-${i}`, 'value'));
    const kv = loadedFrom(chunksOf(d.kv));
    expect(kv.memoryBytes).toBeLessThan(d.kv.memoryBytes * 1.1);
  });
});

test('the items of all databases are hashed again, to find bit rot', () => {
  const d = filled();
  const rehash = d.kv.rehash();
  while (rehash.step());
  expect([rehash.isCorrupt, rehash.items]).toEqual([false, 316]);
});

test('reading an empty database takes no memory', () => {
  const d = new KvDriver();
  d.run(cmd.set('k', 'v'));
  const before = d.kv.memoryBytes;
  for (let n = 1; n < 16; n++) runIn(d, n, cmd.get('k'));
  d.run(cmd.get('k'));
  expect(d.kv.memoryBytes).toBe(before);
});

test('an emptied database frees its memory while the shard is idle, and can be used again', () => {
  const d = new KvDriver();
  while (d.kv.maintain(100));
  const before = d.kv.memoryBytes;
  for (let i = 0; i < 3; i++) {
    runIn(d, 1, cmd.set('k', 'v'));
    expect(d.kv.memoryBytes).toBeGreaterThan(before);
    runIn(d, 1, cmd.getDel('k'));
    while (d.kv.maintain(100));
    expect(d.kv.memoryBytes).toBe(before);
    expect(runIn(d, 1, cmd.get('k'))).toBe(null);
  }
});

test("work on idle databases finishes, however much memory the node's tables share", () => {
  const others = new KvDriver({ valueBytesMax: 64 * 1024 });
  const value = 'v'.repeat(7000);
  for (let i = 0; i < 15_000; i += 100)
    others.apply(...Array.from({ length: 100 }, (_, j) => cmd.set(`key-${i + j}`, value)));
  const d = filled();
  let steps = 0;
  while (d.kv.maintain(100)) expect(++steps).toBeLessThan(10_000);
  others.kv.close();
});
