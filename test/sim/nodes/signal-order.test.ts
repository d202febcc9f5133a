/** The order in which clients are served and notified, in random runs on real nodes in simulated time. */
import { test } from 'vitest';

import { ORDER_RUNS } from '../mutants/order-arena.js';

test.each([1, 2])('BL10 a new blocking pop queues behind the clients that wait (seed %i)', ORDER_RUNS.pops);

test.each([1, 2, 3])(
  "PS7 a client's own write is invalidated before the next reply (seed %i)",
  ORDER_RUNS.invalidations,
);
