/** The basic functions, coroutines and the global variables. */
import { describe, expect, it } from 'vitest';
import { DIGEST, evalLua, runLua } from './run-lua.js';

const READ_ONLY = 'error: Attempt to modify a readonly table';
const NO_YIELD = 'attempt to yield across metamethod/C-call boundary';

describe('basic functions', () => {
  it.each([
    ['return assert(1, 2)', '1, 2'],
    ['assert(nil)', 'error: assertion failed!'],
    ['return pcall(error, {err = "E"})', 'false, E'],
    ['local function f() error("a", 2) end return pcall(function()\nf() end)', 'false, user_script:2: a'],
    ['local function f() error("a", 2) end return pcall(function() return f() end)', 'false, a'],
    ['return xpcall(function() error({err = "E"}) end, type)', 'false, table'],
    ['return xpcall(error, error)', 'false, error in error handling'],
    ['return select(-1, 1, 2), select("#", nil, nil), select(2, 1, 2, 3)', '2, 2, 2, 3'],
    ['return unpack({1, 2}, 0, 3)', 'nil, 1, 2, nil'],
    ['return unpack({}, 1, 1e9)', 'error: too many results to unpack'],
    ['return next({}, 1)', "error: invalid key to 'next'"],
    [
      'return tonumber(" zZ ", 36), tonumber("0xff", 16), tonumber("2", 2), tonumber({})',
      '1295, 255, nil, nil',
    ],
    ['return tonumber("-1", 2), tonumber(("f"):rep(30), 16) == 2 ^ 64', '1.844674407371e+19, true'],
    ['return loadstring("return ...")(1, 2)', '1, 2'],
    ['return loadstring("\\27Lua", "=name")', "nil, name:1: unexpected symbol near 'char(27)'"],
    ['return pcall(loadstring("error(1)\\n"))', 'false, [string "error(1)..."]:1: 1'],
    ['local t = {"1", "return "} return load(function() return table.remove(t) end)()', '1'],
    ['local a = gcinfo() local s = ("x"):rep(4096) return gcinfo() - a >= 4, collectgarbage()', 'true, 0'],
  ])('%s', (source, expected) => expect(evalLua(source)).toBe(expected));

  it('reports the line that raised an error, even below library code', () => {
    expect(runLua('table.sort({1, 2}, function()\n\nerror("a", 0) end)').reply).toBe(
      `-ERR a script: ${DIGEST}, on @user_script:3.\r\n`,
    );
  });
});

describe('coroutines', () => {
  const names =
    'local create, resume, wrap, yield, status = coroutine.create, coroutine.resume, coroutine.wrap, coroutine.yield, coroutine.status ';
  it.each([
    ['local w = wrap(function(a) return yield(a + 1) end) return w(1), w(3, 4)', '2, 3, 4'],
    [
      'local c = create(function() yield() end) resume(c) return status(c), resume(c), status(c)',
      'suspended, true, dead',
    ],
    [
      'local c = create(function() error("a", 0) end) return select(2, resume(c)), resume(c)',
      'a, false, cannot resume dead coroutine',
    ],
    [
      'local c c = create(function() return status(c), wrap(function() return status(c) end)() end) return resume(c)',
      'true, running, normal',
    ],
    ['return coroutine.running(), type(wrap(function() return coroutine.running() end)())', 'nil, thread'],
    [
      'local w = wrap(function() local x = 1 yield(function() x = x + 1 end) return x end) w()() return w()',
      '2',
    ],
    ['local s = 0 for i in wrap(function() yield(1) yield(2) end) do s = s + i end return s', '3'],
    ['return wrap(function() return pcall(yield) end)()', `false, ${NO_YIELD}`],
    [
      'return resume(create(function() return setmetatable({}, {__index = yield}).x end))',
      `false, ${NO_YIELD}`,
    ],
    ['yield()', `error: ${NO_YIELD}`],
  ])('%s', (source, expected) => expect(evalLua(names + source)).toBe(expected));
});

describe('globals', () => {
  it.each([
    [
      'return server == redis, _G._G == _G, _G.KEYS == KEYS, rawget(_G, "x"), _VERSION',
      'true, true, true, nil, Lua 5.1',
    ],
    ['return newproxy', "error: Script attempted to access nonexistent global variable 'newproxy'"],
    ['return _G.x', "error: Script attempted to access nonexistent global variable 'x'"],
    ['x = 1', READ_ONLY],
    ['_G.x = 1', READ_ONLY],
    ['rawset(string, "x", 1)', READ_ONLY],
    ['setmetatable(math, {})', READ_ONLY],
    ['getmetatable("").__index = nil', READ_ONLY],
    ['getmetatable(_G).__index = nil', READ_ONLY],
    ['setmetatable({}, {__newindex = table}).x = 1', READ_ONLY],
  ])('%s', (source, expected) => expect(evalLua(source)).toBe(expected));
});
