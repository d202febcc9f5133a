/** Formats the results and verdicts as text tables. Pure. */
import { isYcsb } from '../load/ycsb.js';
import type { Row } from './rows.js';
import { ROWS, SYSTEMS } from './rows.js';
import type { Results, Sample } from './samples.js';
import { median, ratioOf, spreadOf } from './statistics.js';
import type { Verdict } from './targets.js';

/** The row of the same run that this row is compared with. */
export function peerOf(row: Row): string | null {
  if (row.system === 'sdk' && row.load === 'mix' && row.clients > 1)
    return `ioredis.mix.${row.clients}x${row.pipeline}`;
  if (row.system === 'spread' && isYcsb(row.load)) return `redis.${row.load}.${row.clients}x1`;
  if (row.load !== 'writes' && row.load !== 'reads') return null;
  switch (row.system) {
    case 'map':
    case 'spread':
    case 'node':
    case 'grpc':
      return `etcd.${row.load}.${row.clients}x1`;
    case 'memcached':
      return `spread.${row.load}.${row.clients}x1`;
    case 'single':
      return row.clients === 50 ? `redis.${row.load}.${row.clients}x${row.pipeline}` : null;
    default:
      return null;
  }
}

/**
 * Returns the row with the same load on the floor (systems/floor-node.mjs). Only closed-loop rows whose clients all
 * connect to one node of a three-node cluster have such a row.
 */
function floorOf(row: Row): string | null {
  if (row.system !== 'node' && row.system !== 'leader') return null;
  const id = row.id.replace(row.system, 'floor');
  return row.perSecond === 0 && ROWS.some((other) => other.id === id) ? id : null;
}

const HEAD = [
  'row',
  'per second, median (lowest to highest)',
  'p50 ms',
  'p99 ms',
  'ratio',
  'CPU us/op: client',
  'servers',
];

export function rowTable(rows: readonly Row[], results: Results): string {
  const lines: string[][] = [];
  const notes: string[] = [];
  for (const row of rows) {
    const samples = results.of(row.id);
    for (const why of results.whyNot(row.id)) notes.push(`${row.id}: ${why}`);
    for (const note of new Set(samples.flatMap((sample) => sample.notes))) notes.push(`${row.id}: ${note}`);
    if (samples.length > 0) lines.push(cellsOf(row, samples, results));
  }
  const table = lines.length === 0 ? 'Nothing was measured.' : align([HEAD, ...lines]);
  return notes.length === 0 ? table : `${table}\n\n${notes.join('\n')}`;
}

function cellsOf(row: Row, samples: readonly Sample[], results: Results): string[] {
  const pick = (of: (sample: Sample) => number): number => median(samples.map(of));
  const figure = figureOf(samples);
  if (figure !== null) {
    const { low, high } = spreadOf(samples.map((sample) => sample.figure?.value ?? NaN));
    const spread = `(${decimals(low)} to ${decimals(high)})`;
    return [row.id, figure.replace(/(?=, \d)|$/, ` ${spread}`), '', '', '', '', ''];
  }
  const { low, high, median: middle } = spreadOf(samples.map((sample) => sample.perSecond));
  return [
    row.id,
    `${whole(middle)} (${whole(low)} to ${whole(high)})`,
    decimals(pick((sample) => sample.p50Ms)),
    decimals(pick((sample) => sample.p99Ms)),
    ratioCell(row, results),
    decimals(pick((sample) => perOperationUs(sample.clientCpuSeconds, sample))),
    decimals(pick((sample) => perOperationUs(sample.serverCpuSeconds, sample))),
  ];
}

/** Formats the medians and units of a row that reports standalone figures. Returns null for throughput rows. */
export function figureOf(samples: readonly Sample[]): string | null {
  const figures = samples.map(({ figure, moreFigures = [] }) =>
    figure === undefined ? [] : [figure, ...moreFigures],
  );
  const texts = figures[0]?.map(
    ({ unit }, i) => `${decimals(median(figures.map((all) => all[i]?.value ?? NaN)))} ${unit}`,
  );
  return texts?.join(', ') || null;
}

function ratioCell(row: Row, results: Results): string {
  const ratios = [floorOf(row), peerOf(row)].flatMap((peer) => {
    const ratio = rateRatio(row, results, peer);
    return ratio === null ? [] : [`${ratio.toFixed(2)} x ${peer?.split('.')[0]}`];
  });
  return ratios.join(', ');
}

/** The ratio of this row's throughput to its peer's. Null if there is no peer, or no round has both. */
export function rateRatio(row: Row, results: Results, peer = peerOf(row)): number | null {
  if (peer === null) return null;
  const rate = (sample: Sample): number => sample.perSecond;
  return ratioOf(results.byRound(row.id, rate), results.byRound(peer, rate))?.median ?? null;
}

export function perOperationUs(cpuSeconds: number, sample: Sample): number {
  return sample.operations === 0 ? 0 : (cpuSeconds * 1e6) / sample.operations;
}

/** Returns a header row, followed by one row per verdict. */
function verdictCells(verdicts: readonly Verdict[]): string[][] {
  const lines = verdicts.map(({ what, measured, better, limit, goal, state }) => [
    what,
    measured === undefined ? '-' : decimals(measured),
    `${better === 'higher' ? 'at least' : 'at most'} ${limit}`,
    String(goal ?? ''),
    state,
  ]);
  return [['Measurement', 'Result', 'Target', 'Goal', 'Status'], ...lines];
}

export function verdictTable(verdicts: readonly Verdict[]): string {
  return align(verdictCells(verdicts));
}

/** Describes the systems that appear in these rows. */
export function systemsText(rows: readonly Row[]): string {
  const names = [...new Set(rows.map((row) => row.system))];
  return align(names.map((name) => [name, SYSTEMS[name] ?? '']));
}

/** Pads each column except the last to the width of its widest cell. */
export function align(lines: readonly (readonly string[])[]): string {
  const widths: number[] = [];
  for (const line of lines) line.forEach((cell, i) => (widths[i] = Math.max(widths[i] ?? 0, cell.length)));
  return lines
    .map((line) =>
      line
        .map((cell, i) => (i === line.length - 1 ? cell : cell.padEnd(widths[i] ?? 0)))
        .join('  ')
        .trimEnd(),
    )
    .join('\n');
}

export function whole(value: number): string {
  return Math.round(value).toLocaleString('en');
}

export function decimals(value: number): string {
  return value >= 100 ? whole(value) : value.toFixed(2);
}
