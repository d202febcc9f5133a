/**
 * Draws a command's cost against the workload's size as an SVG with three charts that share a logarithmic cost axis.
 * Pure.
 */

export const AXES = ['keys', 'shards', 'values'] as const;
export type Axis = (typeof AXES)[number];

export interface Point {
  /** The key count, the shard count, or the value size in bytes. */
  readonly size: number;
  /** CPU time per command, summed over all nodes. */
  readonly setUs: number;
  readonly getUs: number;
  readonly setsPerSecond: number;
  readonly getsPerSecond: number;
}

export interface Curve {
  /** When and where it was measured. */
  readonly conditions: string;
  readonly points: readonly Point[];
}

export type Scaling = Partial<Record<Axis, Curve>>;

const TITLES: Readonly<Record<Axis, string>> = {
  keys: 'keys (one node)',
  shards: 'shards (three nodes)',
  values: 'value size (three nodes)',
};
/** A colorblind-safe palette. Labels for writes go above their points. */
const SERIES = [
  { name: 'SET', cost: 'setUs', color: '#d55e00', labelDy: -9 },
  { name: 'GET', cost: 'getUs', color: '#0072b2', labelDy: 17 },
] as const;

const LEFT = 64;
const TOP = 64;
const CHART_WIDTH = 270;
const CHART_HEIGHT = 260;
const GAP = 24;
const INSET = 26;

export function sizeText(axis: Axis, size: number): string {
  const [base, units] = axis === 'values' ? [1024, [' B', ' KiB', ' MiB']] : [1000, ['', ' k', ' M']];
  if (axis === 'shards') return size.toLocaleString('en');
  const power = size >= base ** 2 ? 2 : size >= base ? 1 : 0;
  return `${size / base ** power}${units[power]}`;
}

export function costText(us: number): string {
  return us < 10 ? us.toFixed(1) : Math.round(us).toLocaleString('en');
}

export function drawScaling(scaling: Scaling): string {
  const axes = AXES.filter((axis) => scaling[axis] !== undefined);
  const costs = axes.flatMap(
    (axis) => scaling[axis]?.points.flatMap(({ setUs, getUs }) => [setUs, getUs]) ?? [],
  );
  // Leave space for the labels above and below the points.
  const lowest = Math.floor(Math.log10(Math.min(...costs)) - 0.3);
  const highest = Math.ceil(Math.log10(Math.max(...costs)) + 0.2);
  const yOf = (us: number): number => TOP + (CHART_HEIGHT * (highest - Math.log10(us))) / (highest - lowest);
  const decades = Array.from({ length: highest - lowest + 1 }, (_, i) => 10 ** (lowest + i));
  const notes = [...new Set(axes.map((axis) => scaling[axis]?.conditions ?? ''))];
  const width = LEFT + AXES.length * (CHART_WIDTH + GAP);
  const notesY = TOP + CHART_HEIGHT + 66;
  const height = notesY + 15 * notes.length;
  const title = 'CPU time per command across all nodes, in microseconds';
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img" font-family="sans-serif" font-size="12" text-anchor="middle">`,
    `<title>${title}</title>`,
    `<rect width="${width}" height="${height}" fill="#fff"/>`,
    text(LEFT, 32, title, 'text-anchor="start" font-size="16"'),
    ...SERIES.map(({ name, color }, i) =>
      text(width - 110 + 60 * i, 32, `● ${name}`, `fill="${color}" font-size="14"`),
    ),
    ...decades.map((us) =>
      text(LEFT - 8, yOf(us) + 4, us.toLocaleString('en'), 'text-anchor="end" fill="#555"'),
    ),
    ...axes.flatMap((axis, i) => {
      const left = LEFT + i * (CHART_WIDTH + GAP);
      return [
        ...decades.map((us) => `<path d="M${left} ${yOf(us).toFixed(1)}h${CHART_WIDTH}" stroke="#ddd"/>`),
        ...drawCurves(axis, scaling[axis]?.points ?? [], left, yOf),
      ];
    }),
    ...notes.map((note, i) =>
      text(LEFT, notesY + 15 * i, note, 'text-anchor="start" font-size="11" fill="#555"'),
    ),
    '</svg>\n',
  ].join('\n');
}

function drawCurves(
  axis: Axis,
  points: readonly Point[],
  left: number,
  yOf: (us: number) => number,
): string[] {
  const logs = points.map(({ size }) => Math.log(size));
  const [first, span] = [Math.min(...logs), Math.max(...logs) - Math.min(...logs) || 1];
  const xOf = (size: number): number =>
    left + INSET + ((CHART_WIDTH - 2 * INSET) * (Math.log(size) - first)) / span;
  const bottom = TOP + CHART_HEIGHT;
  return [
    text(left + CHART_WIDTH / 2, bottom + 40, TITLES[axis], 'font-size="14"'),
    ...points.map(({ size }) => text(xOf(size), bottom + 18, sizeText(axis, size), 'fill="#555"')),
    ...SERIES.flatMap(({ cost, color, labelDy }) => {
      const places = points.map((point) => ({ x: xOf(point.size), y: yOf(point[cost]), us: point[cost] }));
      const line = places.map(({ x, y }) => `${x.toFixed(1)},${y.toFixed(1)}`).join(' ');
      return [
        `<polyline points="${line}" fill="none" stroke="${color}" stroke-width="2"/>`,
        ...places.flatMap(({ x, y, us }) => [
          `<circle cx="${x.toFixed(1)}" cy="${y.toFixed(1)}" r="3.5" fill="${color}"/>`,
          text(x, y + labelDy, costText(us), `fill="${color}"`),
        ]),
      ];
    }),
  ];
}

export function text(x: number, y: number, label: string, attributes: string): string {
  const escaped = label.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" ${attributes}>${escaped}</text>`;
}
