/**
 * Runs a build's seeds in child processes until a checker catches one, or the seeds or time run out. A child that prints
 * nothing for a while is considered hung. It is killed, and a new child continues with the next seed. A hang doesn't
 * count as a catch.
 */
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { TEST_V8_FLAGS } from '../../support/runner/v8-flags.js';
import type { Attempt, Played } from './attempt.js';
import type { ArenaOptions } from './mutant.js';
import type { Catch } from './verdict.js';

const SILENCE_MS = 60_000;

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
  const endMs = beginMs + options.secondsMax * 1000;
  const left = [...options.seeds];
  let caught: HuntResult['caught'] = null;
  let uncaught = 0;
  let lastUncaught: string | null = null;
  let played = 0;
  while (left.length > 0 && (caught === null || options.all === true) && performance.now() < endMs) {
    const attempt: Attempt = { arena: options.arena, seeds: [...left], all: options.all === true };
    const why = await runChild(program, attempt, endMs, (run) => {
      left.shift();
      played++;
      if (run.caught !== null) caught ??= { seed: run.seed, ...run.caught };
      else if (run.failure !== null) {
        uncaught++;
        lastUncaught = `seed ${run.seed}: ${run.failure.split('\n', 1)[0]}`;
      }
    });
    if (why === null) continue;
    // Skip the seed that the child was running when it exited.
    const seed = left.shift();
    if (performance.now() >= endMs) break;
    uncaught++;
    played++;
    lastUncaught = `seed ${seed}: ${why}`;
  }
  return { caught, played, seconds: (performance.now() - beginMs) / 1000, uncaught, lastUncaught };
}

/** Resolves to null if the child finished, or otherwise to the reason why it didn't. */
function runChild(
  program: string,
  attempt: Attempt,
  endMs: number,
  onPlayed: (played: Played) => void,
): Promise<string | null> {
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
    let silence = setTimeout(() => end('it hangs'), SILENCE_MS);
    const time = setTimeout(() => end('time is over'), Math.max(0, endMs - performance.now()));
    child.stderr.on('data', (data: Buffer) => (errors = (errors + data.toString()).slice(-2_000)));
    createInterface({ input: child.stdout }).on('line', (line) => {
      clearTimeout(silence);
      silence = setTimeout(() => end('it hangs'), SILENCE_MS);
      onPlayed(JSON.parse(line) as Played);
    });
    child.on('error', reject);
    child.on('close', (code) => {
      clearTimeout(silence);
      clearTimeout(time);
      resolve(why ?? (code === 0 ? null : `the process ended with ${code}: ${errors}`));
    });
  });
}
