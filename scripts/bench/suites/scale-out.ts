/** `npm run bench -- scale-out`: counts the work that a command causes as nodes are added. */
import { parseArgs } from 'node:util';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { readConditions } from '../processes/machine.js';
import { saveScaleOut } from '../results/docs-table.js';
import { inSimulator, onProcesses } from '../scale-out/clusters.js';
import { GROWTH_MAX, scaleOutProblems, SHARE_MAX, type Measurement } from '../scale-out/counts.js';
import { cellsOf, COUNT_TITLES, MODES } from '../scale-out/figures.js';
import { WORKLOAD_NAMES } from '../scale-out/workloads.js';

const DEFAULTS = {
  simulator: { nodes: '6,18,48', commands: '128', measure: inSimulator },
  processes: { nodes: '3,6,9', commands: '10000', measure: onProcesses },
};
const CALLERS = 32;
const SHARDS_PER_NODE = '2';

export const HELP = `npm run bench -- scale-out [options]

Counts the messages, bytes and socket writes between nodes, and the log entries and fsyncs, for each command. Every node has
the same load, from ${CALLERS} callers. In parentheses is the busiest node's count, as a multiple of the mean.

  --only MODE        simulator or processes (default: both)
  --nodes N,N        the clusters' sizes (default: ${DEFAULTS.simulator.nodes} simulated, and ${DEFAULTS.processes.nodes} real)
  --workloads NAMES  separated by commas (default: all)
  --commands N       measured commands per node (default: ${DEFAULTS.simulator.commands} simulated, and ${DEFAULTS.processes.commands} real)
  --shards N         shards per node (default ${SHARDS_PER_NODE})
  --docs             update docs/reference/benchmarks.md; whatever isn't measured keeps its last result

Workloads: ${WORKLOAD_NAMES.join(', ')}

Exit codes: 0 success; 1 failure, or in the simulator, the messages or bytes of cluster clients or the SDK grow more than
${GROWTH_MAX} times, or a node has more than ${SHARE_MAX} times its share of their work; 2 usage error.`;

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string', default: MODES.join() },
      nodes: { type: 'string' },
      workloads: { type: 'string', default: WORKLOAD_NAMES.join() },
      commands: { type: 'string' },
      shards: { type: 'string', default: SHARDS_PER_NODE },
      docs: { type: 'boolean', default: false },
    },
  });
  const workloads = namesIn('workloads', values.workloads, WORKLOAD_NAMES);
  const shardsPerNode = numberOption('shards', values.shards, 1, 64);
  if (values.docs && values.shards !== SHARDS_PER_NODE)
    throw new UsageError(
      `--shards: the page is about ${SHARDS_PER_NODE} shards per node, so leave out --docs`,
    );
  const { date, commit, cores, cpu, loadBefore } = readConditions(context.scratch, context.root);
  const simulated: Measurement[] = [];
  for (const mode of namesIn('only', values.only, MODES)) {
    const defaults = DEFAULTS[mode];
    const sizes = (values.nodes ?? defaults.nodes).split(',').map((n) => numberOption('nodes', n, 3, 500));
    const commands = numberOption('commands', values.commands ?? defaults.commands, 1, 1e7);
    const machine =
      mode === 'processes' ? `, ${cores} cores (${cpu}), load average before ${loadBefore.toFixed(1)}` : '';
    const conditions = `${date.slice(0, 10)}, commit ${commit}, ${commands} commands per node${machine}`;
    print(`\n${mode}: ${conditions}\n${line('Workload', 'Nodes', COUNT_TITLES)}`);
    const plan = { sizes, shardsPerNode, load: { workloads, callers: CALLERS, commands } };
    for await (const measurement of defaults.measure(context, plan)) {
      print(line(measurement.workload, String(measurement.nodes), cellsOf(measurement)));
      if (mode === 'simulator') simulated.push(measurement);
      if (values.docs) saveScaleOut(context.root, mode, { ...measurement, conditions }, WORKLOAD_NAMES);
    }
  }
  const problems = scaleOutProblems(simulated);
  for (const problem of problems) print(`FAILED: ${problem}`);
  return problems.length === 0 ? 0 : 1;
}

function line(workload: string, nodes: string, cells: readonly string[]): string {
  return workload.padEnd(19) + nodes.padStart(5) + cells.map((cell) => cell.padStart(15)).join('');
}

function namesIn<T extends string>(option: string, list: string, known: readonly T[]): T[] {
  return list.split(',').map((name) => {
    if (known.includes(name as T)) return name as T;
    throw new UsageError(`--${option}: "${name}" is not one of ${known.join(', ')}`);
  });
}
