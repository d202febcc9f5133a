/**
 * Checks that some slot migrations completed. Splits, merges and slot moves may be aborted, but a run that aborts all
 * of them hasn't tested them.
 */
import { isSlotMigrationFault } from '../cluster/slot-migrations.js';
import { during } from '../report/outages.js';
import { affectsNode, type ReportedFault } from '../report/reported-outages.js';
import type { PlanSpan } from '../report/run-events.js';
import type { Check } from './check.js';

/**
 * The harness aborts some plans itself. In a run with at most this many slot migrations, it may abort all of them by
 * chance.
 */
const ABORTED_MAX = 5;

export function checkSlotMigrations(plans: readonly PlanSpan[], faults: readonly ReportedFault[]): Check {
  const slotMigrations = plans.filter(({ kind }) => isSlotMigrationFault(kind));
  const aborted = slotMigrations.filter(({ state }) => state === 'aborted').length;
  const overlapped = slotMigrations.filter((plan) => during(faults, plan).some(affectsNode)).length;
  return {
    name: 'slot-migrations',
    holds: `${slotMigrations.length} splits, merges and slot moves ran, ${overlapped} of them during a node fault, and ${aborted} were aborted`,
    problems:
      aborted > ABORTED_MAX && aborted === slotMigrations.length
        ? [`all ${aborted} slot migrations were aborted`]
        : [],
  };
}
