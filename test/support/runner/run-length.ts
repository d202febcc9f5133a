/**
 * How much a test run covers, set by QUORATE_TEST_LENGTH:
 *   short   `npm test`: a sample of the tests of whole nodes, and a quarter of the seeds
 *   (unset) the usual seeds: `npm test -- --all`, CI, and `npx vitest run PATH`
 *   long    `.ci/nightly --all`, and most parts of `.ci/nightly`: more seeds or rounds in the slowest ones
 */
const LENGTH = process.env['QUORATE_TEST_LENGTH'];

export const IS_SHORT = LENGTH === 'short';
export const IS_LONG = LENGTH === 'long';

export const SIM_TESTS = IS_SHORT
  ? [
      'test/sim/random-runs/smoke.test.ts',
      'test/sim/{monitor/*,backups/create,sdk/loading,sdk/outages}.test.ts',
    ]
  : ['test/sim/**/*.test.ts'];

/** A short run has one test file for each way to access a cluster, and one that kills nodes. */
export const INTEGRATION_TESTS = IS_SHORT
  ? [
      'test/integration/{http/http-api,clients/grpc,clients/redis-cluster,embedding/embedded,nodes/cluster}.test.ts',
    ]
  : ['test/integration/**/*.test.ts'];

const SHORT_PART = 1 / 4;

/** How many seeds or rounds a test runs: `usual` in CI, and `long` in the nightly run. */
export function seedsToPlay(usual: number, long = usual): number {
  if (IS_SHORT) return Math.ceil(usual * SHORT_PART);
  return IS_LONG ? long : usual;
}
