/** Hostile Lua programs can't break the interpreter. `npm run fuzz -- lua` runs more of them, also with larger budgets. */
import { expect, it } from 'vitest';

import { LARGE_STEPS, limitsOf } from '../fuzz/lua/hostile-programs.js';
import { HostileMode } from '../fuzz/lua/hostile.js';
import { seedsToPlay } from '../support/runner/run-length.js';

const PROGRAMS = seedsToPlay(400);

it('hostile programs never throw, stay within their budget, and have the same result in a cold and a warm engine', async () => {
  const mode = new HostileMode();
  for (let seed = 1; seed <= PROGRAMS; seed++) {
    if (limitsOf(seed).steps >= LARGE_STEPS) continue;
    expect(await mode.check(mode.generate(seed), seed), `seed ${seed}`).toBeNull();
  }
  const { replies, errors, overBudget } = mode.counts;
  expect(Math.min(replies, errors, overBudget)).toBeGreaterThan(PROGRAMS / 20);
});

it.each([
  ['strings that garbage collection has replaced', 798_773_087, "local s = 'a' while true do s = s .. s end"],
  [
    'the buffer for a command with many long arguments',
    798_819_756,
    "local t, s = {}, ('x'):rep(19800) for i = 1, 3000 do t[i] = s end while true do redis.pcall(unpack(t)) end",
  ],
  ['fractional keys and values', 798_820_813, 'local t = {} for i = 1, 1e9 do t[i + 0.5] = i + 0.5 end'],
])('a script keeps no more memory than it was charged: %s', async (_what, seed, source) => {
  expect(limitsOf(seed).steps).toBeGreaterThanOrEqual(LARGE_STEPS);
  expect(await new HostileMode().check(source, seed)).toBeNull();
});
