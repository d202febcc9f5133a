/** Runs the steps of a nightly part in `sh`. */
import { spawn } from 'node:child_process';
import { appendFileSync, closeSync, openSync, readFileSync, rmSync } from 'node:fs';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import type { Step } from './parts.js';
import type { Outcome } from './progress.js';

export type StepOutcome = Exclude<Outcome, 'slow'>;

export interface Shell {
  readonly directory: string;
  readonly environment: NodeJS.ProcessEnv;
  /** The file that the commands' output is appended to. */
  readonly log: string;
}

/** A chaos or failover run on a starved machine exits like a skipped run, and differs only by this line of its verdict. */
const NOT_MEASURABLE = /^\s*speed +NOT MEASURABLE/m;

/** The command stays in this process group, so that Ctrl-C and `timeout` stop it too. */
async function runCommand(command: string, shell: Shell): Promise<StepOutcome> {
  appendFileSync(shell.log, `nightly: ${command}\n`);
  const output = openSync(shell.log, 'a');
  const code = await new Promise<number | null>((resolve, reject) => {
    spawn('sh', ['-euc', `. .ci/tools.sh; seed=$QUORATE_TEST_SEED; ${command}`], {
      cwd: shell.directory,
      env: shell.environment,
      stdio: ['ignore', output, output],
    })
      .on('error', reject)
      .on('exit', resolve);
  }).finally(() => closeSync(output));
  appendFileSync(shell.log, `nightly: exit code ${code}\n`);
  if (code !== SKIPPED_EXIT_CODE) return code === 0 ? 'passed' : 'failed';
  return NOT_MEASURABLE.test(readFileSync(shell.log, 'utf8')) ? 'unmeasurable' : 'skipped';
}

/** Appends the second command's output at the end, so that the lines of the two commands aren't mixed. */
async function runPair([first, second]: readonly [string, string], shell: Shell): Promise<StepOutcome[]> {
  const log = `${shell.log}.second`;
  rmSync(log, { force: true });
  const outcomes = await Promise.all([runCommand(first, shell), runCommand(second, { ...shell, log })]);
  appendFileSync(shell.log, readFileSync(log));
  rmSync(log);
  return outcomes;
}

/** Runs all steps, even after a failure, and returns the worst outcome. */
export async function runSteps(steps: readonly Step[], shell: Shell): Promise<StepOutcome> {
  const outcomes: StepOutcome[] = [];
  for (const step of steps)
    outcomes.push(
      ...(typeof step === 'string' ? [await runCommand(step, shell)] : await runPair(step, shell)),
    );
  return (['failed', 'skipped', 'unmeasurable'] as const).find((each) => outcomes.includes(each)) ?? 'passed';
}
