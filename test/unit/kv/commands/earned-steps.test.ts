/** A request earns steps for the stored data that it works through, so that a backlog can always be cleared. */
import { describe, expect, test } from 'vitest';
import { DEFAULT_WORK_LIMITS, LOWEST_WORK_LIMITS } from '../../../../src/base/index.js';
import { createKv, encodeSetWorkLimits, type KvOptions } from '../../../../src/kv/index.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import { applyTo, chunksOf, cmd, DEFAULTS, encodeEntry, loadedFrom, type Shown } from '../kv-driver.js';
import { encoded } from '../rules/rule-driver.js';
import { command, liveBlocks, range, stateOf, TypesDriver } from '../types/types-driver.js';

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

function usedSteps({ kv }: TypesDriver): number {
  return stateOf(kv).work.usedSteps;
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
    const finish = (): number => {
      let blocksMax = 0;
      for (; d.kv.isApplying; d.kv.continueApply()) blocksMax = Math.max(blocksMax, liveBlocks());
      return blocksMax - blocksBefore;
    };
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
