/**
 * Checks that some hand-overs completed. Splits, merges and slot moves may be aborted, but a run that aborts all of
 * them hasn't tested them.
 */
import { isHandOverFault } from '../cluster/hand-overs.js';
import { during } from '../report/outages.js';
import { affectsNode, type ReportedFault } from '../report/reported-outages.js';
import type { PlanSpan } from '../report/run-events.js';
import type { Check } from './check.js';

/**
 * The harness aborts some plans itself. In a run with at most this many hand-overs, it may abort all of them by chance.
 */
const ABORTED_MAX = 5;

export function checkHandOvers(plans: readonly PlanSpan[], faults: readonly ReportedFault[]): Check {
  const handOvers = plans.filter(({ kind }) => isHandOverFault(kind));
  const aborted = handOvers.filter(({ state }) => state === 'aborted').length;
  const overlapped = handOvers.filter((plan) => during(faults, plan).some(affectsNode)).length;
  return {
    name: 'hand-overs',
    holds: `${handOvers.length} splits, merges and slot moves ran, ${overlapped} of them during a node fault, and ${aborted} were aborted`,
    problems:
      aborted > ABORTED_MAX && aborted === handOvers.length ? [`all ${aborted} hand-overs were aborted`] : [],
  };
}
