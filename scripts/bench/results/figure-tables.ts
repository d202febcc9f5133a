/** The figures of the suites `targets` and `fill` as Markdown, for docs/reference/benchmarks.md and for the terminal. Pure. */
import { table } from '../../docs/table.js';
import { decimals, verdictCells } from './report.js';
import { FLOOR_LOADS, judgeAll, type Figures } from './targets.js';

function cell(figures: Figures, name: string): string {
  const value = figures[name];
  return value === undefined ? '-' : decimals(value);
}

/** Compares 16 shards and one shard with the floor. */
export function floorTables(figures: Figures): string {
  const cells = (...names: string[]): string[] => names.map((name) => cell(figures, name));
  const loads = Object.entries(FLOOR_LOADS);
  const rates = table(
    ['requests per second', '16 shards', '/ floor', '1 shard', '/ floor', 'floor'],
    loads.map(([load, what]) => [
      what,
      ...cells(
        `node.${load}`,
        `node.${load}/floor`,
        `leader.${load}`,
        `leader.${load}/floor`,
        `floor.${load}`,
      ),
    ]),
  );
  const latencyLoads = [
    ['mix.1000-per-second', '1,000 requests per second, half writes'],
    ['mix.5000-per-second', '5,000 requests per second, half writes'],
    ['writes.64x1', 'writes, 64 clients, at full speed'],
  ] as const;
  const latencies = table(
    ['latency in ms', '16 shards: p50', 'p99', 'floor: p50', 'p99'],
    latencyLoads.map(([load, what]) => [
      what,
      ...cells(`node.${load}.p50`, `node.${load}.p99`, `floor.${load}.p50`, `floor.${load}.p99`),
    ]),
  );
  const replication = table(
    ['cost of replication', '1 node: per second', '3 nodes / 1 node', '1 node: CPU µs per write', '3 nodes'],
    loads
      .filter(([load]) => load.startsWith('writes'))
      .map(([load, what]) => [
        what,
        ...cells(`single.${load}`, `node.${load}/single`, `single.${load}.cpu`, `node.${load}.cpu`),
      ]),
  );
  return [rates, latencies, replication].join('\n');
}

const FILL_FIGURES = {
  'fill.written': "bytes written per byte of log: the journal, LevelDB's logs and its tables",
  'fill.compacted': "of these, rewritten by LevelDB's compactions",
  'fill.written-in-all': 'bytes written per byte of log, with checkpoints and all other files',
  'fill.rate': 'writes per second',
  'fill.small-rate': 'writes per second of the same load on 100,000 keys',
  'fill.longest-stall': 'longest turn of an event loop, in ms of CPU time',
  'fill.long-stalls': 'turns of more than 10 ms, per node and minute',
  'restart.cpu': 'CPU seconds of one node to restart',
  'restart.redis-cpu': 'CPU seconds of Redis to restart',
};

export function fillTable(figures: Figures): string {
  const lines = Object.entries(FILL_FIGURES).map(([name, what]) => [what, cell(figures, name)]);
  return table(['the fill', 'measured'], lines);
}

export function targetTable(figures: Figures): string {
  const [head = [], ...lines] = verdictCells(judgeAll(figures));
  return table(head, lines);
}
