/** Hostile Lua programs can't break the interpreter. `npm run fuzz:lua` runs more of them, also with larger budgets. */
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

it('garbage collection does not keep the strings that it has replaced', async () => {
  const seed = 798_773_087;
  expect(limitsOf(seed).steps).toBeGreaterThanOrEqual(LARGE_STEPS);
  expect(await new HostileMode().check("local s = 'a' while true do s = s .. s end", seed)).toBeNull();
});
