/** Formats the scale-out measurements for the terminal, and as a table and a chart for the benchmarks page. Pure. */
import { table } from '../../docs/table.js';
import { text } from '../results/svg.js';
import { COUNTS, scaleOutProblems, type Count, type Measurement } from './counts.js';
import type { WorkloadName } from './workloads.js';

export const MODES = ['simulator', 'processes'] as const;
export type Mode = (typeof MODES)[number];

/** `conditions` says when and how it was measured. */
export type SavedScaleOut = Record<Mode, readonly (Measurement & { readonly conditions: string })[]>;

export const COUNT_TITLES = ['Messages', 'Bytes', 'Socket writes', 'Log entries', 'Fsyncs'];

function figure(value: number): string {
  if (value >= 100) return Math.round(value).toLocaleString('en');
  return value === 0 ? '0' : value.toFixed(value < 10 ? 2 : 1);
}

/** The count, followed by the busiest node's multiple of its share. */
function cellOf({ total, busiest }: Measurement, count: Count): string {
  return total[count] < 0.005 ? '0' : `${figure(total[count])} (${busiest[count].toFixed(1)})`;
}

export function cellsOf(measurement: Measurement): string[] {
  return COUNTS.map((count) => cellOf(measurement, count));
}

/** The simulated messages for each size, and the largest cluster's bytes and fsyncs. Real processes are only in the chart. */
export function scaleOutTable(saved: SavedScaleOut): string {
  const sizes = [...new Set(saved.simulator.map(({ nodes }) => nodes))].sort((a, b) => a - b);
  const largest = Math.max(...sizes);
  const rows = [...Map.groupBy(saved.simulator, ({ workload }) => workload)].map(([workload, measured]) => {
    const cell = (nodes: number, format: (measurement: Measurement) => string): string => {
      const found = measured.find((each) => each.nodes === nodes);
      return found === undefined ? '-' : format(found);
    };
    return [
      `\`${workload}\``,
      ...sizes.map((nodes) => cell(nodes, ({ total }) => figure(total.messages))),
      cell(largest, (each) => cellOf(each, 'bytes')),
      cell(largest, ({ total }) => figure(total.fsyncs)),
    ];
  });
  const head = [
    'Simulated workload',
    ...sizes.map((nodes) => `Messages, ${nodes} nodes`),
    `Bytes, ${largest} nodes`,
    `Fsyncs, ${largest} nodes`,
  ];
  const sources = MODES.flatMap((mode) =>
    [...new Set(saved[mode].map(({ conditions }) => conditions))].map(
      (conditions) => `- \`npm run bench -- scale-out --only ${mode}\`: ${conditions}.\n`,
    ),
  );
  const missed = scaleOutProblems(saved.simulator).map((problem) => `- **Missed:** ${problem}.\n`);
  return `${table(head, rows)}\n${sources.join('')}${missed.join('')}`;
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
export function scaleOutChart(saved: SavedScaleOut): string {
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
  saved: SavedScaleOut,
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
