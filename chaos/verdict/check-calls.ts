/**
 * Checks that numbered calls (chaos/workloads/numbered-calls.ts) ran exactly once. A call may fail only if a fault excuses
 * that. A timeout without an excuse is a matter of speed, and any other error is one of safety.
 */
import type { CpuRecord } from '../processes/cpu-meter.js';
import { lengthOf, type Span } from '../report/outages.js';
import type { CallCounts, FailedCall } from '../workloads/numbered-calls.js';
import { firstFew, type Check } from './check.js';
import { excusedParts, faultsExcusing, GRACE_MS } from './excuses.js';
import { speedCheck } from './verdict.js';

type Fault = Span & { readonly kind: string };

/** The errors that a kind of fault may cause. A wrong clock may cause none (docs/design/sessions.md#expiry). */
const EXCUSED_ERRORS: Readonly<Record<string, RegExp>> = {
  'disk-full': /^(MISCONF|EXECABORT|TRYAGAIN) /,
};

interface Timeout {
  readonly error: RegExp;
  /** How long a call waits before it gets this error, less the error of a timer. */
  readonly waitMs: number;
  /** How long the cause may outlast a shard's outage. */
  readonly graceMs: number;
}

/** The errors of a call that ran out of time. The first match applies. */
const TIMEOUTS: readonly Timeout[] = [
  // A lock stays until soon after its transaction's primary shard is back (docs/operations/troubleshooting.md#locked-keys).
  { error: /TRYAGAIN a key is locked/, waitMs: 3_900, graceMs: GRACE_MS },
  // A node that is behind, or the SDK's circuit breaker, rejects a call because earlier calls were too slow.
  {
    error: /TRYAGAIN the node is overloaded|calls fail immediately until it recovers/,
    waitMs: 0,
    graceMs: GRACE_MS,
  },
  // The default of `limits.requestTimeoutMs` and of the SDK's deadline. redis-py makes class names of some codes.
  {
    error: /CLUSTERDOWN|LOADING|OUTCOME_?UNKNOWN|TRYAGAIN|DEADLINE_EXCEEDED|UNAVAILABLE/i,
    waitMs: 4_900,
    graceMs: 0,
  },
];

/** Returns the number of calls that failed with each message. */
export function countByText(failures: readonly FailedCall[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const { text } of failures) counts.set(text, (counts.get(text) ?? 0) + 1);
  return counts;
}

function timeoutOf(call: FailedCall): Timeout | undefined {
  return TIMEOUTS.find(({ error, waitMs }) => error.test(call.text) && lengthOf(call) >= waitMs);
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
  const unexcused = failures.filter((call) => timeoutOf(call) === undefined && !isExcused(call, faults));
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
  const waitedForOutage = (call: FailedCall): boolean => {
    const { waitMs, graceMs } = timeoutOf(call) as Timeout;
    const parts = excusedParts(excusedOutages, call, graceMs);
    return parts.length > 0 && parts.reduce((sum, part) => sum + lengthOf(part), 0) >= waitMs;
  };
  const timeouts = failures.filter((call) => timeoutOf(call) !== undefined);
  const delays = timeouts
    .filter((call) => !isExcused(call, faults) && !waitedForOutage(call))
    .map((call) => ({ ...call, text: `a call that ${describeTime(call)} failed with ${call.text}` }));
  const holds = `${timeouts.length} calls timed out${timeouts.length > 0 ? ', all while faults kept shards unavailable' : ''}`;
  return speedCheck(`${client}-timeouts`, holds, delays, cpu);
}

/** Counts the failures by their first word, so that a run that passes still shows what it has excused. */
function codesOf(failures: readonly FailedCall[]): string {
  const counts = countByText(failures.map((call) => ({ ...call, text: call.text.replace(/\W.*/s, '') })));
  return counts.size === 0 ? '' : ` (${[...counts].map(([code, count]) => `${count} ${code}`).join(', ')})`;
}
