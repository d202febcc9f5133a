/**
 * Formats the results of the `targets`, `programs` and `fill` suites as Markdown, for docs/reference/benchmarks.md and the
 * terminal. Pure.
 *
 * A comparison shows one system's figure and the paired ratio, never both systems' figures. Those are medians that can come
 * from different rounds, so they can suggest the opposite of the ratio.
 */
import { table } from '../../docs/table.js';
import { PROGRAM_LABELS, SETUPS } from './program-figures.js';
import { decimals } from './report.js';
import { FLOOR_LOADS, checkMeasuredTargets, type Figures } from './targets.js';

function cell(figures: Figures, name: string): string {
  const value = figures[name];
  return value === undefined ? '-' : decimals(value);
}

/** Compares 16 shards and one shard with the floor, which is a minimal replicated server (systems/floor-node.mjs). */
export function floorTables(figures: Figures): string {
  const cells = (...names: string[]): string[] => names.map((name) => cell(figures, name));
  const loads = Object.entries(FLOOR_LOADS);
  const rates = table(
    ['Requests per second', '16 shards', 'Ratio to floor', '1 shard', 'Ratio to floor'],
    loads.map(([load, what]) => [
      what,
      ...cells(`node.${load}`, `node.${load}/floor`, `leader.${load}`, `leader.${load}/floor`),
    ]),
  );
  const latencyLoads = [
    ['mix.1000-per-second', '1,000 requests per second, half writes'],
    ['mix.5000-per-second', '5,000 requests per second, half writes'],
    ['writes.64x1', 'writes, 64 clients, at full speed'],
  ] as const;
  const latencies = table(
    ['Latency in ms', '16 shards: p50', 'Ratio to floor', '16 shards: p99', 'Ratio to floor'],
    latencyLoads.map(([load, what]) => [
      what,
      ...cells(`node.${load}.p50`, `node.${load}.p50/floor`, `node.${load}.p99`, `node.${load}.p99/floor`),
    ]),
  );
  const replication = table(
    [
      'Cost of replication',
      '1 node: writes per second',
      'Throughput ratio, 3 nodes to 1',
      '1 node: CPU µs per write',
      '3 nodes: CPU µs per write',
    ],
    loads
      .filter(([load]) => load.startsWith('writes'))
      .map(([load, what]) => [
        what,
        ...cells(`single.${load}`, `node.${load}/single`, `single.${load}.cpu`, `node.${load}.cpu`),
      ]),
  );
  const sdk = `With pipelines and half writes, the SDK has ${cell(figures, 'sdk.mix.64x16/spread')} times the rate of a Redis Cluster client.\n`;
  return [rates, latencies, replication, sdk].join('\n');
}

/** For the sizing guide. */
export function requestCpuTable(figures: Figures): string {
  const line = (label: string, shape: string): string[] => [
    label,
    ...['writes', 'reads'].map((load) => cell(figures, `node.${load}.${shape}.cpu`)),
  ];
  return table(
    ['CPU µs per request', 'Write', 'Read'],
    [line('Without pipelining', '64x1'), line('Pipelines of 16 commands', '64x16')],
  );
}

/** Redis' figures, and the other setups' ratios to them. */
export function programTables(figures: Figures): string {
  const lines = (suffix: string, more: readonly string[] = []): string[][] =>
    Object.entries(PROGRAM_LABELS).map(([program, label]) => [
      label,
      ...SETUPS.map((setup) =>
        setup === 'redis'
          ? cell(figures, `redis.${program}${suffix}`)
          : ratioCell(figures[`${setup}.${program}${suffix}/redis`]),
      ),
      ...more.map((name) => cell(figures, `cluster.${program}.${name}`)),
    ]);
  const setups = ['Redis', 'Valkey', '1 node', '`--processes 2`', '3 nodes'];
  const rates = table(['Operations per second', ...setups], lines(''));
  const cpu = table(
    ['Server CPU µs per operation', ...setups, '3 nodes: leader', '3 nodes: each follower'],
    lines('.cpu', ['leader-cpu', 'follower-cpu']),
  );
  return `${rates}\n${cpu}`;
}

export function ratioCell(ratio: number | undefined): string {
  return ratio === undefined ? '-' : `${ratio.toFixed(2)} x`;
}

const FILL_FIGURES = {
  'fill.written': 'bytes written per byte of log (journal, LevelDB logs and tables)',
  'fill.compacted': 'bytes rewritten by LevelDB compactions per byte of log',
  'fill.written-in-all': 'bytes written per byte of log, including checkpoints and all other files',
  'fill.rate': 'writes per second',
  'fill.small-rate': 'writes per second with only 100,000 keys',
  'fill.longest-stall': 'longest event loop iteration, in ms of CPU time',
  'fill.long-stalls': 'event loop iterations over 10 ms, per node per minute',
  'restart.cpu': 'CPU seconds to restart one node',
  'restart.cpu/redis': 'the same, as a ratio to Redis',
  'memory.per-key': 'bytes of overhead per key in memory, with 1,000,000 small keys',
};

export function fillTable(figures: Figures): string {
  const lines = Object.entries(FILL_FIGURES).map(([name, what]) => [what, cell(figures, name)]);
  return table(['Measurement', 'Result'], lines);
}

/** Leaves out the results, which stand in the tables of their suites. */
export function missedTargetsTable(runs: readonly Figures[]): string {
  const lines = runs
    .flatMap(checkMeasuredTargets)
    .filter(({ state }) => state === 'missed')
    .map(({ what, better, limit }) => [what, `${better === 'higher' ? 'at least' : 'at most'} ${limit}`]);
  return lines.length === 0 ? 'Every measured target is reached.\n' : table(['Measurement', 'Target'], lines);
}
