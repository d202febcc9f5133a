/** A connection's order across shards under random faults (order-run.ts). */
import { expect, test } from 'vitest';

import { seedsToPlay } from '../../support/runner/run-length.js';
import { runPipelines } from './order-run.js';

test.each(Array.from({ length: seedsToPlay(1, 40) }, (_, i) => i + 1))(
  "X11 nobody sees a connection's write without its earlier ones (seed %i)",
  (seed) => {
    const { steps, races, batched } = runPipelines(seed);
    expect(Math.min(steps, races, batched)).toBeGreaterThan(50);
  },
);
