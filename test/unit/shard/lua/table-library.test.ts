/** Lua's `table` library. */
import { describe, expect, it } from 'vitest';
import { expectPausable } from './pausing.js';
import { evalLua } from './run-lua.js';

/** Each script starts with `t = {3, 1, 2}`. */
const CASES: [string, string][] = [
  [`return table.concat(t), table.concat(t, '-', 2), table.concat(t, '-', 3, 2)`, '312, 1-2, '],
  [`return table.concat(t, '', 1, 4)`, "error: invalid value (nil) at index 4 in table for 'concat'"],
  [`table.insert(t, 4) table.insert(t, 2, 5) return unpack(t)`, '3, 5, 1, 2, 4'],
  [`table.insert(t, 9, 'x') return t[4], t[9]`, 'nil, x'],
  [`t[0] = 'z' table.insert(t, -1, 'x') return unpack(t, -1, 4)`, 'x, nil, z, 3, 1, 2'],
  [`table.insert(t)`, "error: wrong number of arguments to 'insert'"],
  [`return table.remove(t, 1), table.remove(t), #t, t[1], select('#', table.remove(t, 5))`, '3, 2, 1, 1, 0'],
  [
    `for i = 1, 40000 do t[i] = i end table.insert(t, 2, 0) table.remove(t, 1) return t[1], t[2], t[20000], t[#t]`,
    '0, 2, 20000, 40000',
  ],
  [`table.insert(math, 1)`, 'error: Attempt to modify a readonly table'],
  [`table.sort(t) return unpack(t)`, '1, 2, 3'],
  [`t = {'b', '\\200', 'B', ''} table.sort(t) return unpack(t)`, ', B, b, \xc8'],
  [
    `t = {'b1', 'a2', 'b0', 'a1'} table.sort(t, function(a, b) return a:byte() < b:byte() end) return unpack(t)`,
    'a2, a1, b1, b0',
  ],
  [
    `local m = {__lt = function(a, b) return a[1] < b[1] end} for i = 1, 3 do t[i] = setmetatable({t[i]}, m) end table.sort(t) return t[1][1]`,
    '1',
  ],
  [`table.sort(t, function() t[#t + 1] = 0 return true end) return unpack(t, 1, 3)`, '2, 1, 3'],
  [`t[4] = 'a' return pcall(table.sort, t), unpack(t)`, 'false, 3, 1, 2, a'],
  [`t[7.5] = 1 return table.maxn(t), table.getn(t), table.maxn({})`, '7.5, 3, 0'],
  [`t.x = 9 return table.foreach(t, function(k, v) t[k] = nil if v == 9 then return k end end)`, 'x'],
  [`return table.foreachi(t, function(i, v) if v == 1 then return i end end)`, '2'],
  [`table.setn(t, 1)`, "error: 'setn' is obsolete"],
];

describe('the table library', () => {
  it.each(CASES)('runs %s', (source, expected) => {
    expect(evalLua(`local t = {3, 1, 2} ${source}`)).toBe(expected);
  });

  it.each(['table.sort(t)', 'table.insert(t, -1e15, 1)', 'table.concat(t)'])('pauses in %s', (call) => {
    expectPausable(`local t = {('a'):rep(7000):byte(1, -1)} ${call}`);
  });
});
