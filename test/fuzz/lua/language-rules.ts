/**
 * The grammar of the Lua language, for programs whose results the reference manual defines.
 *
 * A variable's first letter is its type: n number, s string, v any value, l list of numbers without holes, r record (no
 * small integer keys), f function, o object with a metatable, c coroutine. The prelude (`programs.ts`) declares all of them
 * and the helper functions, so every name is valid everywhere, and each `local` shadows another variable.
 */
import { repeated, type Expander, type Rules } from './grammar.js';

const BLOCK_DEPTH_MAX = 3;

/** A rule for the statements of a block. */
function block(change: Partial<Expander['context']>) {
  return (expander: Expander): string => {
    const blockDepth = expander.context.blockDepth + 1;
    return expander.within({ ...change, blockDepth, expressionDepth: 0 }, '\n$statements\n');
  };
}

const STATEMENTS: Rules = {
  block: block({}),
  loopBlock: block({ isInLoop: true }),
  fixedBlock: block({ isInLoop: false, hasVarargs: false }),
  varargBlock: block({ isInLoop: false, hasVarargs: true }),
  coroutineBlock: block({ isInLoop: false, hasVarargs: true, isInCoroutine: true }),
  // `spent` limits how often each loop body and function runs, so every program ends.
  site: (expander) => String(expander.nextSerial()),
  loop: 'if spent($site) then break end $loopBlock',
  guard: 'if spent($site) then return end',

  statements: repeated('$statement$separator', 1, 4, '\n'),
  separator: '12: $nothing | ; | $space-- comment | $space--[[ ]=] ]] | $space--[==[ ]] ]==] | $space--[= x',
  nothing: () => '',
  space: ({ prng }) => prng.pick([' ', ' ', '\t', '\f', '\v']),
  statement: ({ prng, context }) => {
    if (context.isInLoop && prng.chance(0.08)) return 'if $bool then break end';
    if (context.isInCoroutine && prng.chance(0.25)) return '$yield';
    return prng.below(BLOCK_DEPTH_MAX + 3) > context.blockDepth + 2 ? '$compound' : '$simple';
  },
  simple:
    '5: T($values) | 5: $assignment | 4: $declaration | 2: $listChange | 9: $library | 3: $call | 2: $risk | $idiom',
  declaration: `local $n = $num | local $s = cut($str) | local $v | local $v, $v, $v = $values | local $l = $list
    | local $r = $record | local $n, $s, $v = $num, cut($str), $values | local $o = $object | local $v, $v = $f($values)`,
  assignment: `3: $n = $num | 2: $s = cut($str) | 2: $v = $any | n0, n1 = n1, n0 | v0, v1, v2 = $values
    | v0, v1, v2 = v1, v2, v0 | $n, $s = $num, cut($str), T($any) | 2: $r[$key] = $any | $r.$field = $any | $l = $list
    | $r.a, $r.b, $v = $values | r0.x, r0 = $any, $record | r0, r0.x = $record, $any | $o.$field = $any | $r[$key] = nil
    | do local i, t = 1, {} i, t[i] = i + 1, $any t[i], i = $any, 5 T(i, t) end`,
  listChange: `table.insert($l, $num) | l0[#l0 + 1] = $num | l1[#l1] = nil | T(table.remove($l)) | T(l0, l1)
    | table.insert(l0, int($num) % (#l0 + 1) + 1, $int) | T(table.remove($l, $small))`,
  call: `3: T(try($f, $values)) | T($f($values)) | $f() | T(($f($values))) | T($f $quoted) | T($f{$values})
    | T(select('#', $f($values))) | T(caught(coroutine.resume($c, $values))) | T(coroutine.status($c))
    | T(try(function(...) return $o:method($values) end))`,
  yield: `4: T(coroutine.yield($values)) | v0, v1 = coroutine.yield() | T(try(coroutine.yield, $any))
    | T(coroutine.status($c), coroutine.running() == $c) | T($any, (coroutine.yield($any)), $any)`,
  raise: `error('OWN' .. $str) | error('OWN', $level) | T(try(function(...) error($record) end)) | error() | error({})
    | assert(false, 'OWN') | assert($any)
    | error({err = 'OWN error'}) | error($bool) | local _ = nil + 1 | local _ = undefined | undefined = 1`,
  level: '0 | 1 | 2',
  return: `3: return $values | return | return $f($values) | return ($f($values)) | return $any, $f($values)`,

  function: `2: function($v, $v) $guard $fixedBlock $fixedReturn end | function() $guard $fixedBlock end
    | function(...) $guard $varargBlock return ... end | function($v, ...) $guard $varargBlock $varargReturn end`,
  fixedReturn: (expander) => expander.within({ hasVarargs: false }, '$return'),
  varargReturn: (expander) => expander.within({ hasVarargs: true }, '$return'),
  compound: `3: if $condition then $block end | 2: if $condition then $block else $block end
    | if $condition then $block elseif $condition then $block else $block end | do $block end
    | 2: for $n = $small, $small do $loop end | for $n = $bound, $bound, $step do $loop end
    | while $condition do $loop end | repeat $loop local done = $condition until done
    | 2: for $n, $v in ipairs($list) do $loop end | for $s in string.gmatch($subject, '%w+') do $loop end
    | for $v, $v in $f, $any, $any do $loop end
    | for $v, $v in coroutine.wrap(function(...) $coroutineBlock end) do $loop end
    | 3: local $f = $function | $f = $function | function $f($v) $guard $fixedBlock $fixedReturn end
    | 2: local function $f($v, ...) $guard $varargBlock $varargReturn end
    | do local t = {a = {}} function t.a:m($v) T(self == t.a) $fixedBlock end t.a:m($values) t.a.m($values) end
    | do local saved = {} for i = 1, 3 do local $n = i
      saved[i] = function(...) n0 = n0 + i i = i + 1 return i, n0, n1, n2 end $loop end
      for _, f in ipairs(saved) do T(f()) T(f()) end end
    | 2: T(try(function(...) $varargBlock if $bool then $raise end $varargReturn end, $values))
    | T(xpcall(function(...) $varargBlock $raise end, function(e) T(scrub(e)) return $scalarLeaf, 2 end))
    | 2: $c = coroutine.create(function(...) $coroutineBlock $varargReturn end)
      for _ = 1, $small do T(caught(coroutine.resume($c, $values))) end
    | do local next = coroutine.wrap(function(...) $coroutineBlock if $bool then $raise end end)
      for _ = 1, 3 do T(try(next, $values)) end end
    | if $bool then $block $return end | if $bool and $bool then $raise end`,
  condition: '3: $bool | $any',
  bound: `4: $small | $float | '2' | int($num)`,
  step: `1 | 2 | -1 | -2 | 0.5 | -0.25 | 0.1 | '1' | 0`,

  // Operations on values of any type, which often fail or call metamethods.
  risk: `8: T(try(function(...) return $operation end, $values)) | T(try(function(...) $operand[ $any ] = $any end))
    | T(try(function(...) for i = $operand, $operand do if spent($site) then break end T(i) end end))
    | T(try(function(...) local t = {[ $any ] = $any} return t end)) | T(try(tostring, setmetatable({}, {__tostring = $handler})))
    | T(try(setmetatable, $object, $metatable)) | T(getmetatable($object)) | T(rawget($o, $key), rawequal($o, $o))`,
  operand: '4: $o | id($object) | 2: id($scalar) | id($numeric) | $r | $l',
  operation: `4: $operand $arithmetic $operand | 4: $operand $comparison $operand | 2: $o $comparison $o | -$operand
    | #$operand | $operand .. $operand | $operand .. $operand .. $operand | $operand[$key] | $operand.a.b
    | $operand($values) | $operand:len() | $o ^ $operand`,
  arithmetic: '+ | - | * | / | %',
  comparison: '== | ~= | < | <= | > | >=',
  object: 'setmetatable($record, $metatable) | 2: setmetatable({}, $metatable) | setmetatable({}, shared)',
  metatable: '{$metamethods}',
  metamethods: repeated('$metamethod', 1, 6, ', '),
  metamethod: `8: $event = $handler | __index = $record | __index = $o | __newindex = $r | __metatable = $scalarLeaf
    | __index = {method = $handler} | __eq = shared.__eq | __lt = shared.__lt | __call = id`,
  event: `__add | __sub | __mul | __div | __mod | __pow | __unm | __concat | __len | __eq | __lt | __le | __index
    | __newindex | __call`,
  handler: `function(...) T($site, ...) return $scalarLeaf, 2 end | function(a, b) T($site, a, b) end`,

  idiom: String.raw`T(try(loadstring('return ' .. $chunk), $values)) | T(loadstring($brokenChunk) == nil)
    | T(try(loadstring("error('OWN')", $chunkName))) | T(try(loadstring('local a, b = ... return b, a, ...'), $values))
    | do local parts, i = {'return ', '1', '2 + ', '...'}, 0 T(try(load(function() i = i + 1 return parts[i] end), $num)) end
    | do local function sum(n, a) if n == 0 then return a end return sum(n - 1, a + n) end T(sum($digit * 3000, 0)) end
    | do local function depth(n) if n == 0 then return 0 end return 1 + depth(n - 1) end T(depth($digit * 100)) end
    | do local t, n = {$values, $values}, 0 for k, v in pairs(t) do n = n + 1 t[k] = nil end T(n, next(t)) end
    | do local t = {} for k, v in next, $record do t[k] = v end T(t) end
    | do local t = {} for i = 1, 40 do t[i * $digit % 23 - 3] = i t['k' .. i % 11] = i t[i % 7] = nil end T(t, table.maxn(t)) end
    | do local t = {} for i = $digit * 9, 1, -1 do t[i] = i end T(#t, unpack(t)) end
    | T(unpack({$values}, $small, $small)) | T(select($digit + 1, $values)) | T(try(select, $small, $values))
    | T((function(...) return arg end)($values)) | T(#{$manyItems}, select('#', $manyItems))
    | T(_G._G == _G, _VERSION, getmetatable('').__index == string)
    | do local n0, n1, v0, v1, s0, r0 = n1, n2, v1, v2, s1, r1 $assignment $assignment T(n0, n1, v0, v1, s0, r0) end
    | do local a = $int local function f() a = a + 1 return a end T($sideEffect, a) end
    | T(xpcall(function() error('OWN') end, function(e) if spent($site) then return e end error(e .. '!', 0) end))
    | T(pcall(pcall, pcall, error, $scalarLeaf)) | T(pcall(xpcall, error, id)) | T(try(coroutine.wrap(function(...) return pcall(...) end), $f, $values))
    | do local c c = coroutine.create(function() T(coroutine.wrap(function() return coroutine.status(c), (coroutine.resume(c)) end)()) end) T(coroutine.resume(c)) end
    | T(type(collectgarbage('count')), collectgarbage(), type(gcinfo()))
    | T(try(function(...) local function f() error('OWN', $level) end$wrap local t = {$wrap f($wrap $any $wrap)$wrap} end))
    | T(try(function(...) local t = {$wrap $any,$wrap $operand $wrap$arithmetic$wrap id($any),$wrap $operand$wrap.a$wrap.b} end))
    | T($longString) | T('a\
    b', "c\$lineEnd") | T(#KEYS, KEYS, ARGV) | T(1 --[[
    ]] + 2)`,
  sideEffect: `a + f() | f() + a | a .. f() | a < f() | a == f() | {a, f(), a} | {[a] = f()} | a * (a + f()) | id(a, f(), a)
    | a and f() | (a) - f() | -a + f()`,
  wrap: '$blank | $lineEnd',
  manyItems: repeated('$digit', 45, 110, ','),
  chunk: `'1 + 2, ...' | '...' | 'nil' | '{...}' | 'n0' | '#{...} > 100' | '"a" .. 1' | 'select("#", ...)' | $numeric`,
  chunkName: `'name' | '=name' | '@name' | nil | ('long'):rep(30) | 'two\\nlines'`,
  brokenChunk: '[=====[$tokens]=====] | [=====[return $tokens]=====] | [=====[local a = $tokens]=====]',
  tokens: repeated('$token', 1, 5, ' '),
  token: String.raw`4: a | 3: 1 | ( | ) | { | } | [ | ] | = | == | , | ; | . | .. | ... | : | - | not | # | ^ | and | end | do
    | if | then | function | local | return | break | nil | for | in | until | repeat | 'x' | "x | '\300' | '\q' | [[ | ]]
    | [= | 1e | 0x | 1..2 | 1.2.3 | 3a | 0x1p4 | 0x.8 | --[[ | -- | ~ | ! | != | :: | goto | a.b | a() | a:b | $lineEnd(`,
  longString: `[[]] | [[$lineEnd$lineEnd]] | [==[a]]b]=]$lineEnd]==] | [[\\n'"]] | [=[$lineEnd x$lineEnd$lineEnd]=]`,
  lineEnd: ({ prng }) => prng.pick(['\n', '\r', '\r\n', '\n\r']),
};

const EXPRESSIONS: Rules = {
  n: 'n0 | n1 | n2',
  s: 's0 | s1',
  v: 'v0 | v1 | v2',
  l: 'l0 | l1',
  r: 'r0 | r1',
  f: 'f0 | f1 | f2',
  o: 'o0 | o1',
  c: 'c0 | c1',
  varargs: ({ context }) => (context.hasVarargs ? '...' : 'id(v0, v1)'),
  values:
    '3: $any | 3: $any, $any | $any, $any, $any | $varargs | $any, $varargs | $varargs, $any | $any, id() | unpack($l)',
  any: `3: $num | 3: $str | 2: $bool | $list | $record | $any and $any | $any or $any | not ($any) | ($varargs) | $r[$key]
    | $r.$field | $l[$small] | (id($values)) | ($any or $any) and $any | (select(-1, nil, $values))`,
  anyLeaf: '6: $v | 6: $scalarLeaf | $l | $r | $f | $o | $c | cjson.null',
  // A scalar is never NaN, whose sign would show in a string.
  scalar: '$real | $str | $bool',
  scalarLeaf: 'nil | true | false | 2: $int | $float | 2: $quoted',

  // Redis' compiler confuses the constants 0 and -0. `id` keeps it from folding a product into -0.
  num: `3: $num + $num | 3: $num - $num | 2: $num * id($num) | id($num) / $num | 2: $num % $num | 2: ($num) | - $n | -id($num)
    | (id($small) ^ $digit) | (-2 ^ $digit) | (2 ^ -$digit) | (2 ^ 2 ^ 2) | #$l | #($str) | ($bool and $num or $num)
    | ($numeric + 0) | (tonumber($any) or 0) | select('#', $values) | math.floor($num) | math.ceil($num) | math.abs($num)
    | math.max($real, $real) | math.min($real, $real, $real) | math.sqrt($num) | math.fmod($num, $num)
    | bit.$bitOperation($int, int($num))`,
  numLeaf: '6: $n | 4: $small | 2: $int | 2: $float | $oddNumber',
  real: 'real($num)',
  digit: ({ prng }) => String(prng.below(10)),
  small: ({ prng }) => ` ${prng.between(-3, 8)}`,
  int: `4: $small | 2: 1$digit$digit | $digit$digit$digit$digit$digit | 255 | 256 | 65535 | 2147483647 | -2147483648 | -129`,
  float: ({ prng }) =>
    prng.pick([
      `${prng.below(100)}.${prng.pick([5, 25, 125, 1, 995, prng.u32()])}`,
      ` -${prng.between(1, 9)}.${prng.below(1000)}`,
      `${prng.between(1, 9)}.${prng.u32()}${prng.u32()}e${prng.between(-20, 20)}`,
    ]),
  oddNumber: `0xff | 0XaB | 1E2 | 1e+2 | .5 | 3. | 007 | 5e-324 | 1e308 | 1e999 | 1e14 | 1e15 | 123456789012345678
    | 9007199254740993 | 4294967296 | 0.1 | 1e-5 | 99999999999999.5 | math.huge | math.pi | -id(0) | id(0) / 0`,
  numeric: String.raw`'10' | '-3' | ' 0x1F ' | '1e2' | '.5' | '5.' | '\t7\n' | '+4' | '1E-2' | '-0x10' | '00012'`,

  str: `4: $str .. $str | $str .. $real | $real .. $str | $str .. $small + 1 .. $str | tostring($scalar) | type($any)
    | cut(show($any)) | ($str):sub($small, $small) | ($str):upper() | string.lower($str) | ($str):reverse()
    | ($str):rep($small % 3) | (($bool) and $str or $str) | ($str)`,
  strLeaf: '4: $s | 4: $quoted | $numeric | ARGV[1] | [[long]]',
  quoted: `3: '$characters' | "$characters" | '$word'`,
  characters: repeated('$character', 0, 7),
  character: String.raw`9: $letter | 3: $digit | 2: $blank | A | Z | _ | . | , | - | % | ( | ) | / | \n | \t | \r | \\ | \" | \'
    | \a | \b | \f | \v | \000 | \0z | \65z | \127 | \200 | \255 | $highByte`,
  letter: 'a | a | b | c | x',
  blank: () => ' ',
  highByte: ({ prng }) => String.fromCharCode(prng.between(128, 255)),
  word: 'hello world | key=value | a,b,,c | (a(b)c) | 12 apples | The Quick fox | aaa | abab | __proto__ | x = 1.5; y = -2',

  bool: `3: $num $comparison $num | 2: $str $comparison $str | ($any) == ($any) | ($any) ~= ($any) | not ($any) | not $v
    | $bool and $bool | $bool or $bool | ($bool) | not ($bool or $bool) | rawequal(($any), ($any))`,
  boolLeaf: 'true | false | 3: $n $comparison $small | $small $comparison $n | $v == nil',

  list: '{} | 3: {$num, $num, $num} | {$num; $num,} | {$num, unpack($l, 1, math.min(#l0, #l1, 9))} | {($str):byte(1, 5)}',
  listLeaf: '2: $l | {$small, $small}',
  record: '{} | {$field = $any} | {a = $any, [$key] = $any; b = $any} | {[$key] = $any, [$key] = $any,}',
  recordLeaf: '{} | {$field = $scalarLeaf}',
  field: 'a | b | x | method | constructor',
  key: `3: '$field' | $s | true | false | 0 | -id(0) | -1 | 1.5 | 1e6 | 2 ^ 53 | '1' | $f | $l`,
};

export const LANGUAGE_RULES: Rules = { ...STATEMENTS, ...EXPRESSIONS };
