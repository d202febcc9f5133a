/**
 * A batch of runs: one output line per run, totals, and coverage requirements. A batch of 40 or more runs fails if a
 * counter stays at 0 or a run acknowledged fewer than 200 operations. A batch of five minutes or more fails if a
 * required mark (marks.ts) was never hit.
 */
import { FAULT_KINDS, type FaultKind } from '../faults/fault-plan.js';
import { MARKS, REQUIRED_MARKS, type Mark } from '../checks/marks.js';
import { STEPS_MIN, type RunReport } from './run.js';

export const WHOLE_BATCH_RUNS = 40;
/** The number of operations that one core should simulate per second. */
export const OPERATIONS_TARGET = 2_000;
export const FAULTS_TARGET = 20;
export const MARKS_AFTER_MS = 5 * 60_000;

const COUNTERS = [
  'acknowledged',
  'elections',
  'crashes',
  'partitions',
  'clientCuts',
  'transactions',
  'transactionsAborted',
  'snapshots',
  'checkpoints',
  'quiesces',
  'walks',
  'walksAcrossElections',
] as const;
const SDK_COUNTERS = ['ok', 'rejected', 'unknown', 'cancelled', 'compared', 'restarts'] as const;

export class Batch {
  passed = 0;
  failed = 0;
  /** Wall-clock time and CPU time of the runs. CPU time is lower on a busy machine. */
  wallMs = 0;
  private cpuMs = 0;
  private events = 0;
  private operations = 0;
  private faults = 0;
  private readonly totals = Object.fromEntries(COUNTERS.map((name) => [name, 0])) as Record<
    (typeof COUNTERS)[number],
    number
  >;
  private readonly sdk = { ok: 0, rejected: 0, unknown: 0, cancelled: 0, compared: 0, restarts: 0 };
  private readonly sdkCodes = new Map<string, number>();
  private readonly kinds = new Map<FaultKind, number>();
  private readonly marks = new Map<Mark, number>();
  private unknown = 0;
  private readonly seedsWithFewOperations: number[] = [];

  add(report: RunReport, wallMs: number, cpuMs = wallMs): void {
    if (report.failure === null) this.passed++;
    else this.failed++;
    this.wallMs += wallMs;
    this.cpuMs += cpuMs;
    for (const name of COUNTERS) this.totals[name] += report[name];
    for (const name of SDK_COUNTERS) this.sdk[name] += report.sdk[name];
    for (const [code, count] of report.sdk.codes) addTo(this.sdkCodes, code, count);
    for (const { kind } of report.faults) addTo(this.kinds, kind, 1);
    for (const [mark, count] of report.marks) addTo(this.marks, mark, count);
    this.faults += report.faults.length;
    this.operations += report.acknowledged + report.failed + report.unknown;
    this.unknown += report.unknown;
    this.events += report.events;
    // A failed run was cut short, so its low count isn't the workload's fault.
    if (report.failure === null && report.acknowledged < STEPS_MIN)
      this.seedsWithFewOperations.push(report.seed);
  }

  get runs(): number {
    return this.passed + this.failed;
  }

  totalsLine(): string {
    const totals = COUNTERS.map((name) => `${name} ${this.totals[name]}`).join(', ');
    return `totals: ${totals}, unknown ${this.unknown}, events ${this.events}`;
  }

  /** SDK calls by outcome, and failed calls by error code. */
  sdkLine(): string {
    const outcomes = SDK_COUNTERS.map((name) => `${name} ${this.sdk[name]}`);
    const codes = [...this.sdkCodes].sort((a, b) => b[1] - a[1]).map(([code, count]) => `${code} ${count}`);
    return `sdk calls: ${[...outcomes, ...codes].join(', ')}`;
  }

  faultsLine(): string {
    return `faults: ${FAULT_KINDS.map((kind) => `${kind} ${this.kinds.get(kind) ?? 0}`).join(', ')}`;
  }

  marksLine(): string {
    return `marks: ${MARKS.map((mark) => `${mark} ${this.marks.get(mark) ?? 0}`).join(', ')}`;
  }

  /** Simulation throughput per second of wall-clock time and of CPU time. */
  speedLine(): string {
    const [wall, cpu] = [this.wallMs / 1000, this.cpuMs / 1000];
    const rate = (count: number, seconds: number): string => {
      const perSecond = count / Math.max(seconds, 0.001);
      return perSecond.toFixed(perSecond < 100 ? 1 : 0);
    };
    const formatRate = (name: string, count: number): string =>
      `${count} ${name} (${rate(count, wall)}/s, ${rate(count, cpu)} a processor second)`;
    const figures = [
      formatRate('operations', this.operations),
      formatRate('faults', this.faults),
      formatRate('events', this.events),
    ];
    return `speed: ${this.runs} runs in ${wall.toFixed(1)} s (processor ${cpu.toFixed(1)} s), ${figures.join(', ')}`;
  }

  /** Compares throughput with the per-core target. Uses CPU time, so that other processes don't affect it. */
  targetLines(): string[] {
    const seconds = Math.max(this.cpuMs / 1000, 0.001);
    const formatRate = (name: string, count: number, target: number): string => {
      const perSecond = count / seconds;
      const verdict = perSecond >= target ? 'reached' : 'missed';
      return `target of ${target} ${name} a processor second: ${verdict} (${perSecond.toFixed(0)})`;
    };
    return [
      formatRate('client operations', this.operations, OPERATIONS_TARGET),
      formatRate('faults', this.faults, FAULTS_TARGET),
    ];
  }

  /** Coverage gaps that fail a batch although its runs passed. Empty if there are none or the batch is too small. */
  shortcomings(): string[] {
    const marks = this.missingMarks();
    if (this.runs < WHOLE_BATCH_RUNS) return marks;
    const none = COUNTERS.filter((name) => this.totals[name] === 0).map(
      (name) => `no ${name} in ${this.runs} runs`,
    );
    const noSdk = SDK_COUNTERS.filter((name) => this.sdk[name] === 0).map(
      (name) => `no sdk calls ${name} in ${this.runs} runs`,
    );
    const seedsWithFewOperations = this.seedsWithFewOperations.map(
      (seed) => `run with seed ${seed} acknowledged fewer than ${STEPS_MIN} operations`,
    );
    return [...none, ...noSdk, ...seedsWithFewOperations, ...marks];
  }

  /** Describes each required mark that wasn't hit. Empty if the batch is too short to require them. */
  missingMarks(): string[] {
    if (this.wallMs < MARKS_AFTER_MS) return [];
    return REQUIRED_MARKS.filter((mark) => !this.marks.has(mark)).map(
      (mark) => `the mark ${mark} was never hit in ${this.runs} runs`,
    );
  }
}

function addTo<K>(counts: Map<K, number>, key: K, by: number): void {
  counts.set(key, (counts.get(key) ?? 0) + by);
}

/** Formats a one-line summary of the run, followed by the trace hash. */
export function describeRun(report: RunReport, wallMs: number): string {
  const facts = [
    `seed ${report.seed}`,
    report.failure === null ? 'passed' : 'FAILED',
    ...COUNTERS.map((name) => `${name} ${report[name]}`),
    `faults ${report.faults.length}`,
    `sdk calls ok ${report.sdk.ok}`,
    `failed operations ${report.failed}`,
    `unknown ${report.unknown}`,
    `events ${report.events}`,
    `${(report.virtualMs / 1000).toFixed(1)} s simulated in ${(wallMs / 1000).toFixed(2)} s`,
    `trace hash: ${report.traceHash}`,
  ];
  return facts.join(', ');
}
