/**
 * The tests in `test/libraries`, which run libraries that use Redis. The libraries are installed separately by
 * `npm run e2e -- libraries`, so most contributors don't need them.
 */
import { existsSync } from 'node:fs';

const areInstalled = existsSync('test/libraries/node_modules');

/** The adapters use the SDK, and the Sentinel test starts a cluster, so they can't run against a Redis server. */
const DIRECTORIES = [
  'libraries',
  'libraries/queues',
  ...(process.env['REDIS_URL'] === undefined ? ['libraries/adapters', 'libraries/sentinel'] : []),
];

/**
 * Glob patterns for the test files. If the packages aren't installed, this is a single test that reports what is
 * missing.
 */
export const LIBRARY_TESTS: readonly string[] = areInstalled
  ? DIRECTORIES.map((directory) => `test/${directory}/*.test.mjs`)
  : ['test/libraries/not-installed.ts'];
