/** `npm run bench -- guard`: fails if this checkout is slower than another commit. */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { measurePrograms, selectPrograms, startServer } from '../programs/measure.js';
import { QUORATE_SETUPS } from '../results/program-figures.js';
import { rotate, ROWS, selectRows, type Row } from '../results/rows.js';
import { Results } from '../results/samples.js';
import { measureSides } from '../sizes/measure.js';
import { MAIN_WORDS, SETUPS, splitGuardWords } from '../sizes/rows.js';
import { startQuorate } from '../sizes/servers.js';
import { FULL_CACHE_FLAGS } from '../systems/full-cache.js';
import { withCluster, type RunningQuorate } from '../systems/quorate.js';
import { measureCluster, measureClusterRow, measureRow } from '../turns.js';
import { buildCommit } from '../guard/base-build.js';
import { describeVerdicts, exitCodeOf, checkRow } from '../guard/verdict.js';

const DEFAULT_ROWS = 'spread,evicting,writes,reads,sdk.ycsb-b.64x1,sizes';
/** Each of these turns gets its own pair of clusters. */
const FLAGS_OF_TURN = { cluster: [], evicting: FULL_CACHE_FLAGS };
const OPTIONS = {
  base: { type: 'string', default: 'HEAD~1' },
  'base-program': { type: 'string' },
  flags: { type: 'string' },
  'cpu-max': { type: 'string', default: '1.15' },
  'rate-min': { type: 'string', default: '0.75' },
  rounds: { type: 'string', default: '5' },
  seconds: { type: 'string', default: '3' },
  'warm-seconds': { type: 'string', default: '12' },
  only: { type: 'string' },
  programs: { type: 'string' },
  json: { type: 'boolean', default: false },
} as const;

export const HELP = `npm run bench -- guard [options]

Builds another commit (the base), and measures it and this checkout alternately: first plain commands and YCSB's
workload B on three nodes, then writes to a full cache that evicts, then large values on one node, and then Quorate's rows
of the programs suite. Each build is measured with its own SDK. For every row, the median per-round ratio must be within
both limits. This takes about 45 minutes.

  --base COMMIT         the commit to compare with (default ${OPTIONS.base.default})
  --base-program FILE   compare with a prebuilt quorate.js instead of a commit
  --flags=WORDS         more server flags for this checkout in the rows of --only, to measure what a setting costs
  --cpu-max RATIO       highest allowed server CPU time per command, relative to the base (default ${OPTIONS['cpu-max'].default})
  --rate-min RATIO      lowest allowed throughput, relative to the base (default ${OPTIONS['rate-min'].default})
  --rounds N            number of rounds (default ${OPTIONS.rounds.default})
  --seconds N           how long each row is measured (default ${OPTIONS.seconds.default})
  --warm-seconds N      how long the nodes are warmed up (default ${OPTIONS['warm-seconds'].default})
  --only WORDS          measure only these cluster rows of the compare suite, and these rows of the sizes suite
                        (default ${DEFAULT_ROWS}). The word sizes selects that suite's
                        ${MAIN_WORDS.join()}. For other rows, append their words: sizes.cluster.http.2mb
  --programs WORDS      measure only these rows of the programs suite, and those of --only if it is given
  --json                print the verdicts as JSON on the last line

  npm run bench -- guard --base main
  npm run bench -- guard --base HEAD --only sdk.mix.64x16     # how uncommitted changes affect the SDK
  npm run bench -- guard --base main --only sizes             # only large values

Exit codes: 0 within the limits; 1 a limit was exceeded, or a row wasn't measured; 2 usage error.`;

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: OPTIONS });
  const bounds = {
    cpuRatioMax: numberOption('cpu-max', values['cpu-max'], 0.1, 10),
    rateRatioMin: numberOption('rate-min', values['rate-min'], 0, 10),
  };
  const rounds = Math.floor(numberOption('rounds', values.rounds, 1, 100));
  const options = {
    ...defaults.options,
    rounds,
    seconds: numberOption('seconds', values.seconds, 0.1, 600),
    warmSeconds: numberOption('warm-seconds', values['warm-seconds'], 0, 600),
  };
  const wantsAll = values.only === undefined && values.programs === undefined;
  const { sizeRows, otherWords } = splitGuardWords((wantsAll ? DEFAULT_ROWS : values.only)?.split(',') ?? []);
  const selection = selectRows(
    ROWS.filter((row) => row.turn in FLAGS_OF_TURN),
    otherWords,
  );
  if (!selection.ok) throw new UsageError(selection.problem);
  const rows = otherWords.length > 0 ? selection.rows : [];
  const { setups, programs } =
    wantsAll || values.programs !== undefined
      ? selectPrograms(values.programs ?? '', QUORATE_SETUPS)
      : { setups: [], programs: [] };
  const given = values['base-program'];
  const baseProgram = given === undefined ? await buildCommit(defaults, values.base) : path.resolve(given);
  const ours = { name: 'this checkout', program: defaults.program, results: new Results() };
  const base = { name: 'the base', program: baseProgram, results: new Results() };
  const ourFlags = values.flags?.split(' ') ?? [];
  for (const [turn, flags] of Object.entries(FLAGS_OF_TURN)) {
    const turnRows = rows.filter((row) => row.turn === turn);
    if (turnRows.length === 0) continue;
    const context = { ...defaults, options };
    const measureBeside = (baseCluster: RunningQuorate): Promise<void> =>
      withCluster(
        context,
        (cluster) =>
          measureInTurns(context, turnRows, [
            { ...base, cluster: baseCluster },
            { ...ours, cluster },
          ]),
        undefined,
        [...flags, ...ourFlags],
      );
    await withCluster({ ...context, program: baseProgram }, measureBeside, undefined, flags);
  }
  for (const setup of SETUPS) {
    const setupRows = sizeRows.filter((row) => row.setup === setup);
    if (setupRows.length === 0) continue;
    const context = { ...defaults, options };
    const sides = await Promise.all(
      [base, ours].map(async (build) => {
        const flags = build === ours ? ourFlags : [];
        const server = await startQuorate({ ...context, program: build.program }, setup, setupRows, flags);
        return { ...build, server, rows: setupRows };
      }),
    );
    await measureSides(context, sides);
    await Promise.all(sides.map(({ server }) => server.stop()));
  }
  const ids = [...rows, ...sizeRows].map(({ id }) => id);
  for (const setup of setups) {
    const servers = await Promise.all(
      [base, ours].map(({ program, results }) => startServer({ ...defaults, program }, setup, results)),
    );
    await measurePrograms({ ...defaults, options }, programs, servers);
    ids.push(...programs.map((program) => `${setup}.${program}`));
    await Promise.all(servers.map((server) => server.stop()));
  }
  const verdicts = ids.map((id) => checkRow(id, ours.results, base.results, rounds, bounds));
  print(
    `\nThis checkout relative to the base, median (lowest to highest) of ${rounds} rounds:\n${describeVerdicts(verdicts)}`,
  );
  if (values.json) print(JSON.stringify({ bounds, verdicts }));
  return exitCodeOf(verdicts);
}

/**
 * Both clusters keep running, and take turns on each row, because a machine's speed changes from one minute to the next.
 * All rows first run once on each cluster, so that JIT compilation isn't measured.
 */
async function measureInTurns(
  context: BenchContext,
  rows: readonly Row[],
  sides: readonly { name: string; program: string; results: Results; cluster: RunningQuorate }[],
): Promise<void> {
  const warmUp = { number: 0, hasTime: () => true, print: () => undefined };
  for (const { name, program, cluster } of sides) {
    print(`warming up ${name}`);
    await measureCluster(
      { ...warmUp, context: { ...context, program }, results: new Results() },
      rows,
      cluster,
    );
  }
  for (let number = 0; number < context.options.rounds; number++) {
    print(`round ${number + 1} of ${context.options.rounds}`);
    for (const row of rows) {
      for (const { name, program, results, cluster } of rotate(sides, number)) {
        const round = {
          ...warmUp,
          context: { ...context, program },
          number,
          results,
          print: (line: string) => print(`  ${name}, ${line}`),
        };
        await measureRow(round, row, cluster, () => measureClusterRow(round, row, cluster));
      }
    }
  }
}
