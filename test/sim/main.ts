/**
 * The simulator's command line (see `--help`). Prints the seed, one line per run, and finally `N passed, N failed`. On
 * a failure it exits with code 1 and prints the error, the minimal set of faults, and a command that reproduces it. Run
 * i uses seed + i, so each run can be repeated on its own. With `--raft-trace FILE`, it writes a trace for a model
 * check instead (trace/command.ts).
 */
import { randomInt } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import './world/pooled-buffers.js';
import { Batch, describeRun } from './random-runs/batch.js';
import { isKvBug, KV_BUG_FAULTS, KV_BUGS, swarmFor, type KvBug } from './bugs/kv-bugs.js';
import { BREAK_FAULTS, BREAK_RULES, BREAK_SWARMS, isBreakRule, type BreakRule } from './bugs/break-rules.js';
import {
  brokenEngine,
  CLIENT_BUG_FAULTS,
  CLIENT_BUGS,
  isClientBug,
  type ClientBug,
} from './bugs/client-bugs.js';
import { describeFault, FAULT_KINDS, isFaultKind, type FaultKind } from './faults/fault-plan.js';
import { SLOT_MIGRATION_RUNS } from './slot-migrations/runs.js';
import { nodeUnderTest } from './worlds/node-under-test.js';
import { runSimulation, type RunOptions, type RunReport } from './random-runs/run.js';
import { shrink } from './random-runs/shrink.js';
import { describeSwarm } from './random-runs/swarm.js';
import { TRANSACTION_RUNS } from './transactions/runs.js';
import { traceCommand } from './trace/command.js';

const STEPS_DEFAULT = 600;
const SHRINK_SECONDS_DEFAULT = 60;
const LOG_LINES_SHOWN = 40;
const PROGRESS_MS = 10_000;
/** A slow machine fits fewer runs into `--minutes`, so a batch may take this many times as long to hit every mark. */
const OVERTIME_FACTOR = 3;

const HELP = `npm run sim -- [options]
  --seed N          seed of the first run; run i has seed N + i (default: random, printed)
  --runs K          number of runs (default 1)
  --minutes N       run for this long instead of --runs, and print progress every ten seconds
  --steps M         operations to acknowledge before a run's faults end (default ${STEPS_DEFAULT}, at least 200)
  --kinds LIST      inject only these fault kinds: ${FAULT_KINDS.join(' ')}
  --slot-migrations KIND runs with many slot migrations: ${Object.keys(SLOT_MIGRATION_RUNS).join(' ')}
  --transactions KIND  runs with many cross-shard transactions: ${Object.keys(TRANSACTION_RUNS).join(' ')}
  --encryption      nodes turn on encryption at rest and rotate their master keys as they restart
  --ordered         all keys have an ordered index
  --faults LIST     inject only the planned faults with these numbers
  --shrink SECONDS  time limit for finding a failure's minimal set of faults (default ${SHRINK_SECONDS_DEFAULT}, 0 disables it)
  --break RULE      plant a bug: ${[...BREAK_RULES, ...KV_BUGS, ...CLIENT_BUGS].join(' ')}
  --history FILE    write the last run's history
  --verbose         print log lines as they are written
  --help`;

interface Options {
  readonly seed: number;
  readonly runs: number;
  readonly steps: number;
  /** Keep running more seeds for this long. 0 disables the time limit. */
  readonly minutes: number;
  readonly kinds: readonly FaultKind[] | null;
  readonly faults: ReadonlySet<number> | null;
  readonly slotMigrations: keyof typeof SLOT_MIGRATION_RUNS | null;
  readonly transactions: keyof typeof TRANSACTION_RUNS | null;
  readonly encryption: boolean;
  readonly ordered: boolean;
  readonly shrinkSeconds: number;
  readonly breakRule: BreakRule | KvBug | ClientBug | null;
  readonly historyFile: string | null;
  readonly verbose: boolean;
}

function main(): number {
  const traced = traceCommand(process.argv.slice(2));
  if (traced !== null) return traced;
  let options: Options | null;
  try {
    options = parseOptions();
  } catch (error) {
    console.error(`sim: ${(error as Error).message}`);
    return 2;
  }
  if (options === null) {
    console.log(HELP);
    return 0;
  }
  console.log(`seed: ${options.seed}`);
  const batch = new Batch();
  playAll(options, batch);
  const shortcomings = needsFullCoverage(options) ? batch.shortcomings() : [];
  for (const line of shortcomings) console.log(`batch: ${line}`);
  console.log(batch.totalsLine());
  console.log(batch.sdkLine());
  console.log(batch.faultsLine());
  console.log(batch.marksLine());
  console.log(batch.speedLine());
  if (options.minutes > 0) for (const line of batch.targetLines()) console.log(line);
  // A batch without enough coverage counts as one failure, so that the last line reflects it.
  const failed = batch.failed + (shortcomings.length > 0 ? 1 : 0);
  console.log(`${batch.passed} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
}

/** A batch with selected fault kinds or planted bugs doesn't need full coverage. */
function needsFullCoverage({ kinds, faults, breakRule, slotMigrations, transactions }: Options): boolean {
  return (kinds ?? faults ?? breakRule ?? slotMigrations ?? transactions) === null;
}

function playAll(options: Options, batch: Batch): void {
  const { minutes, seed: firstSeed, runs } = options;
  const beginMs = performance.now();
  let progressAtMs = beginMs + PROGRESS_MS;
  const isOver = (): boolean => {
    if (minutes === 0) return batch.runs >= runs;
    const lacksMarks = needsFullCoverage(options) && batch.missingMarks().length > 0;
    return performance.now() - beginMs >= minutes * 60_000 * (lacksMarks ? OVERTIME_FACTOR : 1);
  };
  while (!isOver()) {
    const seed = firstSeed + batch.runs;
    const startMs = performance.now();
    const cpuBefore = process.cpuUsage();
    const report = runSimulation(runOptions(options, seed, options.faults));
    const wallMs = performance.now() - startMs;
    const { user, system } = process.cpuUsage(cpuBefore);
    batch.add(report, wallMs, (user + system) / 1000);
    if (minutes === 0) console.log(describeRun(report, wallMs));
    if (options.historyFile !== null) writeFileSync(options.historyFile, report.history());
    if (report.failure !== null) explain(report, options, wallMs);
    if (minutes > 0 && performance.now() >= progressAtMs) {
      const seconds = ((performance.now() - beginMs) / 1000).toFixed(0);
      console.log(`after ${seconds} s, seed ${seed}: ${batch.failed} failed; ${batch.speedLine()}`);
      progressAtMs = performance.now() + PROGRESS_MS;
    }
  }
}

function runOptions(options: Options, seed: number, faults: ReadonlySet<number> | null): RunOptions {
  const tested = {
    ...whatIsTested(options.breakRule),
    ...(options.slotMigrations && SLOT_MIGRATION_RUNS[options.slotMigrations]),
    ...(options.transactions && TRANSACTION_RUNS[options.transactions]),
  };
  return {
    seed,
    steps: options.steps,
    ...tested,
    swarm: {
      ...tested.swarm,
      ...(options.encryption && { encryption: 'changing' }),
      hasIndexes: options.ordered,
    },
    faults: options.kinds ?? tested.faults ?? null,
    onlyFaults: faults,
    print: options.verbose ? (line) => console.log(line) : null,
  };
}

/** The node and client under test, possibly with a planted bug in one of them. */
function whatIsTested(
  rule: BreakRule | KvBug | ClientBug | null,
): Pick<RunOptions, 'createNode' | 'createEngine' | 'faults' | 'swarm'> {
  if (rule === null) return { createNode: nodeUnderTest(null), faults: null };
  if (isBreakRule(rule))
    return { createNode: nodeUnderTest(rule), faults: BREAK_FAULTS[rule], swarm: BREAK_SWARMS[rule] ?? {} };
  if (isKvBug(rule))
    return { createNode: nodeUnderTest(rule), faults: KV_BUG_FAULTS[rule], swarm: swarmFor(rule) };
  return {
    createNode: nodeUnderTest(null),
    createEngine: brokenEngine(rule),
    faults: CLIENT_BUG_FAULTS[rule],
  };
}

function explain(report: RunReport, options: Options, wallMs: number): void {
  if (options.minutes > 0) console.log(describeRun(report, wallMs));
  for (const line of report.logs.slice(-LOG_LINES_SHOWN)) console.log(`  ${line}`);
  console.log(`  swarm: ${describeSwarm(report.swarm)}`);
  console.log(`  faults: ${report.faults.map(describeFault).join(', ')}`);
  console.log(`  found by ${report.checker}: ${report.failure ?? ''}`);
  console.log(`repeat: ${repeatLine(report.seed, options, options.faults)}`);
  if (options.shrinkSeconds > 0) shrinkFailure(report, options);
}

/** Finds the minimal faults that cause the failure, and prints a command that replays only those. */
function shrinkFailure(report: RunReport, options: Options): void {
  const endMs = performance.now() + options.shrinkSeconds * 1000;
  const numbers = report.faults.map(({ number }) => number);
  const silent = { ...options, verbose: false };
  const found = shrink(
    numbers,
    (faults) => runSimulation(runOptions(silent, report.seed, new Set(faults))).checker === report.checker,
    () => performance.now() >= endMs,
  );
  const left = report.faults.filter(({ number }) => found.faults.includes(number));
  const words = found.isMinimal ? '' : ' (time was over: fewer might do)';
  console.log(`  it takes ${left.length} of ${numbers.length} faults${words}, found in ${found.runs} runs:`);
  for (const fault of left) console.log(`    ${describeFault(fault)}`);
  console.log(`repeat: ${repeatLine(report.seed, options, new Set(found.faults))}`);
}

function repeatLine(seed: number, options: Options, faults: ReadonlySet<number> | null): string {
  const { breakRule, kinds, steps } = options;
  const words = ['npm run sim --', `--seed ${seed}`, '--runs 1', `--steps ${steps}`];
  if (kinds !== null) words.push(`--kinds ${kinds.join(',')}`);
  if (options.slotMigrations !== null) words.push(`--slot-migrations ${options.slotMigrations}`);
  if (options.transactions !== null) words.push(`--transactions ${options.transactions}`);
  if (options.encryption) words.push('--encryption');
  if (options.ordered) words.push('--ordered');
  if (breakRule !== null) words.push(`--break ${breakRule}`);
  if (faults !== null) words.push(`--faults ${faults.size === 0 ? 'none' : [...faults].join(',')}`);
  return words.join(' ');
}

function parseOptions(): Options | null {
  const { values } = parseArgs({
    options: {
      seed: { type: 'string' },
      runs: { type: 'string' },
      steps: { type: 'string' },
      minutes: { type: 'string' },
      kinds: { type: 'string' },
      faults: { type: 'string' },
      'slot-migrations': { type: 'string' },
      transactions: { type: 'string' },
      encryption: { type: 'boolean' },
      ordered: { type: 'boolean' },
      shrink: { type: 'string' },
      break: { type: 'string' },
      history: { type: 'string' },
      verbose: { type: 'boolean' },
      help: { type: 'boolean' },
    },
  });
  if (values.help === true) return null;
  const breakRule = values.break ?? null;
  if (breakRule !== null && !isBreakRule(breakRule) && !isKvBug(breakRule) && !isClientBug(breakRule)) {
    const rules = [...BREAK_RULES, ...KV_BUGS, ...CLIENT_BUGS].join(', ');
    throw new Error(`--break: expected one of ${rules}, not ${breakRule}`);
  }
  return {
    seed: values.seed === undefined ? randomInt(2 ** 31) : integer('--seed', values.seed, 0),
    runs: integer('--runs', values.runs ?? '1', 1),
    steps: integer('--steps', values.steps ?? String(STEPS_DEFAULT), 1),
    minutes: values.minutes === undefined ? 0 : integer('--minutes', values.minutes, 1),
    kinds: values.kinds === undefined ? null : values.kinds.split(',').map(faultKind),
    faults: values.faults === undefined ? null : faultNumbers(values.faults),
    slotMigrations: kindOfRun('--slot-migrations', values['slot-migrations'], SLOT_MIGRATION_RUNS),
    transactions: kindOfRun('--transactions', values.transactions, TRANSACTION_RUNS),
    encryption: values.encryption ?? false,
    ordered: values.ordered ?? false,
    shrinkSeconds: integer('--shrink', values.shrink ?? String(SHRINK_SECONDS_DEFAULT), 0),
    breakRule,
    historyFile: values.history ?? null,
    verbose: values.verbose ?? false,
  };
}

function faultKind(name: string): FaultKind {
  if (isFaultKind(name)) return name;
  throw new Error(`--kinds: expected some of ${FAULT_KINDS.join(',')}, not ${name}`);
}

function kindOfRun<Runs extends object>(
  option: string,
  name: string | undefined,
  runs: Runs,
): keyof Runs | null {
  if (name === undefined) return null;
  if (Object.hasOwn(runs, name)) return name as keyof Runs;
  throw new Error(`${option}: expected one of ${Object.keys(runs).join(', ')}, not ${name}`);
}

function faultNumbers(text: string): Set<number> {
  return new Set(text === 'none' ? [] : text.split(',').map((word) => integer('--faults', word, 1)));
}

function integer(name: string, text: string, min: number): number {
  const value = Number(text);
  if (text.trim() === '' || !Number.isSafeInteger(value) || value < min) {
    throw new Error(`${name}: expected a whole number from ${min}, not ${text}`);
  }
  return value;
}

process.exitCode = main();
