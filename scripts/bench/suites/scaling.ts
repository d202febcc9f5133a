/** `npm run bench -- scaling`: measures and charts a command's cost as the workload grows. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { describeConditions, readConditions } from '../processes/machine.js';
import { measureCurve, SIZES } from '../scaling/curves.js';
import { AXES, drawScaling, type Axis, type Scaling } from '../scaling/plot.js';

export const HELP = `npm run bench -- scaling [options]

Measures the server CPU time per SET and per GET with 10,000 to 10,000,000 keys, 1 to 1,024 shards, and values of
16 bytes to 1 MiB. Writes the results to data/scaling.json and a chart to data/scaling.svg.

  --only CURVES   keys, shards or values, separated by commas (default: all); other curves keep their last results
  --seconds N     how long each point is measured (default 2)
  --docs          write both files to docs/benchmarks instead

Exit codes: 0 success; 1 failure; 2 usage error.`;

export async function run(defaults: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string', default: AXES.join() },
      seconds: { type: 'string', default: '2' },
      docs: { type: 'boolean', default: false },
    },
  });
  const axes = values.only.split(',').map(axisNamed);
  const options = { ...defaults.options, seconds: numberOption('seconds', values.seconds, 0.1, 600) };
  const directory = path.join(defaults.root, values.docs ? 'docs/benchmarks' : 'data');
  const [figures, plotFile] = [path.join(directory, 'scaling.json'), path.join(directory, 'scaling.svg')];
  const scaling = existsSync(figures) ? (JSON.parse(readFileSync(figures, 'utf8')) as Scaling) : {};
  const machine = readConditions(defaults.scratch, defaults.root);
  print(`${describeConditions(machine)}\n`);
  const { date, commit, cores, cpu, node, loadBefore } = machine;
  const conditions = `${date.slice(0, 10)}, commit ${commit}, ${cores} cores (${cpu}), Node.js ${node}, load average before ${loadBefore.toFixed(1)}`;
  mkdirSync(directory, { recursive: true });
  for (const axis of axes) {
    scaling[axis] = { conditions, points: await measureCurve({ ...defaults, options }, axis, SIZES[axis]) };
    writeFileSync(figures, `${JSON.stringify(scaling, null, 2)}\n`);
    writeFileSync(plotFile, drawScaling(scaling));
  }
  print(`\nWrote ${path.relative(process.cwd(), plotFile)} after ${Math.round(performance.now() / 1000)} s.`);
  return 0;
}

function axisNamed(name: string): Axis {
  const axis = AXES.find((known) => known === name);
  if (axis === undefined) throw new UsageError(`--only: "${name}" is not one of ${AXES.join(', ')}`);
  return axis;
}
