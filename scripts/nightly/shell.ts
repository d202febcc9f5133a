/** Runs the steps of a nightly part in `sh`. */
import { spawn } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import type { Step } from './parts.js';

export type StepOutcome = 'passed' | 'failed' | 'skipped';

export interface Shell {
  readonly environment: NodeJS.ProcessEnv;
  print(text: string): void;
}

function outcomeOf(code: number | null): StepOutcome {
  if (code === SKIPPED_EXIT_CODE) return 'skipped';
  return code === 0 ? 'passed' : 'failed';
}

function worstOf(outcomes: readonly StepOutcome[]): StepOutcome {
  return (['failed', 'skipped'] as const).find((outcome) => outcomes.includes(outcome)) ?? 'passed';
}

/** The command stays in this process group, so that Ctrl-C and `timeout` stop it too. */
function runCommand(command: string, shell: Shell, output: number | 'inherit'): Promise<StepOutcome> {
  shell.print(`nightly: ${command}`);
  return new Promise((resolve, reject) => {
    spawn('sh', ['-euc', `. .ci/tools.sh; seed=$QUORATE_TEST_SEED; ${command}`], {
      env: shell.environment,
      stdio: ['ignore', output, output],
    })
      .on('error', reject)
      .on('exit', (code) => resolve(outcomeOf(code)));
  });
}

/** Prints the first command's output at the end, so that the lines of the two commands aren't mixed. */
async function runPair([first, second]: readonly [string, string], shell: Shell): Promise<StepOutcome> {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-nightly-'));
  const log = path.join(directory, 'output');
  const output = openSync(log, 'w');
  try {
    const results = await Promise.all([
      runCommand(first, shell, output),
      runCommand(second, shell, 'inherit'),
    ]);
    shell.print(`nightly: output of ${first}\n${readFileSync(log, 'utf8').trimEnd()}`);
    return worstOf(results);
  } finally {
    closeSync(output);
    rmSync(directory, { recursive: true });
  }
}

/** Runs all steps, even after a failure. */
export async function runSteps(steps: readonly Step[], shell: Shell): Promise<StepOutcome> {
  const results: StepOutcome[] = [];
  for (const step of steps)
    results.push(
      await (typeof step === 'string' ? runCommand(step, shell, 'inherit') : runPair(step, shell)),
    );
  return worstOf(results);
}
