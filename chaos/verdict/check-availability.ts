/**
 * What a shard owes its clients: to take writes while most of its replicas are well. It is to be back within two seconds of
 * any single fault (the summary tells the longest time away, and the longest with just one fault on); a run fails only where
 * it took so long that something must have been stuck.
 */
import { during, lengthOf } from '../report/outages.js';
import type { OneFaultOutage, Outage, ReportedFault, ShardReport } from '../report/reported-outages.js';
import { firstFew, type Check } from './check.js';

const AWAY_MS_MAX = 10_000;

/** Those of a shard's outages during which most of its replicas were well. */
export function owedOutages({ outages }: Pick<ShardReport, 'outages'>): Outage[] {
  return outages.filter(({ hurt, replicas }) => hurt * 2 < replicas);
}

/** The longest of all owed outages that have a moment in common with just one fault; null: there is none. */
export function longestOfOneFault(
  shards: readonly Pick<ShardReport, 'shard' | 'outages'>[],
  faults: readonly ReportedFault[],
): OneFaultOutage | null {
  const found = shards.flatMap((shard) =>
    owedOutages(shard).flatMap((longest): OneFaultOutage[] => {
      const [fault, ...others] = during(faults, longest);
      return fault === undefined || others.length > 0 ? [] : [{ shard: shard.shard, longest, fault }];
    }),
  );
  return found.sort((a, b) => lengthOf(b.longest) - lengthOf(a.longest))[0] ?? null;
}

export function checkAvailability(shards: readonly Pick<ShardReport, 'shard' | 'outages'>[]): Check {
  const stuck = shards.flatMap((shard) =>
    owedOutages(shard)
      .filter((outage) => lengthOf(outage) > AWAY_MS_MAX)
      .map((outage) => {
        const [seconds, fromSeconds] = [lengthOf(outage), outage.fromMs].map((ms) => Math.round(ms / 1000));
        return `shard ${shard.shard} took no write for ${seconds} s from ${fromSeconds} s on, with ${outage.hurt} of its ${outage.replicas} replicas hurt`;
      }),
  );
  return {
    name: 'availability',
    holds: `no shard was stuck: away for ${AWAY_MS_MAX / 1000} s while most of its replicas were well`,
    problems: firstFew(stuck),
  };
}
