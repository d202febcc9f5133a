/** Lua's `math` library. */
import { createHash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { expectPausable } from './pausing.js';
import { evalLua } from './run-lua.js';

const EXACT: [string, number][] = [
  ['2^53', 9_007_199_254_740_992],
  ['2^-1074', Number.MIN_VALUE],
  ['(-3)^33', -5_559_060_566_555_523],
  ['27^(1/3)', 3],
  ['(-8)^(1/3)', NaN],
  ['(-1/0)^-3', -0],
  ['0.5^(1/0)', 0],
  ['1^(0/0)', 1],
  ['math.log(8) / math.log(2)', 3],
  ['math.log(0)', -Infinity],
  ['math.exp(1)', Math.E],
  ['math.exp(710)', Infinity],
  ['math.sin(math.pi)', 1.2246467991473532e-16],
  ['math.sin(1e22)', -0.8522008497671888],
  ['math.cos(math.ldexp(6381956970095103, 797))', -4.687165924254628e-19],
  ['math.acos(-1)', Math.PI],
  ['math.atan2(-1, -1/0)', -Math.PI],
  ['math.tanh(-1/0)', -1],
  ['math.deg(math.pi)', 180],
  ['math.fmod(-7, 3)', -1],
  ['math.ldexp(3, -1075)', 1e-323],
  ['math.ldexp(math.frexp(5e-324))', Number.MIN_VALUE],
  ['select(2, math.modf(-3))', -0],
  ['math.max(1, "3", 0/0) + math.min(2, -1)', 2],
];

/** Prints every function's results for arguments of all magnitudes. */
const SAMPLES = `
  math.randomseed(1)
  local function sample(range) return math.ldexp(math.random() - 0.5, math.random(-range, range)) end
  local names = 'exp log log10 sin cos tan asin acos atan atan2 sinh cosh tanh pow fmod sqrt deg rad'
  local out = {}
  for name in names:gmatch('%w+') do
    for i = 1, 600 do
      local range = ({2, 10, 1024})[i % 3 + 1]
      out[#out + 1] = ('%.17g'):format(math[name](sample(range), sample(10)))
    end
  end
  return table.concat(out, ' ')`;

describe('the math library', () => {
  it.each(EXACT)('computes %s', (expression, expected) => {
    expect(Number(evalLua(`return ('%.17g'):format(${expression})`).replace('inf', 'Infinity'))).toBe(
      expected,
    );
  });

  it('is exact for powers of ten', () => {
    const source = `for n = -307, 308 do if 10^n ~= tonumber('1e' .. n) or math.log10(10^n) ~= n then return n end end`;
    expect(evalLua(source)).toBe('');
  });

  // Replicas must agree on every bit, so a change of this digest needs a new cluster version.
  it('gives the same results everywhere', () => {
    const results = evalLua(SAMPLES);
    expect(results.split(' ')).toHaveLength(18 * 600);
    expect(createHash('sha1').update(results).digest('hex')).toBe('a0a818c4d641d8d38bf95bfb935339a48d9af131');
  });

  it("draws random numbers from the request's seed, or Redis' sequence after randomseed", () => {
    const draw = (seed: number): string => evalLua('return math.random()', { seed });
    expect(draw(1)).toBe(draw(1));
    expect(draw(1)).not.toBe(draw(2));
    expect(evalLua('math.randomseed(7) return math.random(1000), math.random(1000), math.random(5, 9)')).toBe(
      '267, 683, 6',
    );
    expect(evalLua('return math.random(2, 1)')).toBe(
      "error: bad argument #2 to 'random' (interval is empty)",
    );
  });

  it('pauses while it converts many arguments', () => {
    expectPausable(
      `local t = {} for i = 1, 99 do t[i] = (' '):rep(9000) .. i end return math.max(unpack(t))`,
    );
  });
});
