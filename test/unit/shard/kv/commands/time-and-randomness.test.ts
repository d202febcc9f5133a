/** The requests of one log entry share no time and no random numbers, and all replicas agree on both. */
import { expect, test } from 'vitest';
import { ByteWriter, withWallOffset, NO_WALL_OFFSET } from '../../../../../src/foundation/base/index.js';
import { createKv, encodeImportKey } from '../../../../../src/shard/kv/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import {
  call,
  chunksOf,
  cmd,
  DEFAULTS,
  encodeEntry,
  KvDriver,
  loadedFrom,
  type Shown,
} from '../kv-driver.js';
import { step } from '../transactions/part-requests.js';

const NOW_MS = 1_700_000_000_000;
const OPTIONS = { scripts: scriptRunner };
const NOW = "local t = redis.call('TIME') local now = t[1] * 1e6 + t[2] ";
const TIME = evalCommand(`${NOW} return now`);
const READ_TIME = evalCommand(`${NOW} return now`, [], [], { isRead: true });
const DRAW = 'return math.random(1e9) * 1e6 + math.random(1e6)';

const shard = (options = {}): KvDriver => new KvDriver({ ...OPTIONS, ...options }, NOW_MS);
const times = <T>(count: number, make: () => T): T[] => Array.from({ length: count }, make);

/** The integers that scripts returned. */
function numbersOf(...results: Shown[]): number[] {
  return results.flatMap((result) =>
    Array.isArray(result) ? numbersOf(...result) : [Number(/^=:(\d+)/.exec(String(result))?.[1])],
  );
}

function expectIncreasing(numbers: readonly number[]): void {
  expect(numbers.filter((number, i) => !(number > (numbers[i - 1] ?? 0)))).toEqual([]);
}

/** A replica without callers skips the reads. This one also pauses often. */
function expectSameReplicas({ kv, log }: KvDriver): void {
  const follower = createKv({ ...DEFAULTS, ...OPTIONS, sliceSteps: 100, readSalt: 9 });
  log.forEach((entry, i) => follower.apply(i + 1, 1, entry, null));
  while (follower.isApplying) follower.continueApply();
  expect(follower.stateHash()).toBe(kv.stateHash());
  expect(loadedFrom(chunksOf(kv), OPTIONS).stateHash()).toBe(kv.stateHash());
}

test('TIME increases with every script of an entry, also in reads and transactions', () => {
  const d = shard();
  const reads = cmd.transaction([READ_TIME, READ_TIME], [['k', 0]], true);
  const all = numbersOf(...d.apply(TIME, READ_TIME, TIME, cmd.transaction([TIME, READ_TIME]), reads, TIME));
  expect(all).toHaveLength(8);
  expectIncreasing(all);
  expect(all.map((timeUs) => Math.floor(timeUs / 1000))).toEqual(times(8, () => NOW_MS));
  expectSameReplicas(d);
});

test('TIME keeps increasing after a millisecond is used up, after a snapshot, and under a slower leader', () => {
  const d = shard();
  const all = numbersOf(...d.apply(...times(2500, () => TIME)));
  d.kv = loadedFrom(chunksOf(d.kv), OPTIONS);
  for (d.nowMs of [NOW_MS + 1, NOW_MS - 400, NOW_MS + 9]) all.push(...numbersOf(d.run(TIME)));
  expectIncreasing(all);
  expect(Math.floor((all.at(-1) as number) / 1000)).toBe(NOW_MS + 9);
});

test('the last three digits of TIME vary, although entries have whole milliseconds', () => {
  const d = shard();
  const digits = times(200, () => (d.nowMs++, (numbersOf(d.run(TIME))[0] as number) % 1000));
  expect(new Set(digits).size).toBeGreaterThan(150);
});

test('TIME follows a wall clock that was set back, but not the jitter of its offset', () => {
  const d = shard();
  const at = (aheadMs: number): number[] =>
    numbersOf(...d.applyEntry(withWallOffset(encodeEntry(NOW_MS, [TIME]), { ...NO_WALL_OFFSET, aheadMs })));
  d.run(TIME);
  const all = [60_000, 60_001, 59_999, 60_000].flatMap(at);
  expectIncreasing(all);
  expect(Math.floor((all[0] as number) / 1000)).toBe(NOW_MS - 60_000);
  expectSameReplicas(d);
});

test('a read outside the log gets a later time than all scripts before it, and changes nothing', () => {
  const d = shard();
  const all = numbersOf(...d.apply(TIME, TIME));
  const hash = d.kv.stateHash();
  expectIncreasing([...all, ...numbersOf(...times(3, () => d.read(READ_TIME)))]);
  expect(d.kv.stateHash()).toBe(hash);
});

test('every script gets its own random numbers, whether it writes, reads or fails', () => {
  const d = shard({ readSalt: 77 });
  const [write, read] = [evalCommand(DRAW), evalCommand(DRAW, [], [], { isRead: true })];
  const failing = evalCommand("redis.call('SET', 'k', 1) return error(math.random(1e9))");
  const results = [
    ...times(50, () => d.read(read)),
    ...d.apply(...times(50, () => [write, read, failing]).flat()),
    ...(d.run(cmd.transaction(times(50, () => write))) as Shown[]),
    ...times(50, () => d.read(read)),
  ];
  expect(new Set(results).size).toBe(300);
  expectSameReplicas(d);
});

test('shards, and the reads of two replicas, get different random numbers at the same time', () => {
  const read = evalCommand(DRAW, [], [], { isRead: true });
  expect(shard().run(evalCommand(DRAW))).not.toBe(shard({ firstSlot: 1 }).run(evalCommand(DRAW)));
  expect(shard({ readSalt: 1 }).read(read)).not.toBe(shard({ readSalt: 2 }).read(read));
});

test.each([
  "redis.call('SRANDMEMBER', 's')",
  "redis.call('HRANDFIELD', 'h')",
  "redis.call('ZRANDMEMBER', 'z')",
  "redis.call('RANDOMKEY')",
  "error(redis.call('SPOP', 's'))",
])('%s varies between the scripts of an entry that changes nothing', (expression) => {
  const d = shard();
  for (let i = 0; i < 100; i++)
    d.apply(call('sadd', 's', i), call('hset', 'h', i, i), call('zadd', 'z', i, i), cmd.set(`k${i}`, 'v'));
  expect(new Set(d.apply(...times(100, () => evalCommand(`return ${expression}`)))).size).toBeGreaterThan(40);
  expectSameReplicas(d);
});

test('a script leaves no seed and no settings for the next one', () => {
  const d = shard();
  const leave = evalCommand('math.randomseed(1) redis.setresp(3) cjson.encode_number_precision(1)');
  const look = evalCommand("return {cjson.encode(0.25), redis.call('GET', 'k') == false}");
  const [, first, settings, , second] = d.apply(leave, evalCommand(DRAW), look, leave, evalCommand(DRAW));
  expect(settings).toBe(shard().run(look));
  expect(first).not.toBe(second);
});

test('a request that exceeds its budget takes one tick, wherever it was stopped', () => {
  const [early, late] = [evalCommand('while true do end'), evalCommand(`${NOW} while true do end`)];
  const other = shard();
  other.run(TIME);
  for (const request of [early, late, cmd.transaction([TIME, TIME, late])]) {
    const d = shard({ limits: { requestStepsMax: 10_000, stepsPerElement: 0 } });
    expect(d.run(request)).toBe('-tooMuchWork');
    expect(d.kv.stateHash()).toBe(other.kv.stateHash());
  }
});

test.each([
  ['a limit', "redis.call('SETRANGE', 'k', 1e9, 'x')"],
  ['a limit of the interpreter', "string.find('a', ('a'):rep(300000))"],
  ['its budget', 'while true do end'],
])("a script that is rolled back by %s doesn't pass its random numbers on to the next", (_what, code) => {
  const options = { limits: { requestStepsMax: 100_000, stepsPerElement: 0 } };
  const toss = (onTails: string): boolean[] =>
    shard(options)
      .apply(...times(100, () => evalCommand(`if math.random() < 0.1 then ${onTails} end return 1`)))
      .map((result) => numbersOf(result)[0] === 1);
  const expected = toss('return 0');
  expect(new Set(expected).size).toBe(2);
  expect(toss(code)).toEqual(expected);
});

test('a prepared part keeps its time and random numbers, which no other script gets', () => {
  const d = shard();
  const store = (key: string): Uint8Array =>
    evalCommand(`${NOW} local n = now + math.random(1e9) redis.call('SET', KEYS[1], n) return {now, n}`, [
      key,
    ]);
  const replies = d.apply(store('a'), step.prepare(1, [store('b'), store('c')]), store('d')).flat();
  d.kv = loadedFrom(chunksOf(d.kv), OPTIONS);
  d.nowMs += 5000;
  replies.push(d.run(store('e')));
  d.run(step.finish(1));
  const pairs = replies.map((reply) => (String(reply).match(/\d{10,}/g) ?? []).map(Number));
  expectIncreasing(pairs.map(([timeUs = 0]) => timeUs));
  expect([...'abcde'].map((key) => d.read(cmd.get(key)))).toEqual(pairs.map(([, n]) => `$${n}`));
  expectSameReplicas(d);
});

test("a key's image carries its shard's time to a shard whose clock is behind", () => {
  const [source, target] = [shard(), shard()];
  source.nowMs += 300;
  const [before = 0] = numbersOf(source.run(TIME));
  const image = Buffer.from(String(source.run(call('export-key', 'k', 100))).slice(1), 'latin1');
  const w = new ByteWriter();
  encodeImportKey(w, 0, Buffer.from('k'), image);
  target.run(w.view());
  expect(numbersOf(target.run(TIME))).toEqual([before + 1]);
});
