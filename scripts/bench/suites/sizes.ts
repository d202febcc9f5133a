/** `npm run bench -- sizes`: reads and writes of values of real sizes through each interface, compared with Redis. */
import { parseArgs } from 'node:util';

import { numberOption, print, type BenchContext } from '../bench-context.js';
import { SIZE_NAMES } from '../load/value-sizes.js';
import { QUICK } from '../options.js';
import { hasTool, REDIS_PROGRAM } from '../processes/children.js';
import { describeConditions, readConditions } from '../processes/machine.js';
import { Results } from '../results/samples.js';
import { measureSides, type Side } from '../sizes/measure.js';
import { INTERFACES, LOADS, MAIN_WORDS, redisRowOf, selectSizeRows, SETUPS } from '../sizes/rows.js';
import { redisServer, startQuorate } from '../sizes/servers.js';
import { compareWithRedis, sizesTable } from '../sizes/table.js';

const DEFAULTS = { rounds: 3, seconds: 2, warmSeconds: 12 };
const OPTIONS = {
  only: { type: 'string' },
  quick: { type: 'boolean', default: false },
  rounds: { type: 'string' },
  seconds: { type: 'string' },
  'warm-seconds': { type: 'string' },
} as const;

export const HELP = `npm run bench -- sizes [options]

Reads and writes values of 10 KB, 200 KB and 2 MB, and a mix of 2 to 500 KB, through the Redis port, the SDK, HTTP and
the proxy, on one node and on three. Redis does the same work in each round, and also syncs every write. Prints each row's
rate as a share of Redis', and its CPU time per operation as a multiple of Redis', with the worst rows first. The CPU time
is that of all nodes, and of the proxy in its rows. Takes about 15 minutes.

  --only WORDS       select rows by name, or by setup (${SETUPS.join(', ')}), interface (${INTERFACES.join(', ')}),
                     load (${LOADS.join(', ')}) and size (${SIZE_NAMES.join(', ')}), separated by commas
  --quick            a rough smoke test in about a minute: ${QUICK.rounds} rounds of ${QUICK.seconds} s without the warm-up, and by default
                     only the rows of ${MAIN_WORDS.join()}
  --rounds N         number of rounds (default ${DEFAULTS.rounds})
  --seconds N        how long each row is measured (default ${DEFAULTS.seconds})
  --warm-seconds N   how long Quorate is warmed up through each interface (default ${DEFAULTS.warmSeconds})

  npm run bench -- sizes --only single,sdk,reads

Requires Debian's redis-tools.

Exit codes: 0 success; 1 a row has no result in some round; 2 usage error.`;

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: OPTIONS });
  const rows = selectSizeRows(values.only?.split(',') ?? (values.quick ? MAIN_WORDS : []));
  const usual = values.quick ? QUICK : DEFAULTS;
  const options = {
    ...defaults.options,
    rounds: Math.floor(numberOption('rounds', values.rounds ?? String(usual.rounds), 1, 100)),
    seconds: numberOption('seconds', values.seconds ?? String(usual.seconds), 0.1, 600),
    warmSeconds: numberOption('warm-seconds', values['warm-seconds'] ?? String(usual.warmSeconds), 0, 600),
  };
  if (!hasTool(REDIS_PROGRAM)) throw new Error(`${REDIS_PROGRAM} is not on PATH; install redis-tools`);
  const context = { ...defaults, options };
  print(`${describeConditions(readConditions(context.scratch, context.root))}\n`);
  const results = new Results();
  const redisRows = [...new Map(rows.map(redisRowOf).map((row) => [row.id, row])).values()];
  const sides: Side[] = [{ name: 'Redis', server: redisServer(context), rows: redisRows, results }];
  for (const setup of SETUPS) {
    const ours = rows.filter((row) => row.setup === setup);
    if (ours.length === 0) continue;
    const name = setup === 'single' ? 'one node' : 'three nodes';
    sides.push({ name, server: await startQuorate(context, setup, ours), rows: ours, results });
  }
  await measureSides(context, sides);
  const comparisons = compareWithRedis(rows, results);
  print(`\nMedian (lowest to highest) of ${options.rounds} rounds:\n${sizesTable(comparisons, results)}`);
  return comparisons.every(({ rate }) => rate?.count === options.rounds) ? 0 : 1;
}
