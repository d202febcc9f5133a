/** What a report says of a run: plain data, made once, for the summary and the timeline alike. */
import { hasSlot } from '../../src/base/index.js';
import { slotOf } from '../slot-ranges.js';
import { repeatLine } from '../options.js';
import type { Evidence } from '../evidence.js';
import { longestOfOneFault } from '../verdict/check-availability.js';
import type { Check } from '../verdict/check.js';
import { availabilityOf, hurtAtOnce, type Availability, type Span } from './outages.js';
import {
  hurtsNode,
  type OneFaultOutage,
  type Outage,
  type RangeReport,
  type ReportedFault,
} from './reported-outages.js';
import { secondsOf, type Second } from './seconds.js';
import { groupsServing, homesOf, plansOf, reignsOf, type PlanSpan } from './story.js';

/** Nodes go by their places, from 1 on: one that was replaced has the place of the one before. */
export interface Report {
  readonly seed: number;
  readonly nodes: number;
  readonly durationMs: number;
  /** Until here faults began; behind it everything was healed. */
  readonly hurtMs: number;
  readonly repeat: string;
  readonly checks: readonly Check[];
  /** What this run could not check or play, and why. */
  readonly unchecked?: readonly string[];
  readonly seconds: readonly Second[];
  readonly faults: readonly ReportedFault[];
  readonly ranges: readonly RangeReport[];
  /** The longest of its kind; null: none was long enough to be told. */
  readonly oneFault: OneFaultOutage | null;
  readonly plans: readonly PlanSpan[];
}

export function reportOf(run: Evidence, checks: readonly Check[]): Report {
  const { options, durationMs, watch } = run;
  // One that never ended was still on.
  const faults = run.faults.map((fault) => ({ ...fault, untilMs: fault.untilMs || durationMs }));
  const ranges = rangeReports(run, faults);
  return {
    seed: options.seed,
    nodes: options.nodes,
    durationMs,
    hurtMs: options.seconds * 1000,
    repeat: repeatLine(options),
    checks,
    seconds: secondsOf(run.history.operations, Math.ceil(durationMs / 1000)),
    faults,
    ranges,
    oneFault: longestOfOneFault(ranges, faults),
    plans: plansOf(watch.looks).map((plan) => ({ ...plan, node: watch.places.get(plan.node) ?? 0 })),
  };
}

function rangeReports(
  { history, ranges, durationMs, watch: { looks, places } }: Evidence,
  faults: readonly ReportedFault[],
): RangeReport[] {
  const harmful = faults.filter(hurtsNode);
  const placeOf = (node: number): number => places.get(node) ?? 0;
  const rangeOf = (key: string): number => {
    const slot = slotOf(key);
    return ranges.findIndex((range) => hasSlot(range, slot));
  };
  const availability = availabilityOf(history.operations, ranges.length, rangeOf, durationMs);
  return ranges.map((range, i) => {
    const { longest, outages } = availability[i] as Availability;
    const described = (span: Span): Outage => {
      const groups = groupsServing(range.firstSlot, looks, span).map((shard) => {
        const homes = homesOf(shard, looks, span.fromMs).map(placeOf);
        return { shard, replicas: homes.length, hurt: hurtAtOnce(homes, harmful, span) };
      });
      const [worst] = groups.sort((a, b) => b.hurt * a.replicas - a.hurt * b.replicas);
      return { ...span, ...(worst ?? { shard: 0, replicas: 0, hurt: 0 }) };
    };
    return {
      ...range,
      longest: described(longest),
      outages: outages.map(described),
      leaders: reignsOf(range.firstSlot, looks, durationMs).map((reign) => ({
        ...reign,
        node: placeOf(reign.node),
      })),
    };
  });
}

export function hasPassed({ checks }: Pick<Report, 'checks'>): boolean {
  return checks.length > 0 && checks.every(({ problems }) => problems.length === 0);
}
