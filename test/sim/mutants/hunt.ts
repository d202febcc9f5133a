/**
 * Runs a build's seeds in child processes until a checker catches one, or the seeds or time run out. A child that prints
 * nothing for a while is considered hung. It is killed, and a new child continues with the next seed. A hang doesn't
 * count as a catch.
 *
 * Both limits are in the children's CPU time, so that the verdict doesn't depend on what else the machine is doing.
 */
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { parseProcStat } from '../../../scripts/bench/processes/parse-output.js';
import { TEST_V8_FLAGS } from '../../support/runner/v8-flags.js';
import type { Attempt, Played } from './attempt.js';
import type { ArenaOptions } from './mutant.js';
import type { Catch } from './verdict.js';

const SILENCE_SECONDS = 60;
const CHECK_INTERVAL_MS = 1_000;

export interface HuntOptions {
  readonly arena: ArenaOptions;
  readonly seeds: readonly number[];
  readonly secondsMax: number;
  /** Run all seeds. Used for the unmodified source. */
  readonly all?: boolean;
}

export interface HuntResult {
  readonly caught: (Catch & { readonly seed: number }) | null;
  readonly played: number;
  readonly seconds: number;
  /** Runs that failed without a checker's verdict: assertions, crashes and hangs. */
  readonly uncaught: number;
  /** An example of such a failure. */
  readonly lastUncaught: string | null;
}

export async function hunt(program: string, options: HuntOptions): Promise<HuntResult> {
  const beginMs = performance.now();
  let secondsLeft = options.secondsMax;
  const left = [...options.seeds];
  let caught: HuntResult['caught'] = null;
  let uncaught = 0;
  let lastUncaught: string | null = null;
  let played = 0;
  while (left.length > 0 && (caught === null || options.all === true) && secondsLeft > 0) {
    const attempt: Attempt = { arena: options.arena, seeds: [...left], all: options.all === true };
    const { why, seconds } = await runChild(program, attempt, secondsLeft, (run) => {
      left.shift();
      played++;
      if (run.caught !== null) caught ??= { seed: run.seed, ...run.caught };
      else if (run.failure !== null) {
        uncaught++;
        lastUncaught = `seed ${run.seed}: ${run.failure.split('\n', 1)[0]}`;
      }
    });
    secondsLeft -= seconds;
    if (why === null) continue;
    // Skip the seed that the child was running when it exited.
    const seed = left.shift();
    if (secondsLeft <= 0) break;
    uncaught++;
    played++;
    lastUncaught = `seed ${seed}: ${why}`;
  }
  return { caught, played, seconds: (performance.now() - beginMs) / 1000, uncaught, lastUncaught };
}

/** Resolves to the child's CPU time, and to the reason why it didn't finish, which is null if it did. */
function runChild(
  program: string,
  attempt: Attempt,
  secondsMax: number,
  onPlayed: (played: Played) => void,
): Promise<{ why: string | null; seconds: number }> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [...TEST_V8_FLAGS, program, JSON.stringify(attempt)], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let why: string | null = null;
    let errors = '';
    const end = (reason: string): void => {
      why = reason;
      child.kill('SIGKILL');
    };
    let seconds = 0;
    let secondsAtLastLine = 0;
    const watchdog = setInterval(() => {
      seconds = cpuSecondsOf(child.pid) ?? seconds + CHECK_INTERVAL_MS / 1000;
      if (seconds >= secondsMax) end('time is over');
      else if (seconds - secondsAtLastLine >= SILENCE_SECONDS) end('it hangs');
    }, CHECK_INTERVAL_MS);
    child.stderr.on('data', (data: Buffer) => (errors = (errors + data.toString()).slice(-2_000)));
    createInterface({ input: child.stdout }).on('line', (line) => {
      secondsAtLastLine = seconds;
      onPlayed(JSON.parse(line) as Played);
    });
    child.on('error', reject);
    child.on('close', (code) => {
      clearInterval(watchdog);
      resolve({ why: why ?? (code === 0 ? null : `the process ended with ${code}: ${errors}`), seconds });
    });
  });
}

/** Returns null if the process is gone, or if the system has no /proc. The elapsed time then counts instead. */
function cpuSecondsOf(pid: number | undefined): number | null {
  try {
    return parseProcStat(readFileSync(`/proc/${pid}/stat`, 'utf8')).own;
  } catch {
    return null;
  }
}
