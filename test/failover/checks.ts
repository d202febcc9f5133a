/** The checks of the failover run. The proxy and the SDK must hide every fault, so no fault excuses anything. */
import { checkCalls, checkTimeouts } from '../../chaos/verdict/check-calls.js';
import { checkRecovery } from '../../chaos/verdict/check-run.js';
import type { Check } from '../../chaos/verdict/check.js';
import { CROSSING_RATIO_MIN, type FailoverOutcome } from './run.js';

/** Without the proxy, calls may fail or run twice, so they aren't checked. */
export function checkFailovers(outcome: FailoverOutcome, usesProxy: boolean): Check[] {
  const { clients, splits, cpu } = outcome;
  const checked = usesProxy ? clients : [];
  const course = {
    name: 'course',
    holds: `${splits} shards split, and at least a tenth of each client's calls crossed shards`,
    problems: [
      ...(splits === 0 ? ['no shard split'] : []),
      ...clients
        .filter(({ crossing, calls }) => crossing < CROSSING_RATIO_MIN * calls)
        .map(({ client, crossing }) => `only ${crossing} calls of ${client} crossed shards`),
    ],
  };
  return [
    ...checked.map((counts) => checkCalls(counts)),
    course,
    ...checked.map((counts) => checkTimeouts(counts, cpu)),
    checkRecovery(outcome),
  ];
}
