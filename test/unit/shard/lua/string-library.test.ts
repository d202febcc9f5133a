/** Lua's `string` library. */
import { describe, expect, it } from 'vitest';
import { expectPausable } from './pausing.js';
import { evalLua } from './run-lua.js';

const CASES: [string, string][] = [
  [`('hello'):sub(2, -2), ('hello'):sub(-99, 1), ('hello'):sub(4, 2), string.len(123)`, 'ell, h, , 3'],
  [`('abc'):byte(-2, 99)`, '98, 99'],
  [`select('#', ('abc'):byte(0)), string.char(104, '105')`, '0, hi'],
  [`('a\\233Z'):upper(), ('A\\201z'):lower(), ('abc'):reverse()`, 'A\xe9Z, a\xc9z, cba'],
  [`('abc'):rep(5000):reverse():upper() == ('CBA'):rep(5000), ('a'):rep(-1), (''):rep(1e15)`, 'true, , '],
  [`string.char(256)`, "error: bad argument #1 to 'char' (invalid value)"],
  [`('a'):rep(9000):byte(1, -1)`, 'error: stack overflow (string slice too long)'],
  [`('a'):rep(1e12)`, 'exceeded: size'],
  [`string.dump(type)`, 'error: unable to dump given function'],

  [`('a.b'):find('.', 1, true)`, '2, 2'],
  [`('abc'):find('', 10)`, '4, 3'],
  [`('abab'):find('(a)()', -2)`, '3, 3, a, 4'],
  [`(('a'):rep(99) .. 'b'):find(('a'):rep(40) .. 'b')`, '60, 100'],
  [`('key:12'):match('^(%a+):(%d*)$')`, 'key, 12'],
  [`('<a><b>'):match('<(.-)>'), ('<a><b>'):match('<(.*)>'), ('ab'):match('a?a?b')`, 'a, a><b, ab'],
  [`('x]-b^'):match('[]a-c^-]+'), ('a1 '):match('[^%l%s]'), ('a$b'):match('a$b')`, ']-b^, 1, a$b'],
  [`('f(a(b))c)'):match('%b()'), ('(('):match('%b()')`, '(a(b)), nil'],
  [`('THE (quick) fox'):match('%f[%l]%a+%f[%z]')`, 'fox'],
  [`([[say "it's" x]]):match('(["\\'])(.-)%1')`, `", it's`],
  [`#('(' .. ('a'):rep(9999) .. ')'):match('%b()'), #(('a'):rep(9999) .. 'b'):match('a+')`, '10001, 9999'],
  [`(('a'):rep(9999) .. '1'):find('%d')`, '10000, 10000'],
  [`('a=1'):gmatch('(%w)=(%w)')()`, 'a, 1'],
  [`('a^b'):gfind('^b')()`, '^b'],
  [`('abc'):gsub('%w*', 'x')`, 'xx, 2'],
  [`('abc'):gsub('', '-', 2)`, '-a-bc, 2'],
  [`('aaa'):gsub('^a', '')`, 'aa, 1'],
  [`('ab'):gsub('(a)(b)', '%2%1%0%%')`, 'baab%, 1'],
  [`('abc'):gsub('.', {a = 1, b = false})`, '1bc, 3'],
  [`('ab'):gsub('.', setmetatable({}, {__index = function(_, k) return k .. k end}))`, 'aabb, 2'],
  [`('ab'):gsub('()(.)', function(i, c) return i == 2 and c:upper() end)`, 'aB, 2'],
  [`('b'):match('a[')`, 'nil'],
  [`('a'):match('a[')`, "error: malformed pattern (missing ']')"],
  [`('a'):match('a%')`, "error: malformed pattern (ends with '%')"],
  [`('a'):match('(a')`, 'error: unfinished capture'],
  [`('a'):match('a)')`, 'error: invalid pattern capture'],
  [`('a'):match('(a%1)')`, 'error: invalid capture index'],
  [`('a'):match(('()'):rep(33))`, 'error: too many captures'],
  [`('a'):rep(3000):match(('a?'):rep(3000))`, 'error: stack overflow'],
  [`('a'):match(('a'):rep(300000))`, 'error: pattern too long'],
  [`('a'):gsub('a', {a = {}})`, 'error: invalid replacement value (a table)'],

  [`('%5d|%-5d|%05d|%+.3d|% i|%.0d'):format(1, 2, -3.7, 4, 5, 0)`, '    1|2    |-0003|+004| 5|'],
  [`('%x %#X %#o %u'):format(-1, 255, 8, 2^63)`, 'ffffffffffffffff 0XFF 010 9223372036854775808'],
  [`('%d'):format(1e30)`, '-9223372036854775808'],
  [
    `('%08.2f %E %g %#g %#.0f %05f'):format(-2.125, 1, 1e-5, 0.5, 3, 1/0)`,
    '-0002.12 1.000000E+00 1e-05 0.500000 3.   inf',
  ],
  [`('%3s|%.2s|%c|%%'):format(1, 'abc', 65)`, '  1|ab|A|%'],
  [`('%q'):format('a\\0\\r\\n"\\\\')`, '"a\\000\\r\\\n\\"\\\\"'],
  [`string.format('%d')`, "error: bad argument #2 to 'format' (no value)"],
  [`('%y'):format(1)`, "error: invalid option '%y' to 'format'"],
  [`('%100d'):format(1)`, 'error: invalid format (width or precision too long)'],
];

describe('the string library', () => {
  it.each(CASES)('evaluates %s', (expression, expected) => {
    expect(evalLua(`return ${expression}`)).toBe(expected);
  });

  it.each([
    `s:sub(1, 40):find(('a*'):rep(40) .. 'b')`,
    `s:find('.-b')`,
    `s:find('^[%a]*')`,
    `s:find('%bab')`,
    `s:find('(a*)%1b')`,
    `s:find(s:sub(1, 999) .. 'b', 1, true)`,
    `s:gmatch('a+b')()`,
    `s:gsub('', '%0')`,
    `('a'):gsub('(b?)', ('%1'):rep(100000))`,
    `s:upper()`,
    `('%q'):format(s)`,
    `('%%'):rep(100000):format()`,
  ])('pauses in %s', (call) => {
    expectPausable(`local s = ('a'):rep(200000) return type((${call}))`);
  });
});
