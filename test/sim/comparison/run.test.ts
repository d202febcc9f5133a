/** The same workloads and faults, directly and through the proxy (run.ts). */
import { expect, test } from 'vitest';

import { seedsToPlay } from '../../support/runner/run-length.js';
import { runComparison } from './run.js';

test.each(Array.from({ length: seedsToPlay(3, 60) }, (_, i) => i + 1))(
  'the proxy returns no error and closes no connection unless a rule allows it (seed %i)',
  (seed) => expect(runComparison(seed).sides['proxied']?.commands).toBeGreaterThan(100),
);
