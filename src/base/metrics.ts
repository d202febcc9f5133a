/**
 * Metrics as plain numbers, which hot paths increment, and which are read only when they are scraped. An adapter
 * turns a registry into Prometheus text; the simulator reads the numbers directly. Names are without the prefix
 * `quorate_`.
 */
/** Help text of `fenced_total`, which several parts count. */
export const FENCED_HELP =
  'Peers, replicas, coordinators and orders kept out: removed, out of date, or of another cluster';

/** Help text of `overloaded_total`, which every part counts that refuses commands. */
export const OVERLOADED_HELP = 'Commands refused for want of room';

/** Help text of `janitor_removed_total`, which several parts count. */
export const JANITOR_HELP =
  'What was left over and has been removed: learners that no plan knows, removed replicas, half-received snapshots';

export type Labels = Readonly<Record<string, string>>;

export class Counter {
  value = 0;
  inc(by = 1): void {
    this.value += by;
  }
}

/** Upper bounds in seconds, 50 microseconds to 10 s. */
export const LATENCY_BUCKETS_SECONDS: readonly number[] = [
  0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10,
];

/**
 * A quantile, from 0 to 1, of latencies that were counted in these buckets; null if there are none. It interpolates within a
 * bucket, as Prometheus does, and rounds to microseconds.
 */
export function latencyQuantileMs(counts: readonly number[], quantile: number): number | null {
  let rank = quantile * counts.reduce((sum, count) => sum + count, 0);
  for (const [i, count] of counts.entries()) {
    const lower = LATENCY_BUCKETS_SECONDS[i - 1] ?? 0;
    const upper = LATENCY_BUCKETS_SECONDS[i] ?? lower;
    if (count > 0 && rank <= count)
      return Math.round(1e6 * (lower + ((upper - lower) * rank) / count)) / 1000;
    rank -= count;
  }
  return null;
}

export class Histogram {
  /** Counts for each bucket, not cumulative. The last one is for values above all bounds. */
  readonly counts: Float64Array;
  sum = 0;
  count = 0;

  constructor(readonly bounds: readonly number[]) {
    this.counts = new Float64Array(bounds.length + 1);
  }

  observe(value: number): void {
    let i = 0;
    while (i < this.bounds.length && value > (this.bounds[i] as number)) i++;
    this.counts[i] = (this.counts[i] as number) + 1;
    this.sum += value;
    this.count++;
  }
}

export interface GaugeRow {
  readonly labels: Labels;
  readonly value: number;
}

export interface MetricFamily {
  readonly name: string;
  readonly help: string;
  readonly kind: 'counter' | 'gauge' | 'histogram';
  /** Counters and histograms by label set. */
  readonly cells: readonly { readonly labels: Labels; readonly cell: Counter | Histogram }[];
  /** Gauges (and counters kept elsewhere) are read at scrape time. */
  readonly read: (() => readonly GaugeRow[]) | null;
}

interface Family extends MetricFamily {
  readonly cells: { labels: Labels; cell: Counter | Histogram }[];
}

export class MetricsRegistry {
  private readonly families = new Map<string, Family>();
  private readonly sharedGauges = new Map<string, Map<string, { labels: Labels; read: () => number }>>();

  /** The counter with these labels; the same cell for the same name and labels. */
  counter(name: string, help: string, labels: Labels = {}): Counter {
    return this.cell(name, help, 'counter', labels, () => new Counter()) as Counter;
  }

  /** Stops exporting a counter that `counter` returned. */
  removeCounter(counter: Counter): void {
    for (const { cells } of this.families.values()) {
      const index = cells.findIndex(({ cell }) => cell === counter);
      if (index >= 0) cells.splice(index, 1);
    }
  }

  histogram(name: string, help: string, labels: Labels = {}, bounds = LATENCY_BUCKETS_SECONDS): Histogram {
    return this.cell(name, help, 'histogram', labels, () => new Histogram(bounds)) as Histogram;
  }

  /** A value that is read when scraped. A second registration of a name replaces the first. */
  gauge(name: string, help: string, read: () => readonly GaugeRow[]): void {
    this.families.set(name, { name, help, kind: 'gauge', cells: [], read });
  }

  /** One row of a gauge that several parts share. The same name and labels again replace the row. */
  gaugeRow(name: string, help: string, labels: Labels, read: () => number): void {
    let rows = this.sharedGauges.get(name);
    if (rows === undefined) {
      rows = new Map();
      this.sharedGauges.set(name, rows);
    }
    rows.set(JSON.stringify(labels), { labels, read });
    const shared = rows;
    this.gauge(name, help, () =>
      [...shared.values()].map((row) => ({ labels: row.labels, value: row.read() })),
    );
  }

  /** A gauge with one value and no labels. */
  gaugeValue(name: string, help: string, read: () => number): void {
    this.gauge(name, help, () => [{ labels: {}, value: read() }]);
  }

  /** The sum of a counter over all its labels; 0 when it was never registered. */
  sum(name: string): number {
    let sum = 0;
    for (const { cell } of this.families.get(name)?.cells ?? [])
      if (cell instanceof Counter) sum += cell.value;
    return sum;
  }

  /** The values of a gauge for all its labels; none when it was never registered. */
  gaugeValues(name: string): number[] {
    return (this.families.get(name)?.read?.() ?? []).map(({ value }) => value);
  }

  list(): readonly MetricFamily[] {
    return [...this.families.values()];
  }

  private cell(
    name: string,
    help: string,
    kind: 'counter' | 'histogram',
    labels: Labels,
    create: () => Counter | Histogram,
  ): Counter | Histogram {
    let family = this.families.get(name);
    if (!family) {
      family = { name, help, kind, cells: [], read: null };
      this.families.set(name, family);
    }
    const key = JSON.stringify(labels);
    for (const row of family.cells) if (JSON.stringify(row.labels) === key) return row.cell;
    const cell = create();
    family.cells.push({ labels, cell });
    return cell;
  }
}
