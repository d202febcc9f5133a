/** A run's report as plain data. It is built once, and used for both the summary and the timeline. */
import { rangeFinder } from '../slot-ranges.js';
import { repeatLine } from '../options.js';
import type { Evidence } from '../evidence.js';
import { checkAvailability, longestOfOneFault } from '../verdict/check-availability.js';
import type { Check } from '../verdict/check.js';
import { excusedParts } from '../verdict/excuses.js';
import { checkErrors } from '../verdict/check-errors.js';
import { verdictOf, type Verdict } from '../verdict/verdict.js';
import {
  availabilityOf,
  divide,
  maxFaultyAtOnce,
  withoutMajority,
  type Availability,
  type Span,
} from './outages.js';
import {
  affectsNode,
  mayCauseErrors,
  type OneFaultOutage,
  type Outage,
  type RangeReport,
  type ReportedFault,
} from './reported-outages.js';
import { secondsOf, type Second } from './seconds.js';
import {
  groupsServing,
  incomingVotersDuring,
  votersDuring,
  plansOf,
  leadershipsOf,
  type PlanSpan,
  type Voters,
} from './run-events.js';

/**
 * Nodes are identified by their 1-based positions in the run's list of servers, not by their node IDs. A replacement
 * node takes its predecessor's position.
 */
export interface Report {
  readonly seed: number;
  readonly nodes: number;
  readonly durationMs: number;
  /** Faults were injected until this time, and healed afterward. */
  readonly faultsMs: number;
  readonly repeat: string;
  readonly verdict: Verdict;
  readonly checks: readonly Check[];
  /** The checks and faults that this run had to skip, with the reasons. */
  readonly unchecked?: readonly string[];
  readonly seconds: readonly Second[];
  readonly faults: readonly ReportedFault[];
  readonly ranges: readonly RangeReport[];
  /** The longest single-fault outage, or null if none was long enough to report. */
  readonly oneFault: OneFaultOutage | null;
  readonly plans: readonly PlanSpan[];
}

/** Adds the checks that compare the clients' failures with the faults, unless the harness doesn't know the faults. */
export function reportOf(run: Evidence, others: readonly Check[], knowsFaults = true): Report {
  const { options, history, durationMs, watch, cpu } = run;
  // Treat a fault that never ended as active until the end of the run.
  const faults = run.faults.map((fault) => ({ ...fault, untilMs: fault.untilMs || durationMs }));
  const ranges = rangeReports(run, faults);
  const checks = knowsFaults
    ? [
        ...others,
        checkAvailability(ranges, cpu),
        checkErrors(history.operations, faults.filter(mayCauseErrors), durationMs, cpu),
      ]
    : others;
  return {
    seed: options.seed,
    nodes: options.nodes,
    durationMs,
    faultsMs: Math.max(options.seconds * 1000, ...faults.map(({ fromMs }) => fromMs)),
    repeat: repeatLine(options),
    verdict: verdictOf(checks, cpu),
    checks,
    seconds: secondsOf(run.history.operations, Math.ceil(durationMs / 1000)),
    faults,
    ranges,
    oneFault: longestOfOneFault(ranges, faults),
    plans: plansOf(watch.samples).map((plan) => ({ ...plan, node: watch.places.get(plan.node) ?? 0 })),
  };
}

export function rangeReports(
  {
    history,
    ranges,
    durationMs,
    watch: { samples, places },
  }: Pick<Evidence, 'history' | 'ranges' | 'durationMs' | 'watch'>,
  faults: readonly ReportedFault[],
): RangeReport[] {
  const harmful = faults.filter(affectsNode);
  const placeOf = (node: number): number => places.get(node) ?? 0;
  const availability = availabilityOf(history.operations, ranges.length, rangeFinder(ranges), durationMs);
  return ranges.map((range, i) => {
    const { longest, outages } = availability[i] as Availability;
    const groupsDuring = (span: Span): (Voters & { shard: number })[] =>
      groupsServing(range.firstSlot, samples, span).flatMap((shard) =>
        [...votersDuring(shard, samples, span), ...incomingVotersDuring(shard, samples, span)].map(
          (voters) => ({
            ...voters,
            shard,
            nodes: voters.nodes.map(placeOf),
          }),
        ),
      );
    const described = (span: Span): Outage => {
      const groups = groupsDuring(span).map((voters) => ({
        shard: voters.shard,
        replicas: voters.nodes.length,
        faulty: maxFaultyAtOnce(voters.nodes, harmful, voters),
      }));
      const [worst] = groups.sort((a, b) => b.faulty * a.replicas - a.faulty * b.replicas);
      return { ...span, ...(worst ?? { shard: 0, replicas: 0, faulty: 0 }) };
    };
    // Without this, a majority that was lost for a moment would excuse an outage of any length.
    const partsOf = (outage: Span): Span[] => {
      const losses = groupsDuring(outage).flatMap((voters) => withoutMajority(voters.nodes, harmful, voters));
      return divide(outage, excusedParts(losses, outage));
    };
    return {
      ...range,
      longest: described(longest),
      outages: outages.flatMap(partsOf).map(described),
      leaders: leadershipsOf(range.firstSlot, samples, durationMs).map((leadership) => ({
        ...leadership,
        node: placeOf(leadership.node),
      })),
    };
  });
}
