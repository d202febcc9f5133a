/** The scripts in `.ci` run every test file, call commands that exist, and can't pass without their tools. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it, onTestFinished } from 'vitest';

import { readCommandLine } from '../../chaos/options.js';
import { SUITES } from '../../scripts/bench/suite-list.js';
import { GROUPS } from '../../scripts/groups.mjs';
import { partsOf, SCHEDULE, type Parts } from '../../scripts/nightly/parts.js';
import { skipWithout } from '../support/platforms/features.js';
import {
  COVERED_IN_CI_BY,
  filesExcludedFrom,
  filesNamed,
  TEST_PARTS,
  testFiles,
} from '../support/runner/test-parts.js';
import { TEST_SEED } from '../support/runner/test-seed.js';

const VITEST = path.resolve('node_modules/vitest/vitest.mjs');
/** The file that documents each command's options. */
const HELP_FILES: Readonly<Record<string, string>> = {
  sim: 'test/sim/main.ts',
  'sim proxy': 'test/sim/comparison/main.ts',
  'sim mutants': 'test/sim/mutants/main.ts',
  'fuzz differential': 'test/differential/main.ts',
  'fuzz lua': 'test/fuzz/lua/main.ts',
  chaos: 'chaos/options.ts',
  'chaos bugs': 'chaos/bugs/main.ts',
  'chaos long': 'chaos/nightly.ts',
  'e2e failover': 'test/failover/main.ts',
  'e2e memory': 'test/memory/main.ts',
  'e2e queues': 'test/libraries/queues/experiment/main.ts',
  growth: 'test/growth/main.ts',
};

const read = (file: string): string => readFileSync(file, 'utf8');
const commandsOf = (parts: Parts): string[] => Object.values(parts).flat(2);
const commands = commandsOf(partsOf(SCHEDULE, null));
/** The environment without the settings of the run that this test is part of. */
const ENVIRONMENT = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^(QUORATE_TEST_|VITEST)/.test(name)),
);

function temporaryDirectory(): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-ci-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

describe('every test file', () => {
  const files = testFiles();

  it('belongs to a Vitest project', () => {
    const words = [VITEST, 'list', '--filesOnly'];
    const { stdout } = spawnSync(process.execPath, words, { encoding: 'utf8', env: ENVIRONMENT });
    const listed = new Set(stdout.replaceAll('\\', '/').match(/test\/\S+/g));
    const hasLibraries = existsSync('test/libraries/node_modules');
    const expected = files.filter((file) => hasLibraries || !file.startsWith('test/libraries/'));
    expect(expected).toContain('test/structure/ci.test.ts');
    expect(expected.filter((file) => !listed.has(file))).toEqual([]);
  });

  const filesRunBy = (command: string): string[] => {
    const [, part] = /QUORATE_TEST_PART=(\S+)/.exec(command) ?? [];
    const excluded = new Set(part === undefined ? files : filesExcludedFrom(part));
    return files.filter((file) => !excluded.has(file));
  };

  it('is run by exactly one part of every nightly run', () => {
    expect(commandsOf(SCHEDULE.everyRun).flatMap(filesRunBy).sort()).toEqual(files.toSorted());
  });

  it('is run at its full length by exactly one part of `.ci/nightly --all`', () => {
    const long = commands.filter((command) => command.includes('QUORATE_TEST_LENGTH=long'));
    expect(long.flatMap(filesRunBy).sort()).toEqual(files.toSorted());
  });
});

it('each nightly part has its own name, and the docs state the length of the rotation', () => {
  const names = [SCHEDULE.everyRun, ...SCHEDULE.turns, SCHEDULE.byName].flatMap((parts) =>
    Object.keys(parts),
  );
  expect(names).toEqual([...new Set(names)]);
  expect(read('docs/internals/testing.md')).toContain(`${SCHEDULE.turns.length} consecutive runs`);
});

it('the lists of test files name only files that exist, and CI keeps a test of each part', () => {
  const files = testFiles();
  const leftOut = filesExcludedFrom('ci');
  expect(leftOut.filter((file) => !files.includes(file))).toEqual([]);
  const covering = filesNamed(Object.values(COVERED_IN_CI_BY));
  expect(covering.filter((file) => !files.includes(file) || leftOut.includes(file))).toEqual([]);
  expect(filesExcludedFrom('coverage').filter((file) => !files.includes(file))).toEqual([]);
  for (const [part, prefixes] of Object.entries(TEST_PARTS)) {
    expect(prefixes.filter((prefix) => !files.some((file) => file.startsWith(`test/${prefix}`)))).toEqual([]);
    const excluded = new Set([...filesExcludedFrom(part), ...leftOut]);
    expect(
      files.some((file) => !excluded.has(file)),
      part,
    ).toBe(true);
  }
});

it.each(commands.filter((command) => command.startsWith('npm run ')))(
  '%s is a valid command',
  async (command) => {
    const [, , script = '', , ...words] = command.replaceAll('$seed', '1').split(' ');
    expect((JSON.parse(read('package.json')) as { scripts: object }).scripts).toHaveProperty([script]);
    const member = script in GROUPS && words[0]?.startsWith('-') === false ? words.shift() : undefined;
    if (script in GROUPS) expect(GROUPS[script]).toHaveProperty([member ?? '']);
    if (words.length === 0) return;
    const name = member === undefined ? script : `${script} ${member}`;
    const suite =
      script === 'bench' ? await SUITES.find((each) => each.name === words[0])?.load() : undefined;
    const help = suite?.HELP ?? read(HELP_FILES[name] ?? `the help of ${name}`);
    const flags = words.filter((word) => word.startsWith('--'));
    expect(
      flags.filter((flag) => !new RegExp(`${flag}\\b|'?${flag.slice(2)}'?: \\{ type`).test(help)),
    ).toEqual([]);
    if (name === 'chaos') expect(readCommandLine(words, () => 0)).not.toBeNull();
  },
);

it('fast-check is seeded, and no test calls the unseeded generator', () => {
  expect(fc.readConfigureGlobal().seed).toBe(TEST_SEED);
  expect(testFiles().filter((file) => /Math\.random\(/.test(read(file)))).toEqual([]);
});

describe('CI fails', () => {
  it('if a test is skipped, while an ordinary run only prints the reason', () => {
    const root = temporaryDirectory();
    writeFileSync(
      path.join(root, 'a.test.js'),
      "test('a', ({ skip }) => skip('no tool'));\ntest('b', () => {});",
    );
    const reporter = JSON.stringify(path.resolve('test/support/runner/reporter.ts'));
    writeFileSync(
      path.join(root, 'vitest.config.mjs'),
      `import { SummaryReporter } from ${reporter};
      export default { test: { globals: true, pool: 'threads', reporters: [new SummaryReporter()] } };`,
    );
    const run = (env: NodeJS.ProcessEnv): unknown[] => {
      const { status, stdout } = spawnSync(process.execPath, [VITEST, 'run'], {
        cwd: root,
        encoding: 'utf8',
        env,
      });
      return [status, stdout.includes('SKIPPED a: no tool'), stdout.trim().split('\n').at(-1)];
    };
    expect(run({ ...ENVIRONMENT, QUORATE_TEST_SKIPS: 'fail' })).toEqual([1, true, '1 passed, 1 failed']);
    expect(run(ENVIRONMENT)).toEqual([0, true, '1 passed, 0 failed, 1 skipped']);
  });

  it.for([
    ['npm', 3],
    ['apt_install', 3],
    ['conda_install', 9],
    ['nothing', 0],
  ] as const)('if and only if an installer keeps failing: %s', ([broken, attempts], context) => {
    skipWithout('a Unix shell', context);
    // Functions replace the programs, so that nothing is installed.
    const script = `set -eu; . .ci/tools.sh
      node() { :; }; sleep() { :; }; micromamba() { :; }; id() { echo 0; }
      npm() { :; }; conda_install() { :; }; apt_install() { cp "$TMPDIR/apt-get" "$TMPDIR/debian-tool"; }
      ${broken}() { false; }
      DEBIAN_FOR_CI=package:debian-tool CONDA_FOR_CI=package=1:conda-tool PATH="$TMPDIR:$PATH"
      LIBRARIES=$TMPDIR; mkdir "$LIBRARIES/node_modules"; touch "$LIBRARIES/package-lock.json"
      install_tools ci; printenv QUORATE_TEST_SKIPS`;
    const TMPDIR = temporaryDirectory();
    writeFileSync(path.join(TMPDIR, 'apt-get'), '', { mode: 0o755 });
    const env = { ...ENVIRONMENT, TMPDIR, QUORATE_TEST_REDIS: '' };
    const { status, stdout, stderr } = spawnSync('sh', ['-c', script], { encoding: 'utf8', env });
    expect(stderr.match(/attempt \d of 3 failed/g) ?? [], stderr).toHaveLength(attempts);
    expect([status, stdout]).toEqual(attempts === 0 ? [0, 'fail\n'] : [1, '']);
  });
});
