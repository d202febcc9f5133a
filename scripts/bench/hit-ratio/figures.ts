/**
 * The setups of the `hit-ratio` suite, and its tables and chart. Pure. For the comparison C and the setup S, the figure
 * `C/S/hits/TRACE` is a hit ratio in percent, and `C/S/held` is the mean number of items in the replays. A node size
 * also has `C/resident-mib`, and `C/S/capacity` for the items that fit in that memory.
 */
import { table } from '../../docs/table.js';
import { whole } from '../results/report.js';
import type { Figures } from '../results/targets.js';
import { text } from '../results/svg.js';

export const ITEMS = 2000;
export const SHARDS = 4;
export const VALUE_BYTES = 500;

export type Server = 'quorate' | 'redis' | 'memcached';
export type Policy = 'lfu' | 'lru';

export const SETUPS = {
  'quorate-lfu': { server: 'quorate', policy: 'lfu', label: 'Quorate `lfu`' },
  'quorate-lru': { server: 'quorate', policy: 'lru', label: 'Quorate `lru`' },
  'redis-lfu': { server: 'redis', policy: 'lfu', label: 'Redis `allkeys-lfu`' },
  'redis-lru': { server: 'redis', policy: 'lru', label: 'Redis `allkeys-lru`' },
  memcached: { server: 'memcached', policy: 'lru', label: 'Memcached' },
  lru: { server: null, label: 'Exact LRU' },
  's3-fifo': { server: null, label: 'S3-FIFO' },
  optimum: { server: null, label: 'Optimum' },
} as const;
export type Setup = keyof typeof SETUPS;

export const NODE_SIZES = ['small', 'large'] as const;
export type Comparison = 'items' | (typeof NODE_SIZES)[number];

export function setupsOf(comparison: Comparison): Setup[] {
  if (comparison === 'items') return Object.keys(SETUPS) as Setup[];
  return ['quorate-lfu', 'redis-lfu', 'redis-lru', 'memcached'];
}

/** Quorate's policies are tuned on these traces. Results on them may be flattering, so they get a mean of their own. */
const TUNING_TRACES: ReadonlySet<string> = new Set(['orm-busy', 'orm-night', 'web07', 'web12']);

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

function tracesIn(figures: Figures): string[] {
  const prefix = 'items/optimum/hits/';
  return Object.keys(figures).flatMap((name) => (name.startsWith(prefix) ? name.slice(prefix.length) : []));
}

function hitRatio(figures: Figures, comparison: Comparison, setup: Setup, traces: readonly string[]): number {
  return mean(traces.map((trace) => figures[`${comparison}/${setup}/hits/${trace}`] as number));
}

function titleOf(figures: Figures, comparison: Comparison): string {
  if (comparison === 'items') return `${whole(ITEMS)} items`;
  return `${whole(figures[`${comparison}/resident-mib`] as number)} MiB`;
}

/** One table for equal numbers of items, and one for equal resident memory. */
export function hitRatioTables(figures: Figures): string {
  const all = tracesIn(figures);
  const count = (name: string): string => (name in figures ? whole(figures[name] as number) : '');
  const setups = setupsOf('items');
  const line = (label: string, traces: readonly string[]): string[] => [
    label,
    ...setups.map((setup) => hitRatio(figures, 'items', setup, traces).toFixed(1)),
  ];
  const group = (label: string, traces: readonly string[]): string[][] =>
    traces.length === 0 ? [] : [...traces.map((trace) => line(`\`${trace}\``, [trace])), line(label, traces)];
  const tuning = all.filter((trace) => TUNING_TRACES.has(trace));
  const others = all.filter((trace) => !TUNING_TRACES.has(trace));
  const equalItems = table(
    [`Hits in %, with room for ${titleOf(figures, 'items')}`, ...setups.map((setup) => SETUPS[setup].label)],
    [
      ...group('**Mean, used for tuning**', tuning),
      ...group('**Mean, not used for tuning**', others),
      line('**Mean of all**', all),
      ['Items held', ...setups.map((setup) => count(`items/${setup}/held`))],
    ],
  );
  const equalMemory = table(
    [
      'Resident memory',
      'System',
      'Items that fit',
      'Items held in the replay',
      'Hits in %, mean of all traces',
    ],
    NODE_SIZES.flatMap((size) =>
      setupsOf(size).map((setup) => [
        titleOf(figures, size),
        SETUPS[setup].label,
        count(`${size}/${setup}/capacity`),
        count(`${size}/${setup}/held`),
        hitRatio(figures, size, setup, all).toFixed(1),
      ]),
    ),
  );
  return `${equalItems}\n${equalMemory}`;
}

/** For the README: each server's mean over all traces, with equal items and in the small node's memory. */
export function hitRatioSummary(figures: Figures): string {
  const traces = tracesIn(figures);
  const tunedCount = traces.filter((trace) => TUNING_TRACES.has(trace)).length;
  const percent = (comparison: Comparison, setup: Setup): string =>
    `${hitRatio(figures, comparison, setup, traces).toFixed(1)}%`;
  return `On ${traces.length} traces (${tunedCount} used for tuning), \`lfu\` hits ${percent('items', 'quorate-lfu')} with room for as many
items as Redis (${percent('items', 'redis-lfu')}) and Memcached (${percent('items', 'memcached')}). In the same ${titleOf(figures, 'small')} per node, it holds fewer items and hits ${percent('small', 'quorate-lfu')}.`;
}

const WIDTH = 720;
const BAR_LEFT = 150;
const PIXELS_PER_POINT = 5.2;
const ROW_HEIGHT = 22;
/** A colorblind-safe palette. */
const COLORS = { quorate: '#d55e00', redis: '#0072b2', memcached: '#009e73', reference: '#999' } as const;

/** An SVG with one group of bars for each comparison. */
export function hitRatioChart(figures: Figures): string {
  const traces = tracesIn(figures);
  const tunedCount = traces.filter((trace) => TUNING_TRACES.has(trace)).length;
  const title = `Hit ratio, mean of ${traces.length} traces, ${tunedCount} of them used for tuning`;
  const shapes = [text(16, 28, title, 'font-size="16"')];
  let y = 28;
  for (const comparison of traces.length === 0 ? [] : (['items', ...NODE_SIZES] as const)) {
    const equal =
      comparison === 'items' ? 'Equal numbers of items' : `Equal resident memory, ${comparison} node`;
    y += 1.5 * ROW_HEIGHT;
    const scale = comparison === 'items' ? '' : `, scaled down to ${whole(ITEMS)} items for Redis`;
    shapes.push(text(16, y, `${equal}: ${titleOf(figures, comparison)}${scale}`, 'font-weight="bold"'));
    for (const setup of setupsOf(comparison)) {
      const { label, server } = SETUPS[setup];
      const percent = hitRatio(figures, comparison, setup, traces);
      const width = percent * PIXELS_PER_POINT;
      y += ROW_HEIGHT;
      shapes.push(
        text(BAR_LEFT - 8, y, label.replaceAll('`', ''), 'text-anchor="end"'),
        `<rect x="${BAR_LEFT}" y="${y - 12}" width="${width.toFixed(1)}" height="16" fill="${COLORS[server ?? 'reference']}"/>`,
        text(BAR_LEFT + width + 6, y, `${percent.toFixed(1)}%`, 'fill="#555"'),
      );
    }
  }
  const height = y + ROW_HEIGHT;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img" font-family="sans-serif" font-size="12">`,
    `<title>${title}</title>`,
    `<rect width="${WIDTH}" height="${height}" fill="#fff"/>`,
    ...shapes,
    '</svg>\n',
  ].join('\n');
}
