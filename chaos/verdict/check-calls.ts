/** Checks that calls through the proxy ran exactly once (chaos/workloads/numbered-calls.ts). */
import { during, lengthOf, type Span } from '../report/outages.js';
import type { CallCounts, FailedCall } from '../workloads/numbered-calls.js';
import { firstFew, type Check } from './check.js';

/** The errors that a kind of fault may cause. A full disk rejects writes, and a wrong clock can end a session. */
const EXCUSED_ERRORS: Readonly<Record<string, RegExp>> = {
  'disk-full': /^(MISCONF|EXECABORT|TRYAGAIN) /,
  clock: /^OUTCOMEUNKNOWN |connection was closed/,
};
/** The errors of a command whose shard stays unavailable. It gets them on a direct connection too. */
const TIMEOUT_ERRORS = /^(CLUSTERDOWN|LOADING|OUTCOMEUNKNOWN|TRYAGAIN the command was not started in time)/;
/** The default of `limits.requestTimeoutMs`. */
const REQUEST_TIMEOUT_MS = 5_000;

/** Returns the number of calls that failed with each message. */
export function countByText(failures: readonly FailedCall[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const { text } of failures) counts.set(text, (counts.get(text) ?? 0) + 1);
  return counts;
}

/** @param outages The periods in which other clients found that a shard accepted no writes. */
export function checkCalls(
  { client, calls, duplicated, lost, wrongReplies, failures }: CallCounts,
  faults: readonly { readonly kind: string }[] = [],
  outages: readonly Span[] = [],
): Check {
  const isExcused = (call: FailedCall): boolean =>
    faults.some(({ kind }) => EXCUSED_ERRORS[kind]?.test(call.text)) ||
    (TIMEOUT_ERRORS.test(call.text) && coveredMs(call, outages) >= REQUEST_TIMEOUT_MS);
  const unexcused = failures.filter((call) => !isExcused(call));
  const problems = [
    calls === failures.length && 'no call succeeded',
    duplicated > 0 && `${duplicated} calls ran more than once`,
    lost > 0 && `${lost} calls were lost, or ran only in part`,
    wrongReplies > 0 && `${wrongReplies} calls got a wrong reply`,
    ...[...countByText(unexcused)].map(([text, count]) => {
      const first = unexcused.find((call) => call.text === text) as FailedCall;
      const [from, took] = [first.fromMs, lengthOf(first)].map((ms) => (ms / 1000).toFixed(1));
      return `${count} calls failed with ${text}; the first started at ${from} s and took ${took} s`;
    }),
  ];
  return {
    name: client,
    holds: `${calls - failures.length} calls ran exactly once and got the right reply, and ${failures.length} failed${codesOf(failures)}`,
    problems: firstFew(problems.filter((problem) => problem !== false)),
  };
}

/** Counts the failures by their first word, so that a run that passes still shows what it has excused. */
function codesOf(failures: readonly FailedCall[]): string {
  const counts = countByText(failures.map((call) => ({ ...call, text: call.text.replace(/\W.*/s, '') })));
  return counts.size === 0 ? '' : ` (${[...counts].map(([code, count]) => `${count} ${code}`).join(', ')})`;
}

/** Returns how much of the span lies in at least one of the others. */
function coveredMs(span: Span, others: readonly Span[]): number {
  let totalMs = 0;
  let countedUntilMs = span.fromMs;
  for (const { fromMs, untilMs } of during(others, span).sort((a, b) => a.fromMs - b.fromMs)) {
    const endMs = Math.min(untilMs, span.untilMs);
    totalMs += Math.max(0, endMs - Math.max(fromMs, countedUntilMs));
    countedUntilMs = Math.max(countedUntilMs, endMs);
  }
  return totalMs;
}
