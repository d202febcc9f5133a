/** The Lua language: syntax, scopes, calls, metatables, and the errors that they raise. */
import { describe, expect, it } from 'vitest';
import { evalLua, runLua } from './run-lua.js';

function table(cases: readonly (readonly [source: string, expected: string])[]): void {
  it.each(cases)('%s', (source, expected) => expect(evalLua(source)).toBe(expected));
}

describe('literals and operators', () => {
  table([
    ['return 0x10, 1e2, .5, 3., 1E-1', '16, 100, 0.5, 3, 0.1'],
    [String.raw`return "\65\0661\q\"", #"\a\b\f\n\r\t\v\0"`, 'AB1q", 8'],
    ['return [==[\r\na]]\r\nb]=]]==] --[[ x\n]] , "c\\\nd" -- y', 'a]]\nb]=], c\nd'],
    ['return 2 + 3 * 4 ^ 2 / 8, -2 ^ 2, 2 ^ 3 ^ 2, 2 ^ -1, 1 - 2 - 3', '8, -4, 512, 0.5, -4'],
    ['return -5 % 3, 5 % -3, 5.5 % 2, "10" + "0x10", 1 .. 2 .. 3', '1, -1, 1.5, 26, 123'],
    ['return nil and 1, false or nil, 1 and 2 or 3, nil and 2 or 3, not 0', 'nil, nil, 2, 3, false'],
    ['return "a" < "b", "Z" < "a", "\\255" > "a", "" >= "", 1 == "1"', 'true, true, true, true, false'],
    ['local n = 0/0 return n == n, n ~= n, n < n, n >= n', 'false, true, false, false'],
    ['local a = "x" local function f() a = "y" return "z" end return a .. f()', 'xz'],
  ]);
});

describe('statements', () => {
  table([
    ['local a, b, c = 1, 2 a, b = b, a return a, b, c', '2, 1, nil'],
    ['local zero = 0 local t = {[-zero] = 1} return t[0], 1 / next(t)', '1, -inf'],
    ['local t, i = {}, 1 t[i], i = "a", 2 i, t[i] = 3, "b" return t[1], t[2], i', 'a, b, 3'],
    ['local a = 1 do local a = a + 1 end local a = a + 2 return a', '3'],
    ['local s = "" for i = 3, 1, -1 do s = s .. i i = 0 end for i = "1", 0 do s = 0 end return s', '321'],
    ['local i = 0 repeat local done = i > 2 i = i + 1 until done return i', '4'],
    ['local i = 0 while true do i = i + 1 if i < 2 then elseif i < 3 then else break end end return i', '3'],
    ['local s = "" for k, v, x in pairs{7, b = 8, a = 9} do s = s .. k .. v end return s', '17b8a9'],
    ['local s = 0 for _, v in ipairs{1, 2, nil, 4} do s = s + v end return s', '3'],
    ['local t = {1, a = 2, b = 3} for k in pairs(t) do t[k] = nil end return next(t)', 'nil'],
    [
      'local s = 0 for i in function(n, i) if i < n then return i + 1 end end, 3, 0 do s = s + i end return s',
      '6',
    ],
    ['local t = {a = {}} function t.a:m(x) return self == t.a, x end return t.a:m"x"', 'true, x'],
    ['local t = {[1] = "a", "b"; x = 1, nil, "c",} return t[1], #t', 'b, 3'],
    [`local t = {${'1,'.repeat(100)} unpack{2, 3}} return #t, t[101]`, '102, 2'],
  ]);
});

describe('functions', () => {
  const loop = 'local f = {} ';
  table([
    ['local function f() return 1, 2 end return f(), (f()), f()', '1, 1, 1, 2'],
    [
      'local function f(a, ...) local b, c = ... return a, b, c, select("#", ...) end return f(1, 2)',
      '1, 2, nil, 1',
    ],
    ['local function f(a, ...) return arg.n, arg[2] end return f(1, 2, 3)', '2, 3'],
    ['local function f(n, ...) if n == 0 then return ... end return f(n - 1, ...) end return f(1e5, 7)', '7'],
    [
      `${loop}for i = 1, 2 do f[i] = function() i = i + 10 return i end end return f[1](), f[1](), f[2]()`,
      '11, 21, 12',
    ],
    [
      `${loop}while true do local x = 1 f[1] = function() return x end break end local y = 2 return f[1]()`,
      '1',
    ],
    [
      `${loop}repeat local x = #f f[x + 1] = function() return x end until x == 1 return f[1](), f[2]()`,
      '0, 1',
    ],
    [`${loop}pcall(function() local x = 1 f[1] = function() return x end error() end) return f[1]()`, '1'],
    ['local x = 0 local function f() return function() x = x + 1 end end f()() f()() return x', '2'],
  ]);
});

describe('metatables', () => {
  const pair = (members: string): string =>
    `local m = {${members}} local a, b = setmetatable({}, m), setmetatable({}, m) `;
  table([
    [pair('__index = setmetatable({}, {__index = function(_, k) return k end})') + 'return a.x', 'x'],
    [
      pair('__newindex = function(t, k, v) rawset(t, k, v + 1) end') +
        'a.x = 1 b.x = 1 b.x = 5 return a.x, b.x',
      '2, 5',
    ],
    [pair('__call = function(self, x) return x, 2 end') + 'return a(1), b(3)', '1, 3, 2'],
    [
      pair('__add = function(x) return type(x) end, __unm = type') + 'return 1 + a, a + 1, -a',
      'number, table, table',
    ],
    [pair('__concat = function(x, y) return y end') + 'return "x" .. a .. "y" .. "z"', 'xyz'],
    [pair('__eq = function() return 1 end') + 'return a == b, a ~= b, a == {}', 'true, false, false'],
    [pair('__lt = function() end') + 'return a < b, a <= b', 'false, true'],
    [
      pair('__tostring = function() return "t" end, __metatable = 1, __len = type') +
        'return a, getmetatable(a), #a',
      't, 1, 0',
    ],
    [pair('') + 'm.__index = a return a.x', 'error: loop in gettable'],
    [pair('') + 'm.__newindex = a a.x = 1', 'error: loop in settable'],
  ]);
});

describe('runtime errors', () => {
  table([
    ['local a = {} a.b.c = 1', "error: attempt to index field 'b' (a nil value)"],
    ['local a = {} a:b()', "error: attempt to call method 'b' (a nil value)"],
    ['return pcall(nil)', 'false, attempt to call a nil value'],
    [
      'local a; (function() return a + 1 end)()',
      "error: attempt to perform arithmetic on upvalue 'a' (a nil value)",
    ],
    ['local a return "x" .. a .. "y"', "error: attempt to concatenate local 'a' (a nil value)"],
    ['return "x" .. ARGV[1]', "error: attempt to concatenate field '?' (a nil value)"],
    ['return #type', "error: attempt to get length of global 'type' (a function value)"],
    ['return 1 > "2"', 'error: attempt to compare string with number'],
    ['for i = 1, {} do end', "error: 'for' limit must be a number"],
    ['local t = {[0/0] = 1}', 'error: table index is NaN'],
    ['local r = unpack r()', "error: bad argument #1 to 'r' (table expected, got no value)"],
    ['local t = {r = string.rep} t:r()', "error: calling 'r' on bad self (string expected, got table)"],
  ]);
});

describe('syntax errors', () => {
  it.each([
    ['return 1 +', "1: unexpected symbol near '<eof>'"],
    ['x y', "1: '=' expected near 'y'"],
    ['(x) = 1', "1: syntax error near '='"],
    ['if x then\r\n\n', "3: 'end' expected (to close 'if' at line 1) near '<eof>'"],
    ['f\n(1)', "2: ambiguous syntax (function call x new statement) near '('"],
    ['return 1..2', "1: malformed number near '1..2'"],
    ['return "\\256"', `1: escape sequence too large near '"'`],
    ['--[[', "1: unfinished long comment near '<eof>'"],
    ['while x do f(function() break end) end', "1: no loop to break near 'end'"],
    ['return function() return ... end', "1: cannot use '...' outside a vararg function near '...'"],
    ['#!lua\nreturn @', "2: unexpected symbol near '@'"],
  ])('%j', (source, message) => {
    expect(runLua(source).reply).toBe(
      `-ERR Error compiling script (new function): user_script:${message}\r\n`,
    );
  });
});

// `evalLua` wraps its source in a function, so these cases run the script as it is.
describe("a script's outermost locals", () => {
  it.each([
    'local n = 1 local function add(x) n = n + x end add(2) n = n * 2 add(1) return n',
    'local a, b = 3, 4 local function sum(x, y) local z = 0 return a + b + z end return sum(0, 0)',
    'local a, b = 3, 4 local function g(...) return a + b end local function f(x) return g(0, 0, 0) end return f(0)',
    'local n = 0 local function count(i) if i == 0 then return n end n = n + 1 return count(i - 1) end return count(7)',
    'local n = 1 local co = coroutine.wrap(function() n = 2 coroutine.yield() n = n + 1 end) co() n = n * 3 co() return n',
    'local a = 3 local function f() return a end local a = 4 return f() + a',
    'local f do local a = 3 f = function() return a end end local b = 4 return f() + b',
    'local fs = {} repeat local i = #fs + 3 fs[#fs + 1] = function() return i end until i == 4 return fs[1]() + fs[2]()',
    'local a = 3 local f = loadstring("local b = 4 return function() return b end")() return a + f()',
    'local a, b = 1, 8 pcall(function() a, b = b, a error("x") end) return a - b',
  ])('%s', (source) => expect(runLua(source).reply).toBe(':7\r\n'));

  it('count as upvalues in errors and for their limit', () => {
    expect(runLua('local a; (function() return a + 1 end)()').reply).toContain("upvalue 'a'");
    const names = Array.from({ length: 61 }, (_, i) => `v${i}`).join();
    expect(runLua(`local ${names} return function() return ${names} end`).reply).toContain(
      'more than 60 upvalues',
    );
  });
});
