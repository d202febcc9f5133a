/** `npm run bench -- memory`: how much memory the table needs per key, next to a Map and Redis. */
import path from 'node:path';
import { parseArgs } from 'node:util';

import { inDirectory, numberOption, print, UsageError, type BenchContext } from '../bench-context.js';
import { longInAll } from '../memory/cases.js';
import type { Case, MemoryFigures, SpeedFigures, StepFigures, StepRun } from '../memory/cases.js';
import { measureNode, measureRedis } from '../memory/servers.js';
import { hasTool } from '../processes/children.js';

export const HELP = `npm run bench -- memory [options]

Measures the table's memory overhead per key, including versions. The overhead is the growth of a new process's resident
memory, minus the keys (16 bytes each) and values (32 bytes each). The suite has four parts:

  memory    the table and a Map<string, Buffer>, both right after filling ("fresh"), and after as many overwrites as
            there are keys, deleting a fifth of the keys, and idle maintenance ("used")
  servers   a complete node and redis-server (skipped if it isn't installed)
  speed     CPU time of get and set, compared with the Map
  steps     the longest single table operations

  --keys N       number of keys (default 1000000)
  --only PARTS   the parts to run, separated by commas (default: all)
  --json         print {"overhead_bytes_per_key":…,"with_expiry":…,"live_node":…} last; unmeasured values are null

Exit codes: 0 success; 1 failure; 2 usage error.`;

const PARTS = ['memory', 'servers', 'speed', 'steps'];
const CASE_MS_MAX = 600_000;
/** The number of processes per memory row. The median is used. */
const RUNS = 3;

export async function run(context: BenchContext, args: string[]): Promise<number> {
  const { values } = parseArgs({
    args,
    options: {
      keys: { type: 'string', default: '1000000' },
      only: { type: 'string', default: PARTS.join() },
      json: { type: 'boolean', default: false },
    },
  });
  const keys = Math.floor(numberOption('keys', values.keys, 1000, 50_000_000));
  const parts = values.only.split(',');
  const unknown = parts.find((part) => !PARTS.includes(part));
  if (unknown !== undefined) throw new UsageError(`--only: "${unknown}" is not one of ${PARTS.join(', ')}`);
  let overhead: number | null = null;
  let withExpiry: number | null = null;
  let liveNode: number | null = null;
  print(`${keys} keys; overhead in bytes per key: resident (as counted by the table)`);
  if (parts.includes('memory')) {
    const one = await memoryRow(context, 'table, 1 shard', 'table', keys, 1, false);
    const sixteen = await memoryRow(context, 'table, 16 shards', 'table', keys, 16, false);
    overhead = Math.max(one, sixteen);
    const oneDue = await memoryRow(context, 'with expiry, 1 shard', 'table', keys, 1, true);
    const sixteenDue = await memoryRow(context, 'with expiry, 16 shards', 'table', keys, 16, true);
    withExpiry = Math.max(oneDue, sixteenDue);
    await memoryRow(context, 'Map<string, Buffer>', 'map', keys, 1, false);
  }
  if (parts.includes('servers')) liveNode = await serverRows(context, keys);
  if (parts.includes('speed')) await speedRows(context, keys);
  if (parts.includes('steps')) await stepRows(context, keys);
  if (values.json) {
    const figures = { overhead_bytes_per_key: overhead, with_expiry: withExpiry, live_node: liveNode };
    print(JSON.stringify(figures, (_, value: unknown) => (typeof value === 'number' ? round(value) : value)));
  }
  return 0;
}

/** Prints a row. Returns the overhead per key when freshly filled or after use, whichever is larger. */
async function memoryRow(
  context: BenchContext,
  name: string,
  kind: Case,
  keys: number,
  shards: number,
  expiry: boolean,
): Promise<number> {
  const runs: MemoryFigures[] = [];
  for (let run = 0; run < RUNS; run++)
    runs.push(await inProcess<MemoryFigures>(context, kind, keys, shards, expiry));
  const middle = (of: (figures: MemoryFigures) => number): number =>
    runs.map(of).sort((a, b) => a - b)[RUNS >> 1] as number;
  const figures: MemoryFigures = {
    freshBytes: middle((each) => each.freshBytes),
    usedBytes: middle((each) => each.usedBytes),
    busyBytes: middle((each) => each.busyBytes),
    countedFreshBytes: middle((each) => each.countedFreshBytes),
    countedUsedBytes: middle((each) => each.countedUsedBytes),
  };
  const counted = (bytes: number): string => ` (${bytes.toFixed(2)})`;
  const fresh = `fresh ${figures.freshBytes.toFixed(1)}${counted(figures.countedFreshBytes)}`;
  const used = `used ${figures.usedBytes.toFixed(1)}${counted(figures.countedUsedBytes)}`;
  const busy = `before maintenance ${figures.busyBytes.toFixed(1)}`;
  print(`  ${name.padEnd(24)} ${fresh.padEnd(22)} ${used.padEnd(22)} ${busy}`);
  return Math.max(figures.freshBytes, figures.usedBytes);
}

async function serverRows(context: BenchContext, keys: number): Promise<number> {
  const node = await inDirectory(context, (directory) =>
    measureNode({ ...context, hasMoved: false }, directory, keys),
  );
  print(`  ${'one node, 16 shards'.padEnd(24)} fresh ${node.toFixed(1)}`);
  if (hasTool('redis-server')) {
    const redis = await inDirectory(context, (directory) => measureRedis(context, directory, keys));
    print(`  ${'redis-server'.padEnd(24)} fresh ${redis.toFixed(1)}`);
  } else print('  redis-server: not installed, not measured');
  return node;
}

async function speedRows(context: BenchContext, keys: number): Promise<void> {
  const table = await inProcess<SpeedFigures>(context, 'table-speed', keys, 1, false);
  const map = await inProcess<SpeedFigures>(context, 'map-speed', keys, 1, false);
  print(
    'CPU nanoseconds per operation: table, Map<string, Buffer>, ratio (below 1 means that the table is faster)',
  );
  const row = (name: string, ours: number, theirs: number): void =>
    print(
      `  ${name.padEnd(24)} ${ours.toFixed(0).padStart(6)} ${theirs.toFixed(0).padStart(6)} ${(ours / theirs).toFixed(2)}`,
    );
  row('set, fresh', table.fillNs, map.fillNs);
  row('get, random hits', table.getNs, map.getNs);
  row('set, overwrites', table.setNs, map.setNs);
}

async function stepRows(context: BenchContext, keys: number): Promise<void> {
  const runs: StepFigures[] = [];
  for (let run = 0; run < RUNS; run++)
    runs.push(await inProcess<StepFigures>(context, 'table-steps', keys, 1, true));
  print(
    `longest single step in ms: best of ${RUNS} runs; worst of ${RUNS} runs; including a garbage collection`,
  );
  for (const name of Object.keys(runs[0] ?? {})) {
    const rows = runs.map((run) => run[name] as StepRun);
    const long = longInAll(rows);
    const least = (long[0] ?? 0) === 0 ? 'below 0.5' : (long[0] as number).toFixed(2);
    const once = Math.max(0, ...rows.flatMap((row) => row.long.map(([, ms]) => ms)));
    const collected = Math.max(...rows.map((row) => row.withCollection));
    const above = long.filter((ms) => ms >= 1).length;
    print(
      `  ${name.padEnd(24)} ${least.padStart(9)} (${above} of ${rows[0]?.count} took 1 ms); ` +
        `${once.toFixed(2)}; ${collected.toFixed(2)}`,
    );
  }
}

async function inProcess<Figures>(
  { children, root }: BenchContext,
  kind: Case,
  keys: number,
  shards: number,
  expiry: boolean,
): Promise<Figures> {
  const file = path.join(root, 'scripts', 'bench', 'memory', 'child.mjs');
  const args = [kind, String(keys), String(shards), expiry ? '1' : '0'];
  const nodeArgs = ['--expose-gc', '--max-old-space-size=12288'];
  // A small nursery keeps the garbage collector's own memory, which varies by megabytes, out of the result.
  if (kind === 'table' || kind === 'map') nodeArgs.push('--max-semi-space-size=1');
  const { out } = await children.run(kind, [process.execPath, ...nodeArgs, file, ...args], CASE_MS_MAX, root);
  return JSON.parse(out) as Figures;
}

function round(value: number): number {
  return Math.round(value * 100) / 100;
}
