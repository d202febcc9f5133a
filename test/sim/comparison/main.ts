/** `npm run sim -- proxy` (run.ts). Exits with 1 if a run fails, and with 2 for invalid options. */
import { randomInt } from 'node:crypto';
import { parseArgs } from 'node:util';

import { runComparison } from './run.js';

const HELP = `npm run sim -- proxy [options]
  --seed N      seed of the first run; run i has seed N + i (default: random, printed)
  --runs K      number of runs (default 1)
  --minutes N   run for this long instead of --runs
  --help`;

function parseOptions(): { seed: number; runs: number; minutes: number } | null {
  const text = { type: 'string' } as const;
  const { values } = parseArgs({
    options: { seed: text, runs: text, minutes: text, help: { type: 'boolean' } },
  });
  if (values.help === true) return null;
  const whole = (name: 'seed' | 'runs' | 'minutes', otherwise: number): number => {
    if (!/^\d+$/.test(values[name] ?? '0'))
      throw new Error(`--${name}: expected a whole number, not ${values[name]}`);
    return Number(values[name] ?? otherwise);
  };
  return { seed: whole('seed', randomInt(2 ** 31)), runs: whole('runs', 1), minutes: whole('minutes', 0) };
}

/** Returns whether the run passed. */
function play(seed: number): boolean {
  const startMs = performance.now();
  try {
    const { sides, reconnects } = runComparison(seed);
    const counts = Object.entries(sides).map(
      ([name, { commands, errors, closed }]) =>
        `${name}: ${commands} commands, ${errors} errors, ${closed} closed`,
    );
    const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
    console.log(`seed ${seed}: ${counts.join('; ')}; ${reconnects} reconnects; ${seconds} s`);
    return true;
  } catch (error) {
    const { name, message, stack } = error as Error;
    console.log(`seed ${seed} FAILED: ${message}${name === 'AssertionError' ? '' : `\n${stack}`}`);
    console.log(`repeat: npm run sim -- proxy --seed ${seed}`);
    return false;
  }
}

function main(): number {
  let options: ReturnType<typeof parseOptions>;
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
  const { seed, runs, minutes } = options;
  const endMs = performance.now() + minutes * 60_000;
  let [passed, failed] = [0, 0];
  console.log(`seed: ${seed}`);
  while (minutes > 0 ? performance.now() < endMs : passed + failed < runs) {
    if (play(seed + passed + failed)) passed++;
    else failed++;
  }
  console.log(`${passed} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
}

process.exitCode = main();
