/**
 * A load generator's counters. Operations before the measurement window (the warm-up) and after it aren't measured. CPU
 * time of this process and of the servers is sampled at both ends of the window, which excludes startup.
 */
import { cpuSecondsOf } from '../processes/children.js';
import { LatencyHistogram } from '../results/latency-histogram.js';

/** What a generator prints as its last line, in JSON. */
export interface LoadResult {
  readonly operations: number;
  readonly seconds: number;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly clientCpuSeconds: number;
  readonly serverCpuSeconds: number;
  readonly errors: number;
  /** The text of the first error. */
  readonly errorText: string;
  /** Successful reads, including the warm-up. Used to prove that they were linearizable. */
  readonly readsCompleted: number;
  /** For paced runs: some requests couldn't be sent on time, because too many were in flight. */
  readonly isBehind: boolean;
}

export interface Timing {
  readonly warmSeconds: number;
  readonly seconds: number;
  /** The servers' processes. */
  readonly pids: readonly number[];
}

export class Meter {
  /** True until the window ends. No new operations should start afterward. */
  isRunning = true;
  isBehind = false;
  /**
   * For an open loop, replies after the window count in the latencies. Otherwise a stall at the end would be missed.
   */
  countsLateReplies = false;
  private readonly latencies = new LatencyHistogram();
  private inWindow = false;
  private errors = 0;
  private errorText = '';
  private readsCompleted = 0;
  private startedMs = 0;
  private clientCpu = 0;
  private serverCpu = 0;
  private result: Omit<LoadResult, 'readsCompleted' | 'isBehind' | 'p50Ms' | 'p99Ms'> | null = null;

  constructor(private readonly timing: Timing) {}

  /** Opens the measurement window after the warm-up, and resolves once the window has closed. */
  run(): Promise<void> {
    const { warmSeconds, seconds } = this.timing;
    return new Promise((resolve) => {
      setTimeout(() => {
        this.open();
        setTimeout(() => {
          this.close();
          resolve();
        }, seconds * 1000);
      }, warmSeconds * 1000);
    });
  }

  /** Records a reply. `error` is its error text, or null. */
  onReply(latencyMs: number, error: string | null, isRead: boolean): void {
    if (error !== null) {
      this.errors++;
      if (this.errorText === '') this.errorText = error;
      return;
    }
    if (isRead) this.readsCompleted++;
    if (this.inWindow || (this.countsLateReplies && !this.isRunning)) this.latencies.add(latencyMs);
  }

  /** Whether no operation has succeeded in the window so far. */
  get isEmpty(): boolean {
    return this.latencies.count === 0;
  }

  open(): void {
    this.inWindow = true;
    this.serverCpu = cpuSecondsOf(this.timing.pids);
    this.clientCpu = ownCpuSeconds();
    this.startedMs = performance.now();
  }

  close(): void {
    const seconds = (performance.now() - this.startedMs) / 1000;
    this.inWindow = false;
    this.isRunning = false;
    const { count } = this.latencies;
    this.result = {
      operations: count,
      seconds,
      perSecond: count / seconds,
      clientCpuSeconds: ownCpuSeconds() - this.clientCpu,
      serverCpuSeconds: cpuSecondsOf(this.timing.pids) - this.serverCpu,
      errors: this.errors,
      errorText: this.errorText,
    };
  }

  /** Prints the result. Call this after the last reply. */
  print(): void {
    process.stdout.write(`${JSON.stringify(this.finish())}\n`);
  }

  finish(): LoadResult {
    const { errors, errorText, readsCompleted, isBehind, latencies } = this;
    if (this.result === null) throw new Error('the window is still open');
    const quantiles = { p50Ms: latencies.quantileMs(0.5), p99Ms: latencies.quantileMs(0.99) };
    return { ...this.result, ...quantiles, errors, errorText, readsCompleted, isBehind };
  }
}

/** Reads the generator's configuration from its only argument, which is JSON. */
export function readConfig<T>(): T {
  return JSON.parse(process.argv[2] ?? 'null') as T;
}

/** Waits up to five seconds until no requests are in flight. */
export async function untilNoneInFlight(inFlight: () => number): Promise<void> {
  const endMs = performance.now() + 5000;
  while (inFlight() > 0 && performance.now() < endMs) await new Promise((resolve) => setTimeout(resolve, 10));
}

function ownCpuSeconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}
