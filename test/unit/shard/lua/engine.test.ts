/** The engine's limits, and that pauses, caching and other runs have no effect on a script. */
import { describe, expect, it } from 'vitest';
import { compileScript, SCRIPT_BYTES_MAX, type CompiledScript } from '../../../../src/shard/lua/engine.js';
import { DIGEST, evalLua, runLua, startLua } from './run-lua.js';

const BUSY_SCRIPT = `
  local t = setmetatable({}, {__index = function(_, k) return k .. _G.ARGV[1] end})
  local w = coroutine.wrap(function(...) for i = 1, 20 do coroutine.yield(t[i], ...) end end)
  local all = {}
  for text in w do all[#all + 1] = select(2, pcall(error, text)) end
  table.sort(all, function(a, b) return a > b end)
  redis.call('ping')
  return {KEYS[1], tostring(t), gcinfo(), loadstring('return ...')(unpack(all))}`;

describe('recursion', () => {
  it.each([
    ['calls', 'local function f() f() end f()'],
    ['metamethods', 'return setmetatable({}, {__index = function(t) return t.x end}).x'],
    ['iterators', 'local function f() for _ in f do end end f()'],
    ['library callbacks', 'local function f() table.sort({1, 2}, f) end f()'],
    ['coroutines', 'local function f() coroutine.wrap(f)() end f()'],
    ['growing arguments', `local function f(...) return f(${'1, '.repeat(200)}...) end f()`],
    ['wide frames', 'local function f(...) f(...) end f(unpack({}, 1, 7000))'],
  ])('through %s ends with an error', (_, source) =>
    expect(evalLua(source)).toMatch(/^error: .*stack overflow$/),
  );

  it('allows 19,000 nested calls', () => {
    expect(evalLua('local function f(n) return n == 0 and 0 or 1 + f(n - 1) end return f(19000)')).toBe(
      '19000',
    );
  });

  it.each(['(', '{', '- ', 'a..', 'a[', 'f(', 'function() return '])('limits the nesting of %j', (text) => {
    expect(runLua(`return ${text.repeat(10_000)}`).reply).toMatch(/too many syntax levels|too complex/);
  });

  it('counts the depth of the caller in loadstring', () => {
    const source = `local function f(n)
      if n == 0 then return select(2, loadstring('return ' .. ('not '):rep(100) .. '1', '=x')) end
      return (f(n - 1))
    end return f(1), f(15000)`;
    expect(evalLua(source)).toBe('nil, x:1: chunk has too many syntax levels');
  });

  it.each([
    ['return 0', ' + 1', '', '30000'],
    ['local t = {} t.t = t return t', '.t', ' == t', 'true'],
    ['local function f() return f end return f', '()', ' == f', 'true'],
    ['return nil', ' or nil', ' or 1', '1'],
    ['if nil then', ' elseif nil then', ' else return 1 end', '1'],
  ])('needs none for the chain %s%s', (start, link, end, expected) => {
    expect(evalLua(start + link.repeat(30_000) + end)).toBe(expected);
  });
});

describe('the budget', () => {
  it.each([
    ['while true do end', 'steps'],
    ['local function f() return f() end while true do pcall(f) end', 'steps'],
    ['xpcall(error, function() repeat until false end)', 'steps'],
    ['coroutine.resume(coroutine.create(function() for i = 1, 0, 0 do end end))', 'steps'],
    ['local s = "x" pcall(function() while true do s = s .. s end end)', 'memory'],
    ['local f while true do local g = f f = function() return g end end', 'memory'],
    ['while true do coroutine.create(function() end) end', 'steps'],
    ['local t = {} while true do t[#t + 1] = coroutine.create(function() end) end', 'memory'],
    ['while true do loadstring("") end', 'memory'],
  ])('stops %s', (source, resource) => {
    expect(runLua(source, { steps: 1_000_000, memoryBytes: 1_000_000 }).exceeded).toBe(resource);
  });

  it('is exceeded at exactly the same step, wherever the pauses are', () => {
    const options = { keys: ['k'], argv: ['a'] };
    const { steps } = runLua(BUSY_SCRIPT, options);
    for (const sliceSteps of [1, 7, 1000]) {
      expect(runLua(BUSY_SCRIPT, { ...options, sliceSteps, steps }).isOk).toBe(true);
      expect(runLua(BUSY_SCRIPT, { ...options, sliceSteps, steps: steps - 1 }).exceeded).toBe('steps');
    }
  });

  it('rejects a source that is too long or too dense to compile without a pause', () => {
    expect(runLua(' '.repeat(SCRIPT_BYTES_MAX)).isOk).toBe(true);
    expect(runLua(' '.repeat(SCRIPT_BYTES_MAX + 1)).reply).toContain('script is longer than');
    expect(runLua(`return a${'+a'.repeat(500_000)}`).reply).toContain('script is too complex');
  });
});

describe('runs', () => {
  it('share a compiled script and interleave without affecting each other', () => {
    const script = compileScript(Buffer.from(BUSY_SCRIPT), DIGEST) as CompiledScript;
    const inputs = ['a', 'b'].map((text) => ({ keys: [text], argv: [text] }));
    const runs = inputs.map((input) => startLua(script, { ...input, sliceSteps: 1 }));
    let states = runs.map((run) => run.next());
    while (states.every((state) => state.done !== true)) states = runs.map((run) => run.next());
    expect(states.map((state) => ({ ...state.value, pauses: 0 }))).toEqual(
      inputs.map((input) => runLua(BUSY_SCRIPT, input)),
    );
  });

  it("don't let pcall catch an exception of the host", () => {
    const call = (): string => {
      throw new TypeError('bug');
    };
    expect(() => runLua('pcall(redis.pcall, "ping")', { call })).toThrow(TypeError);
  });
});
