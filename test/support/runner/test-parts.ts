/**
 * Which test files a run includes, set by QUORATE_TEST_PART:
 *   (unset)  all files
 *   ci       `.ci/run`: all files except the keys of COVERED_IN_CI_BY
 *   coverage `npm run check -- coverage`: all files except the keys of SLOW_TOOLS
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
  deployment: ['integration/kubernetes/', 'integration/operations/systemd.'],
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

/** The slow packaging, deployment and browser tests, each with the test that covers its subject in CI. */
const SLOW_TOOLS = {
  'integration/chaos/timeline': 'integration/http/console-smoke',
  'integration/clients/sdk-package': 'integration/clients/package-smoke',
  'integration/http/console': 'integration/http/console-smoke',
  'integration/http/console-keys': 'unit/console/values',
  'integration/kubernetes/chart-api-server': 'integration/kubernetes/chart',
  'integration/kubernetes/lifecycle': 'sim/orchestrators/scale-down',
  'integration/kubernetes/recovery': 'sim/orchestrators/lost-volume',
  'integration/operations/platforms': 'structure/portability',
  'integration/operations/systemd': 'integration/clients/package-smoke',
};

/** The tests on real processes that `.ci/run` leaves to the nightly run, each with a cheaper test of its subject. */
export const COVERED_IN_CI_BY: Readonly<Record<string, string>> = {
  ...SLOW_TOOLS,
  'integration/backups/recipe': 'sim/backups/restore',
  'integration/chaos/chaos': 'sim/random-runs/smoke',
  'integration/chaos/command': 'sim/random-runs/smoke',
  'integration/chaos/failover': 'sim/proxy/proxy',
  'integration/chaos/feeds': 'sim/random-runs/feed',
  'integration/chaos/fuzz': 'sim/nodes/control-fuzz',
  'integration/chaos/queues': 'sim/nodes/pops',
  'integration/clients/blocking-calls': 'sim/sdk/blocking',
  'integration/clients/differential-large': 'integration/clients/differential',
  'integration/clients/edge-flood': 'sim/nodes/large-requests',
  'integration/clients/messages': 'sim/nodes/messages',
  'integration/clients/redis-cluster-failover': 'sim/nodes/rerouting',
  'integration/clients/sdk': 'sim/sdk/outages',
  'integration/clients/sessions': 'sim/random-runs/sessions',
  'integration/examples/grpc': 'integration/clients/python-client',
  'integration/examples/shop': 'sim/sdk/loading',
  'integration/nodes/apply-failures': 'sim/nodes/apply-failures',
  'integration/nodes/changed-addresses': 'sim/nodes/changed-addresses',
  'integration/nodes/encryption': 'sim/disks/encryption',
  'integration/nodes/host-names': 'sim/nodes/changed-addresses',
  'integration/nodes/identity': 'sim/disks/copied-directory',
  'integration/nodes/newcomers': 'sim/nodes/changed-addresses',
  'integration/nodes/split-and-merge': 'sim/slot-migrations/sdk-clients',
  'integration/nodes/storage-in-memory': 'sim/disks/storage-in-memory',
  'integration/operations/administration': 'sim/moves/movement',
  'integration/operations/cluster-config': 'sim/nodes/live-settings',
  'integration/operations/dev': 'integration/operations/readme',
  'integration/operations/doctor': 'sim/doctor/doctor-faults',
  'integration/operations/lost-majority': 'sim/meta-group/lost-majority',
  'integration/operations/migration': 'sim/copies/import',
  'integration/operations/operations': 'sim/moves/movement',
  'integration/operations/readiness': 'sim/nodes/readiness',
  'integration/operations/rolling-restart': 'sim/nodes/rolling-restart',
  'integration/operations/rules': 'sim/random-runs/rules',
  'integration/operations/shard-verify': 'sim/nodes/shard-verify',
  'integration/operations/upgrade': 'sim/random-runs/upgrade',
  'libraries/cluster-clients': 'unit/server/api/resp/commands/cluster-commands',
  'libraries/lost-leader': 'sim/nodes/rerouting',
  'libraries/sentinel/failover': 'sim/nodes/sentinel',
};

/** Returns the files of tests that are named as above: relative to `test/`, and without an extension. */
export function filesNamed(names: readonly string[]): string[] {
  return names.map((name) => `test/${name}.test.${name.startsWith('libraries/') ? 'mjs' : 'ts'}`);
}

/** For running a test in a cheaper form in `.ci/run`. The nightly run and `npm test -- --all` have the usual form. */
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

export function filesExcludedFrom(part: string | undefined): readonly string[] {
  if (part === undefined) return [];
  if (part === 'ci') return filesNamed(Object.keys(COVERED_IN_CI_BY));
  if (part === 'coverage') return filesNamed(Object.keys(SLOW_TOOLS));
  if (!(part in TEST_PARTS))
    throw new Error(
      `QUORATE_TEST_PART must be ci, coverage, ${Object.keys(TEST_PARTS).join(', ')}; got "${part}"`,
    );
  // This file reports missing libraries in place of their tests.
  return [...testFiles(), 'test/libraries/not-installed.ts'].filter((file) => partOf(file) !== part);
}
