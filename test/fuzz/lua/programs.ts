/**
 * Random Lua programs that terminate, and whose replies must be the same in Redis and Quorate. They pass many
 * intermediate values to `T`, and return that trace.
 */
import { Prng } from '../../../src/foundation/base/index.js';
import { Expander, repeated, type Rules } from './grammar.js';
import { LANGUAGE_RULES } from './language-rules.js';
import { LIBRARY_RULES } from './library-rules.js';

export const KEYS = ['first', 'second'];
export const ARGUMENTS = ['an argument', '42', '\0\xff\r\n'];
/** The first element in the reply of a program that ran to completion. */
export const END_MARK = 'the end';

/**
 * These helpers hide what the manual leaves unspecified. `show` hides key order and addresses, `real` the sign of NaN,
 * and `rounded` the last bits of `math` results. `scrub` hides the wording (but not the position) of errors, except for
 * command errors and the program's own errors, which contain OWN.
 */
export function prelude(comparesWording: boolean): string {
  return `local trace, runs = {}, {}
local function spent(site) runs[site] = (runs[site] or 0) + 1 return runs[site] > 8 end
local function id(...) return ... end
local function real(x) if x ~= x then return 0 end return x end
local function int(x) if x > -1e9 and x < 1e9 then return x - x % 1 end return 1 end
local function cut(s) return s:sub(1, 60) end
local function rounded(x) return string.format('%.7g', real(x)), x ~= x end
local function show(v, depth)
  if type(v) == 'number' then return v ~= v and 'nan' or string.format('%.17g', v) end
  if type(v) == 'string' then return '"' .. v .. '"' end
  if type(v) == 'boolean' then return tostring(v) end
  if type(v) ~= 'table' or depth == 4 then return type(v) end
  local parts = {}
  for key, value in next, v do
    if key == 0 then key = 0 end -- may be -0, depending on what the table held before
    -- Redis marks the errors of commands for its statistics.
    if key ~= 'ignore_error_stats_update' then parts[#parts + 1] = show(key, 4) .. '=' .. show(value, (depth or 0) + 1) end
  end
  table.sort(parts)
  return '{' .. table.concat(parts, ' ') .. '}'
end
local function T(...)
  local values = {...}
  local parts = {}
  for i = 1, select('#', ...) do parts[i] = show(values[i]) end
  trace[#trace + 1] = table.concat(parts, ', ')
end
local function scrub(e)
  if ${comparesWording} or type(e) ~= 'string' or e:find('OWN') or e:find('^%u%u%u+ ') then return e end
  return (e:match('^user_script:%d+:') or '') .. 'error'
end
local function caught(ok, ...) if ok then return ok, ... end return ok, scrub((...)) end
local function try(...) return caught(pcall(...)) end
local function matches(s, p) local t = {} for a, b in s:gmatch(p) do t[#t + 1] = {a, b} end return t end
local function viaJson(v) local s = cjson.encode(v) return #s, cjson.decode(s) end
local function viaMsgpack(v) local s = cmsgpack.pack(v) return #s, cmsgpack.unpack(s) end
local function viaStruct(layout, ...) return struct.unpack(layout, struct.pack(layout, ...)) end
local shared = {__eq = function(a, b) T('eq') return a.a end, __lt = function(a, b) T('lt', a, b) return b.b end}
local n0, n1, n2, s0, s1, v0, v1, v2 = 1, -7, 2.5, 'abc', 'a b', nil, 3, 'v'
local l0, l1, r0, r1, f0, f1, f2 = {}, {5, 3, 8}, {}, {a = 1}, id, id, T
local o0, o1 = setmetatable({a = 1}, shared), setmetatable({b = 2}, shared)
local c0, c1 = coroutine.create(function(...) return ... end), coroutine.create(function() end)
`;
}

export const PROGRAM_RULES: Rules = {
  ...LANGUAGE_RULES,
  ...LIBRARY_RULES,
  program: '40: $sections\n$ending | $sections\n$tokens\n$ending',
  sections: repeated('$section', 2, 10, '\n'),
  section: `8: T(try(function(...) $varargBlock end, $values)) | 2: $declaration | 2: $library | $o = $object
    | $f = $function`,
  ending: `20: return {'${END_MARK}', trace, show({n0, n1, n2, s0, s1, v0, v1, v2, l0, l1, r0, r1}), $reply}
    | 2: return $reply | $failure`,
  failure: `error('OWN' .. #trace) | error({err = 'OWN error'}) | error('OWN', 0) | redis.call('INCR', KEYS[1], 1)
    | local _ = {} .. 1 | return undefined | string.rep()`,
};

/** The source that follows the prelude. Each character is one byte. */
export function generateProgram(seed: number): string {
  return new Expander(PROGRAM_RULES, new Prng(seed)).expand('$program');
}
