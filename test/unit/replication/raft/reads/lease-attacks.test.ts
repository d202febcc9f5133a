/** No scripted attack on a lease or a witness gets a stale read. The mutants show that each scenario can fail. */
import { test } from 'vitest';
import { LEASE_SCENARIOS } from '../../../../sim/mutants/lease-arena.js';

test.each(Object.entries(LEASE_SCENARIOS))('no read is stale in the scenario %s', (_name, play) => {
  play();
});
