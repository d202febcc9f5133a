/**
 * Checks that a shard accepts writes while a majority of its replicas is healthy. A shard should recover from any
 * single fault within two seconds, and the summary shows both the longest outage and the longest single-fault outage. A
 * run only fails if an outage was so long that something must have been stuck.
 */
import { STUCK_MS_MIN } from '../cluster/step-limits.js';
import type { CpuRecord } from '../processes/cpu-meter.js';
import { during, lengthOf } from '../report/outages.js';
import type { OneFaultOutage, Outage, RangeReport, ReportedFault } from '../report/reported-outages.js';
import { describeSlots } from '../slot-ranges.js';
import { firstFew, type Check } from './check.js';
import { speedCheck } from './verdict.js';

const OUTAGE_MS_MAX = 10_000;

/** The range's outages during which a majority of its shard's replicas was healthy. */
export function outagesWithQuorum({ outages }: Pick<RangeReport, 'outages'>): Outage[] {
  return outages.filter(({ faulty, replicas }) => faulty === 0 || faulty * 2 < replicas);
}

/** The longest outage from `outagesWithQuorum` that overlaps exactly one fault, or null if there is none. */
export function longestOfOneFault(
  ranges: readonly Pick<RangeReport, 'outages'>[],
  faults: readonly ReportedFault[],
): OneFaultOutage | null {
  const found = ranges.flatMap((range) =>
    outagesWithQuorum(range).flatMap((longest): OneFaultOutage[] => {
      const [fault, ...others] = during(faults, longest);
      return fault === undefined || others.length > 0 ? [] : [{ longest, fault }];
    }),
  );
  return found.sort((a, b) => lengthOf(b.longest) - lengthOf(a.longest))[0] ?? null;
}

export function checkAvailability(
  ranges: readonly Omit<RangeReport, 'longest' | 'leaders'>[],
  cpu: CpuRecord,
): Check {
  const delays = ranges.flatMap((range) =>
    outagesWithQuorum(range)
      .filter((outage) => lengthOf(outage) > OUTAGE_MS_MAX)
      .map((outage) => {
        const [seconds, fromSeconds] = [lengthOf(outage), outage.fromMs].map((ms) => Math.round(ms / 1000));
        const text = `shard ${outage.shard} accepted no writes to ${describeSlots(range)} for ${seconds} s starting at ${fromSeconds} s, with ${outage.faulty} of its ${outage.replicas} replicas affected`;
        return { ...outage, text };
      }),
  );
  const holds = `no shard was unavailable for ${OUTAGE_MS_MAX / 1000} s while a majority of its replicas were healthy`;
  // Like a step that is stuck, such an outage fails safety. Otherwise a starved machine would hide a shard that hangs.
  const stuck = delays.filter((outage) => lengthOf(outage) >= STUCK_MS_MIN).map(({ text }) => text);
  if (stuck.length > 0) return { name: 'availability', holds, problems: firstFew(stuck) };
  return speedCheck('availability', holds, delays, cpu);
}
