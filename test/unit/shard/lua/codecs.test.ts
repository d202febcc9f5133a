/** The `cjson`, `cmsgpack`, `struct` and `bit` libraries. Most expected values come from Redis. */
import { describe, expect, it } from 'vitest';
import { evalLua, runLua } from './run-lua.js';

const PRELUDE =
  'local function hex(s) return (s:gsub(".", function(c) return ("%02x"):format(c:byte()) end)) end ' +
  'local cycle = {} cycle[1] = cycle ';

function check(cases: [expression: string, expected: string][]): void {
  it.each(cases)('%s', (expression, expected) => {
    expect(evalLua(`${PRELUDE} return ${expression}`)).toBe(expected);
  });
}

describe('cjson', () => {
  check([
    ['cjson.encode({1, nil, {a = {}, [1.5] = false}, cjson.null})', '[1,null,{"a":{},"1.5":false},null]'],
    ['cjson.encode({1/3, 1e100, -2^53})', '[0.33333333333333,1e+100,-9.007199254741e+15]'],
    ['cjson.encode("a/\\"\\n\\0\\127\\255")', '"a\\/\\"\\n\\u0000\\u007f\xff"'],
    ['cjson.encode({[11] = 1})', 'error: Cannot serialise table: excessively sparse array'],
    ['cjson.encode({[true] = 1})', 'error: Cannot serialise boolean: table key must be a number or string'],
    ['cjson.encode(type)', 'error: Cannot serialise function: type not supported'],
    ['cjson.encode(0/0)', 'error: Cannot serialise number: must not be NaN or Inf'],
    ['cjson.encode(cycle)', 'error: Cannot serialise, excessive nesting (1001)'],
    ['cjson.encode_max_depth(1e9), cjson.encode(cycle)', 'error: stack overflow'],
    ['cjson.encode_sparse_array(true), cjson.encode({[11] = 1})', 'true, {"11":1}'],
    ['cjson.encode_invalid_numbers("null"), cjson.encode({1/0})', 'null, [null]'],
    [
      'cjson.encode_number_precision(3), cjson.encode(1/3), cjson.new().encode_number_precision()',
      '3, 0.333, 14',
    ],
    [
      'cjson.encode_max_depth(0)',
      "error: bad argument #1 to 'encode_max_depth' (expected integer between 1 and 2147483647)",
    ],
    [
      `cjson.encode(cjson.decode(' {"a" : [ ], "b":[null,true,{"":-1.5e2}]} '))`,
      '{"a":{},"b":[null,true,{"":-150}]}',
    ],
    [
      'unpack(cjson.decode("[-0,+1,01,0x1p4,-Infinity,nan,12345678901234567]"))',
      '-0, 1, 1, 16, -inf, nan, 1.2345678901235e+16',
    ],
    ['hex(cjson.decode([["a\\u0000\\u00e9\\u20AC\\ud83d\\ude00\\t"]]))', '6100c3a9e282acf09f988009'],
    [
      'cjson.decode([["\\ud83dx"]])',
      'error: Expected value but found invalid unicode escape code at character 2',
    ],
    ['cjson.decode([["a]])', 'error: Expected value but found unexpected end of string at character 3'],
    ['cjson.decode("[1,]")', 'error: Expected value but found T_ARR_END at character 4'],
    ['cjson.decode([[{"a"}]])', 'error: Expected colon but found T_OBJ_END at character 5'],
    ['cjson.decode("1e")', 'error: Expected the end but found invalid token at character 2'],
    [
      'cjson.decode_invalid_numbers(false), cjson.decode("01")',
      'error: Expected value but found invalid number at character 1',
    ],
    ['#cjson.encode(cjson.decode(("["):rep(1000) .. ("]"):rep(1000)))', '2000'],
    [
      'cjson.decode(("["):rep(1001))',
      'error: Found too many nested data structures (1001) at character 1001',
    ],
    ['cjson.decode_max_depth(1e9), cjson.decode(("["):rep(1e6))', 'error: stack overflow'],
  ]);

  it('forgets its settings after a run', () => {
    expect(evalLua('return cjson.encode_max_depth(5)')).toBe('5');
    expect(evalLua('return cjson.encode_max_depth()')).toBe('1000');
  });

  it('decodes and encodes 6 MB with half of the budget', () => {
    const users = Array.from({ length: 60_000 }, (_, id) => ({
      id,
      name: `user number ${id}`,
      score: id / 4,
      tags: ['new', 'active'],
      address: { city: 'Paris' },
    }));
    const options = { argv: [JSON.stringify(users)], steps: 50e6, memoryBytes: 128 * 1024 * 1024 };
    expect(evalLua('return #ARGV[1] > 6e6, cjson.encode(cjson.decode(ARGV[1])) == ARGV[1]', options)).toBe(
      'true, true',
    );
  });
});

describe('cmsgpack', () => {
  check([
    ['hex(cmsgpack.pack(127, 128, 256, 65536, 2^32))', '7fcc80cd0100ce00010000cf0000000100000000'],
    ['hex(cmsgpack.pack(-32, -128, -129, -2^31, -2^63))', 'e0d080d1ff7fd280000000d38000000000000000'],
    ['hex(cmsgpack.pack(1.5, 0.1, 2^63, 0/0))', 'ca3fc00000cb3fb999999999999aca5f000000cb7ff8000000000000'],
    ['hex(cmsgpack.pack(nil, true, type, "a", {}, {1}, {[2] = 1}))', 'c0c3c0a161909101810201'],
    [
      'hex(cmsgpack.pack(("a"):rep(32)):sub(1, 2)), hex(cmsgpack.pack(("a"):rep(65536)):sub(1, 5))',
      'd920, db00010000',
    ],
    ['hex(cmsgpack.pack(cycle))', `${'91'.repeat(16)}c0`],
    [
      'cmsgpack.unpack(cmsgpack.pack(-2^40, 2^32 - 1, -1, 1.1, nil, false, "a"))',
      '-1099511627776, 4294967295, -1, 1.1, nil, false, a',
    ],
    ['cjson.encode(cmsgpack.unpack("\\222\\0\\1\\161a\\220\\0\\3\\1\\192\\144"))', '{"a":[1,null,{}]}'],
    ['cmsgpack.unpack_one("\\1\\2\\3", 1)', '2, 2'],
    ['cmsgpack.unpack_limit("\\1\\2\\3", 5, 1)', '-1, 2, 3'],
    ['cmsgpack.unpack_one("\\1", 2)', 'error: Start offset 2 greater than input length 1.'],
    ['cmsgpack.unpack("\\221\\255\\255\\255\\255")', 'error: Missing bytes in input.'],
    ['cmsgpack.unpack("\\196\\1a")', 'error: Bad data format in input.'],
    ['cmsgpack.unpack("\\129\\192\\1")', 'error: table index is nil'],
    ['cmsgpack.unpack(("\\145"):rep(1e6))', 'error: stack overflow'],
    ['(pcall(cmsgpack.unpack, ("\\1"):rep(9000)))', 'false'],
  ]);
});

describe('struct', () => {
  check([
    ['hex(struct.pack("bh>I3i10", 300, -1.5, 1, -2))', '2cffff0000010000fffffffffffffffe'],
    ['hex(struct.pack("!4bdsxc2c0", 1, 2.5, "a", "bcd", "e"))', '010000000000000000000440610000626365'],
    ['hex(struct.pack(">fd", 0/0, struct.unpack("d", ("\\255"):rep(8))))', '7fc000007ff8000000000000'],
    ['struct.size("bilLT"), struct.size("!bd"), struct.size("c5x!2i")', '29, 16, 10'],
    ['struct.unpack(">", "ab", 3), (pcall(struct.unpack, ">", "ab", 4))', '3, false'],
    ['struct.size("yb3"), (pcall(struct.size, "_")), (pcall(struct.pack, "y"))', '1, false, false'],
    ['struct.unpack(">hI2<f", "?\\255\\254\\1\\2\\0\\0\\192?", 2)', '-2, 258, 1.5, 10'],
    ['struct.unpack("lL", ("\\255"):rep(16))', '-1, 1.844674407371e+19, 17'],
    ['struct.unpack("Bc0s", "\\2abc\\0d")', 'ab, c, 6'],
    ['struct.unpack("bc0", "\\255a")', "error: bad argument #2 to 'unpack' (data string too short)"],
    ['struct.unpack("s", "a")', 'error: unfinished string in data'],
    ['struct.unpack(("i0"):rep(9000), "")', 'error: stack overflow (too many results)'],
    ['struct.pack("i33", 1)', 'error: integral size 33 is larger than limit of 32'],
    ['struct.pack("!3")', 'error: alignment 3 is not a power of 2'],
    ['struct.pack("z")', "error: bad argument #1 to 'pack' (invalid format option 'z')"],
  ]);
});

describe('bit', () => {
  check([
    [
      'bit.tobit(2^32 + 5), bit.tobit(1.5), bit.tobit(2.5), bit.tobit(0/0), bit.tobit("-1")',
      '5, 2, 2, 0, -1',
    ],
    ['bit.bnot(0), bit.band(12, 10), bit.bor(1, 2, 4, 8, 16), bit.bxor(12, 10)', '-1, 8, 31, 6'],
    [
      'bit.lshift(1, 63), bit.rshift(-1, 28), bit.rshift(-1, 0), bit.arshift(-16, 2)',
      '-2147483648, 15, -1, -4',
    ],
    [
      'bit.tohex(bit.rol(0x12345678, 8)), bit.ror(1, 32), bit.tohex(bit.bswap(0xab), -9)',
      '34567812, 1, AB000000',
    ],
    ['bit.band()', "error: bad argument #1 to 'band' (number expected, got no value)"],
  ]);
});

describe('large inputs', () => {
  it.each([
    'cjson.decode(cjson.encode(text)) == text',
    'cjson.decode((" "):rep(1e6) .. "true")',
    '#cjson.decode(cjson.encode(list)) == #list',
    '#cmsgpack.unpack(cmsgpack.pack(list)) == #list',
    '#struct.pack(("x"):rep(1e5)) == 1e5',
    '#redis.sha1hex(text) == 40',
  ])('pause without changing results or charges: %s', (expression) => {
    const source = `local text, list = ARGV[1], {} for i = 1, 2e4 do list[i] = i end return ${expression}`;
    const argv = [`${'a'.repeat(5000)}\n`.repeat(100)];
    const whole = runLua(source, { argv, sliceSteps: 1e8 });
    const sliced = runLua(source, { argv, sliceSteps: 5000 });
    expect({ ...sliced, pauses: 0 }).toEqual({ ...whole, reply: ':1\r\n' });
    expect(sliced.pauses).toBeGreaterThan(whole.steps / 10_000);
  });
});
