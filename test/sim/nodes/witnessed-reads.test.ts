/** A deposed leader never gives a follower a read index. witness-mutants.ts shows that each scenario can fail. */
import { test } from 'vitest';
import { WITNESS_SCENARIOS } from '../mutants/witness-arena.js';

test.each([
  ['one follower among five voters', 'fiveVoters'],
  ['a learner', 'learner'],
] as const)('%s does not confirm a read at a deposed leader', (_name, scenario) => {
  WITNESS_SCENARIOS[scenario](1);
});
