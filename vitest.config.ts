/**
 * Four projects that run one after the other, two files at a time: quick tests, the simulator, real processes, and the libraries
 * that use Redis. A path on the command line picks files from all of them. scripts/test.mjs overlaps the simulator with the others.
 */
import v8 from 'node:v8';
import { defineConfig } from 'vitest/config';

import { bundledTests } from './test/support/runner/bundled-tests.js';
import { LIBRARY_TESTS } from './test/support/runner/library-tests.js';
import { SummaryReporter } from './test/support/runner/reporter.js';
import { INTEGRATION_TESTS, IS_SHORT, SIM_TESTS } from './test/support/runner/run-length.js';
import { SlowFirstSequencer } from './test/support/runner/sequencer.js';

/** For tests that only compute: how long that takes says more of the machine's other work than of ours. */
const COMPUTING_MS_MAX = 1_200_000;

// For the worker threads, not for the processes that tests start. Tests run a lot of code a few times, so cheap compilation pays
// more than the fastest code, and they produce a lot of short-lived garbage.
v8.setFlagsFromString(
  '--always-sparkplug --max-inlined-bytecode-size-cumulative=200 --interrupt-budget=500000',
);
v8.setFlagsFromString('--max-semi-space-size=64');

export default defineConfig({
  test: {
    reporters: [new SummaryReporter()],
    sequence: { sequencer: SlowFirstSequencer },
    projects: [
      {
        plugins: [bundledTests()],
        test: {
          name: 'quick',
          include: ['test/**/*.test.ts'],
          exclude: ['test/sim/**', 'test/integration/**', 'test/structure/breaking/**', '**/node_modules/**'],
          pool: 'threads',
          // Files share a worker's modules: to load them anew for each file, and to compile them again once they are hot,
          // costs more than the tests. No test may leave something behind in a module.
          isolate: false,
          maxWorkers: 2,
          testTimeout: COMPUTING_MS_MAX,
          expect: { poll: { timeout: 90_000 } },
          sequence: { groupOrder: 0 },
        },
      },
      {
        plugins: [bundledTests()],
        test: {
          name: 'sim',
          include: SIM_TESTS,
          pool: 'threads',
          isolate: false,
          // Each worker spends many seconds on optimizing the same code.
          maxWorkers: IS_SHORT ? 1 : 2,
          testTimeout: COMPUTING_MS_MAX,
          hookTimeout: COMPUTING_MS_MAX,
          sequence: { groupOrder: 1 },
        },
      },
      {
        plugins: [bundledTests()],
        test: {
          name: 'integration',
          include: INTEGRATION_TESTS,
          globalSetup: ['test/support/runner/build-first.ts'],
          pool: 'forks',
          maxWorkers: 2,
          testTimeout: 240_000,
          hookTimeout: 240_000,
          expect: { poll: { timeout: 90_000 } },
          sequence: { groupOrder: 2 },
        },
      },
      {
        test: {
          name: 'libraries',
          include: [...LIBRARY_TESTS],
          globalSetup: ['test/support/runner/build-first.ts', 'test/libraries/cluster.ts'],
          pool: 'forks',
          maxWorkers: 2,
          testTimeout: 240_000,
          hookTimeout: 240_000,
          expect: { poll: { timeout: 90_000 } },
          sequence: { groupOrder: 3 },
        },
      },
    ],
  },
});
