/** `npm run fuzz -- lua`: runs random Lua programs through the script engine (`docs/internals/testing.md`). */
import { mkdtempSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { Command, InvalidArgumentError, Option } from 'commander';

import { hasRedis, NO_REDIS } from '../../differential/servers.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { DifferentialMode, inProcessQuorate, redisIn } from './differential.js';
import { HostileMode } from './hostile.js';
import { shrink, type Mode } from './mode.js';
import { prelude } from './programs.js';

const REPORT_EVERY_MS = 15_000;
const SHRINK_MS_MAX = 30_000;
const FAILURES_MAX = 10;

const HELP = `
Modes:
  differential  valid programs must get the same replies from Redis and from Quorate
  hostile       hostile programs must throw nothing, stay within their budget, leave nothing
                behind, and give the same result in a cold and in a warm interpreter

Each program has its own seed: it starts at --seed and increases by 1. A program that fails is
shrunk and printed. With the same --seed and --programs, the hostile mode must print the same
digest on every version of Node.js.

Examples:
  npm run fuzz -- lua --mode differential --minutes 20
  npm run fuzz -- lua --mode hostile --seed 1 --programs 5000
  npm run fuzz -- lua --mode hostile --seed 4711 --print

Exit codes: 0 nothing found, 1 a failure, 2 usage, or Redis is missing.`;

const options = new Command('npm run fuzz -- lua')
  .description('run random Lua programs through the script engine')
  .addOption(
    new Option('--mode <NAME>', 'see below').choices(['differential', 'hostile']).makeOptionMandatory(),
  )
  .option('--minutes <N>', 'how long to run', positive, 1)
  .addOption(
    new Option('--programs <N>', 'how many programs to run').argParser(positive).conflicts('minutes'),
  )
  .option('--seed <N>', 'seed of the first program (default: random)', positive)
  .option('--wording', "differential mode: also compare the wording of the interpreter's errors", false)
  .option('--print', 'print the program of --seed instead of running it', false)
  .addHelpText('after', HELP)
  .exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2))
  .parse()
  .opts<{
    mode: string;
    minutes: number;
    programs?: number;
    seed?: number;
    wording: boolean;
    print: boolean;
  }>();

function positive(text: string): number {
  if (!(Number(text) > 0)) throw new InvalidArgumentError('Expected a number above 0.');
  return Number(text);
}

const isDifferential = options.mode === 'differential';
/** The code that the mode prepends to each program. */
const preamble = isDifferential ? prelude(options.wording) : '';

async function report(mode: Mode, seed: number, failure: string): Promise<void> {
  console.log(`FAILED seed ${seed}: ${failure}`);
  const wording = options.wording ? ' --wording' : '';
  console.log(`repeat: npm run fuzz -- lua --mode ${options.mode}${wording} --seed ${seed} --programs 1`);
  const endMs = performance.now() + SHRINK_MS_MAX;
  let lastFailure = failure;
  const source = await shrink(mode.generate(seed), async (candidate) => {
    const found = performance.now() < endMs ? await mode.check(candidate, seed) : null;
    lastFailure = found ?? lastFailure;
    return found !== null;
  });
  const file = path.join(mkdtempSync(path.join(os.tmpdir(), 'quorate-fuzz-')), `${seed}.lua`);
  writeFileSync(file, preamble + source, 'latin1');
  console.log(`shrunk (the whole script is in ${file}):\n${source}\n${lastFailure}\n`);
}

/** Returns the exit code. */
async function run(createMode: () => Mode): Promise<number> {
  const { programs, minutes, seed: firstSeed = 1 + (Date.now() % 1_000_000_000) } = options;
  const mode = createMode();
  if (options.print) {
    process.stdout.write(`${preamble}${mode.generate(firstSeed)}\n`, 'latin1');
    return 0;
  }
  console.log(`${options.mode} mode on Node.js ${process.version}, from seed ${firstSeed}`);
  const endMs = performance.now() + minutes * 60_000;
  let reportedMs = performance.now();
  let [count, failures] = [0, 0];
  for (let isLast = false; !isLast;) {
    const seed = firstSeed + count++;
    const failure = await mode.check(mode.generate(seed), seed).catch((cause: unknown) => {
      throw new Error(`could not run seed ${seed}`, { cause });
    });
    if (failure !== null) {
      failures++;
      // Shrinking gets its own instance, so that it doesn't count in the statistics.
      await report(createMode(), seed, failure);
    }
    isLast =
      failures === FAILURES_MAX || (programs === undefined ? performance.now() >= endMs : count >= programs);
    if (isLast || performance.now() - reportedMs >= REPORT_EVERY_MS) {
      console.log(`${count} programs: ${mode.summary()}`);
      reportedMs = performance.now();
    }
  }
  console.log(`${count - failures} passed, ${failures} failed`);
  return failures === 0 ? 0 : 1;
}

async function runWithRedis(): Promise<number> {
  if (!hasRedis()) {
    console.error(NO_REDIS);
    return 2;
  }
  const sandbox = new Sandbox();
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.once(
      signal,
      () => void sandbox.close().then(() => process.exit(128 + os.constants.signals[signal])),
    );
  try {
    const redis = await redisIn(sandbox);
    return await run(() => new DifferentialMode(redis, inProcessQuorate(), options.wording));
  } finally {
    await sandbox.close();
  }
}

process.exitCode = await (isDifferential ? runWithRedis() : run(() => new HostileMode()));
