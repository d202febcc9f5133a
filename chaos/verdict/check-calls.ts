/**
 * Checks that numbered calls (chaos/workloads/numbered-calls.ts) ran exactly once. A call may fail only if a fault excuses
 * that. A timeout without an excuse is a matter of speed, and any other error is one of safety.
 */
import type { CpuRecord } from '../processes/cpu-meter.js';
import { lengthOf, type Span } from '../report/outages.js';
import type { CallCounts, FailedCall } from '../workloads/numbered-calls.js';
import { firstFew, type Check } from './check.js';
import { excusedParts, faultsExcusing } from './excuses.js';
import { speedCheck } from './verdict.js';

type Fault = Span & { readonly kind: string };

/** The errors that a kind of fault may cause. A wrong clock may cause none (docs/decisions/0012-sessions.md#expiry). */
const EXCUSED_ERRORS: Readonly<Record<string, RegExp>> = {
  'disk-full': /^(MISCONF|EXECABORT|TRYAGAIN) /,
};
/** The codes of a call that ran out of time. Client libraries add prefixes, and redis-py makes class names of some. */
const TIMEOUT_ERRORS = /CLUSTERDOWN|LOADING|OUTCOME_?UNKNOWN|TRYAGAIN|DEADLINE_EXCEEDED|UNAVAILABLE/i;
/** The SDK's circuit breaker opens after timeouts. */
const BREAKER_ERROR = /calls fail immediately until it recovers/;
/** The default of `limits.requestTimeoutMs` and of the SDK's deadline, less the error of a timer. */
const TIMEOUT_MS = 4_900;

/** Returns the number of calls that failed with each message. */
export function countByText(failures: readonly FailedCall[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const { text } of failures) counts.set(text, (counts.get(text) ?? 0) + 1);
  return counts;
}

function isTimeout(call: FailedCall): boolean {
  return (TIMEOUT_ERRORS.test(call.text) && lengthOf(call) >= TIMEOUT_MS) || BREAKER_ERROR.test(call.text);
}

function isExcused(call: FailedCall, faults: readonly Fault[]): boolean {
  return faultsExcusing(faults, call).some(({ kind }) => EXCUSED_ERRORS[kind]?.test(call.text));
}

function describeTime(call: FailedCall): string {
  return `started at ${(call.fromMs / 1000).toFixed(1)} s and took ${(lengthOf(call) / 1000).toFixed(1)} s`;
}

export function checkCalls(
  { client, calls, duplicated, lost, wrongReplies, failures }: CallCounts,
  faults: readonly Fault[] = [],
): Check {
  const unexcused = failures.filter((call) => !isTimeout(call) && !isExcused(call, faults));
  const problems = [
    calls === failures.length && 'no call succeeded',
    duplicated > 0 && `${duplicated} calls ran more than once`,
    lost > 0 && `${lost} calls were lost, or ran only in part`,
    wrongReplies > 0 && `${wrongReplies} calls got a wrong reply`,
    ...[...countByText(unexcused)].map(([text, count]) => {
      const first = unexcused.find((call) => call.text === text) as FailedCall;
      return `${count} calls failed with ${text}; the first ${describeTime(first)}`;
    }),
  ];
  return {
    name: client,
    holds: `${calls - failures.length} calls ran exactly once and got the right reply, and ${failures.length} failed${codesOf(failures)}`,
    problems: firstFew(problems.filter((problem) => problem !== false)),
  };
}

/**
 * A call may time out if faults kept shards unavailable for its whole timeout. It would on a direct connection too.
 *
 * @param outages The periods in which other clients found that a shard accepted no writes.
 */
export function checkTimeouts(
  { client, failures }: CallCounts,
  cpu: CpuRecord,
  faults: readonly Fault[] = [],
  outages: readonly Span[] = [],
): Check {
  const excusedOutages = outages.flatMap((outage) => excusedParts(faults, outage));
  const unavailableMs = (call: Span): number =>
    excusedParts(excusedOutages, call, 0).reduce((sum, part) => sum + lengthOf(part), 0);
  const timeouts = failures.filter(isTimeout);
  const delays = timeouts
    .filter((call) => !isExcused(call, faults) && unavailableMs(call) < TIMEOUT_MS)
    .map((call) => ({ ...call, text: `a call that ${describeTime(call)} failed with ${call.text}` }));
  const holds = `${timeouts.length} calls timed out${timeouts.length > 0 ? ', all while faults kept shards unavailable' : ''}`;
  return speedCheck(`${client}-timeouts`, holds, delays, cpu);
}

/** Counts the failures by their first word, so that a run that passes still shows what it has excused. */
function codesOf(failures: readonly FailedCall[]): string {
  const counts = countByText(failures.map((call) => ({ ...call, text: call.text.replace(/\W.*/s, '') })));
  return counts.size === 0 ? '' : ` (${[...counts].map(([code, count]) => `${count} ${code}`).join(', ')})`;
}
