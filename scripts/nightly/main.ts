/** `.ci/nightly`: reads the command line, and runs the parts on this machine. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { Command, InvalidArgumentError, Option } from 'commander';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import { freeze, git, restore } from './frozen-copy.js';
import { nightly, type Host, type Request } from './nightly.js';
import { SCHEDULE, type Schedule } from './parts.js';
import { HUNG_PART_MINUTES, PART_MINUTES_MAX, UsageError } from './progress.js';
import { runSteps, type StepOutcome } from './shell.js';

/** The guard runs the base with this checkout's flags and settings. Update this when older commits no longer accept them. */
const GUARD_BASE_OLDEST = '65f5b0d3';
/** Once these results are committed, another machine can continue the run. */
const RECORD_FILE = '.ci/nightly-results.json';
/** How much of a part's log is printed if the part hasn't passed. */
const TAIL_LINES = 40;

function parseTurn(text: string): number {
  if (!/^[1-9]\d{0,8}$/.test(text)) throw new InvalidArgumentError('Expected a whole number from 1.');
  return Number(text);
}

const turns = SCHEDULE.turns.length;
const command = new Command('.ci/nightly')
  .description(
    `Runs the tests that take too long for .ci/run, and one of ${turns} groups of long runs, in a frozen copy of one commit. ` +
      'If a run is unfinished, it runs the remaining parts, with the same commit, seed and group.',
  )
  .argument('[parts...]', 'run only these parts, even if they have passed; the part `ci` is .ci/run')
  .option('--all', 'include every long run; this tier has its own seed and results')
  .addOption(
    new Option('--retry', 'run the parts that have failed').conflicts(['fresh', 'status', 'record', 'list']),
  )
  .option('--commit <revision>', 'the commit for a new run, for --retry, or for named parts (default: HEAD)')
  .option(
    '--with <options>',
    "add options to the named parts' commands; the table shows them as reduced settings",
  )
  .option('--status', 'print the table of results; exit with 0 only if all parts have passed')
  .option('--record', `copy the results so far to ${RECORD_FILE}, for another machine`)
  .option('--list', 'print the names of the parts')
  .addOption(
    new Option('--fresh', 'discard the results, and start a new run').conflicts(['status', 'record']),
  )
  .addOption(
    new Option('--turn <N>', `take this group of long runs; ${turns + 1} is the same as 1, and so on`)
      .argParser(parseTurn)
      .conflicts('all'),
  )
  .option(
    '--directory <path>',
    'for the copy, the results and the logs',
    path.join(os.tmpdir(), 'quorate-nightly'),
  )
  .addHelpText(
    'after',
    `
Environment:
  QUORATE_TEST_SEED  the seed of a new run (default: from the time)
  GUARD_BASE         the commit that performance is compared with (default: a week old)

The run needs an otherwise idle machine, and a checkout with full history. A part may take
${PART_MINUTES_MAX} minutes, and is stopped after ${HUNG_PART_MINUTES}. The exit code is ${SKIPPED_EXIT_CODE} if no part has failed, but one was
reduced, or the machine lacked a tool or a permission, or was too busy to measure speed.`,
  )
  .parse();

const seedText = process.env['QUORATE_TEST_SEED'];
if (seedText !== undefined && !/^\d{1,9}$/.test(seedText))
  command.error(`nightly: QUORATE_TEST_SEED must have 1 to 9 digits; got "${seedText}"`, { exitCode: 2 });

const options = command.opts<Omit<Request, 'parts' | 'seed'> & { directory: string }>();
const directory = path.resolve(options.directory);
const copy = path.join(directory, 'copy');

/** The latest commit that is at least a week old, so that small regressions add up until they are detectable. */
function guardBase(): string {
  const base = git(copy, 'rev-list', '-1', '--first-parent', '--before=7 days ago', 'HEAD');
  const { status } = spawnSync('git', ['-C', copy, 'merge-base', '--is-ancestor', GUARD_BASE_OLDEST, base]);
  return status === 0 ? base : GUARD_BASE_OLDEST;
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

/** A second command would replace the files under the first one's part. */
function lockCopy(): void {
  const file = path.join(directory, 'pid');
  const pid = existsSync(file) ? Number(readFileSync(file, 'utf8')) : 0;
  if (pid > 0 && pid !== process.pid && isRunning(pid))
    throw new UsageError(`process ${pid} is using ${copy}; if it isn't a nightly run, delete ${file}`);
  mkdirSync(directory, { recursive: true });
  writeFileSync(file, String(process.pid));
  process.on('exit', () => rmSync(file, { force: true }));
}

const INTERRUPTS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

/** Stops a part that hangs. An interrupt stops it too, and then this process exits without saving a result. */
async function supervise(part: (signal: AbortSignal) => Promise<StepOutcome>): Promise<StepOutcome> {
  const stop = new AbortController();
  const timer = setTimeout(
    () => stop.abort(`after ${HUNG_PART_MINUTES} minutes`),
    HUNG_PART_MINUTES * 60_000,
  );
  let exitCode = 0;
  const interrupt = (name: NodeJS.Signals): void => {
    console.log('nightly: stopping the part; the same command starts it again');
    exitCode = 128 + os.constants.signals[name];
    stop.abort(`by ${name}`);
  };
  for (const name of INTERRUPTS) process.on(name, interrupt);
  const outcome = await part(stop.signal);
  if (exitCode !== 0) process.exit(exitCode);
  for (const name of INTERRUPTS) process.off(name, interrupt);
  clearTimeout(timer);
  return outcome;
}

let environment = process.env;
const host: Host = {
  directory,
  recordFile: RECORD_FILE,
  nodeVersion: process.versions.node,
  nowMs: Date.now,
  print: console.log,
  resolve(revision) {
    const words = ['rev-parse', '--quiet', '--verify', '--short=9', `${revision}^{commit}`];
    const { status, stdout } = spawnSync('git', words, { encoding: 'utf8' });
    return status === 0 ? stdout.trim() : null;
  },
  async freeze(commit) {
    lockCopy();
    if (git('.', 'status', '--porcelain') !== '') console.log("nightly: uncommitted changes aren't tested");
    freeze('.', commit, copy);
    const parts = pathToFileURL(path.join(copy, 'scripts/nightly/parts.ts'));
    return ((await import(parts.href)) as { SCHEDULE: Schedule }).SCHEDULE;
  },
  install() {
    // The installation exports variables that the parts need. The parts choose their own tests and lengths.
    const script = `. .ci/tools.sh; install_tools nightly >&2; unset QUORATE_TEST_PART QUORATE_TEST_LENGTH
      node -p 'JSON.stringify(process.env)'`;
    const { status, stdout } = spawnSync('sh', ['-euc', script], {
      cwd: copy,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    if (status === 0) environment = { GUARD_BASE: guardBase(), ...(JSON.parse(stdout) as NodeJS.ProcessEnv) };
    return status === 0;
  },
  async run(part, steps, seed) {
    // Each attempt has its own directory, so that a later pass doesn't erase the evidence of a failure.
    const time = new Date().toISOString().replace(/[-:]|\..*/g, '');
    const attempt = path.join(directory, 'logs', `${time}-${part}`);
    const log = path.join(attempt, 'output.log');
    mkdirSync(attempt, { recursive: true });
    console.log(`nightly: the output goes to ${log}`);
    restore(copy);
    const outcome = await supervise(async (signal) => {
      const shell = {
        directory: copy,
        log,
        signal,
        environment: { ...environment, QUORATE_TEST_SEED: String(seed) },
      };
      // Two commands that run at the same time would otherwise both build.
      const built = await runSteps(['node scripts/build.mjs --if-needed'], shell);
      return built === 'passed' ? runSteps(steps, shell) : built;
    });
    if (outcome === 'passed') return outcome;
    const reports = path.join(copy, 'data');
    if (existsSync(reports)) renameSync(reports, path.join(attempt, 'data'));
    console.log(readFileSync(log, 'utf8').trimEnd().split('\n').slice(-TAIL_LINES).join('\n'));
    return outcome;
  },
};

const seed = seedText === undefined ? undefined : Number(seedText);
try {
  process.exitCode = await nightly(SCHEDULE, { ...options, parts: command.args, seed }, host);
} catch (error) {
  if (!(error instanceof UsageError)) throw error;
  command.error(`nightly: ${error.message}`, { exitCode: 2 });
}
