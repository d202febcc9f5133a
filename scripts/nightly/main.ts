/** `.ci/nightly`: reads the command line, and runs the parts on this machine. */
import { execFileSync, spawnSync } from 'node:child_process';
import { Command, InvalidArgumentError, Option } from 'commander';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import { nightly, type Host, type Request } from './nightly.js';
import { SCHEDULE } from './parts.js';
import { PART_MINUTES_MAX } from './progress.js';
import { runSteps } from './shell.js';

const DIRECTORY = 'build/nightly';
/** The guard runs the base with this checkout's flags and settings. Update this when older commits no longer accept them. */
const GUARD_BASE_OLDEST = '65f5b0d3';

const git = (...args: string[]): string => execFileSync('git', args, { encoding: 'utf8' }).trim();

/** The latest commit that is at least a week old, so that small regressions add up until they are detectable. */
function guardBase(): string {
  const base = git('rev-list', '-1', '--first-parent', '--before=7 days ago', 'HEAD');
  const isRecent = spawnSync('git', ['merge-base', '--is-ancestor', GUARD_BASE_OLDEST, base]).status === 0;
  return isRecent ? base : GUARD_BASE_OLDEST;
}

function parseTurn(text: string): number {
  if (!/^[1-9]\d{0,8}$/.test(text)) throw new InvalidArgumentError('Expected a whole number from 1.');
  return Number(text);
}

const turns = SCHEDULE.turns.length;
const command = new Command('.ci/nightly')
  .description(
    `Runs the tests that take too long for .ci/run, and one of ${turns} groups of long runs, in turn. It continues the ` +
      "previous run until all of that run's parts have passed, with the same seed, and skips the parts that have passed.",
  )
  .argument('[parts...]', 'run only these parts, even if they have passed')
  .option('--all', 'include every long run; this tier has its own seed and progress')
  .option('--status', "print each part's commit and result; exit with 0 only if all parts have passed")
  .option('--list', 'print the names of the parts')
  .addOption(new Option('--fresh', 'discard the progress, and start with a new seed').conflicts('status'))
  .addOption(
    new Option('--turn <N>', `take this group of long runs; ${turns + 1} is the same as 1, and so on`)
      .argParser(parseTurn)
      .conflicts('all'),
  )
  .addHelpText(
    'after',
    `
Environment:
  QUORATE_TEST_SEED  the seed of a new run (default: from the time)
  GUARD_BASE         the commit that performance is compared with (default: a week old)

The run needs an otherwise idle machine, and a checkout with full history. A part may take
${PART_MINUTES_MAX} minutes. Progress is saved in ${DIRECTORY}. The exit code is ${SKIPPED_EXIT_CODE} if no part has failed,
but one was skipped because the machine lacks a tool or a permission.`,
  )
  .parse();

const seedText = process.env['QUORATE_TEST_SEED'];
if (seedText !== undefined && !/^\d{1,9}$/.test(seedText))
  command.error(`nightly: QUORATE_TEST_SEED must have 1 to 9 digits; got "${seedText}"`, { exitCode: 2 });

let environment = process.env;
const host: Host = {
  directory: DIRECTORY,
  nowMs: Date.now,
  commit: () => git('rev-parse', '--short=9', 'HEAD') + (git('status', '--porcelain') === '' ? '' : '-dirty'),
  print: console.log,
  install() {
    // The installation exports variables that the parts need. The parts choose their own tests and lengths.
    const script = `. .ci/tools.sh; install_tools nightly >&2; unset QUORATE_TEST_PART QUORATE_TEST_LENGTH
      node -p 'JSON.stringify(process.env)'`;
    const { status, stdout } = spawnSync('sh', ['-euc', script], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    if (status === 0) environment = { GUARD_BASE: guardBase(), ...(JSON.parse(stdout) as NodeJS.ProcessEnv) };
    return status === 0;
  },
  async run(steps, seed) {
    const shell = { environment: { ...environment, QUORATE_TEST_SEED: String(seed) }, print: console.log };
    // Two commands that run at the same time would otherwise both build.
    const built = await runSteps(['node scripts/build.mjs --if-needed'], shell);
    return built === 'passed' ? runSteps(steps, shell) : built;
  },
};

const request: Request = {
  ...command.opts<Omit<Request, 'parts' | 'seed'>>(),
  parts: command.args,
  seed: seedText === undefined ? undefined : Number(seedText),
};
process.exitCode = await nightly(SCHEDULE, request, host);
