/** The clients' outcomes and latencies for each second of a run. */
import type { RecordedOperation } from '../history/history-record.js';

export interface Second {
  acknowledged: number;
  rejected: number;
  /** Counted at the time of the call, because an unknown outcome has no return time. */
  unknown: number;
  /** The latency of acknowledged operations, or null if there were none. */
  p50Ms: number | null;
  p99Ms: number | null;
}

export function secondsOf(operations: readonly RecordedOperation[], count: number): Second[] {
  const latencies = Array.from({ length: count }, (): number[] => []);
  const seconds = latencies.map((): Second => ({
    acknowledged: 0,
    rejected: 0,
    unknown: 0,
    p50Ms: null,
    p99Ms: null,
  }));
  for (const { asked, status, returnNs } of operations) {
    const at = Math.floor((returnNs ?? asked.callNs) / 1e9);
    const second = seconds[at];
    if (second === undefined) continue; // reads after the run
    if (status === 'ok') {
      second.acknowledged++;
      latencies[at]?.push(((returnNs as number) - asked.callNs) / 1e6);
    } else if (status === 'fail') second.rejected++;
    else second.unknown++;
  }
  for (const [i, second] of seconds.entries()) {
    const sorted = (latencies[i] as number[]).sort((a, b) => a - b);
    second.p50Ms = quantile(sorted, 0.5);
    second.p99Ms = quantile(sorted, 0.99);
  }
  return seconds;
}

function quantile(sorted: readonly number[], part: number): number | null {
  const value = sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))];
  return value === undefined ? null : Math.round(value * 10) / 10;
}
