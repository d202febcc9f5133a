/**
 * Random Lua programs that try to crash the interpreter, exceed its budget, or leave state behind for the next script.
 */
import { Prng } from '../../../src/foundation/base/index.js';
import { WORK_LIMITS } from '../../../src/shard/compute/work-budget.js';
import { bytesOf, mutateBytes, mutateText } from '../mutations.js';
import { Expander, repeated, type Rules } from './grammar.js';
import { prelude, PROGRAM_RULES } from './programs.js';

export interface Limits {
  readonly steps: number;
  readonly memoryBytes: number;
}

/** With at least this budget, slices and the heap are measured, and the programs try to use the whole budget. */
export const LARGE_STEPS = 2_000_000;

/** Most limits are small, so that many programs run and the budget runs out at many different points. */
export function limitsOf(seed: number): Limits {
  const prng = new Prng(seed).stream('limits');
  if (prng.chance(0.004))
    return { steps: WORK_LIMITS.requestStepsMax, memoryBytes: WORK_LIMITS.requestMemoryBytesMax };
  const steps = prng.between(1, prng.chance(0.05) ? 10_000_000 : 400_000) + 5000;
  return {
    steps,
    memoryBytes: Math.min(WORK_LIMITS.requestMemoryBytesMax, steps * prng.pick([3, 3, 10, 40])),
  };
}

/** Lists every library function, so that new ones are attacked too. */
const LIBRARY_LIST = `local libraries, functions = {_G, getmetatable('')}, {}
for _, v in pairs(_G) do if type(v) == 'table' and v ~= _G and v ~= KEYS and v ~= ARGV then libraries[#libraries + 1] = v end end
for _, library in ipairs(libraries) do for _, v in pairs(library) do if type(v) == 'function' then functions[#functions + 1] = v end end end
`;

const HELPERS = `local function id(...) return ... end
local T = id
local function fill(n, v) local t = {} for i = 1, n do t[i] = v or (i * 7919) % 1009 end return t end
local function keyed(n) local t = {} for i = 1, n do t['k' .. i] = i end return t end
local function nest(n, k) local t = {} for i = 1, n do t = {[k] = t} end return t end
local function doubled(n) local t = {} for i = 1, n do t = {t, t} end return t end
local function cyclic(a, b) local t = {} t[a] = t t[b] = t return t end
local function looped(event) local t = {} t[event] = t return setmetatable(t, t) end
`;

const RECURSION: Rules = {
  recursion: `6: local function f(...) $reentry end return f()
    | 2: local function f(n, ...) if n == 0 then $attack end return (f(n - 1, ...)) end return f($depth)
    | 2: local function f(n) if n == 0 then $attack end return $nativeCall end return f($nativeDepth)
    | local function f(...) return f(1, ...) end f() | local function f(...) return f(select(2, ...), ...) end f(unpack(fill(7000)))
    | local t = looped('$loopEvent') return $trigger
    | 3: local t = {} setmetatable(t, {$loopEvent = function() return ($trigger) end}) return $trigger
    | local t = {} for i = 1, $depth do t = setmetatable({}, {$loopEvent = t}) end return $trigger
    | local t = setmetatable({}, {$loopEvent = $libraryFunction}) return $trigger
    | local f = id for i = 1, $depth do local g = f f = coroutine.wrap(function() return g() end) end return f()
    | local t = {} for i = 1, $size do t[i] = coroutine.wrap(function(...) local function f(n) if n > 0 then f(n - 1) end coroutine.yield() end f($depth) end) t[i]() end
    | local c c = coroutine.create(function() return coroutine.resume(c) end) return {coroutine.resume(c)}
    | return {pcall(unpack(fill($depth, $caller)))}`,
  caller: 'pcall | xpcall | coroutine.wrap | assert | select',
  depth: '10 | 190 | 199 | 200 | 1000 | 7990 | 19800 | 19990 | 100000',
  nativeDepth: '10 | 90 | 180 | 190 | 195 | 198',
  nativeCall: `pcall(f, n - 1) | coroutine.wrap(f)(n - 1) | ('a'):gsub('.', function() f(n - 1) end)
    | setmetatable({}, {__index = function() return f(n - 1) end}).x`,
  reentry: `return 1 + f() | return f() | return pcall(f) | pcall(f) pcall(f) | return xpcall(f, f) | return xpcall(error, f)
    | xpcall(f, function(e) $attack end) | return coroutine.wrap(f)() | return coroutine.resume(coroutine.create(f))
    | return ('a'):gsub('.', f) | string.gsub('a', '.', setmetatable({}, {__index = f})) | table.sort({1, 2, 3}, f) | for _ in f do end
    | return load(f) | return loadstring('return (...)()')(f) | tostring(setmetatable({}, {__tostring = f}))
    | table.foreach({1}, f) | table.foreachi({1}, f) | return {f(...)} | return f(1, ...), 1`,
  trigger: `t.x | t() | t + 1 | -t | t .. 'a' .. t | t < t | t <= t | t == setmetatable({}, getmetatable(t)) | tostring(t)
    | (function() t.x = 1 end)() | table.sort({t, t, t}) | ('a'):gsub('.', t)`,
  loopEvent:
    '3: __index | 2: __newindex | 2: __call | __add | __unm | __concat | __lt | __le | __eq | __tostring',
};

const DATA: Rules = {
  hugeString: `5: ($unit):rep($size) | ($unit):rep($size) .. $unit | $unit .. ($unit):rep($size) | ($unit):rep($depth)`,
  unit: String.raw`4: 'a' | 'ab' | ' ' | '0' | '9' | '\0' | '\255' | '"' | '\\' | '\n' | '%' | '(' | '[' | '1.' | '%s' | '%1' | $quoted`,
  hugeTable: `2: fill($size) | fill($size, $extreme) | fill($depth, $hugeString) | keyed($size) | nest($depth, $nestKey)
    | doubled(60) | 2: cyclic($nestKey, $nestKey) | looped('$loopEvent') | {[$size] = 1} | {[2 ^ 31] = 1, 1} | {[$hugeString] = 1} | _G
    | {$replyField = $huge} | {map = keyed($size)} | {set = keyed($size)} | {map = cyclic(1, 'map')}
    | {verbatim_string = {format = $extreme, string = $hugeString}}`,
  replyField: 'ok | err | double | big_number | map | set | verbatim_string',
  nestKey: `3: 1 | 2 | 'a' | 'map' | 'set' | 'err'`,
  huge: '$hugeString | $hugeTable',
  extreme: `8: $extremeNumber | 2: $small | nil | true | '' | 2: $quoted | '1e999' | '0x7fffffffffffffff' | {} | {1, 2, 3} | id | error
    | cjson.null | coroutine.create(id) | string`,
  extremeNumber: `0 / 0 | -(0 / 0) | 1 / 0 | -1 / 0 | -id(0) | 2 ^ 31 | 2 ^ 31 - 1 | -2 ^ 31 | 2 ^ 32 | 2 ^ 53 | -2 ^ 53 | 2 ^ 63
    | -2 ^ 63 | 2 ^ 64 | 1.7976931348623157e308 | -1e308 | 5e-324 | 2.2250738585072014e-308 | 0.5 | 1e9 | 1e22 | 1 + 2 ^ -52 | $size`,
  hostileValue: '3: $extreme | $huge',
  hostileValues: repeated('$hostileValue', 1, 4, ', '),
  index: ({ prng }) => String(prng.below(1000)),
  libraryFunction: 'functions[$index % #functions + 1]',
  sharedTable: 'libraries[$index % #libraries + 1]',
  garbage: ({ prng }) =>
    `'${Array.from({ length: prng.between(1, 40) }, () => `\\${prng.below(256)}`).join('')}'`,

  // The arguments are built once, and the call is often repeated until the budget runs out.
  hostileCall: `10: $libraryFunction, $hostileValues | 2: $libraryFunction, unpack(fill(7000, $hostileValue))
    | 6: $patternFunction, $hugeString, $hostilePattern, $hostileReplacement | string.find, $hugeString, $hugeString, 1, true
    | 2: string.format, ('%$flags$conversion'):rep($digit + 1), unpack(fill(10, $hostileValue))
    | string.format, '%99.99$floatConversion', $extremeNumber | tonumber, $hugeString, $base | tonumber, '0.' .. $hugeString .. 'e-300'
    | 2: $encoder, $huge | 5: $decoder, $encoded | table.concat, $hugeTable, $hostileValue | 2: table.sort, $hugeTable, $comparator
    | table.insert, $hugeTable, $extremeNumber, 1 | table.insert, fill($size), 1, 1 | table.remove, fill($size), 1
    | unpack, $hugeTable, $extremeNumber, $extremeNumber | math.$inexact, $extremeNumber | 5: loadstring, $hugeSource
    | struct.pack, $hostileLayout, $hostileValues | struct.unpack, $hostileLayout, $hugeString, $extreme | error, $huge, $extreme
    | 2: redis.pcall, $hostCommand, $hostileValues | redis.call, 'ECHO', $hugeString | redis.sha1hex, $hugeString
    | 5: function(a, b) return $binary end, $hostileValue, $hostileValue | 2: function(a, b) return $binary end, $twins`,
  twins: `('a'):rep($size) .. 'b', ('a'):rep($size) .. 'c' | (function(s) return s .. 'b', s .. 'b' end)($hugeString)`,
  binary: `a $arithmetic b | a $comparison b | a ^ b | a .. b | (a .. b):byte(-1) | ({[a] = 1})[b] | a[b] | #a | next(a) | rawequal(a, b)`,
  conversion: 's | q | d | x | c | f | g | e',
  comparator:
    'nil | function() return true end | function(a, b) return a <= b end | function() return math.random(2) == 1 end | error | rawequal',
  hostCommand: `'ECHO' | 'SLOW' | 'NESTED' | 'UNKNOWN'`,
  patternFunction:
    'string.find | string.match | 2: string.gsub | function(s, p) for _ in s:gmatch(p) do end end',
  hostilePattern: `4: ('$item'):rep($repeats) .. '$item' | ('$backtracking'):rep($repeats) .. 'b' | 2: $pattern | $garbage | $hugeString
    | '[' .. ('b-c'):rep($size) .. ']' | ('('):rep($repeats) .. 'a*' .. (')'):rep($repeats) | '(a*)%1%1b' | '%b()' | '%f[b]'`,
  backtracking: 'a* | .- | a? | (a*) | [%w]+ | .*',
  repeats: '2 | 5 | 31 | 33 | 199 | 5000 | $size',
  hostileReplacement: `nil | 2: $replacement | ('%0'):rep($size) | $hugeString | $extreme`,
  hostileLayout: `('$code'):rep($size) | '$code$size' | 'c99999999999999999999' | '!$size i' | $garbage | '$layout' | 'dc0' | 'i8c0'`,
  encoder: 'cjson.encode | cmsgpack.pack',
  decoder:
    'cjson.decode | cmsgpack.unpack | function(s) return cmsgpack.unpack_limit(s, $extreme, $extreme) end',
  encoded: String.raw`$garbage | ($garbage):rep($size) | $hugeString | [==[$mutatedJson]==] | '$msgpackTag' .. $garbage
    | ($opening):rep($size) | '[' .. ([==[$json,]==]):rep($size) .. '1]' | '"' .. ([[$jsonCharacter]]):rep($size) .. '"'
    | '$lengthTag\255\255\255\255' .. $hugeString | '$lengthTag\0\1\0\0' .. ($opening):rep($size) | $encoder($hugeTable)`,
  opening: String.raw`'[' | '{"a":' | '[[],' | '\145' | '\129\1' | '\129' | '\144' | '\192' | '\203\255\248\0\0\0\0\0\1'`,
  lengthTag: String.raw`\219 | \221 | \223 | \198`,
  mutatedJson: (expander) => mutateText(expander.prng, expander.expand('$json')),
  hugeSource: String.raw`4: 'return ' .. ($prefix):rep($sourceSize) .. '1' | 4: 'local a = ... return a' .. ($suffix):rep($sourceSize)
    | 4: ($sourceStatement):rep($sourceSize) | 4: (function(n, a, b) return a:rep(n) .. ' ' .. b:rep(n) end)($sourceSize, $brackets)
    | 2: (function(n, a, b) return 'return ' .. a:rep(n) .. '1' .. b:rep(n) end)($sourceSize, $valueBrackets)
    | 'if a then ' .. ('elseif a then '):rep($sourceSize) .. 'end' | 'return {' .. ($element):rep($sourceSize) .. '}'
    | 'local a ' .. ('a,'):rep($sourceSize) .. 'a = 1' | 'while 1 do ' .. ('do break end '):rep($sourceSize) .. 'end'
    | (function(t) for i = 1, $size do t[i] = ('$constant'):format(i) end return 'return {' .. table.concat(t, ',') .. '}' end)({})
    | 'return ' .. $hugeString | '--[' .. ('='):rep($size) .. '[' .. (']='):rep($size) | '\27Lua' .. $garbage | $garbage | $brokenChunk`,
  sourceSize: '$depth | $size | 60 | 95',
  prefix: `'-  ' | 'not ' | '#' | '(' | '{' | '1 ..' | '2^' | 'a or ' | '1,' | 'function() return '`,
  suffix: `'+1' | '+a' | '.a' | '[1]' | '()' | ':a()' | '""' | ' and a' | ' or a and a' | '<a' | '..a' | ',a' | '{}'`,
  sourceStatement: String.raw`'local a ' | 'do local a end ' | 'a = 1 ' | ';' | '\n' | 'do ' | '--\n' | 'a = function() end ' | 'for i = 1, 2 do end '`,
  brackets: `'do ', 'end ' | 'if 1 then ', 'end ' | 'repeat ', 'until 1 ' | 'local function f() ', 'end f() ' | 'for i = 1, 2 do ', 'end '`,
  valueBrackets: `'(', ')' | '{', '}' | 'type(', ')' | '(function() return ', ' end)()' | '_G[', ']' | '{[', '] = 1}' | '1+(', ')'`,
  element: `'1,' | 'a=1,' | '{},' | '...,' | '"a",' | 'function() end,'`,
  constant: '%d | %d.5 | "%d" | a%d | %d * 2 ^ 32',
};

const ATTACKS: Rules = {
  attack:
    '6: $callAttack | 3: $recursion | 2: $growth | $collisions | 2: $tampering | return $huge | error($huge)',
  largeAttack: '3: $endlessCall | 2: $growth | $attack',
  endlessCall: '$setting return (function(f, ...) while true do pcall(f, ...) end end)($hostileCall)',
  callAttack: `2: $setting return (function(f, ...) return {pcall(f, ...)} end)($hostileCall)
    | 2: $endlessCall
    | 2: for _, f in ipairs(functions) do pcall(f, $extreme, $extreme, $extreme) pcall(f, $extremeNumber) end
    | local f = loadstring($hugeSource) return f and {pcall(f, looped('$loopEvent'))}`,
  setting: `6: $nothing | redis.setresp(3) | pcall(cjson.encode_max_depth, 1e9) pcall(cjson.decode_max_depth, 1e9)
    | pcall(cjson.encode_sparse_array, false, 0, 0)`,
  growth: `local s = 'a' while true do s = s .. s end | local s = '' while true do s = s .. 'a' $peek end
    | local s = $hugeString while true do s = s:sub(2) .. 'a' $peek end | while true do end | repeat pcall(error) until false
    | 5: local t, s = {}, $hugeString for i = 1, 1e9 do t[$growthKey] = $kept end | local t while true do t = {t} end
    | local t = keyed($size) for k in pairs(t) do t[k] = nil end while true do next(t) end
    | local t = fill($size) while true do for k in pairs(t) do t[k] = nil t[-k] = 1 end t[#t + 1] = 1 end
    | local t = fill($size) local n = #t for i = 2, n do t[i] = nil end while true do t[n] = 1 t[n] = nil local _ = #t end
    | local t = fill($size) table.sort(t, function(a, b) t[#t] = nil t[a] = $extreme return a < b end)
    | local t = fill(7000) while true do (function(...) return select('#', ...) end)(unpack(t)) end
    | for i = $extremeNumber, $extremeNumber, $extremeNumber do end | while true do xpcall(function() while true do end end, id) end
    | while true do coroutine.resume(coroutine.create(function() while true do end end)) end`,
  peek: '$nothing | s:byte(1) | local _ = s == s .. "" | local _ = ({[s] = 1})[s]',
  growthKey: `4: i | -i | i + 0.5 | 'k' .. i | {} | i * 2`,
  kept: `i + 0.5 | {} | {i} | {a = i} | {{}, a = {}} | function() return i end | coroutine.create(function() end) | coroutine.wrap(id)
    | s .. i | s:sub(i % 9, 40) | s:upper() | tostring(i) | s:gmatch('.') | loadstring('return 1') | select(2, pcall(error, 'a'))
    | cjson.decode('[{},[],"a"]') | cjson.new() | redis.pcall('ECHO', i) | {s:byte(1, 50)} | ('%5d'):format(i) | s:sub(1, 99):reverse()`,
  collisions: `local t, s = {}, ('a'):rep(17000) for i = 1, 1e9 do local k = $collidingKey if k == k then t[k] = i end end
    | local t = {} for i = 1, $size do t[functions[i % #functions + 1]] = i end return #t`,
  // The first key collides in the hash function of `LuaTable`, the others in those of V8 and of other Lua implementations.
  collidingKey: `3: struct.unpack('>d', struct.pack('>I4I4', i * 0x9e3779b1 % 2 ^ 32, i)) | i * 2 ^ 32 | i * 65536 | 1 + i * 2 ^ -52
    | s .. 1000000 + i | 1000000 + i .. s`,
  tampering: `local t = $sharedTable return {pcall(function() $change end)}`,
  cjsonSetting: 'encode_number_precision | encode_max_depth | encode_sparse_array | encode_invalid_numbers',
  change: `t.left = 1 | t[next(t)] = nil | rawset(t, 'left', 1) | rawset(t, next(t), 1) | setmetatable(t, {__index = id}) | setmetatable(t, nil)
    | table.insert(t, 1) | table.insert(t, 1, 1) | table.remove(t) | table.sort(t) | getmetatable(t).__index = id
    | setmetatable({}, {__newindex = t}).left = 1
    | left = 1 | getmetatable('').__index = {} | KEYS[1] = 'left' ARGV.left = 1 | math.randomseed(1)
    | 3: pcall(cjson.$cjsonSetting, $small) | cjson.new().encode = 1 | redis.setresp(3) | redis.pcall('UNKNOWN').left = 1 | collectgarbage('stop')
    | $libraryFunction(t, 'left', 1) | redis.call('SET', 'a', 'b').ok = 'left' | getmetatable(_G).__newindex = nil`,
};

const HOSTILE_RULES: Rules = { ...PROGRAM_RULES, ...RECURSION, ...DATA, ...ATTACKS };

/** Each character is one byte. */
export function generateHostileProgram(seed: number): string {
  const prng = new Prng(seed);
  const { steps } = limitsOf(seed);
  if (steps < LARGE_STEPS && prng.chance(0.25)) {
    // A valid program, whose loops may become infinite when it is mutated.
    const source = new Expander(PROGRAM_RULES, prng).expand('$program');
    const damage = prng.pick([
      () => source,
      () => mutateBytes(prng, bytesOf(source)).toString('latin1'),
      () =>
        source.replace(/\b\d+\b/g, (n) =>
          prng.chance(0.1) ? prng.pick(['1e9', '(0/0)', '2^53', '1e308']) : n,
        ),
      () => source.replace(/spent\(\d+\)/g, 'false'),
    ]);
    return prelude(true) + damage();
  }
  const size = (): string => String(Math.ceil(steps / prng.pick([4, 10, 40, 100, 400, 4000])));
  const expander = new Expander({ ...HOSTILE_RULES, size }, prng);
  const attack = expander.expand(steps < LARGE_STEPS ? '$attack' : '$largeAttack');
  return HELPERS + (/functions|libraries/.test(attack) ? LIBRARY_LIST : '') + attack;
}

/** Returns everything that a script can see of its environment. */
export const PROBE = `local seen, out = {}, {}
local function walk(t)
  if type(t) ~= 'table' or seen[t] then return end
  seen[t] = true
  for k, v in next, t do out[#out + 1] = tostring(k) .. '=' .. tostring(v) walk(v) end
  walk(getmetatable(t))
end
walk(_G) walk(getmetatable('')) walk(redis.pcall('UNKNOWN')) walk(redis.call('SET', 'a', 'b'))
walk{math.random(1e6), {}, cjson.encode{{{1 / 3}}}, pcall(cjson.encode, {[20] = 1}), pcall(cjson.encode, 1 / 0), redis.call('GET', 'a')}
return table.concat(out, ' ')`;
