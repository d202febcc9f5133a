/**
 * What a shard owes its clients: to take writes while most of its replicas are well. It is to be back within two seconds of
 * any single fault (the summary tells the longest time away, and the longest with just one fault on); a run fails only where
 * it took so long that something must have been stuck.
 */
import { during, lengthOf } from '../report/outages.js';
import type { OneFaultOutage, Outage, RangeReport, ReportedFault } from '../report/reported-outages.js';
import { describeSlots } from '../slot-ranges.js';
import { firstFew, type Check } from './check.js';

const AWAY_MS_MAX = 10_000;

/** Those of a range's outages during which most replicas of its shard were well. */
export function owedOutages({ outages }: Pick<RangeReport, 'outages'>): Outage[] {
  return outages.filter(({ hurt, replicas }) => hurt * 2 < replicas);
}

/** The longest of all owed outages that have a moment in common with just one fault; null: there is none. */
export function longestOfOneFault(
  ranges: readonly Pick<RangeReport, 'outages'>[],
  faults: readonly ReportedFault[],
): OneFaultOutage | null {
  const found = ranges.flatMap((range) =>
    owedOutages(range).flatMap((longest): OneFaultOutage[] => {
      const [fault, ...others] = during(faults, longest);
      return fault === undefined || others.length > 0 ? [] : [{ longest, fault }];
    }),
  );
  return found.sort((a, b) => lengthOf(b.longest) - lengthOf(a.longest))[0] ?? null;
}

export function checkAvailability(ranges: readonly Omit<RangeReport, 'longest' | 'leaders'>[]): Check {
  const stuck = ranges.flatMap((range) =>
    owedOutages(range)
      .filter((outage) => lengthOf(outage) > AWAY_MS_MAX)
      .map((outage) => {
        const [seconds, fromSeconds] = [lengthOf(outage), outage.fromMs].map((ms) => Math.round(ms / 1000));
        return `shard ${outage.shard} took no write to ${describeSlots(range)} for ${seconds} s from ${fromSeconds} s on, with ${outage.hurt} of its ${outage.replicas} replicas hurt`;
      }),
  );
  return {
    name: 'availability',
    holds: `no shard was stuck: away for ${AWAY_MS_MAX / 1000} s while most of its replicas were well`,
    problems: firstFew(stuck),
  };
}
