/** Runs the steps of a nightly part in `sh`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, closeSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { SKIPPED_EXIT_CODE } from '../run-child.mjs';
import type { Step } from './parts.js';
import type { Outcome } from './progress.js';

export type StepOutcome = Exclude<Outcome, 'slow'>;

export interface Shell {
  readonly directory: string;
  readonly environment: NodeJS.ProcessEnv;
  /** The file that the commands' output is appended to. */
  readonly log: string;
  /** Stops the running commands, and skips the remaining ones. They count as failed, and the log gets the reason. */
  readonly signal: AbortSignal;
}

/** How long a stopped command may take to end its own processes. */
const CLEANUP_MS = 30_000;
const POLL_MS = 50;

/** A chaos or failover run on a starved machine exits like a skipped run, and differs only by this line of its verdict. */
const NOT_MEASURABLE = /^\s*speed +NOT MEASURABLE/m;

/** Returns whether the group had any process. */
function signalGroup(group: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(-group, signal);
  } catch {
    return false;
  }
}

/** The shell exits at once, so this waits for the programs that it has started. */
async function stopGroup(group: number): Promise<void> {
  signalGroup(group, 'SIGTERM');
  for (let waitedMs = 0; waitedMs < CLEANUP_MS && signalGroup(group, 0); waitedMs += POLL_MS)
    await sleep(POLL_MS);
  signalGroup(group, 'SIGKILL');
}

/** The command has its own process group, so that it can be stopped together with its children. */
async function runCommand(command: string, shell: Shell): Promise<StepOutcome> {
  const { signal } = shell;
  if (signal.aborted) return 'failed';
  appendFileSync(shell.log, `nightly: ${command}\n`);
  const output = openSync(shell.log, 'a');
  const child = spawn('sh', ['-euc', `. .ci/tools.sh; seed=$QUORATE_TEST_SEED; ${command}`], {
    cwd: shell.directory,
    env: shell.environment,
    stdio: ['ignore', output, output],
    detached: true,
  });
  closeSync(output);
  let code: unknown;
  try {
    [code] = (await once(child, 'exit', { signal })) as unknown[];
  } catch (error) {
    if (child.pid === undefined) throw error;
    await stopGroup(child.pid);
    appendFileSync(shell.log, `nightly: stopped ${String(signal.reason)}\n`);
    return 'failed';
  }
  appendFileSync(shell.log, `nightly: exit code ${String(code)}\n`);
  if (code !== SKIPPED_EXIT_CODE) return code === 0 ? 'passed' : 'failed';
  return NOT_MEASURABLE.test(readFileSync(shell.log, 'utf8')) ? 'unmeasurable' : 'skipped';
}

/** Appends the second command's output at the end, so that the lines of the two commands aren't mixed. */
async function runPair([first, second]: readonly [string, string], shell: Shell): Promise<StepOutcome[]> {
  const log = `${shell.log}.second`;
  writeFileSync(log, '');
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
