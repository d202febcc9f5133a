/**
 * Which test files a run includes, set by QUORATE_TEST_PART:
 *   (unset)  all files
 *   ci       `.ci/run`: all files except those in NIGHTLY_ONLY
 *   coverage `npm run check -- coverage`: all files except those in NOT_MEASURED
 *   NAME     one part of `.ci/nightly`. Each file belongs to exactly one part.
 */
import { readdirSync } from 'node:fs';

/** Each part's path prefixes, relative to `test/`. A file belongs to the first part that matches. */
export const TEST_PARTS = {
  packaging: [
    'integration/clients/sdk-package.',
    'integration/clients/package-smoke.',
    'integration/operations/platforms.',
  ],
  deployment: [
    'integration/kubernetes/',
    'integration/operations/compose.',
    'integration/operations/systemd.',
  ],
  browser: ['integration/http/console', 'integration/chaos/timeline.'],
  processes: ['integration/'],
  // At their full size, these tests would keep the other libraries waiting for the cluster that they share.
  backlogs: ['libraries/queues/backlogs.'],
  libraries: ['libraries/'],
  'random-runs': ['sim/random-runs/'],
  'slot-migrations': ['sim/slot-migrations/'],
  transactions: ['sim/transactions/'],
  sim: ['sim/'],
  unit: [''],
} satisfies Record<string, string[]>;

/** The files that `.ci/run` leaves to the nightly run. Each comment names the tests that cover the subject in CI. */
export const NIGHTLY_ONLY: readonly string[] = [
  // Packaging: clients/package-smoke, and `npm run e2e -- smoke`.
  'clients/sdk-package',
  'operations/platforms',
  // Deployment: kubernetes/chart.
  'kubernetes/chart-api-server',
  'kubernetes/lifecycle',
  'kubernetes/recovery',
  'operations/compose',
  'operations/systemd',
  // Browser: http/console-smoke.
  'http/console',
  'chaos/timeline',
  // Draining and removing nodes: sim/moves, operations/operations and operations/readme.
  'operations/administration',
  // Rolling restarts: sim/nodes/rolling-restart, and operations/upgrade.
  'operations/rolling-restart',
  // New addresses: sim/nodes/changed-addresses, and nodes/newcomers.
  'nodes/changed-addresses',
].map((name) => `test/integration/${name}.test.ts`);

/** For leaving a single test out of `.ci/run`. Like the files above, it still runs in `npm test -- --all`. */
export const IS_CI = process.env['QUORATE_TEST_PART'] === 'ci';

/** Returns the test files below a directory, except those of installed packages and of the rule-breaking examples. */
export function testFiles(directory = 'test'): string[] {
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const file = `${directory}/${entry.name}`;
    if (!entry.isDirectory()) return /\.test\.\w+$/.test(file) ? [file] : [];
    return entry.name === 'node_modules' || file === 'test/structure/breaking' ? [] : testFiles(file);
  });
}

function partOf(file: string): string | undefined {
  return Object.entries(TEST_PARTS).find(([, prefixes]) =>
    prefixes.some((prefix) => file.startsWith(`test/${prefix}`)),
  )?.[0];
}

/** The slow files that `npm run check -- coverage` leaves out. It doesn't depend on which tier runs the other files. */
const NOT_MEASURED: readonly string[] = [
  'clients/sdk-package',
  'operations/platforms',
  'kubernetes/chart-api-server',
  'kubernetes/lifecycle',
  'kubernetes/recovery',
  'operations/compose',
  'operations/systemd',
  'http/console',
  'chaos/timeline',
  'operations/administration',
  'operations/rolling-restart',
  'nodes/changed-addresses',
].map((name) => `test/integration/${name}.test.ts`);

export function filesExcludedFrom(part: string | undefined): readonly string[] {
  if (part === undefined) return [];
  if (part === 'ci') return NIGHTLY_ONLY;
  if (part === 'coverage') return NOT_MEASURED;
  if (!(part in TEST_PARTS))
    throw new Error(
      `QUORATE_TEST_PART must be ci, coverage, ${Object.keys(TEST_PARTS).join(', ')}; got "${part}"`,
    );
  // This file reports missing libraries in place of their tests.
  return [...testFiles(), 'test/libraries/not-installed.ts'].filter((file) => partOf(file) !== part);
}
