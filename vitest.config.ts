/**
 * Groups, one after the other, since they want the machine in different ways: quick tests on both cores, the simulator
 * on both, then real processes, two files at a time, and last the libraries that use Redis. A path on the command line
 * picks files from all of them.
 */
import { defineConfig } from 'vitest/config';

import { bundledTests } from './test/support/runner/bundled-tests.js';
import { LIBRARY_TESTS } from './test/support/runner/library-tests.js';
import { SummaryReporter } from './test/support/runner/reporter.js';
import { LEFT_OUT } from './test/support/runner/short-run.js';

/** For tests that only compute: how long that takes says more of the machine's other work than of ours. */
const COMPUTING_MS_MAX = 600_000;

export default defineConfig({
  test: {
    reporters: [new SummaryReporter()],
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
          include: ['test/sim/**/*.test.ts'],
          exclude: [...LEFT_OUT],
          pool: 'threads',
          isolate: false,
          maxWorkers: 2,
          testTimeout: COMPUTING_MS_MAX,
          sequence: { groupOrder: 1 },
        },
      },
      {
        plugins: [bundledTests()],
        test: {
          name: 'integration',
          include: ['test/integration/**/*.test.ts'],
          exclude: [...LEFT_OUT],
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
          exclude: [...LEFT_OUT],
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
