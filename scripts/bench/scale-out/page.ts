/** Saves the scale-out measurements in docs/benchmarks, and generates the tables and the chart of their page from them. */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { table } from '../../docs/table.js';
import { withBlocks } from '../results/docs-table.js';
import { text } from '../results/svg.js';
import { COUNTS, scaleOutProblems, type Measurement } from './counts.js';
import { WORKLOAD_NAMES, type WorkloadName } from './workloads.js';

export const MODES = ['simulator', 'processes'] as const;
export type Mode = (typeof MODES)[number];

/** `conditions` says when and how it was measured. */
type Saved = Record<Mode, readonly (Measurement & { readonly conditions: string })[]>;

const FIGURES_FILE = 'docs/benchmarks/scale-out.json';
const CHART_FILE = 'docs/benchmarks/scale-out.svg';
const PAGE = 'docs/internals/scale-out.md';

export const COUNT_TITLES = ['Messages', 'Bytes', 'Socket writes', 'Log entries', 'Fsyncs'];

function figure(value: number): string {
  if (value >= 100) return Math.round(value).toLocaleString('en');
  return value === 0 ? '0' : value.toFixed(value < 10 ? 2 : 1);
}

/** Each count is followed by the busiest node's multiple of its share. */
export function cellsOf({ total, busiest }: Measurement): string[] {
  return COUNTS.map((count) =>
    total[count] < 0.005 ? '0' : `${figure(total[count])} (${busiest[count].toFixed(1)})`,
  );
}

function load(root: string): Saved {
  return JSON.parse(readFileSync(path.join(root, FIGURES_FILE), 'utf8')) as Saved;
}

/** Replaces the saved measurement of the same workload and size. */
export function saveMeasurement(root: string, mode: Mode, measured: Measurement, conditions: string): void {
  const saved = load(root);
  const rank = ({ workload }: Measurement): number => WORKLOAD_NAMES.indexOf(workload as WorkloadName);
  const order = (a: Measurement, b: Measurement): number => rank(a) - rank(b) || a.nodes - b.nodes;
  const others = saved[mode].filter((each) => order(each, measured) !== 0);
  saved[mode] = [...others, { ...measured, conditions }].sort(order);
  writeFileSync(path.join(root, FIGURES_FILE), `${JSON.stringify(saved, null, 2)}\n`);
  writeFileSync(path.join(root, CHART_FILE), scaleOutChart(root));
  writeFileSync(path.join(root, PAGE), scaleOutPage(root));
}

/** Returns the current page with regenerated tables. */
export function scaleOutPage(root: string): string {
  const saved = load(root);
  const blocks = MODES.map((mode) => {
    const rows = saved[mode].map((each, i, all) => [
      each.workload === all[i - 1]?.workload ? '' : `\`${each.workload}\``,
      String(each.nodes),
      ...cellsOf(each),
    ]);
    const sources = [...new Set(saved[mode].map(({ conditions }) => `- ${conditions}.\n`))].join('');
    const problems = mode === 'simulator' ? scaleOutProblems(saved[mode]) : [];
    const missed = problems.map((problem) => `- **Missed:** ${problem}.\n`).join('');
    const block = `${table(['Workload', 'Nodes', ...COUNT_TITLES], rows)}\n${sources}${missed}`;
    return [`npm run bench -- scale-out --only ${mode} --docs`, block] as const;
  });
  return withBlocks(root, PAGE, Object.fromEntries(blocks));
}

const PANELS: readonly (readonly [title: string, ...workloads: WorkloadName[]])[] = [
  ['Redis Cluster clients', 'cluster-set', 'cluster-get'],
  ['SDK', 'sdk-set', 'sdk-get'],
  ['Plain clients', 'plain-set', 'plain-get'],
  ['Proxy', 'proxy-set', 'proxy-get'],
  ['Cluster clients, light load', 'cluster-set-single', 'cluster-get-few'],
  ['Job queues', 'queues'],
  ['Pub/Sub', 'publish-all', 'publish-one'],
  ['Idle, per node and second', 'idle'],
];
/** A colorblind-safe palette. */
const COLORS = ['#d55e00', '#0072b2'];
const COLUMNS = 4;
const PANEL = { width: 236, height: 250, plotWidth: 180, plotHeight: 140 };
const TOP = 60;

/** One panel for each kind of client, with a logarithmic axis for the nodes. */
export function scaleOutChart(root: string): string {
  const saved = load(root);
  const [width, height] = [COLUMNS * PANEL.width, TOP + Math.ceil(PANELS.length / COLUMNS) * PANEL.height];
  const title = 'Messages between nodes per command, by the number of nodes';
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img" font-family="sans-serif" font-size="12" text-anchor="middle">`,
    `<title>${title}</title>`,
    `<rect width="${width}" height="${height}" fill="#fff"/>`,
    text(28, 28, title, 'text-anchor="start" font-size="16"'),
    text(
      28,
      46,
      'Solid lines are simulated, and dashed lines are real processes',
      'text-anchor="start" fill="#555"',
    ),
    ...PANELS.flatMap((panel, i) =>
      drawPanel(saved, panel, 28 + (i % COLUMNS) * PANEL.width, TOP + Math.floor(i / COLUMNS) * PANEL.height),
    ),
    '</svg>\n',
  ].join('\n');
}

function drawPanel(
  saved: Saved,
  [title, ...workloads]: (typeof PANELS)[number],
  left: number,
  top: number,
): string[] {
  const all = MODES.flatMap((mode) => saved[mode]);
  const sizes = [...new Set(all.map(({ nodes }) => nodes))];
  const [first, last] = [Math.min(...sizes), Math.max(...sizes)];
  const shown = all.filter(({ workload }) => workloads.includes(workload as WorkloadName));
  // The panels of ordinary commands share a scale.
  const highest = Math.max(7, ...shown.map(({ total }) => total.messages));
  const [middle, bottom] = [left + PANEL.plotWidth / 2, top + 60 + PANEL.plotHeight];
  const xOf = (nodes: number): number =>
    left + (PANEL.plotWidth * Math.log(nodes / first)) / (Math.log(last / first) || 1);
  const yOf = ({ total }: Measurement): number => bottom - (PANEL.plotHeight * total.messages) / highest;
  const curves = workloads.flatMap((workload, i) => {
    const color = COLORS[i] as string;
    const pointsOf = (mode: Mode): Measurement[] => saved[mode].filter((each) => each.workload === workload);
    const lineOf = (mode: Mode): string =>
      pointsOf(mode)
        .map((each) => `${xOf(each.nodes).toFixed(1)},${yOf(each).toFixed(1)}`)
        .join(' ');
    const isLower = ({ nodes, total }: Measurement): boolean =>
      saved.simulator.some(
        (other) => shown.includes(other) && other.nodes === nodes && other.total.messages > total.messages,
      );
    return [
      text(left, top + 36 + 14 * i, workload, `text-anchor="start" fill="${color}"`),
      `<polyline points="${lineOf('processes')}" fill="none" stroke="${color}" stroke-dasharray="4 3"/>`,
      `<polyline points="${lineOf('simulator')}" fill="none" stroke="${color}" stroke-width="2"/>`,
      ...pointsOf('simulator').flatMap((each) => {
        const labelDy = isLower(each) && yOf(each) < bottom - 18 ? 16 : -7;
        return [
          `<circle cx="${xOf(each.nodes).toFixed(1)}" cy="${yOf(each).toFixed(1)}" r="3" fill="${color}"/>`,
          text(xOf(each.nodes), yOf(each) + labelDy, figure(each.total.messages), `fill="${color}"`),
        ];
      }),
    ];
  });
  return [
    text(middle, top + 18, title, 'font-size="14"'),
    `<path d="M${left} ${bottom}h${PANEL.plotWidth}" stroke="#999"/>`,
    text(left - 10, bottom + 4, '0', 'fill="#555"'),
    ...sizes.map((nodes) => text(xOf(nodes), bottom + 18, String(nodes), 'fill="#555"')),
    ...curves,
  ];
}
