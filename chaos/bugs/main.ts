/**
 * `npm run chaos -- bugs` verifies that chaos runs detect bugs. Each build with a planted bug (planted-bugs.ts) runs under
 * faults, and a checker for the broken rule must fail the run. The unmodified build must pass under the same faults.
 */
import { parseArgs } from 'node:util';

import { Sandbox } from '../processes/process-cluster.js';
import { ATOMIC_WORKLOADS, CLIENT_WORKLOADS, EXTRA_WORKLOADS } from '../clients/workloads.js';
import type { ChaosOptions } from '../evidence.js';
import { runChaos } from '../run.js';
import { checkRun } from '../verdict/check-run.js';
import type { Check } from '../verdict/check.js';
import { BUGS, PLANTED_BUGS, type BugName } from './planted-bugs.js';

/** The runs in which a bug must be found. A time limit wouldn't do, because a broken cluster takes minutes to give up on. */
const RUNS_MAX = 4;
const NO_BUG = 'none';
const HELP = `npm run chaos -- bugs [options]
  --only BUG     one of ${BUGS.join(', ')}, or ${NO_BUG} for the unmodified build; may be repeated (default: all, then the unmodified build)
  --extra        test the bugs of the workloads on request instead, which are otherwise left out
  --seconds N    how long each run injects faults (default 30); the unmodified build runs longer
  --seed N       seed of each bug's first run (default 1); each bug gets up to ${RUNS_MAX} runs
  --help
The exit code is 0 only if each bug was found by a checker for its rule, and the unmodified build passed the safety checks.`;
const NODES = 5;
const EXTRA_BUGS = BUGS.filter((name) =>
  EXTRA_WORKLOADS.some((extra) => PLANTED_BUGS[name].workloads.includes(extra)),
);
const USUAL_BUGS = BUGS.filter((name) => !EXTRA_BUGS.includes(name));

const { values } = parseArgs({
  options: {
    only: { type: 'string', multiple: true },
    extra: { type: 'boolean', default: false },
    seconds: { type: 'string', default: '30' },
    seed: { type: 'string', default: '1' },
    help: { type: 'boolean', default: false },
  },
});

async function failedChecks(
  chosen: Pick<ChaosOptions, 'bug' | 'faults' | 'workloads' | 'evicts' | 'reads' | 'atLeast'>,
  seed: number,
): Promise<Check[]> {
  const sandbox = new Sandbox();
  try {
    const seconds = Number(values.seconds);
    const run = await runChaos(sandbox, { nodes: NODES, seconds, seed, note: () => undefined, ...chosen });
    // Speed says nothing about whether a check finds a bug.
    return checkRun(run).filter(({ problems, kind }) => problems.length > 0 && kind !== 'speed');
  } finally {
    await sandbox.close();
  }
}

/**
 * Repeats runs until one detects the bug. One run isn't enough, because the effect of a fault depends
 * on the machine's timing.
 */
async function hunt(name: BugName): Promise<boolean> {
  const { rule, faults, workloads, seenBy, evicts = false } = PLANTED_BUGS[name];
  const beganMs = performance.now();
  let witnesses: string[] = [];
  let failed: string[] = [];
  for (let run = 0; run < RUNS_MAX && witnesses.length === 0; run++) {
    const checks = await failedChecks({ bug: name, faults, workloads, evicts }, Number(values.seed) + run);
    failed = checks.map((check) => check.name);
    witnesses = failed.filter((check) => seenBy.includes(check));
  }
  const seconds = ((performance.now() - beganMs) / 1000).toFixed(0);
  const verdict = witnesses.length > 0 ? `found by ${witnesses.join(', ')}` : 'NOT FOUND';
  process.stdout.write(`${name.padEnd(21)} ${verdict.padEnd(32)} ${seconds.padStart(4)} s  ${rule}\n`);
  if (witnesses.length === 0)
    process.stdout.write(`  its last run failed: ${failed.join(', ') || 'nothing'}\n`);
  return witnesses.length > 0;
}

/** Runs with each configuration that a planted bug uses. */
async function unmodifiedBuildPasses(): Promise<boolean> {
  const faults = [...new Set(USUAL_BUGS.flatMap((name) => PLANTED_BUGS[name].faults))];
  let hasPassed = true;
  for (const [name, evicts, reads] of [
    ['unmodified', false, 'quorum'],
    ['unmodified (--evict)', true, 'quorum'],
    ['unmodified (leases)', false, 'lease'],
  ] as const) {
    // As with --evict, the keys of a transaction would otherwise be evicted one at a time.
    const workloads = CLIENT_WORKLOADS.filter((name) => !(evicts && ATOMIC_WORKLOADS.includes(name)));
    // Two blackouts can fill a short run, which then has few operations and misses most kinds of faults.
    const chosen = { bug: null, faults, workloads, evicts, reads, atLeast: { faultsOfEachKind: 2 } };
    const failed = await failedChecks(chosen, 2 * Number(values.seed));
    process.stdout.write(`${name.padEnd(21)} ${failed.length === 0 ? 'passed' : 'FAILED'}\n`);
    for (const check of failed) process.stdout.write(`  ${check.name}: ${check.problems[0]}\n`);
    hasPassed &&= failed.length === 0;
  }
  return hasPassed;
}

if (values.help) {
  process.stdout.write(`${HELP}\n`);
} else {
  const unknown = values.only?.find((name) => name !== NO_BUG && !BUGS.some((bug) => bug === name));
  if (unknown !== undefined) {
    process.stderr.write(`chaos bugs: unknown bug "${unknown}"; valid values are ${BUGS.join(', ')}\n`);
    process.exit(2);
  }
  const usual = values.extra ? EXTRA_BUGS : USUAL_BUGS;
  const chosen = BUGS.filter((name) => (values.only ?? usual).includes(name));
  let missed = 0;
  for (const name of chosen) if (!(await hunt(name))) missed++;
  const testsUnmodified = values.only?.includes(NO_BUG) ?? !values.extra;
  const isWhole = !testsUnmodified || (await unmodifiedBuildPasses());
  process.stdout.write(`${chosen.length - missed} bugs found, ${missed} missed\n`);
  process.exitCode = missed === 0 && isWhole ? 0 : 1;
}
