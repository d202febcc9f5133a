/**
 * Reconstructs a run's events from the once-per-second samples: which shard owned each slot, which node led that
 * shard, and which plans (cluster changes, such as draining a node) were in progress.
 */
import { hasSlot, META_GROUP } from '../../src/foundation/base/index.js';
import { ownerOf } from '../slot-ranges.js';
import type { Sample } from '../watch.js';
import type { Span } from './outages.js';

export interface Leadership extends Span {
  /** The leader, or 0 if no leader was known or no node responded. */
  readonly node: number;
}

export interface PlanSpan extends Span {
  readonly id: number;
  readonly kind: string;
  /** The affected node, or 0 if there is none. */
  readonly node: number;
  readonly state: string;
  /** The shards that the plan moves, or the source and target shards of a slot migration. */
  readonly shards: readonly number[];
}

/** The leaders of the shards that owned a slot. Each sample is assumed to hold until the next one. */
export function leadershipsOf(slot: number, samples: readonly Sample[], durationMs: number): Leadership[] {
  const leaderships: Leadership[] = [];
  for (const [i, { atMs, cluster }] of samples.entries()) {
    const untilMs = samples[i + 1]?.atMs ?? durationMs;
    const node = ownerOf(cluster?.shards ?? [], slot)?.leader ?? 0;
    const last = leaderships[leaderships.length - 1];
    if (last?.node === node) leaderships[leaderships.length - 1] = { ...last, untilMs };
    else leaderships.push({ node, fromMs: atMs, untilMs });
  }
  return leaderships;
}

export interface Voters extends Span {
  readonly nodes: readonly number[];
}

/**
 * Divides the span by which nodes had voters of the shard. Each sample is assumed to hold until the next one, and the
 * first sample also holds before it. Learners are left out, because they can't make up a majority.
 */
export function votersDuring(shard: number, samples: readonly Sample[], { fromMs, untilMs }: Span): Voters[] {
  const periods: Voters[] = [];
  for (const { atMs, cluster } of samples) {
    const last = periods.at(-1);
    if (last !== undefined && atMs >= untilMs) break;
    const replicas = cluster?.shards.find(({ id }) => id === shard)?.replicas;
    if (replicas === undefined) continue;
    const nodes = replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
    if (last === undefined || atMs <= fromMs) periods[0] = { nodes, fromMs, untilMs };
    else if (nodes.join() !== last.nodes.join())
      periods.splice(-1, 1, { ...last, untilMs: atMs }, { nodes, fromMs: atMs, untilMs });
  }
  return periods;
}

/**
 * Returns the voters that the shard was changing to, for the parts of the span in which it may have needed their majority
 * too. That begins when its leader appends the change, which no sample shows while there is no coordinator. So it counts
 * from the last sample before the one that shows the change.
 */
export function incomingVotersDuring(shard: number, samples: readonly Sample[], span: Span): Voters[] {
  const seen = samples.flatMap(({ atMs, cluster }) => {
    const replicas = cluster?.shards.find(({ id }) => id === shard)?.replicas;
    if (cluster === null || replicas === undefined) return [];
    const nodes = new Set(replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node));
    const listed = [...nodes].join();
    for (const { group, phase, add, drop } of cluster.plans.flatMap(({ moves }) => moves)) {
      if (group !== shard || phase !== 'switching') continue;
      for (const { node } of drop) nodes.delete(node);
      for (const { node } of add) nodes.add(node);
    }
    return [{ atMs, listed, nodes: [...nodes] }];
  });
  return seen.flatMap(({ atMs, nodes }, i): Voters[] => {
    const previous = seen[i - 1];
    if (previous === undefined || previous.listed === nodes.join()) return [];
    const [fromMs, untilMs] = [Math.max(previous.atMs, span.fromMs), Math.min(atMs, span.untilMs)];
    return fromMs < untilMs ? [{ nodes, fromMs, untilMs }] : [];
  });
}

/**
 * Returns the groups that a write to a slot may have needed during the span. This is normally just the slot's shard.
 * During a slot migration of the slot, it is the source, the target and the meta group. The samples just before and
 * after the span count too.
 */
export function groupsServing(slot: number, samples: readonly Sample[], { fromMs, untilMs }: Span): number[] {
  const seen = samples.filter(({ cluster }) => cluster !== null);
  const countBefore = (ms: number): number => seen.filter(({ atMs }) => atMs <= ms).length;
  // Go back one extra sample. A sample's time is when its request was sent, so it may show a later state.
  const around = seen.slice(Math.max(0, countBefore(fromMs) - 2), countBefore(untilMs) + 1);
  const groups = new Set(around.flatMap(({ cluster }) => ownerOf(cluster?.shards ?? [], slot)?.id ?? []));
  for (const plan of around.flatMap(({ cluster }) => cluster?.plans ?? [])) {
    const { slotMigration } = plan;
    if (isEnded(plan) || !slotMigration || !hasSlot(slotMigration, slot) || slotMigration.phase === 'waiting')
      continue;
    groups.add(slotMigration.source).add(slotMigration.target);
  }
  return groups.size > 1 ? [...groups.add(META_GROUP)] : [...groups];
}

const ENDED: readonly string[] = ['done', 'aborted'];

export function isEnded({ state }: { readonly state: string }): boolean {
  return ENDED.includes(state);
}

/**
 * Returns the plans, each spanning from the first sample that shows it to the first sample that shows it as finished. A
 * plan that started and finished between two samples gets the duration that the coordinator reports.
 */
export function plansOf(samples: readonly Sample[]): PlanSpan[] {
  const spans = new Map<number, PlanSpan>();
  for (const { atMs, cluster } of samples) {
    for (const plan of cluster?.plans ?? []) {
      const known = spans.get(plan.id);
      if (known !== undefined && isEnded(known)) continue;
      const lastedMs = isEnded(plan) ? plan.endedMs - plan.begunMs : 0;
      const fromMs = known?.fromMs ?? Math.max(0, atMs - Math.max(0, lastedMs));
      spans.set(plan.id, {
        id: plan.id,
        kind: plan.kind,
        node: plan.node,
        state: plan.state,
        shards: plan.slotMigration
          ? [plan.slotMigration.source, plan.slotMigration.target]
          : plan.moves.map(({ group }) => group),
        fromMs,
        untilMs: atMs,
      });
    }
  }
  return [...spans.values()];
}
