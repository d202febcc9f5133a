/** What a report says of a run: plain data, made once, for the summary and the timeline alike. */
import { shardOfKey } from '../clients/pulse.js';
import { repeatLine } from '../options.js';
import type { Evidence } from '../evidence.js';
import { longestOfOneFault } from '../verdict/check-availability.js';
import type { Check } from '../verdict/check.js';
import { availabilityOf, hurtAtOnce, type Span } from './outages.js';
import type { OneFaultOutage, Outage, ReportedFault, ShardReport } from './reported-outages.js';
import { secondsOf, type Second } from './seconds.js';
import { homesOf, plansOf, reignsOf, type PlanSpan } from './story.js';

/** Faults that leave every node at work: they move replicas, or slow all of them alike. Any other one hurts its node. */
const HURTS_NO_NODE: readonly string[] = [
  'migrate',
  'membership',
  'slow-net',
  'transfer',
  'checkpoint',
  'disconnect',
];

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
  readonly shards: readonly ShardReport[];
  /** The longest of its kind; null: none was long enough to be told. */
  readonly oneFault: OneFaultOutage | null;
  readonly plans: readonly PlanSpan[];
}

export function reportOf(run: Evidence, checks: readonly Check[]): Report {
  const { options, durationMs, watch } = run;
  // One that never ended was still on.
  const faults = run.faults.map((fault) => ({ ...fault, untilMs: fault.untilMs || durationMs }));
  const shards = shardReports(run, faults);
  return {
    seed: options.seed,
    nodes: options.nodes,
    durationMs,
    hurtMs: options.seconds * 1000,
    repeat: repeatLine(options),
    checks,
    seconds: secondsOf(run.history.operations, Math.ceil(durationMs / 1000)),
    faults,
    shards,
    oneFault: longestOfOneFault(shards, faults),
    plans: plansOf(watch.looks).map((plan) => ({ ...plan, node: watch.places.get(plan.node) ?? 0 })),
  };
}

function shardReports(
  { history, shards, durationMs, watch: { looks, places } }: Evidence,
  faults: readonly ReportedFault[],
): ShardReport[] {
  const harmful = faults.filter(({ kind }) => !HURTS_NO_NODE.includes(kind));
  const ids = shards.map(({ id }) => id);
  const placeOf = (node: number): number => places.get(node) ?? 0;
  const shardOf = (key: string): number => shardOfKey(shards, key);
  return availabilityOf(history.operations, ids, shardOf, durationMs).map(({ shard, longest, outages }) => {
    const described = (span: Span): Outage => {
      const homes = homesOf(shard, looks, span.fromMs).map(placeOf);
      return { ...span, replicas: homes.length, hurt: hurtAtOnce(homes, harmful, span) };
    };
    return {
      shard,
      longest: described(longest),
      outages: outages.map(described),
      leaders: reignsOf(shard, looks, durationMs).map((reign) => ({ ...reign, node: placeOf(reign.node) })),
    };
  });
}

export function hasPassed({ checks }: Pick<Report, 'checks'>): boolean {
  return checks.length > 0 && checks.every(({ problems }) => problems.length === 0);
}
