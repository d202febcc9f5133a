/** A subscriber gets every message or loses its connection, and keeps it if only other nodes fail (docs/design/reads.md#pubsub). */
import { expect, test } from 'vitest';

import { SUBSCRIBER_SCENARIOS } from './scenarios.js';

const RUNS = Object.keys(SUBSCRIBER_SCENARIOS).flatMap((name) => {
  const seeds = name === 'randomFaults' ? [1, 2, 3] : name === 'publisherMoves' ? [1, 2] : [1];
  return seeds.map((seed) => [name as keyof typeof SUBSCRIBER_SCENARIOS, seed] as const);
});

test.each(RUNS)('PS8 to PS11 hold in the scenario %s (seed %i)', (name, seed) => {
  expect(() => SUBSCRIBER_SCENARIOS[name](seed)).not.toThrow();
});
