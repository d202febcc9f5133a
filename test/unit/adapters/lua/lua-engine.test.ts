/**
 * The Lua engine gives the same reply to the same script, whatever ran before it in this process: replicas have not run the
 * same scripts, and have restarted at other times.
 */
import { expect, it, test } from 'vitest';
import { createLuaEngine } from '../../../../src/adapters/lua/lua-engine.js';
import { ByteWriter } from '../../../../src/base/index.js';
import type { ScriptEngine, ScriptHost } from '../../../../src/kv/index.js';

declare const WebAssembly: { readonly RuntimeError: new () => Error };

const HOST: ScriptHost = {
  call: (args, _version, reply) => reply.bytes(Buffer.from(`:${args.count}\r\n`)),
};

function run(engine: ScriptEngine, script: string, host = HOST): string {
  const bytes = Buffer.concat([Buffer.from(script), Buffer.alloc(8)]);
  const scriptEnd = bytes.length - 8;
  const input = { bytes, scriptStart: 0, scriptEnd, argumentsStart: scriptEnd, end: bytes.length, seed: 7 };
  const reply = new ByteWriter();
  const end = engine.run(input, host, reply);
  return `${end} ${Buffer.from(reply.view()).toString('latin1')}`;
}

/** What depends on addresses, on garbage collection, or on what other scripts left. */
const SCRIPTS = [
  'return tostring({}) .. tostring(function() end) .. tostring(coroutine.create(function() end))',
  "local t, s = {}, '' for i = 1, 50 do t[{}] = i end for _, v in pairs(t) do s = s .. v .. ' ' end return s",
  "local t = {} for i = 1, 20000 do t[i] = {i} end return collectgarbage('count') * 1024",
  "local w = setmetatable({}, {__mode = 'k'}) for i = 1, 3000 do w[{}] = i end local n = 0 for _ in pairs(w) do n = n + 1 end return n",
  'return {math.random(1000000), redis.call(1, 2, 3)}',
  'cjson.encode_number_precision(3) return cjson.encode({1 / 3, a = {}, b = 0.1})',
  "local s = 'x' while #s < 4000000 do s = s .. s end return #s",
  'while true do end',
  "return ('a'):rep(100):find(('a-'):rep(99) .. 'b')",
];

it('answers alike whatever ran before', () => {
  const expected = SCRIPTS.map((script) => run(createLuaEngine(), script));
  const used = createLuaEngine();
  for (const order of [SCRIPTS, [...SCRIPTS].reverse()]) {
    for (const script of order)
      expect([script, run(used, script)]).toEqual([script, expected[SCRIPTS.indexOf(script)]]);
  }
  // More scripts than are kept compiled.
  for (let i = 0; i < 100; i++) run(used, `return ${i}`);
  expect(SCRIPTS.map((script) => run(used, script))).toEqual(expected);
});

it.each([
  ['return {unpack({1, 2, 3}, 0, 2147483647)}', /^failed .*too many results to unpack/],
  ['return bit.tohex(65535, -2147483648)', /^done .*0000FFFF/s],
])('has the fixes for overflows in Lua: %s', (script, reply) => {
  expect(run(createLuaEngine(), script)).toMatch(reply);
});

it.each(["return (''):rep(2147483647)", "local s = ('a'):rep(500000) while true do string.find('', s) end"])(
  'ends work for which no steps are charged: %s',
  (script) => {
    const engine = createLuaEngine();
    expect(run(engine, script)).toBe('tooLong ');
    expect(run(engine, 'return 1')).toBe('done :1\r\n');
  },
);

it('a trap ends only its script, which can not catch it', () => {
  const trapping: ScriptHost = {
    call: () => {
      throw new WebAssembly.RuntimeError();
    },
  };
  const engine = createLuaEngine();
  expect(run(engine, 'return pcall(redis.call, 1)', trapping)).toBe('trapped ');
  expect(run(engine, 'return 1')).toBe('done :1\r\n');
});

test('the deepest recursion has room, though much of the stack is taken', () => {
  const deepest = [
    'local function f(n) return pcall(f, n + 1) end return {f(1)}',
    "local function f(n) return (('x'):gsub('x', function() return f(n + 1) end)) end return f(1)",
    'local t = setmetatable({}, {__tostring = function(t) return tostring(t) end}) return tostring(t)',
    "return cjson.decode(('['):rep(1000) .. (']'):rep(1000))",
    "return (('a'):rep(300)):find(('(a?)'):rep(30) .. ('a?'):rep(150))",
    `return loadstring('return ' .. ('('):rep(190) .. '1' .. (')'):rep(190))()`,
  ];
  const engine = createLuaEngine();
  const below = (depth: number): string[] => {
    if (depth > 0) return [...below(depth - 1)];
    return deepest.map((script) => run(engine, script));
  };
  expect(below(1000)).toEqual(deepest.map((script) => run(createLuaEngine(), script)));
});
