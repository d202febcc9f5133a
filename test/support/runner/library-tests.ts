/**
 * The tests in `test/libraries`, which run libraries that use Redis. The libraries are installed separately by `npm run
 * test:libraries`, so most contributors don't need them.
 */
import { existsSync } from 'node:fs';

const areInstalled = existsSync('test/libraries/node_modules');

/** The adapters use the SDK, so they can't run against a Redis server. */
const FOLDERS = [
  'libraries',
  'libraries/queues',
  ...(process.env['REDIS_URL'] === undefined ? ['libraries/adapters'] : []),
];

/** The files of the tests, as patterns. Without the packages, it is one test that says what it needs. */
export const LIBRARY_TESTS: readonly string[] = areInstalled
  ? FOLDERS.map((folder) => `test/${folder}/*.test.mjs`)
  : ['test/libraries/not-installed.ts'];
