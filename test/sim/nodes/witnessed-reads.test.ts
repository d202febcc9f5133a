/**
 * A deposed leader never returns a stale value for a forwarded read. witness-mutants.ts shows that each scenario can
 * fail.
 */
import { test } from 'vitest';
import { WITNESS_SCENARIOS } from '../mutants/witness-arena.js';

test.each([
  ['a follower in a later term', 'laterTerm'],
  ['one follower among five voters', 'fiveVoters'],
  ['a learner', 'learner'],
  ['a suspect replica that lost its vote', 'suspect'],
] as const)('%s does not confirm a read at a deposed leader', (_name, scenario) => {
  WITNESS_SCENARIOS[scenario](1);
});
