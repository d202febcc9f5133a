/** A request earns steps for the stored data that it works through, so that a backlog can always be cleared. */
import { describe, expect, test } from 'vitest';
import { DEFAULT_WORK_LIMITS, LOWEST_WORK_LIMITS } from '../../../../../src/foundation/base/index.js';
import { createKv, encodeSetWorkLimits, type KvOptions } from '../../../../../src/shard/kv/index.js';
import { HashSet } from '../../../../../src/shard/compute/hash-set.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { applyTo, chunksOf, cmd, DEFAULTS, encodeEntry, loadedFrom, type Shown } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';
import { step } from '../transactions/part-requests.js';
import { command, isCorrupt, liveBlocks, range, stateOf, TypesDriver } from '../types/types-driver.js';

const COUNT = 3000;
/** None of the requests below fits into the steps that it starts with. */
const LIMITS = { requestStepsMax: 60_000, freeSteps: 1000, paidStepsPerMs: 1e9 };

function shard(limits: KvOptions['limits'] = {}): TypesDriver {
  const d = new TypesDriver({}, { limits: { ...LIMITS, ...limits } });
  for (const type of ['list', 'hash', 'set', 'zset'] as const) d.fill(type, type, COUNT);
  d.apply(...range(COUNT, (i) => command(`xadd stream ${i + 1} f v`)), command('xgroup create stream g 0'));
  d.apply(...range(COUNT, (i) => command(`hset job:m${i} name mail`)));
  return d;
}

/** A shard that allows a request little memory. */
function withStream(count: number): TypesDriver {
  const d = new TypesDriver({}, { limits: { requestMemoryBytesMax: 500_000 } });
  d.apply(...range(count, (i) => command(`xadd stream ${i + 1} f v`)), command('xgroup create stream g 0'));
  return d;
}

function usedSteps({ kv }: TypesDriver): number {
  return stateOf(kv).work.usedSteps;
}

/** Finishes the paused entry, and returns the highest value that `measure` had at a pause. */
function peakOf({ kv }: TypesDriver, measure: () => number): number {
  let peak = 0;
  for (; kv.isApplying; kv.continueApply()) peak = Math.max(peak, measure());
  return peak;
}

const sizeOf = (result: Shown): number => (Array.isArray(result) ? result.length : Number(result));

describe('K9 work that is linear in the stored data finishes', () => {
  test.each([
    ['sunionstore d set set', COUNT],
    ['sinterstore d set set', COUNT],
    ['sdiff set none', COUNT],
    ['zunionstore d 2 zset set', COUNT],
    ['zinter 2 zset zset', COUNT],
    ['zrangestore d zset 0 -1', COUNT],
    ['zpopmin zset 2000', 4000],
    ['spop set 2000', 2000],
    ['xreadgroup group g c streams stream >', 2],
  ])('%s', (text, size) => {
    const d = shard();
    expect(sizeOf((d.run(cmd.transaction([command(text)])) as Shown[])[0] as Shown)).toBe(size);
    expect(usedSteps(d)).toBeGreaterThan(LIMITS.requestStepsMax);
  });

  test.each([
    ['reads them at once', "for _, id in ipairs(redis.call('ZRANGE', 'zset', 0, -1)) do clean(id) end"],
    ['pops them', "for id in function() return redis.call('LPOP', 'list') or nil end do clean(id) end"],
    [
      'changes the key first',
      "redis.call('SADD', 'set', 1) for _, id in ipairs(redis.call('SMEMBERS', 'set')) do clean(id) end",
    ],
    ['scans the keys', "for _, key in ipairs(redis.call('KEYS', 'job:*')) do clean(key:sub(5)) end"],
  ])('a script that cleans up after each element, and %s', (_name, loop) => {
    // A scan checks its budget only every 200,000 steps.
    const d = shard({ requestStepsMax: 300_000 });
    const clean = `local function clean(id)
      for _, part in ipairs({':lock', ':logs', ':children', ''}) do redis.call('DEL', 'job:' .. id .. part) end
    end`;
    expect(d.run(evalCommand(`${clean} ${loop} return #redis.call('KEYS', 'job:*')`))).toBe('=:0\r\n');
    expect(usedSteps(d)).toBeGreaterThan(3_000_000);
  });

  test('commands whose work is linear in their arguments', () => {
    const d = shard();
    const dump = d.do('dump zset') as string;
    expect(
      d.run(cmd.transaction([command('restore copy 0', [Buffer.from(dump.slice(1), 'latin1')])])),
    ).toEqual(['OK']);
    expect(d.run(cmd.transaction(range(COUNT, (i) => cmd.set(`new:${i}`, 'value'))))).toHaveLength(COUNT);
  });
});

describe('K9 an endless script is stopped', () => {
  test.each([
    ['does nothing', ''],
    ['only asks for the length of a backlog', "redis.call('LLEN', 'list')"],
    ['only asks for the length of a stream', "redis.call('XLEN', 'stream')"],
    ['works on its own data', "redis.call('RPUSH', 'own', 1) redis.call('LRANGE', 'own', 0, -1)"],
    ['reads one small key', "redis.call('HGETALL', 'job:m1')"],
  ])('soon, if it %s', (_name, body) => {
    const d = shard();
    expect(d.run(evalCommand(`while true do ${body} end`))).toBe('-tooMuchWork');
    expect(usedSteps(d)).toBeLessThan(2 * LIMITS.requestStepsMax);
  });

  test.each([
    ['reads it', "redis.call('LRANGE', 'list', 0, 9)"],
    ['rotates it', "redis.call('RPOPLPUSH', 'list', 'list')"],
    [
      'reads copies of it',
      "n = n + 1 redis.call('COPY', 'list', n) redis.call('LRANGE', n, 0, 9) redis.call('DEL', n)",
    ],
  ])('after it has earned for a collection once, if it %s', (_name, body) => {
    const d = shard({ stepsPerElement: 1000 });
    expect(d.run(evalCommand(`local n = 0 while true do ${body} end`))).toBe('-tooMuchWork');
    expect(usedSteps(d)).toBeGreaterThan(1000 * COUNT);
    expect(usedSteps(d)).toBeLessThan(LIMITS.requestStepsMax + 1200 * COUNT);
  });

  test('soon, if it scans keys that it has created', () => {
    const d = new TypesDriver({}, { limits: LIMITS });
    const source = "redis.call('SETRANGE', 'own', 50000, 'x') while true do redis.call('SCAN', 0) end";
    expect(d.run(evalCommand(source))).toBe('-tooMuchWork');
    expect(usedSteps(d)).toBe(LIMITS.requestStepsMax);
  });

  describe('after it has earned for a key once', () => {
    const WORTH = 100 * DEFAULT_WORK_LIMITS.stepsPerElement;
    const scans = `for i = 1, 15 do redis.call('SELECT', i) redis.call('SCAN', 0) end
      redis.call('SELECT', 0) while true do redis.call('SCAN', 0) end`;
    const swaps = range(4, (i) => [cmd.inDatabase(i, command('exists key')), cmd.swapDatabases(i, i + 1)]);

    test.each([
      ['if it scans every database', evalCommand(scans)],
      ['if SWAPDB moves the key', cmd.transaction([...swaps.flat(), evalCommand('while true do end')])],
    ])('%s', (_name, request) => {
      const d = new TypesDriver({}, { limits: LIMITS });
      d.run(cmd.set('key', 'v'.repeat(100 * 256)));
      expect(d.run(request)).toBe('-tooMuchWork');
      expect(usedSteps(d)).toBeGreaterThan(WORTH);
      expect(usedSteps(d)).toBeLessThan(2 * WORTH);
    });
  });

  test('at the same point, wherever a replica pauses', () => {
    const limits = { ...LIMITS, stepsPerElement: 100, requestMemoryBytesMax: 2 ** 20, paidStepsPerMs: 1 };
    const d = new TypesDriver({}, { limits });
    d.fill('zset', 'zset', COUNT);
    d.run(evalCommand("while true do local t = {redis.call('ZPOPMIN', 'zset'), ('x'):rep(900)} end"));
    expect(stateOf(d.kv).debt.earnedSteps).toBeGreaterThan(0);
    for (const sliceSteps of [7, 1000]) {
      const replica = createKv({
        ...DEFAULTS,
        valueBytesMax: 1 << 20,
        scripts: scriptRunner,
        limits,
        sliceSteps,
      });
      d.log.forEach((entry, i) => replica.apply(i + 1, 1, entry, null));
      while (replica.isApplying) replica.continueApply();
      expect(replica.stateHash()).toBe(d.kv.stateHash());
    }
  });
});

test('the set of found keys ignores hashes that were chosen to collide', () => {
  const set = new HashSet();
  expect(range(1000, (i) => set.add((i + 1) << 16)).filter(Boolean)).toHaveLength(257);
  expect([set.add(1 << 16), set.add(500), set.add(500)]).toEqual([false, true, false]);
});

test('K8 earned steps are a debt that stops further earning, but lowers no other budget', () => {
  const limits = { ...LIMITS, earnedDebtStepsMax: 100_000, paidStepsPerMs: 1000 };
  const d = new TypesDriver({}, { limits });
  d.fill('zset', 'zset', COUNT);
  d.nowMs += 100_000;
  const union = command('zunionstore d 1 zset');
  const loop = evalCommand('for i = 1, 40000 do end return 1');
  expect(d.apply(union, union, loop)).toEqual([BigInt(COUNT), '-shardBusy', '=:1\r\n']);
  const copy = loadedFrom(chunksOf(d.kv), { limits });
  expect(copy.stateHash()).toBe(d.kv.stateHash());
  expect(applyTo(copy, encodeEntry(d.nowMs, [union]), 9)).toEqual(['-shardBusy']);
  d.nowMs += 100_000;
  expect(d.run(union)).toBe(BigInt(COUNT));
});

describe('the undo journal', () => {
  const VALUE = 'v'.repeat(1000);

  function withValues(): TypesDriver {
    const d = new TypesDriver({}, { limits: { requestMemoryBytesMax: 500_000 } });
    d.apply(...range(1000, (i) => cmd.set(`old:${i}`, VALUE)));
    return d;
  }

  test('is not charged for items that only move there from the table', () => {
    const d = withValues();
    expect(d.run(evalCommand("for i = 0, 999 do redis.call('DEL', 'old:' .. i) end return 1"))).toBe(
      '=:1\r\n',
    );
  });

  test.each([
    ['are overwritten', "redis.call('SET', 'old:' .. i, ARGV[1])"],
    ['make room for others', "redis.call('DEL', 'old:' .. i) redis.call('SET', 'new:' .. i, ARGV[1])"],
  ])('is charged for items that %s', (_name, body) => {
    const d = withValues();
    expect(d.run(evalCommand(`for i = 0, 999 do ${body} end`, [], [VALUE]))).toBe('-tooMuchMemory');
    expect(d.apply(cmd.dbsize(), cmd.get('old:0'))).toEqual([1000n, `$${VALUE}`]);
  });

  test("keeps no intermediate version of a collection for a transaction's finished scripts", () => {
    const blocksBefore = liveBlocks();
    const d = new TypesDriver({}, { sliceSteps: 100_000 });
    const finish = (): number => peakOf(d, liveBlocks) - blocksBefore;
    d.fill('set', 'set', COUNT);
    d.do('copy set d');
    finish();
    const setBlocks = liveBlocks() - blocksBefore;
    const rebuild = evalCommand("redis.call('SUNIONSTORE', 'd', 'set') redis.call('SADD', 'd', 'more')");
    const failing = evalCommand("redis.call('DEL', 'd') error('no')");
    const results = d.apply(
      cmd.transaction([...range(12, () => rebuild), failing, evalCommand('while true do end')]),
    );
    expect(finish()).toBeLessThan(6 * setBlocks);
    expect([results, d.do('scard d'), liveBlocks() - blocksBefore]).toEqual([
      ['-tooMuchWork'],
      BigInt(COUNT),
      setBlocks,
    ]);
  });

  const REBUILD = command('sunionstore d set');
  test.each([
    ['a script that succeeds', cmd.transaction(range(8, () => [REBUILD, evalCommand('return 1')]).flat())],
    ['a script that fails', cmd.transaction(range(8, () => [REBUILD, evalCommand("error('no')")]).flat())],
    [
      'a stream delivery',
      evalCommand(`for i = 1, 8 do
        redis.call('SUNIONSTORE', 'd', 'set') redis.pcall('XCLAIM', 'none', 'g', 'c', 0, 1) end`),
    ],
    [
      'a transaction in a cross-shard part',
      step.decide(
        1,
        range(8, () => cmd.transaction([REBUILD])),
      ),
    ],
  ])('keeps no intermediate version of a collection that is rebuilt after %s', (_name, request) => {
    const blocksBefore = liveBlocks();
    const d = new TypesDriver({}, { sliceSteps: 50_000 });
    d.fill('set', 'set', 1000);
    peakOf(d, liveBlocks);
    const setBlocks = liveBlocks() - blocksBefore;
    d.run(request);
    expect(d.kv.isApplying).toBe(true);
    expect(peakOf(d, liveBlocks) - blocksBefore).toBeLessThan(4 * setBlocks);
    expect(d.do('scard d')).toBe(1000n);
  });

  test('restores the state of each enclosing savepoint after an inner one has ended', () => {
    const [d, expected] = range(2, () => withStream(300)) as [TypesDriver, TypesDriver];
    const contents = (each: TypesDriver): Shown[] => [each.do('dump set'), each.do('dump stream')];
    const deliver = "redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 1, 'STREAMS', 'stream', '>')";
    const work = `for i = 1, 3 do ${deliver} redis.call('SPOP', 'set') redis.call('XDEL', 'stream', 9 + i) end`;
    const before = [command('sadd set first'), evalCommand(deliver), command('xdel stream 5')];
    const failing = evalCommand(`${work} redis.call('DEL', 'set') error('no')`);
    const after = [command('sadd set last'), evalCommand(deliver)];
    for (const each of [d, expected]) each.fill('set', 'set', 300);
    const tooLarge = evalCommand("return ('x'):rep(2 ^ 20)");
    expect(d.run(cmd.transaction([...before, failing, evalCommand(work), ...after, tooLarge]))).toBe(
      '-tooMuchMemory',
    );
    expect(contents(d)).toEqual(contents(expected));
    d.run(cmd.transaction([...before, failing, ...after]));
    expected.apply(...before, ...after);
    expect(contents(d)).toEqual(contents(expected));
    expect(isCorrupt(d.kv)).toBe(false);
  });

  test('is not charged for a stream again with each delivery', () => {
    const source = `for i = 1, 300 do
      redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 1, 'STREAMS', 'stream', '>') end return 1`;
    expect(withStream(300).run(evalCommand(source))).toBe('=:1\r\n');
  });

  test('reuses the space of changes that were undone', () => {
    const d = new TypesDriver({}, { sliceSteps: 100_000 });
    const journal = (): { pages: unknown[] } =>
      (stateOf(d.kv) as unknown as { keptJournal: { pages: unknown[] } }).keptJournal;
    d.apply(...range(300, (i) => cmd.set(`old:${i}`, VALUE.repeat(2))));
    peakOf(d, () => 0);
    const failing = evalCommand("for i = 0, 299 do redis.call('DEL', 'old:' .. i) end error('no')");
    d.run(cmd.transaction(range(6, () => failing)));
    expect(peakOf(d, () => journal().pages.length)).toBe(2);
    expect(d.apply(cmd.dbsize(), cmd.get('old:0'))).toEqual([300n, `$${VALUE.repeat(2)}`]);
  });

  test('is charged for flushed items that make room for others', () => {
    const d = new TypesDriver({}, { limits: { requestMemoryBytesMax: 6 * 2 ** 20 } });
    const rounds = (length: number): Uint8Array =>
      cmd.transaction(
        range(4, () => [...range(3, (i) => cmd.setRange(`k${i}`, length, 'x')), cmd.flush()]).flat(),
      );
    expect(d.run(rounds(10))).toHaveLength(16);
    expect(d.run(rounds(1e6))).toBe('-tooMuchMemory');
  });
});

test('XAUTOCLAIM needs no memory for the entries that it skips', () => {
  const d = withStream(2500);
  d.do('xreadgroup group g c streams stream >');
  expect(d.do('xautoclaim stream g other 60000 0 count 250')).toEqual(['$0-0', [], []]);
});

describe('garbage collection', () => {
  test('happens at the same points in both runs of a prepared part, although their limits differ', () => {
    const d = new TypesDriver({}, { limits: { requestMemoryBytesMax: 16 * 2 ** 20 } });
    const source = `local kept = {} for i = 1, 5000 do kept[i] = i end
      for i = 1, 200 do local garbage = ('x'):rep(2e5) end return redis.call('SET', KEYS[1], 'done')`;
    expect(d.run(step.prepare(1, [evalCommand(source, ['key'])]))).toEqual(['=+OK\r\n']);
    const firstSteps = usedSteps(d);
    d.run(step.finish(1));
    expect(Math.abs(usedSteps(d) - firstSteps)).toBeLessThan(500);
    expect(d.do('get key')).toBe('$done');
  });

  test("pauses between a function's long strings", () => {
    const d = new TypesDriver({}, { limits: { requestMemoryBytesMax: 4 * 2 ** 20 }, sliceSteps: 1000 });
    const names = range(40, (i) => `v${i}`).join();
    const results = d.apply(
      evalCommand(`local function hold(s) local ${names} = ${range(40, () => 's').join()}
        return function() return ${names} end end
        local kept = hold(('x'):rep(1e5)) for i = 1, 250 do local garbage = ('y'):rep(1e4) end return 1`),
    );
    let lastSteps = 0;
    const sliceSteps = (): number => {
      const steps = usedSteps(d) - lastSteps;
      lastSteps += steps;
      return steps;
    };
    expect(peakOf(d, sliceSteps)).toBeLessThan(20_000);
    expect(results).toEqual(['=:1\r\n']);
  });
});

describe('K10 the limits', () => {
  const setLimits = (version: number, limits = LOWEST_WORK_LIMITS): Uint8Array =>
    encoded((w) => encodeSetWorkLimits(w, { version, ...limits }));
  const LOOP = evalCommand('for i = 1, 2000000 do end return 1');

  test('change at one position in the log, and an older command changes nothing', () => {
    const d = new TypesDriver();
    const results = d.apply(LOOP, setLimits(5), LOOP, setLimits(4, DEFAULT_WORK_LIMITS), LOOP);
    expect(results).toEqual(['=:1\r\n', 5n, '-tooMuchWork', 5n, '-tooMuchWork']);
    expect(d.apply(setLimits(6, DEFAULT_WORK_LIMITS), LOOP)).toEqual([6n, '=:1\r\n']);
  });

  test('are part of the state and of its snapshots', () => {
    const [d, other] = [new TypesDriver(), new TypesDriver()];
    d.run(setLimits(5));
    other.run(setLimits(5, DEFAULT_WORK_LIMITS));
    const copy = loadedFrom(chunksOf(d.kv), { scripts: scriptRunner });
    expect(copy.stateHash()).toBe(d.kv.stateHash());
    expect(copy.stateHash()).not.toBe(other.kv.stateHash());
    expect(applyTo(copy, encodeEntry(d.nowMs, [LOOP]), 9)).toEqual(['-tooMuchWork']);
  });

  test('must be in range', () => {
    expect(new TypesDriver().run(setLimits(5, { ...DEFAULT_WORK_LIMITS, requestStepsMax: 0 }))).toBe(
      '-malformed',
    );
  });
});

test('a script can publish a large message', () => {
  const d = new TypesDriver();
  const sizes: number[] = [];
  d.kv.onPublished = (_position, messages) => sizes.push(messages.length);
  expect(d.run(evalCommand("return redis.call('PUBLISH', 'done', ('x'):rep(1e7))"))).toBe('=:0\r\n');
  expect(sizes).toEqual([1e7 + 13]);
});

test("a set operation stops once its result is much larger than the shard's free memory", () => {
  const mib = 1024 * 1024;
  const d = new TypesDriver();
  const setLimits = (version: number, limits = DEFAULT_WORK_LIMITS): Shown =>
    d.run(encoded((w) => encodeSetWorkLimits(w, { version, ...limits })));
  for (let i = 0; i < 6; i++) d.do('sadd set', [String(i).padEnd(mib, 'x')]);
  d.do('zunionstore zset 1 set');
  setLimits(1, { ...DEFAULT_WORK_LIMITS, requestMemoryBytesMax: 16 * mib });
  d.setBudget(d.kv.charge);
  for (const text of ['sunion set', 'zunion 1 set', 'sunionstore set set', 'zrangestore zset zset 0 -1'])
    expect(d.do(text)).toBe('-tooMuchMemory');
  d.setBudget(d.kv.charge + 2 * mib);
  expect(d.do('sunionstore set set')).toBe(6n);
  d.setBudget(d.kv.charge);
  setLimits(2);
  expect(d.do('sunionstore set set')).toBe(6n);
});
