/** Checks that calls through the proxy ran exactly once (chaos/workloads/numbered-calls.ts). */
import type { CallCounts } from '../workloads/numbered-calls.js';
import { firstFew, type Check } from './check.js';

/** The errors that a kind of fault may cause. A full disk rejects writes, and a wrong clock can end a session. */
const EXCUSED_ERRORS: Readonly<Record<string, RegExp>> = {
  'disk-full': /^(MISCONF|EXECABORT|TRYAGAIN) /,
  clock: /^OUTCOMEUNKNOWN |connection was closed/,
};

export function failedCalls({ errors }: CallCounts): number {
  return [...errors.values()].reduce((sum, count) => sum + count, 0);
}

export function checkCalls(counts: CallCounts, faults: readonly { readonly kind: string }[] = []): Check {
  const { client, calls, duplicated, lost, wrongReplies, errors } = counts;
  const failed = failedCalls(counts);
  const problems = [
    calls === failed && 'no call succeeded',
    duplicated > 0 && `${duplicated} calls ran more than once`,
    lost > 0 && `${lost} calls were lost, or ran only in part`,
    wrongReplies > 0 && `${wrongReplies} calls got a wrong reply`,
    ...[...errors]
      .filter(([text]) => !faults.some(({ kind }) => EXCUSED_ERRORS[kind]?.test(text)))
      .map(([text, count]) => `${count} calls failed with ${text}`),
  ];
  return {
    name: client,
    holds: `${calls - failed} calls ran exactly once and got the right reply, and ${failed} failed`,
    problems: firstFew(problems.filter((problem) => problem !== false)),
  };
}
