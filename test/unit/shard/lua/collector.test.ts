/** A script's garbage doesn't count against its memory, and everything that it can still reach does. */
import v8 from 'node:v8';
import vm from 'node:vm';
import { describe, expect, test } from 'vitest';
import { evalLua, runLua } from './run-lua.js';

const MIB = 1024 * 1024;
const OPTIONS = { memoryBytes: MIB };
/** Creates about 10 MiB of garbage. */
const CHURN = "for i = 1, 5000 do local garbage = {('x'):rep(2000) .. i} end";

describe('K9 garbage is collected', () => {
  test.each([
    ['in a loop', CHURN],
    ['inside pcall', `assert(pcall(function() ${CHURN} end))`],
    ['inside xpcall', `assert(xpcall(function() ${CHURN} end, error))`],
    ['inside a coroutine', `coroutine.wrap(function() ${CHURN} end)()`],
    ['after a sort', `table.sort({2, 1}, function(a, b) return a < b end) ${CHURN}`],
    ['after a sort that failed', `pcall(table.sort, {2, 1}, function() error('no') end) ${CHURN}`],
    ['if it has cycles', 'for i = 1, 20000 do local t = {} t.self = t t.f = function() return t end end'],
    [
      'if it is a suspended coroutine',
      'for i = 1, 5000 do coroutine.wrap(function() coroutine.yield() end)() end',
    ],
    [
      'while many tables share a string',
      `local s, t = ('x'):rep(5000), {} for i = 1, 300 do t[i] = {s} end ${CHURN}`,
    ],
  ])('%s', (_name, source) => {
    expect(evalLua(`${source} return 1`, OPTIONS)).toBe('1');
  });

  test('at the same points, wherever the script pauses', () => {
    const source = `local kept = {} for round = 1, 5 do kept[round] = ('k'):rep(50000) .. round
      string.gsub('abc', '.', function() return #(('y'):rep(60000) .. round) end) ${CHURN} end`;
    const [whole, ...others] = [Infinity, 1, 333].map((sliceSteps) => ({
      ...runLua(source, { ...OPTIONS, sliceSteps }),
      pauses: 0,
    }));
    expect(whole?.isOk).toBe(true);
    for (const other of others) expect(other).toEqual(whole);
  });

  test('without changing any value', () => {
    const source = `local function long(text) return (text .. ('.'):rep(100)):sub(1, 70) end
      local t, closed = {long('element'), [long('key')] = long('value')}, long('upvalue')
      local words = long('one two'):gmatch('%a+')
      local co = coroutine.wrap(function(own) coroutine.yield() return own end)
      co(long('argument')) words() ${CHURN}
      return t[1]:sub(1, 8), t[long('key')]:sub(1, 6), (function() return closed end)():sub(1, 8), words(), co():sub(1, 9)`;
    expect(evalLua(source, OPTIONS)).toBe('element., value., upvalue., two, argument.');
  });
});

/** Each returns a value that keeps `s` alive, and nothing else refers to `s`. */
const HOLDERS: [name: string, hold: string][] = [
  ['an element', 'return {s}'],
  ['a key', 'return {[s] = true}'],
  ['a removed key', 'local t = {[s] = true} t[s] = nil return t'],
  ['a metatable', 'return setmetatable({}, {s})'],
  ['a closed upvalue', 'return function() return s end'],
  ['the iterator of gmatch', "return s:gmatch('.')"],
  [
    'a suspended coroutine',
    'local co = coroutine.create(function(own) coroutine.yield() end) coroutine.resume(co, s) return co',
  ],
  ['a wrapped coroutine', 'local f = coroutine.wrap(function(own) coroutine.yield(own) end) f(s) return f'],
  [
    'the stack behind an open upvalue',
    'return coroutine.wrap(function(own) local n = 0 coroutine.yield(function() return n end) end)(s)',
  ],
];

test.each<[string, string]>([...HOLDERS, ['loaded code', "return loadstring('return [[' .. s .. ']]')"]])(
  'a string in %s counts as live',
  (_name, hold) => {
    const source = `local function hold(s) ${hold} end
      local kept = {} for i = 1, 200 do kept[i] = hold(('x'):rep(10000) .. i) end`;
    expect(evalLua(source, OPTIONS)).toBe('exceeded: memory');
  },
);

v8.setFlagsFromString('--expose-gc');
const gc = vm.runInNewContext('gc') as () => void;

test.each<[string, string]>([...HOLDERS, ['loaded code', 'return loadstring(s, s)']])(
  "a substring in %s doesn't keep its long string alive",
  (_name, hold) => {
    const source = `local function hold(s) ${hold} end
      local kept = {} for i = 1, 100 do
        kept[i] = hold(('return "a long constant' .. i .. '"' .. (' '):rep(1e6)):sub(1, 40))
      end redis.call('PING')`;
    const heapBytes = (): number => {
      gc();
      return v8.getHeapStatistics().used_heap_size;
    };
    const before = heapBytes();
    let grownBytes = Infinity;
    const call = (): string => {
      grownBytes = heapBytes() - before;
      return '+PONG\r\n';
    };
    expect(runLua(source, { memoryBytes: 8 * MIB, call }).isOk).toBe(true);
    expect(grownBytes).toBeLessThan(12 * MIB);
  },
);

test('a table rejects many keys that were chosen to collide, since its resizes would be long', () => {
  const source = (count: number): string => `local t = {} for i = 1, ${count} do
    local key = struct.unpack('>d', struct.pack('>I4I4', i * 0x9e3779b1 % 2 ^ 32, i))
    if key == key then t[key] = i end end return 1`;
  expect([evalLua(source(200)), evalLua(source(300))]).toEqual(['1', 'exceeded: steps']);
});

describe('common idioms fit into the default budget', () => {
  test('building 160 KB by concatenation', () => {
    expect(evalLua("local s = '' for i = 1, 8000 do s = s .. ('x'):rep(20) end return #s")).toBe('160000');
  });

  test('a table of 20,000 elements as a queue', () => {
    const source = `local t, sum = {}, 0 for i = 1, 20000 do table.insert(t, 1, i) end
      while #t > 0 do sum = sum + table.remove(t, 1) end return sum`;
    expect(evalLua(source)).toBe('200010000');
  });
});
