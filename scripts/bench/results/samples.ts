/** One row's result in one round, and the collection of a whole run's results. */

export interface Figure {
  readonly value: number;
  readonly unit: string;
}

export interface Latency {
  readonly p50Ms: number;
  readonly p99Ms: number;
}

export interface Sample {
  /** The number of operations that succeeded within `seconds`. */
  readonly operations: number;
  readonly seconds: number;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The latency of each kind of operation, if the generator tells them apart and the row has any. */
  readonly reads?: Latency;
  readonly writes?: Latency;
  /** CPU time during the measurement, for the load generator and for all server processes. */
  readonly clientCpuSeconds: number;
  readonly serverCpuSeconds: number;
  /** In the `programs` suite, the part of `serverCpuSeconds` that a cluster's leader used. */
  readonly leaderCpuSeconds?: number;
  readonly errors: number;
  /** Caveats to print with this result. */
  readonly notes: readonly string[];
  /** The result of a row that measures a single value instead of throughput (`failover`, `idle`). */
  readonly figure?: Figure;
  /** Any additional values of such a row. */
  readonly moreFigures?: readonly Figure[];
  /** For a paced run: the target rate. */
  readonly offeredPerSecond?: number;
}

export const EMPTY_SAMPLE: Sample = {
  operations: 0,
  seconds: 0,
  perSecond: 0,
  p50Ms: 0,
  p99Ms: 0,
  clientCpuSeconds: 0,
  serverCpuSeconds: 0,
  errors: 0,
  notes: [],
};

export class Results {
  private readonly samples = new Map<string, Map<number, Sample>>();
  private readonly rejections = new Map<string, string[]>();

  add(rowId: string, round: number, sample: Sample): void {
    let rounds = this.samples.get(rowId);
    if (rounds === undefined) this.samples.set(rowId, (rounds = new Map()));
    rounds.set(round, sample);
  }

  /** Records why the row has no valid result. */
  reject(rowId: string, why: string): void {
    const reasons = this.rejections.get(rowId) ?? [];
    if (!reasons.includes(why)) reasons.push(why);
    this.rejections.set(rowId, reasons);
  }

  of(rowId: string): readonly Sample[] {
    return [...(this.samples.get(rowId)?.values() ?? [])];
  }

  whyNot(rowId: string): readonly string[] {
    return this.rejections.get(rowId) ?? [];
  }

  /** A row's samples, keyed by round number (from 0). */
  rounds(rowId: string): ReadonlyMap<number, Sample> {
    return this.samples.get(rowId) ?? new Map<number, Sample>();
  }

  /** One value from each of a row's samples, keyed by round number. */
  byRound(rowId: string, pick: (sample: Sample) => number): ReadonlyMap<number, number> {
    const rounds = this.samples.get(rowId) ?? new Map<number, Sample>();
    return new Map([...rounds].map(([round, sample]) => [round, pick(sample)]));
  }
}
