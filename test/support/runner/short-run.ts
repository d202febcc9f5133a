/**
 * What `npm test` leaves to `npm test -- --all`, so that it takes less than three minutes: most tests of whole nodes, simulated and
 * real, and most seeds of the campaigns, which are the tests that play many. Any other run (`npx vitest run PATH`, too) plays
 * everything whole.
 */
const isShort = process.env['QUORATE_TEST_SHORT'] === '1';

/** Files that this run does without, as patterns. */
export const LEFT_OUT: readonly string[] = isShort
  ? [
      'test/sim/{disks,doctor,meta-group,moves,nodes}/*.test.ts',
      'test/sim/random-runs/!(smoke).test.ts',
      // One file for each way into a cluster, and one for what a node's end leaves behind.
      'test/integration/{chaos,embedding,examples,operations}/*.test.ts',
      'test/integration/clients/{edge-*,many-clients,python-client,read-allocations,*-failover,*-package,sessions}.test.ts',
      'test/integration/nodes/!(cluster).test.ts',
      'test/libraries/**',
    ]
  : [];

const SHORT_PART = 1 / 4;

/** How many seeds a campaign plays in this run, of so many. */
export function seedsToPlay(count: number): number {
  return isShort ? Math.ceil(count * SHORT_PART) : count;
}
