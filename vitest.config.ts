/**
 * Defines five projects that run sequentially, two files at a time. A path on the command line selects files from all
 * projects. scripts/test.mjs runs the CPU-bound projects, `quick` and `sim`, concurrently with the others.
 */
import v8 from 'node:v8';
import { defineConfig } from 'vitest/config';

import { bundledTests } from './test/support/runner/bundled-tests.js';
import { LIBRARY_TESTS } from './test/support/runner/library-tests.js';
import { SummaryReporter } from './test/support/runner/reporter.js';
import { INTEGRATION_TESTS, IS_LONG, IS_SHORT, SIM_TESTS } from './test/support/runner/run-length.js';
import { SlowFirstSequencer } from './test/support/runner/sequencer.js';
import { filesExcludedFrom } from './test/support/runner/test-parts.js';
import { TEST_V8_FLAGS } from './test/support/runner/v8-flags.js';

/**
 * The timeout for CPU-bound tests. It is generous, because their duration depends mostly on how busy the machine is.
 * In the nightly run, one test may take most of its part's time.
 */
const COMPUTING_MS_MAX = IS_LONG ? 7_200_000 : 1_200_000;

// The worker threads inherit these flags.
v8.setFlagsFromString(TEST_V8_FLAGS.join(' '));

/** Unit tests that use real sockets, timers or child processes, and so must not be starved of CPU time. */
const IO_TESTS = [
  'test/conformance/**/*.test.ts',
  'test/unit/{adapters,bench,chaos,cli,operations}/**/*.test.ts',
  'test/unit/replication/storage/log/level-faults.test.ts',
  'test/unit/setup-script.test.ts',
];

const EXCLUDED = ['**/node_modules/**', ...filesExcludedFrom(process.env['QUORATE_TEST_PART'])];
const SEED_PROPERTIES = 'test/support/runner/seed-properties.ts';

/** Files share a worker's modules, since loading and optimizing them again costs more than the tests. No test may leave state in a module. */
const IN_THREADS = {
  pool: 'threads',
  isolate: false,
  exclude: EXCLUDED,
  setupFiles: ['test/support/runner/byte-equality.ts', SEED_PROPERTIES],
  maxWorkers: 2,
  testTimeout: COMPUTING_MS_MAX,
  hookTimeout: COMPUTING_MS_MAX,
  expect: { poll: { timeout: 90_000 } },
};

/** Not for tests with real timers, one of which could still use a table after its file has ended. */
const WITH_FREED_TABLES = [...IN_THREADS.setupFiles, 'test/support/runner/free-tables.ts'];

const IN_PROCESSES = {
  pool: 'forks',
  exclude: EXCLUDED,
  setupFiles: IN_THREADS.setupFiles,
  maxWorkers: 2,
  testTimeout: 240_000,
  hookTimeout: 240_000,
  expect: { poll: { timeout: 90_000 } },
};

const BUILD_FIRST = 'test/support/runner/build-first.ts';

export default defineConfig({
  test: {
    reporters: [new SummaryReporter()],
    sequence: { sequencer: SlowFirstSequencer },
    projects: [
      {
        plugins: [bundledTests()],
        test: {
          ...IN_THREADS,
          name: 'quick',
          setupFiles: WITH_FREED_TABLES,
          include: ['test/**/*.test.ts'],
          exclude: [...IO_TESTS, 'test/{sim,integration,structure/breaking}/**', ...EXCLUDED],
          sequence: { groupOrder: 0 },
        },
      },
      {
        plugins: [bundledTests()],
        test: { ...IN_THREADS, name: 'io', include: IO_TESTS, sequence: { groupOrder: 1 } },
      },
      {
        plugins: [bundledTests()],
        test: {
          ...IN_PROCESSES,
          name: 'integration',
          include: INTEGRATION_TESTS,
          globalSetup: [BUILD_FIRST],
          sequence: { groupOrder: 2 },
        },
      },
      {
        plugins: [bundledTests()],
        test: {
          ...IN_THREADS,
          name: 'sim',
          setupFiles: [...WITH_FREED_TABLES, 'test/sim/world/pooled-buffers.ts'],
          include: SIM_TESTS,
          // Each worker spends many seconds optimizing the same code.
          maxWorkers: IS_SHORT ? 1 : 2,
          sequence: { groupOrder: 3 },
        },
      },
      {
        // The libraries that use Redis share one cluster.
        test: {
          ...IN_PROCESSES,
          name: 'libraries',
          include: [...LIBRARY_TESTS],
          globalSetup: [BUILD_FIRST, 'test/libraries/cluster.ts'],
          sequence: { groupOrder: 4 },
        },
      },
    ],
  },
});
