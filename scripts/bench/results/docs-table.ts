/**
 * Generates the measured tables in the docs. With `--docs`, a suite saves the results of one whole run in docs/benchmarks.
 * `npm run docs` generates the tables from those files, so the pages always match the measurements.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { table } from '../../docs/table.js';
import { hitRatioChart, hitRatioSummary, hitRatioTables } from '../hit-ratio/figures.js';
import { commitOf, type Conditions } from '../processes/machine.js';
import { scaleOutChart, scaleOutTable, type Mode, type SavedScaleOut } from '../scale-out/figures.js';
import { wideSummary, wideTables } from '../wide/figures.js';
import {
  fillTable,
  floorTables,
  missedTargetsTable,
  programTables,
  ratioCell,
  requestCpuTable,
} from './figure-tables.js';
import {
  experimentSummary,
  experimentTable,
  type ExperimentRun,
  type SavedExperiment,
} from './queue-experiment.js';
import { figureOf, peerOf, rateRatio, whole } from './report.js';
import { ROWS } from './rows.js';
import type { Row } from './rows.js';
import type { Results } from './samples.js';
import { SIZING_PARTS, sizingTable, type SizingPart } from './sizing-tables.js';
import { median } from './statistics.js';
import type { Figures } from './targets.js';
import { ycsbSummary, ycsbTables } from './ycsb-figures.js';
import { zonesSummary, zonesTable } from './zone-figures.js';

const README = 'README.md';
const PAGE = 'docs/reference/benchmarks.md';
const RESULTS_FILE = 'docs/benchmarks/newest.json';
const FIGURES_FILE = 'docs/benchmarks/targets.json';
const SIZING_PAGE = 'docs/operations/sizing.md';
const SIZING_FILE = 'docs/benchmarks/sizing.json';
const EXPERIMENT_FILE = 'docs/benchmarks/queues.json';
const HIT_RATIO_CHART = 'docs/benchmarks/hit-ratio.svg';
const SCALE_OUT_FILE = 'docs/benchmarks/scale-out.json';
const SCALE_OUT_CHART = 'docs/benchmarks/scale-out.svg';
const NOT_MEASURED = 'Not measured yet.\n';
const END = '<!-- end -->\n';

/** The label of each table row, keyed by the id of Quorate's benchmark row. */
const LOADS: Readonly<Record<string, string>> = {
  'node.writes.64x1': 'writes, 64 clients, all connected to one node',
  'node.reads.64x1': 'reads, 64 clients, all connected to one node',
  'map.writes.1x1': 'writes, 1 client, cluster mode',
  'map.writes.64x1': 'writes, 64 clients, cluster mode',
  'map.writes.256x1': 'writes, 256 clients, cluster mode',
  'map.writes.64x16': 'writes, 64 clients, pipeline 16, cluster mode',
  'map.reads.1x1': 'reads, 1 client, cluster mode',
  'map.reads.64x1': 'reads, 64 clients, cluster mode',
  'map.reads.256x1': 'reads, 256 clients, cluster mode',
  'map.reads.64x16': 'reads, 64 clients, pipeline 16, cluster mode',
  'grpc.writes.64x1': 'writes, 64 clients, unary gRPC calls',
  'grpc.reads.64x1': 'reads, 64 clients, unary gRPC calls',
  'sdk.mix.64x16': 'reads and writes, SDK versus ioredis, 64 clients, pipeline 16',
  'sdk.near-hit': 'SDK, near-cache hit',
  'sdk.stampede': 'SDK, 10,000 callers of `getOrLoad` for one missing key',
  'sdk.set-many': 'SDK, `setMany` of 1,000,000 items',
  'single.writes.50x1': 'writes, 50 clients, one node without replicas',
  'single.writes.50x16': 'writes, 50 clients, pipeline 16, one node without replicas',
  'failover.leader-killed': 'time until all shards accept writes after a node is killed',
};

/** Each page or chart with measured figures, and the function that regenerates it. */
export const MEASURED_PAGES: Readonly<Record<string, (root: string) => string>> = {
  [README]: readmePage,
  [PAGE]: benchmarksPage,
  [SIZING_PAGE]: sizingPage,
  [SCALE_OUT_CHART]: (root) => scaleOutChart(load(root, SCALE_OUT_FILE)),
  [HIT_RATIO_CHART]: (root) =>
    hitRatioChart(load<SavedFigures>(root, FIGURES_FILE)['hit-ratio']?.figures ?? {}),
};

export interface SavedResults {
  /** The date, machine and software versions of the measurement. */
  readonly conditions: string;
  readonly rows: Readonly<Record<string, SavedRow>>;
}

/** Saved results, keyed by the suite's name. */
type SavedFigures = Record<string, { readonly conditions: string; readonly figures: Figures }>;

type SavedSizing = Partial<Record<SizingPart, SavedFigures[string] & { readonly scale: number }>>;

interface SavedRow {
  /** The formatted result, with a unit unless it is operations per second. */
  readonly figure: string;
  /** The median of the per-round ratios to the comparison row. */
  readonly ratio?: number;
}

/** The rows that the table shows, and those that they are compared with. */
export function docsRows(): Row[] {
  const ours = ROWS.filter((row) => row.id in LOADS);
  const peers = new Set(ours.map(peerOf));
  return ROWS.filter((row) => row.id in LOADS || peers.has(row.id));
}

export function saveResults(root: string, conditions: Conditions, results: Results): void {
  const rows: Record<string, SavedRow> = {};
  for (const row of docsRows()) {
    const samples = results.of(row.id);
    if (samples.length === 0) continue;
    const ratio = rateRatio(row, results);
    const figure = figureOf(samples) ?? whole(median(samples.map((sample) => sample.perSecond)));
    rows[row.id] = ratio === null ? { figure } : { figure, ratio: Number(ratio.toFixed(2)) };
  }
  const saved: SavedResults = {
    conditions: `${summaryOf(conditions)}, etcd ${versionIn(conditions.etcd)}`,
    rows,
  };
  save(root, RESULTS_FILE, saved);
}

/** Replaces the saved results of one suite, and leaves the other suites' results unchanged. */
export function saveFigures(root: string, suite: string, conditions: Conditions, figures: Figures): void {
  const saved = load<SavedFigures>(root, FIGURES_FILE);
  saved[suite] = { conditions: summaryOf(conditions), figures: rounded(figures) };
  save(root, FIGURES_FILE, saved);
}

/** Like `saveFigures`, for one part of the `sizing` suite. */
export function saveSizing(
  root: string,
  part: SizingPart,
  scale: number,
  conditions: Conditions,
  figures: Figures,
): void {
  const saved = load<SavedSizing>(root, SIZING_FILE);
  saved[part] = { conditions: summaryOf(conditions), scale, figures: rounded(figures) };
  save(root, SIZING_FILE, saved);
}

export function saveExperiment(root: string, runs: readonly ExperimentRun[]): void {
  const machine = machineOf({
    cpu: os.cpus()[0]?.model ?? 'unknown',
    cores: os.cpus().length,
    memoryBytes: os.totalmem(),
    node: process.version,
  });
  const conditions = `${new Date().toISOString().slice(0, 10)}, commit ${commitOf(root)}, ${machine}`;
  save(root, EXPERIMENT_FILE, { conditions, runs });
}

/** Replaces the saved measurement of the same workload and size. `workloads` is the order of the table's rows. */
export function saveScaleOut(
  root: string,
  mode: Mode,
  measured: SavedScaleOut[Mode][number],
  workloads: readonly string[],
): void {
  const saved = load<SavedScaleOut>(root, SCALE_OUT_FILE);
  const order = (a: typeof measured, b: typeof measured): number =>
    workloads.indexOf(a.workload) - workloads.indexOf(b.workload) || a.nodes - b.nodes;
  saved[mode] = [...saved[mode].filter((each) => order(each, measured) !== 0), measured].sort(order);
  save(root, SCALE_OUT_FILE, saved);
}

function rounded(figures: Figures): Figures {
  return Object.fromEntries(Object.entries(figures).map(([name, value]) => [name, Number(value.toFixed(4))]));
}

function machineOf(machine: Pick<Conditions, 'cpu' | 'cores' | 'memoryBytes' | 'node'>): string {
  const { cpu, cores, memoryBytes, node } = machine;
  return `${cores} cores (${cpu}), ${Math.round(memoryBytes / 2 ** 30)} GiB, Node.js ${versionIn(node)}`;
}

function summaryOf(conditions: Conditions): string {
  const { date, commit, redis, valkey, method } = conditions;
  const more = (valkey ? `, Valkey ${versionIn(valkey)}` : '') + (method ? `, ${method}` : '');
  return `${date.slice(0, 10)}, commit ${commit}, ${machineOf(conditions)}, Redis ${versionIn(redis)}${more}`;
}

function load<T>(root: string, file: string): T {
  return JSON.parse(readFileSync(path.join(root, file), 'utf8')) as T;
}

function save(
  root: string,
  file: string,
  saved: SavedResults | SavedFigures | SavedSizing | SavedExperiment | SavedScaleOut,
): void {
  writeFileSync(path.join(root, file), `${JSON.stringify(saved, null, 2)}\n`);
  for (const [page, generate] of Object.entries(MEASURED_PAGES))
    writeFileSync(path.join(root, page), generate(root));
}

/** A suite's tables, followed by the commit and the machine of its run. */
function tablesOf(root: string, suite: string, format: (figures: Figures) => string): string {
  const run = load<SavedFigures>(root, FIGURES_FILE)[suite];
  if (run === undefined) return NOT_MEASURED;
  return `${format(run.figures)}\n\`npm run bench -- ${suite}\`: ${run.conditions}.\n`;
}

/** Only the README repeats figures. It leaves out the conditions of each run, and links to the page that has them. */
function readmePage(root: string): string {
  const { ycsb, wide, 'hit-ratio': hits, zones } = load<SavedFigures>(root, FIGURES_FILE);
  const headlines = [
    ['Speed', 'mixed-reads-and-writes', ycsb && ycsbSummary(ycsb.figures)],
    ['Every feature', 'every-feature', wide && wideSummary(wide.figures)],
    ['Hit ratio', 'hit-ratio', hits && hitRatioSummary(hits.figures)],
    ['Local reads', 'zones', zones && zonesSummary(zones.figures)],
    ['Failovers', 'failover-experiment', experimentSummary(load(root, EXPERIMENT_FILE))],
  ] as const;
  const items = headlines.map(
    ([title, anchor, summary = NOT_MEASURED]) =>
      `- **[${title}](${PAGE}#${anchor}).** ${summary.trimEnd().replaceAll('\n', '\n  ')}\n`,
  );
  return withBlocks(root, README, { 'npm run docs': items.join('') });
}

function benchmarksPage(root: string): string {
  const runs = Object.values(load<SavedFigures>(root, FIGURES_FILE));
  return withBlocks(root, PAGE, {
    'npm run bench -- targets --docs': tablesOf(root, 'targets', floorTables),
    'npm run bench -- programs --docs': tablesOf(root, 'programs', programTables),
    'npm run bench -- ycsb --docs': tablesOf(root, 'ycsb', ycsbTables),
    'npm run bench -- wide --docs': tablesOf(root, 'wide', wideTables),
    'npm run bench -- hit-ratio --docs': tablesOf(root, 'hit-ratio', hitRatioTables),
    'npm run bench -- fill --docs': tablesOf(root, 'fill', fillTable),
    'npm run bench -- --docs': docsTable(load<SavedResults>(root, RESULTS_FILE)),
    'npm run bench -- zones --docs': tablesOf(root, 'zones', zonesTable),
    'npm run e2e -- queues --docs': experimentTable(load(root, EXPERIMENT_FILE)),
    'npm run bench -- scale-out --docs': scaleOutTable(load(root, SCALE_OUT_FILE)),
    'npm run docs': missedTargetsTable(runs.map(({ figures }) => figures)),
  });
}

function sizingPage(root: string): string {
  const saved = load<SavedSizing>(root, SIZING_FILE);
  const blocks = SIZING_PARTS.map((part) => {
    const command = `npm run bench -- sizing --only ${part}`;
    const result = saved[part];
    if (result === undefined) return [`${command} --docs`, NOT_MEASURED] as const;
    const source = `\`${command}${result.scale === 1 ? '' : ` --scale ${result.scale}`}\`: ${result.conditions}.`;
    return [`${command} --docs`, `${sizingTable(part, result.figures)}\n${source}\n`] as const;
  });
  return withBlocks(root, SIZING_PAGE, {
    ...Object.fromEntries(blocks),
    'npm run bench -- targets --docs': tablesOf(root, 'targets', requestCpuTable),
  });
}

/** Returns a page in which the text between each command's markers is replaced. */
function withBlocks(root: string, file: string, blocks: Readonly<Record<string, string>>): string {
  let page = readFileSync(path.join(root, file), 'utf8');
  for (const [command, text] of Object.entries(blocks)) {
    const marker = `<!-- begin: written by ${command} -->\n`;
    const begin = page.indexOf(marker);
    const end = page.indexOf(END, begin);
    if (begin < 0 || end < 0)
      throw new Error(`${file} has no begin and end markers for the table of ${command}`);
    page = `${page.slice(0, begin)}${marker}\n${text}\n${page.slice(end)}`;
  }
  return page;
}

/** Shows Quorate's figure and the paired ratio, but not the other system's figure (see figure-tables.ts). */
export function docsTable({ conditions, rows }: SavedResults): string {
  const lines = ROWS.filter((row) => row.id in LOADS).map((row) => {
    const peer = peerOf(row);
    const system = peer?.startsWith('etcd') ? 'etcd' : 'Redis';
    return [
      LOADS[row.id] ?? '',
      rows[row.id]?.figure ?? '-',
      peer === null ? '' : `${ratioCell(rows[row.id]?.ratio)} ${system}`,
    ];
  });
  return `${table(['Operations per second', 'Quorate', 'Ratio'], lines)}\n\`npm run bench\`: ${conditions}.\n`;
}

/** Extracts the first version number from a program's output, or returns the whole text if it has none. */
export function versionIn(text: string): string {
  return /\d+(\.\d+)+/.exec(text)?.[0] ?? text;
}
