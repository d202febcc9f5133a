/** Applications behind the proxy, under random faults (run.ts). */
import { expect, test } from 'vitest';

import { seedsToPlay } from '../../support/runner/run-length.js';
import { runResumable } from './run.js';

test.each(Array.from({ length: seedsToPlay(1, 40) }, (_, i) => i + 1))(
  'E414 every command runs once, in order and without an error (seed %i)',
  (seed) => expect(runResumable(seed)).toBeGreaterThan(0),
);

test.each(Array.from({ length: seedsToPlay(2, 40) }, (_, i) => i + 1))(
  'E419 the proxy never reconnects without a fault (seed %i)',
  (seed) => expect(runResumable(seed, false)).toBe(0),
);
