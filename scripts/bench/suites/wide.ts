/** `npm run bench -- wide`: every command family and SDK feature, through each interface that has it, compared with Redis. */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { inDirectory, numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { hasTool, REDIS_PROGRAM } from '../processes/children.js';
import { describeConditions, readConditions } from '../processes/machine.js';
import { saveFigures } from '../results/docs-table.js';
import { startServers } from '../wide/clients.js';
import { wideFigures } from '../wide/figures.js';
import { measureGroup, type RowResult } from '../wide/measure.js';
import { selectGroups } from '../wide/rows.js';
import { rowTable, summaryTable } from '../wide/table.js';

const OPTIONS = {
  only: { type: 'string', default: '' },
  list: { type: 'boolean', default: false },
  nodes: { type: 'string', default: '1' },
  shards: { type: 'string', default: '1,4' },
  scale: { type: 'string', default: '1' },
  rounds: { type: 'string', default: '3' },
  seconds: { type: 'string', default: '0.3' },
  'warm-seconds': { type: 'string', default: '1.5' },
  program: { type: 'string' },
  docs: { type: 'boolean', default: false },
} as const;

export const HELP = `npm run bench -- wide [options]

Times each command family and each feature of the SDK, on small and large inputs, through the Redis port, the proxy, the
SDK, unary gRPC, HTTP, the adapters and the CLI. Each row is compared with the same work on one Redis that syncs every
write. The worst rows are printed first. All rows take about a quarter of an hour for each number of shards.

  --only REGEX       select rows by name, ignoring case: --only '^sdk (get|lock)'
  --list             list the rows and exit
  --nodes N          number of nodes (default ${OPTIONS.nodes.default})
  --shards N,N       numbers of shards, each with a cluster and a table of its own (default ${OPTIONS.shards.default})
  --scale X          multiplies the size of every input (default ${OPTIONS.scale.default})
  --rounds N         number of rounds (default ${OPTIONS.rounds.default})
  --seconds N        how long each row is measured in a round (default ${OPTIONS.seconds.default})
  --warm-seconds N   how long each of Quorate's rows runs before its first round (default ${OPTIONS['warm-seconds'].default})
  --program FILE     the quorate.js to measure, with its SDK, instead of this checkout's build
  --docs             save the results and update docs/reference/benchmarks.md; allows no other option

Requires Debian's redis-tools.

Exit codes: 0 success; 1 a row failed; 2 usage error.`;

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({ args, options: OPTIONS });
  if (values.docs && args.length > 1) throw new UsageError('--docs cannot be combined with other options');
  const count = (name: string, text: string, max: number): number =>
    Math.floor(numberOption(name, text, 1, max));
  const nodes = count('nodes', values.nodes, 9);
  const shardCounts = values.shards.split(',').map((text) => count('shards', text, 256));
  const timing = {
    rounds: count('rounds', values.rounds, 100),
    seconds: numberOption('seconds', values.seconds, 0.01, 600),
    warmSeconds: numberOption('warm-seconds', values['warm-seconds'], 0, 600),
  };
  const groups = selectGroups(values.only, numberOption('scale', values.scale, 0.01, 10));
  if (values.list) {
    print(groups.flatMap(({ rows }) => rows.map(({ name }) => name)).join('\n'));
    return 0;
  }
  if (!hasTool(REDIS_PROGRAM)) throw new Error(`${REDIS_PROGRAM} is not on PATH; install redis-tools`);
  const context = { ...defaults, program: path.resolve(values.program ?? defaults.program) };
  const conditions = readConditions(context.scratch, context.root);
  print(describeConditions(conditions));
  const figures = {};
  let hasFailed = false;
  for (const shards of shardCounts) {
    const results: RowResult[] = [];
    print(`\nNodes: ${nodes}. Shards: ${shards}.`);
    await inDirectory(context, async (directory) => {
      await using servers = await startServers(context, directory, nodes, shards);
      for (const [i, group] of groups.entries()) {
        if (context.children.isClosed) return;
        if (process.stderr.isTTY) process.stderr.write(`${i} of ${groups.length} measured\r`);
        results.push(...(await measureGroup(servers, group, timing)));
      }
    });
    if (context.children.isClosed) return 1;
    print(`${rowTable(results)}\n\n${summaryTable(results)}`);
    hasFailed ||= results.some(({ outcome }) => 'failure' in outcome);
    Object.assign(figures, wideFigures(shards, results));
  }
  if (values.docs && !hasFailed) saveFigures(context.root, 'wide', conditions, figures);
  return hasFailed ? 1 : 0;
}
