/** `npm run bench -- sizing`: the figures of docs/operations/sizing.md. */
import { parseArgs } from 'node:util';

import { numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { hasTool, REDIS_PROGRAM } from '../processes/children.js';
import { describeConditions, readConditions } from '../processes/machine.js';
import { saveSizing } from '../results/docs-table.js';
import { SIZING_PARTS, sizingTable, type SizingPart } from '../results/sizing-tables.js';
import type { Figures } from '../results/targets.js';
import { measureDistance, measureIdle } from '../sizing/cluster-parts.js';
import {
  measureDisk,
  measureExpiry,
  measureHistory,
  measureRestart,
  measureShapes,
} from '../sizing/data-parts.js';

export const HELP = `npm run bench -- sizing [options]

Measures the memory, disk space and CPU time that a node needs. The suite takes about ten minutes on two cores, and has these parts:

  shapes     bytes per element for common shapes of data, compared with Redis
  history    memory and disk space after a shift in value sizes, and after large deletions
  disk       disk space per byte of data
  restart    CPU time of a restart, compared with Redis
  expiry     CPU time to remove keys that expire at once, compared with writing them
  idle       CPU time without clients, and with idle or blocked ones
  distance   latency by the round-trip time between nodes

  --only PARTS   the parts to run, separated by commas (default: all)
  --scale N      multiplies the amount of data (default 1); a larger scale makes resident memory more precise
  --json         print all figures as JSON last
  --docs         save the results and update docs/operations/sizing.md; requires a scale of at least 1

Exit codes: 0 success; 1 failure; 2 usage error.`;

const PARTS: Record<SizingPart, (context: BenchContext, scale: number) => Promise<Figures>> = {
  shapes: measureShapes,
  history: measureHistory,
  disk: measureDisk,
  restart: measureRestart,
  expiry: measureExpiry,
  idle: measureIdle,
  distance: measureDistance,
};

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      only: { type: 'string', default: SIZING_PARTS.join() },
      scale: { type: 'string', default: '1' },
      json: { type: 'boolean', default: false },
      docs: { type: 'boolean', default: false },
    },
  });
  const scale = numberOption('scale', values.scale, values.docs ? 1 : 0.01, 8);
  const parts = values.only.split(',') as SizingPart[];
  if (!parts.every((part) => SIZING_PARTS.includes(part)))
    throw new UsageError(`--only: expected some of ${SIZING_PARTS.join(', ')}`);
  if (!hasTool(REDIS_PROGRAM)) throw new Error('Redis is not installed (Debian: redis-tools)');
  const conditions = readConditions(context.scratch, context.root);
  print(describeConditions(conditions));
  const all: Partial<Record<SizingPart, Figures>> = {};
  for (const part of parts) {
    const figures = (all[part] = await PARTS[part](context, scale));
    print(`\n${sizingTable(part, figures)}`);
    if (values.docs) saveSizing(context.root, part, scale, conditions, figures);
  }
  if (values.json) print(JSON.stringify(all));
  return 0;
}
