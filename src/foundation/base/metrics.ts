/**
 * Metrics are plain numbers that hot paths increment and that are read only during a scrape. An adapter renders a
 * registry as Prometheus text, and the simulator reads the numbers directly. Names here omit the `quorate_` prefix.
 */
/** The help text of `fenced_total`, which several components increment. */
export const FENCED_HELP =
  "Times that a node, a replica or a coordinator's request was rejected as removed, outdated or from another cluster";

/** The help text of `overloaded_total`, which every component that rejects commands increments. */
export const OVERLOADED_HELP = 'Commands rejected because a queue or buffer was full';

/** The help text of `pops_requeued_total`, which the gateway and the gRPC front end increment. */
export const POPS_REQUEUED_HELP = "Pops that were undone because the reply couldn't be sent to the client";

/** The help text of `janitor_removed_total`, which several components increment. */
export const JANITOR_HELP =
  'Leftovers that were cleaned up: learners that belong to no plan, removed replicas and partially received snapshots';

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
 * Estimates a quantile (0 to 1) from counts in `LATENCY_BUCKETS_SECONDS`. Returns null if all counts are zero. It
 * interpolates within a bucket, as Prometheus does, and rounds to microseconds.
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

  /** Returns the counter with this name and these labels, creating it on first use. */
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

  /** Registers a gauge that is read at scrape time. Registering a name again replaces the gauge. */
  gauge(name: string, help: string, read: () => readonly GaugeRow[]): void {
    this.families.set(name, { name, help, kind: 'gauge', cells: [], read });
  }

  /**
   * Registers one row of a gauge that several components share. Using the same name and labels again replaces the row.
   */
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

  /** Returns a counter's sum over all label sets, or over those that match. It is 0 if the counter was never registered. */
  sum(name: string, matches?: (labels: Labels) => boolean): number {
    let sum = 0;
    for (const { labels, cell } of this.families.get(name)?.cells ?? [])
      if (cell instanceof Counter && matches?.(labels) !== false) sum += cell.value;
    return sum;
  }

  /** Returns a gauge's values for all label sets, or an empty list if it was never registered. */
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
