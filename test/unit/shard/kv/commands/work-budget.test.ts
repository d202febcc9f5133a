/**
 * One budget covers a request and all the commands that it runs. Work debt limits the combined work of several
 * requests.
 */
import { describe, expect, test } from 'vitest';
import { ByteWriter, withWallOffset, NO_WALL_OFFSET } from '../../../../../src/foundation/base/index.js';
import { createKv } from '../../../../../src/shard/kv/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { applyTo, call, chunksOf, cmd, DEFAULTS, encodeEntry, KvDriver, loadedFrom } from '../kv-driver.js';

const MIB = 1024 * 1024;
/** These tests are about the steps that a request starts with. See earned-steps.test.ts for those that it earns. */
const OPTIONS = { valueBytesMax: 64 * MIB, scripts: scriptRunner, limits: { stepsPerElement: 0 } };
/** Uses a whole budget instantly: BITPOS is charged for the entire range but stops at the first bit. */
const SEARCH = call('bitpos', 'long', 0);
const times = (count: number, ...commands: Uint8Array[]): Uint8Array[] =>
  Array.from({ length: count }, () => commands).flat();

function withValues(): KvDriver {
  const d = new KvDriver(OPTIONS);
  d.apply(cmd.set('long', new Uint8Array(8 * MIB)), cmd.set('a', 'x'.repeat(8000)));
  return d;
}

describe('a request that exceeds its budget is rolled back', () => {
  test.each([
    ['BITCOUNT', [call('bitcount', 'long')]],
    ['BITOP', [call('bitop', 'or', 'x', 'long', 'long')]],
    ['COPY', [call('copy', 'long', 'x', 'replace')]],
    ['DIGEST', [call('digest', 'long')]],
    ['LCS', [call('lcs', 'a', 'a', 'len')]],
    ['EXPIRE and APPEND', [cmd.expire('long', { px: 9999 }), cmd.append('long', 'x')]],
    ['SETRANGE and DEL', [cmd.setRange('x', 8 * MIB, 'x'), cmd.many('del', ['x'])]],
    ['GET', [evalCommand("redis.call('GET', 'long')")]],
    ['KEYS', [evalCommand("while true do redis.call('KEYS', 'nothing*') end")]],
    ['endless scripts', [evalCommand('while true do end')]],
  ])('%s', (_name, commands) => {
    const d = withValues();
    // The searches leave a tenth of the budget, which keeps the test short.
    const transaction = cmd.transaction([
      cmd.set('new', '1'),
      ...times(85, SEARCH),
      ...times(20, ...commands),
    ]);
    expect(d.run(transaction)).toBe('-tooMuchWork');
    expect(d.apply(cmd.strlen('a'), cmd.strlen('long'), cmd.dbsize())).toEqual([8000n, BigInt(8 * MIB), 2n]);
  });

  test('its session keeps the error, so a retry is not run again', () => {
    const d = withValues();
    const request = cmd.inSession(cmd.transaction([cmd.incrby('n', 1n), ...times(100, SEARCH)]), {
      sequence: 1,
    });
    expect(d.run(request)).toBe('-tooMuchWork');
    d.run(cmd.many('del', ['long']));
    expect(d.apply(request, cmd.get('n'))).toEqual(['-tooMuchWork', null]);
  });
});

describe('real programs fit into the budget', () => {
  test('a script with 60,000 calls', () => {
    const script =
      "for i = 1, 30000 do redis.call('SET', 'job:' .. i, i) redis.call('DEL', 'job:' .. i) end return 1";
    expect(new KvDriver(OPTIONS).run(evalCommand(script))).toBe('=:1\r\n');
  });

  test('cjson on 6 MB', () => {
    const jobs = Array.from({ length: 70_000 }, (_, id) => ({
      id,
      name: `job number ${id}`,
      tags: ['mail', 'retry'],
      delay: 1.5,
      done: false,
    }));
    const json = JSON.stringify(jobs);
    expect(json.length).toBeGreaterThan(5_900_000);
    const script =
      "redis.call('SET', KEYS[1], cjson.encode(cjson.decode(ARGV[1]))) return redis.call('GET', KEYS[1]) == ARGV[1]";
    expect(new KvDriver(OPTIONS).run(evalCommand(script, ['jobs'], [json]))).toBe('=:1\r\n');
  });

  test('a transaction of 100,000 writes', () => {
    const d = new KvDriver(OPTIONS);
    d.run(cmd.transaction(Array.from({ length: 100_000 }, (_, i) => cmd.set(`job:${i}`, 'waiting'))));
    expect(d.run(cmd.dbsize())).toBe(100_000n);
  });

  test('a transaction that sets 20,000 bits in two large bitmaps', () => {
    const d = new KvDriver(OPTIONS);
    d.apply(cmd.set('a', new Uint8Array(4 * MIB)), cmd.set('b', new Uint8Array(4 * MIB)));
    const bits = Array.from({ length: 20_000 }, (_, i) =>
      call('setbit', i % 2 === 0 ? 'a' : 'b', i * 1000, 1),
    );
    expect(d.run(cmd.transaction(bits))).toHaveLength(20_000);
  });
});

describe('requests together', () => {
  const HEAVY = cmd.transaction([cmd.incrby('n', 1n), ...times(100, SEARCH)]);

  test('an entry gets three budgets; after them only small requests run, until time has passed', () => {
    const d = withValues();
    const small = evalCommand("return redis.call('INCR', 'small')");
    const results = d.apply(...times(6, HEAVY), small, cmd.incrby('small', 1n));
    expect(results.slice(0, 2)).toEqual(['-tooMuchWork', '-tooMuchWork']);
    expect(results.slice(3)).toEqual(['-shardBusy', '-shardBusy', '-shardBusy', '=:1\r\n', 2n]);
    expect(d.run(cmd.transaction([cmd.incrby('n', 1n), SEARCH]))).toBe('-shardBusy');
    d.nowMs += 1000;
    expect(d.run(cmd.transaction([cmd.incrby('n', 1n), SEARCH]))).toEqual([1n, 0n]);
  });

  test('the debt is part of the state and of its snapshots', () => {
    const d = withValues();
    d.apply(...times(4, HEAVY));
    const copy = loadedFrom(chunksOf(d.kv), OPTIONS);
    expect(copy.stateHash()).toBe(d.kv.stateHash());
    expect(applyTo(copy, encodeEntry(d.nowMs, [HEAVY]), 9)).toEqual(['-shardBusy']);
  });

  test('reads in the log run on one replica only, and so leave no debt', () => {
    const d = withValues();
    const follower = createKv({ ...DEFAULTS, ...OPTIONS });
    expect(d.apply(...times(5, cmd.transaction(times(100, SEARCH), [], true))).at(-1)).toBe('-shardBusy');
    d.log.forEach((entry, i) => follower.apply(i + 1, 1, entry, null));
    expect(follower.stateHash()).toBe(d.kv.stateHash());
  });
});

describe('a paused request', () => {
  const LOOP = "for i = 1, 50 do redis.call('INCR', 'n') end";

  test('hides the state until its entry is finished', () => {
    const kv = createKv({ ...DEFAULTS, ...OPTIONS, sliceSteps: 500 });
    kv.apply(1, 1, encodeEntry(1, [evalCommand(LOOP)]), null);
    const get = cmd.get('n');
    const read = (): unknown => kv.read(get, 0, get.length, 1, new ByteWriter());
    for (const look of [read, () => kv.stateHash(), () => kv.snapshot(), () => kv.rehash()])
      expect(look).toThrow('partly applied');
    expect([kv.feed.version, kv.hashAt(1)]).toEqual([0, null]);
    while (kv.isPaused) kv.continueApply();
    expect([read(), kv.feed.version]).toEqual(['done', 50]);
  });

  test('a read pauses too, and an entry cancels it', () => {
    const kv = createKv({ ...DEFAULTS, ...OPTIONS, sliceSteps: 500 });
    const script = evalCommand('for i = 1, 5000 do end return 1', [], [], { isRead: true });
    const out = new ByteWriter();
    expect(kv.read(script, 0, script.length, 1, out)).toBe('paused');
    expect(applyTo(kv, encodeEntry(1, [cmd.set('a', '1')]), 1)).toEqual(['OK']);
    out.reset();
    let status = kv.read(script, 0, script.length, 1, out);
    while (status === 'paused') status = kv.continueRead();
    expect(Buffer.from(out.view()).toString()).toContain(':1\r\n');
  });
});

test('replicas with different clock offsets and statistics keep the same replies in a session', () => {
  const request = cmd.transaction([
    cmd.incrby('n', 1n),
    cmd.expireTime('k'),
    call('object|freq', 'freq', 'k'),
  ]);
  const hashes = [0, 60_000].map((aheadMs) => {
    const d = new KvDriver(OPTIONS);
    d.run(cmd.set('k', '1', { px: 3_600_000 }));
    d.kv.aheadOfWallMs = aheadMs;
    d.kv.setEviction(aheadMs === 0 ? 'lfu' : 'lru', 1);
    const entry = encodeEntry(d.nowMs, [cmd.inSession(request, { sequence: 1 })]);
    // The leader's clock is a minute behind the shard's time.
    expect(d.applyEntry(withWallOffset(entry, { ...NO_WALL_OFFSET, aheadMs: 60_000 }))).toEqual([
      [1n, BigInt(d.nowMs + 3_540_000), '-frequencyNotCounted'],
    ]);
    return d.kv.stateHash();
  });
  expect(hashes[1]).toBe(hashes[0]);
});
