/** `npm run bench -- programs`: the rate and the servers' CPU time of real programs on Quorate, Redis and Valkey. */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { hasTool, REDIS_PROGRAM, VALKEY_PROGRAM } from '../processes/children.js';
import { describeConditions, firstLine, readConditions } from '../processes/machine.js';
import { measurePrograms, selectPrograms, startServer, type ProgramServer } from '../programs/measure.js';
import { saveFigures } from '../results/docs-table.js';
import { programTables } from '../results/figure-tables.js';
import { programFiguresOf, SETUPS } from '../results/program-figures.js';
import { verdictTable } from '../results/report.js';
import { Results } from '../results/samples.js';
import { checkMeasuredTargets } from '../results/targets.js';

const OPTIONS = {
  only: { type: 'string', default: '' },
  rounds: { type: 'string', default: '5' },
  seconds: { type: 'string', default: '3' },
  'warm-seconds': { type: 'string', default: '12' },
  program: { type: 'string' },
  docs: { type: 'boolean', default: false },
} as const;

export const HELP = `npm run bench -- programs [options]

Runs real programs on Quorate, Redis and Valkey, which all sync every write. Prints the rates, and the servers' CPU time
per operation and per replica. Takes about ten minutes.

  --only WORDS       select programs (bullmq, sidekiq, sessions, limiter, set) and setups (redis, valkey, single,
                     processes, cluster), separated by commas: --only bullmq,redis,single
  --rounds N         number of rounds (default ${OPTIONS.rounds.default})
  --seconds N        how long each row is measured (default ${OPTIONS.seconds.default})
  --warm-seconds N   Quorate's warm-up for the first program; the others get a third of it (default ${OPTIONS['warm-seconds'].default})
  --program FILE     the quorate.js to measure, instead of this checkout's build
  --docs             save the results and update docs/reference/benchmarks.md, if every row has a result

Requires npm ci --prefix test/libraries, Debian's redis-tools and ruby-sidekiq, and valkey-server (conda-forge, or
Debian 13). If one is missing, its rows are reported and skipped.

Exit codes: 0 success; 1 a row has no result; 2 usage error.`;

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: OPTIONS });
  if (values.docs && values.only !== '') throw new UsageError('--docs cannot be combined with --only');
  const { setups, programs } = selectPrograms(values.only, SETUPS);
  const options = {
    ...defaults.options,
    rounds: Math.floor(numberOption('rounds', values.rounds, 1, 100)),
    seconds: numberOption('seconds', values.seconds, 0.1, 600),
    warmSeconds: numberOption('warm-seconds', values['warm-seconds'], 0, 600),
  };
  const context = { ...defaults, options, program: path.resolve(values.program ?? defaults.program) };
  const valkey = firstLine(VALKEY_PROGRAM, ['--version']);
  const conditions = { ...readConditions(context.scratch, context.root), valkey };
  print(`${describeConditions(conditions)}\n${valkey}\n`);
  const results = new Results();
  const starting: Promise<ProgramServer>[] = [];
  for (const setup of setups) {
    const peer = setup === 'redis' ? REDIS_PROGRAM : setup === 'valkey' ? VALKEY_PROGRAM : null;
    if (peer !== null && !hasTool(peer)) print(`skipping ${setup}: ${peer} is not on PATH`);
    else starting.push(startServer(context, setup, results));
  }
  const servers = await Promise.all(starting);
  await measurePrograms(context, programs, servers);
  const figures = programFiguresOf(results);
  print(`\n${programTables(figures)}\n${verdictTable(checkMeasuredTargets(figures))}`);
  const ids = setups.flatMap((setup) => programs.map((program) => `${setup}.${program}`));
  if (ids.some((id) => results.of(id).length < options.rounds)) return 1;
  const method = `${options.rounds} rounds of ${options.seconds} s after ${options.warmSeconds} s of warm-up`;
  if (values.docs) saveFigures(context.root, 'programs', { ...conditions, method }, figures);
  return 0;
}
