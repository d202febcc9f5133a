/** Reads at followers are linearizable, and keep their order within a connection. */
import { test } from 'vitest';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { LOCAL_READ_SCENARIOS } from './scenarios.js';

const { underFaults, neighborsUnderFaults, ...SCRIPTED } = LOCAL_READ_SCENARIOS;

test.each(Object.entries(SCRIPTED))('C2c C3 %s', (_name, scenario) => scenario(1));

test.each(Array.from({ length: 2 * seedsToPlay(2) }, (_, i) => i + 1))(
  'C2c C3 pipelined reads at every node, under faults (seed %i)',
  underFaults,
);

test.each(Array.from({ length: 2 * seedsToPlay(1) }, (_, i) => i + 1))(
  'C2d C3 pipelined reads at six nodes in three zones, under faults (seed %i)',
  neighborsUnderFaults,
);
