/** The grammar of library calls and replies, for programs whose results are defined. It extends `language-rules.ts`. */
import { repeated, type Rules } from './grammar.js';

const STRINGS: Rules = {
  stringCall: `3: string.find, $subject, $pattern | string.find, $subject, $pattern, $small | 3: string.match, $subject, $pattern
    | string.find, $subject, $quoted, $small, $any | string.match, $subject, $pattern, $small | matches, $subject, $pattern
    | 4: string.gsub, $subject, $pattern, $replacement | string.gsub, $subject, $pattern, $replacement, $small
    | 8: string.format, $format | string.byte, $str, $small, $small | string.char, $int, $digit, 200 | string.len, $scalar
    | string.sub, $str, $position, $position | string.byte, $str, $position, $position | string.find, $subject, '', $position
    | string.gsub, $subject, $randomPattern, '<%0>' | string.find, $subject, $randomPattern
    | string.rep, $str, $small | tonumber, $numberText | tonumber, '$digits', $base`,
  subject: `2: cut($str) | 2: '$word' | '$word$characters'`,
  pattern: `6: '$items' | '^$items' | '$items$dollar' | '^$items$dollar' | '$item$patternFault' | ''`,
  randomPattern: `'$patternBytes'`,
  patternBytes: repeated('$patternByte', 1, 6),
  patternByte: String.raw`3: a | b | f | w | 1 | 2: % | . | [ | ] | ^ | ( | ) | $quantifier | $dollar. | \000`,
  position: '4: $int | 2 ^ 32 + 1 | -2 ^ 40 | 2 ^ 53 | $small.5',
  dollar: () => '$',
  items: repeated('$item', 1, 3),
  item: '5: $class | 6: $class$quantifier | 3: ($items) | () | %b() | %bab | %f[%w] | %f[^a] | (.)%1',
  itemLeaf: '$class | $class$quantifier',
  class: String.raw`5: $letter | 4: . | 2: %a | %d | %s | 2: %w | %l | %u | %p | %c | %x | %z | %A | %S | %W | %D | %. | %% | %(
    | $blank | , | = | [abc] | [^a] | [a-f] | [%d,] | [^%s=] | []] | [^]] | [a-] | [%a-z] | [\200-\255] | [%]] | [z-a]`,
  quantifier: '* | + | - | ?',
  patternFault:
    '% | [ | [a | ( | ) | %b | %ba | %f | %fa | %1 | %0 | %9 | [^ | [% | ^ | * | $dollar. | %g | %y',
  replacement: `'x' | '' | '%0%0' | '<%1>' | '%2%1' | '%%' | '%a' | $int | {a = 'A', b = false, [1] = 2, hello = 1.5} | {a = {}}
    | string.upper | function(...) T(...) end | function(a, b) return b end | function() return $scalarLeaf end`,

  format: `4: '%$flags$integerConversion', $formatInteger | 6: '%$flags$floatConversion', $real | 2: '%$flags$textConversion', $str
    | '%q', $str | '%$width$charConversion', 1$digit$digit | 'a%%%s %d%s', $str, $int, $real | '%$formatFault', $int | '%s %s', 1
    | '%d', $numeric | '%.99f', $real`,
  flags: '$flag$flag$width$precision',
  flag: '6: $nothing | - | + | 0 | # | $blank',
  width: '2: $nothing | 1 | 5 | 12 | 30',
  precision: '3: $nothing | . | .0 | .1 | .2 | .5 | .14 | .17 | .30',
  integerConversion: 'd | d | i | u | x | X | o',
  floatConversion: 'f | f | g | g | e | E | G',
  textConversion: 's',
  charConversion: 'c',
  formatInteger: '3: $int | int($num) | $small.75 | 2 ^ 53 | -2 ^ 40 | 2 ^ 62 | 1e15 + $digit',
  formatFault: 'y | 100d | .100f | ------d | ld | *d | $nothing | a | F | 5%',
  numberText: `$numeric | $str | '$numberParts'`,
  numberParts: repeated('$numberPart', 1, 4),
  numberPart: '6: $digit | . | e | - | + | 0x | f | $blank | e1 | p1 | inf | 1e400',
  digits: '$digit$digit | 101 | ff | Zz | 7$blank | $blank$digit | 1.5 | 0x1f | $nothing',
  base: '2 | 8 | 10 | 16 | 36 | 1 | 37',
};

const TABLES_AND_NUMBERS: Rules = {
  tableUse: `T(try(table.concat, {$int, $str, $real}, $str)) | T(try(table.concat, {1, 'b', 3.5, $scalarLeaf}, ',', $small, $small))
    | do local t = {$sortable} table.sort(t) T(t) end | do local t = {$sortable} table.sort(t, function(a, b) return a > b end) T(t) end
    | do local t = {$str, $str, $str, $str} table.sort(t) T(t) end | T((pcall(table.sort, {1, 'a', 2})))
    | do local t = {1, 2, 3} T(try(table.insert, t, $small, 'x')) T(t) end | T(table.getn($list), table.maxn({$values}))
    | do local t = {1, 2, 3} T(try(table.remove, t, $small)) T(t) end | T(try(table.foreachi, $list, $handler))
    | T(try(table.foreach, {$field = $any}, $handler))`,
  sortable: repeated('$int', 0, 30, ', '),
  mathUse: `3: T(rounded(math.$inexact($num))) | T(rounded(math.atan2($real, $real))) | T(rounded(($num) ^ id($num)))
    | T(rounded(math.pow($float, $small))) | T(math.modf($num)) | T(math.frexp($num)) | T(math.ldexp($num, $int))
    | T(math.deg($num), math.rad($num), math.mod($num, $num)) | T(math.random() < 1, math.random(5) <= 5, math.random(3, 3))
    | T((pcall(math.random, $small, $small)), math.randomseed($int))`,
  inexact: 'sin | cos | tan | asin | acos | atan | sinh | cosh | tanh | exp | log | log10',
  bitOperation: 'band | bor | bxor | lshift | rshift | arshift | rol | ror',
  bitCall: `3: bit.$bitOperation, $bits, $bits | bit.bxor, $bits, $bits, $bits | bit.bnot, $bits | bit.bswap, $bits
    | bit.tobit, $bits | bit.tohex, $bits | bit.tohex, $bits, $small`,
  bits: '4: $int | $numeric | 2 ^ 32 + $int | 2 ^ 40 - 1 | 0xdeadbeef | $small.5 | $small.25',

  // Wrong types and counts of arguments.
  looseCall:
    '$looseFunction | 2: $looseFunction, $loose | 3: $looseFunction, $loose, $loose | 2: $looseFunction, $loose, $loose, $loose',
  loose: `3: $small | 2.5 | '2' | 2: '$word' | '' | nil | true | {} | {3, 1, 2} | id`,
  looseFunction: `string.byte | string.char | string.find | string.format | string.gsub | string.len | string.lower | string.match
    | string.rep | string.reverse | string.sub | string.upper | table.concat | table.insert | table.remove | table.maxn
    | table.getn | math.abs | math.floor | math.ceil | math.max | math.min | math.fmod | math.modf | math.sqrt | math.ldexp
    | tonumber | type | select | unpack | rawget | rawset | rawequal | getmetatable | setmetatable | ipairs | pairs | assert
    | bit.band | bit.tohex | bit.lshift | cjson.encode | cjson.decode | cmsgpack.pack | cmsgpack.unpack | struct.size
    | redis.sha1hex | redis.status_reply | redis.error_reply | coroutine.create | coroutine.status | coroutine.resume
    | coroutine.wrap`,
};

const CODECS: Rules = {
  // The encoding of `data` doesn't depend on key order. The encoding of `wideData` does, so it is decoded again.
  data: `3: {$data, $data} | {$data} | 2: {$field = $data} | {[$dataKey] = $data} | {$data, nil, $data} | {$sortable}`,
  dataLeaf:
    '3: $real | 2: $int | 3: $str | true | false | {} | cjson.null | ($quoted):rep(40) | -2 ^ 31 - $digit | 2 ^ 32 - $digit',
  dataKey: '$quoted | 2 | 5 | 11 | 30 | 0 | -1 | 1.5 | true',
  wideData:
    '{a = $data, b = $data, [$quoted] = $data} | {$data, $data, x = $data} | {[1] = $data, [$digit + 2] = $data} | $data',
  codecCall: `3: cjson.encode, $flatData | 2: viaJson, $wideData | 5: cjson.decode, [==[$json]==] | cjson.encode, $f
    | 3: cmsgpack.pack, $flatData | cmsgpack.pack, $scalar, $scalar | 2: viaMsgpack, $wideData
    | 2: cmsgpack.unpack, $msgpack | cmsgpack.unpack_one, $msgpack, $digit % 3 | cmsgpack.unpack_limit, $msgpack, $digit % 3
    | 4: struct.pack, $packed | 3: viaStruct, $packed | struct.size, '$layout' | 3: struct.unpack, '$layout', $bytes
    | struct.unpack, '$layout', $bytes, $digit + 1`,
  flatData: '{$flatData, $flatData} | {$field = $flatData} | {[$dataKey] = $flatData} | {$sortable}',
  flatDataLeaf: '$dataLeaf',
  codecSetting: `cjson.encode_number_precision, $digit + 6 | cjson.encode_max_depth, $small | cjson.decode_max_depth, $small
    | cjson.encode_keep_buffer, $bool | cjson.encode_sparse_array | cjson.decode_invalid_numbers, $bool
    | cjson.encode_invalid_numbers, $bool | cjson.encode_invalid_numbers, 'null' | cjson.encode_sparse_array, true, 2, $digit`,
  json: `2: [$json, $json] | [$json] | 2: {"$letter":$json} | { "a" : $json,$lineEnd"$jsonCharacters":$json }`,
  jsonLeaf: `6: "$jsonCharacters" | 3: $int | 3: $float | true | false | null | [] | {} | -0 | 1E+2 | 2: $jsonFault`,
  jsonCharacters: repeated('$jsonCharacter', 0, 4),
  jsonCharacter: String.raw`9: $letter | \n | \" | \\ | \/ | \b | \u0041 | \u00e9 | \u20AC | \ud83d\ude00 | \u0000 | $highByte`,
  jsonFault: String.raw`01 | +1 | 1. | .5 | 0x10 | 1e | - | Infinity | -inf | nul | True | [1,] | {"a"} | {1:2} | "\x" | "\ud83d"
    | "\ude00" | "\u12" | " | 'a' | 1 2 | [ | $nothing | 1e999`,
  msgpack: `3: cmsgpack.pack($flatData, $scalar) | cmsgpack.pack($flatData):sub(1, -2) | 3: '$msgpackTag$byteEscapes'`,
  msgpackTag: String.raw`\192 | \193 | \194 | \196\001 | \202 | \203 | \204 | \205 | \206 | \207 | \208 | \209 | \210 | \211 | \212
    | \217\002 | \218\000\002 | \220\000\002 | \222\000\001 | \129 | \146 | \163`,
  bytes: `'$byteEscapes$byteEscapes$byteEscapes'`,
  byteEscapes: repeated('$byteEscape', 1, 9),
  byteEscape: ({ prng }) => `\\${prng.pick([0, 1, 2, 127, 128, 255, prng.below(256)])}`,
  packed: `3: '$order$integerCode$integerCode', $int, $int | '$order$integerCode x d', int($num), $real | '$order f', $real
    | '$order s $integerCode', $str, $int | 'c$digit', $str | 'Bc0', 3, 'abc' | '$layout', $int, $int, $int`,
  order: '$nothing | < | > | ! | !4 | >!2 | <!8 | =',
  integerCode: 'b | B | h | H | i | I | l | L | T | i1 | i2 | I3 | i4 | I5 | i7 | i8 | I8',
  layout: '$order$code | $order$code$code | $order$code$order$code$code',
  code: '9: $integerCode | f | d | x | s | c | c2 | $blank | !3 | y',
};

const REDIS: Rules = {
  redisUse: `5: T(redis.pcall($command)) | 5: T(try(redis.call, $command)) | T(redis.call('SET', $redisKey, $argument))
    | redis.setresp($protocol) | T(redis.sha1hex($str)) | T(redis.status_reply($str), redis.error_reply($errorText))
    | T(try(redis.log, redis.LOG_DEBUG, $str)) | T(redis.replicate_commands(), try(redis.set_repl, redis.REPL_ALL))
    | T(xpcall(function() return redis.call('INCR', KEYS[1], 1) end, id)) | T(type(redis.pcall($badCommand).err))
    | T(redis.pcall('LCS', KEYS[1], KEYS[2], 'IDX')) | T(try(redis.acl_check_cmd, 'GET', $redisKey))`,
  protocol: '2 | 3',
  redisKey: `KEYS[1] | KEYS[2] | 'other'`,
  argument: '$str | $real | $int',
  command: `3: 'GET', $redisKey | 3: 'set', $redisKey, $argument | 'SET', $redisKey, $argument, $setOption | 2: 'INCR', $redisKey
    | 'INCRBY', $redisKey, $argument | 'APPEND', $redisKey, $argument | 'MGET', unpack(KEYS) | 'DEL', $redisKey, $redisKey
    | 'EXISTS', $redisKey | 'TYPE', $redisKey | 'STRLEN', $redisKey | 'GETRANGE', $redisKey, $digit, $digit + 9 | 'PING'
    | 'ECHO', $argument | 'MSET', KEYS[1], $argument, KEYS[2], $argument | 'SETNX', $redisKey, $argument | 'GETDEL', $redisKey
    | 'RENAME', $redisKey, $redisKey | 'EXPIRE', $redisKey, 1000 | 'PERSIST', $redisKey | 'PTTL', 'missing' | 'GET'
    | 'BITFIELD', $redisKey, 'INCRBY', 'u8', 0, $int, 'GET', 'i64', 0`,
  setOption: `'NX' | 'XX' | 'GET' | 'EX', 1000 | 'wrong'`,
  badCommand: `'NOSUCH' | 'GET', {} | 'GET', nil | 'SET', 'a', true | 'MULTI' | 'EVAL', 'return 1', 0 | $nothing`,
  errorText: String.raw`'OWN text' | '-OWN text' | 'OWN' | 'OWN two\r\nlines' | ''`,

  reply: `3: {$reply, $reply, $reply} | {$reply, nil, $reply} | {map = {[$quoted] = $reply}} | {set = {[$int] = $reply}}
    | {$reply, a = 1} | setmetatable({$reply}, {__index = {5, 6}})`,
  replyLeaf: `2: $int | int($num) + 0.75 | 2 ^ 53 | -2 ^ 62 | 2: $str | true | false | nil | {} | 4: redis.pcall($command) | {ok = $str}
    | {err = $errorText} | {ok = 1} | {err = true, 1} | {double = $real} | {big_number = '123$digit'} | {map = {}} | $f | cjson.null
    | {verbatim_string = {format = 'txt', string = $str}} | redis.status_reply($str) | redis.error_reply($errorText)`,
};

export const LIBRARY_RULES: Rules = {
  library: `12: T(try($stringCall)) | 3: $tableUse | 2: $mathUse | 2: T(try($bitCall)) | 4: T(try($looseCall))
    | 10: T(try($codecCall)) | T(try($codecSetting)) | 6: $redisUse`,
  ...STRINGS,
  ...TABLES_AND_NUMBERS,
  ...CODECS,
  ...REDIS,
};
