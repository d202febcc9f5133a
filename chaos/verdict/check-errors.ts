/**
 * Checks that the clients' operations succeed while no fault is active. The checks of the history accept any number of
 * failures, because a failure returns no wrong data.
 */
import type { RecordedOperation } from '../history/history-record.js';
import { REPLY_MS_MAX } from '../clients/workers.js';
import type { CpuRecord } from '../processes/cpu-meter.js';
import type { Span } from '../report/outages.js';
import type { Check } from './check.js';
import { excusedParts, faultsExcusing, GRACE_MS } from './excuses.js';
import { speedCheck, type Delay } from './verdict.js';

/** Each period is checked by itself, so that a long healthy time can't hide a short broken one. */
const PERIOD_MS = 10_000;
/**
 * A few operations may fail without a fault. A large value may exceed its shard's budget, and a client that was idle may
 * only now find its connection broken.
 */
const FAILED_RATIO_MAX = 0.01;
const FAILED_MAX = 10;

export function checkErrors(
  operations: readonly RecordedOperation[],
  faults: readonly Span[],
  durationMs: number,
  cpu: CpuRecord,
): Check {
  const excused = excusedParts(faults, { fromMs: 0, untilMs: Infinity });
  const periods = Array.from({ length: Math.ceil(durationMs / PERIOD_MS) }, () => ({ all: 0, failed: 0 }));
  for (const { asked, status, returnNs } of operations) {
    const fromMs = asked.callNs / 1e6;
    // An unknown outcome has no return time.
    const untilMs = returnNs === null ? fromMs + REPLY_MS_MAX : returnNs / 1e6;
    const period = periods[Math.floor(fromMs / PERIOD_MS)];
    if (period === undefined || fromMs > durationMs) continue;
    if (faultsExcusing(excused, { fromMs, untilMs }, 0).length > 0) continue;
    period.all++;
    if (status !== 'ok') period.failed++;
  }
  const delays = periods.flatMap(({ all, failed }, i): Delay[] => {
    if (failed <= Math.max(FAILED_MAX, FAILED_RATIO_MAX * all)) return [];
    const fromMs = i * PERIOD_MS;
    const text = `${failed} of ${all} operations failed without a fault in the ${PERIOD_MS / 1000} s from ${fromMs / 1000} s`;
    return [{ text, fromMs, untilMs: fromMs + PERIOD_MS }];
  });
  const sum = (name: 'all' | 'failed'): number => periods.reduce((total, period) => total + period[name], 0);
  const holds = `${sum('failed')} of ${sum('all')} operations failed outside the faults and the ${GRACE_MS / 1000} s after each`;
  return speedCheck('errors', holds, delays, cpu);
}
