/**
 * Checks that automatic balancing comes to rest under a steady load, and leaves the cluster balanced (chaos/balancing.ts).
 * The rules are those of docs/design/moving-keys.md#balancing, and share no code with the balancer. They
 * hold only for a steady load and stable leaders. A machine that is too slow for that fails speed, and safety isn't judged.
 */
import type { CpuRecord } from '../processes/cpu-meter.js';
import type { Check } from './check.js';
import { speedCheck, type Delay } from './verdict.js';

/** The run's `internal.loadWindowMs`, which is the lowest that the setting accepts. */
export const LOAD_WINDOW_MS = 3_000;
/** The balancer leaves a shard alone for up to ten windows after it has moved it, so a shorter rest proves nothing. */
export const QUIET_MS = 12 * LOAD_WINDOW_MS;
/** The time limit for the last change. */
export const SETTLE_MS = 120_000;
const STEADY_RATIO_MIN = 0.9;
/** A node is overloaded from 15% above its share. The rest allows for errors of measurement. */
const OVERLOADED_LEVEL = 1.25;
/** A move clearly helps if the busy node afterward still has this much more of its share than the other node had before. */
const HELPFUL_LEVEL = 0.3;

export interface PlacedLoad {
  readonly id: number;
  readonly leader: number;
  readonly nodes: readonly number[];
  /** In any unit. */
  readonly load: number;
}

export interface BalanceSample {
  readonly atMs: number;
  /** Whether a leader, a replica or a slot has moved since the last sample, or a plan is in progress. */
  readonly hasChanged: boolean;
  /** Whether the reads since the last sample were answered in time. */
  readonly isSteady: boolean;
  /** Whether a leader has changed without being asked to. The balancer may react to that. */
  readonly hasElection: boolean;
}

export interface BalanceFindings {
  /** When the steady load began. */
  readonly fromMs: number;
  readonly samples: readonly BalanceSample[];
  /** The shards when the load began, and when it ended. */
  readonly before: readonly PlacedLoad[];
  readonly after: readonly PlacedLoad[];
  /** The nodes that are up, except those that the coordinator may be avoiding. All have the same weight. */
  readonly nodes: readonly number[];
  /** After an aborted rebalance, the coordinator leaves the numbers of replicas uneven for ten minutes. */
  readonly isRebalancePaused: boolean;
}

export function lastChangeMs({ fromMs, samples }: Pick<BalanceFindings, 'fromMs' | 'samples'>): number {
  return samples.filter(({ hasChanged }) => hasChanged).at(-1)?.atMs ?? fromMs;
}

/** Returns the check of safety, and the check of speed. */
export function checkBalancing(found: BalanceFindings, cpu: CpuRecord): [Check, Check] {
  const { fromMs, samples, before, after, nodes } = found;
  const untilMs = samples.at(-1)?.atMs ?? fromMs;
  const changedMs = lastChangeMs(found);
  const seconds = Math.round((changedMs - fromMs) / 1000);
  const isAtRest = untilMs - changedMs >= QUIET_MS;
  // The balancer forgets old measurements, so only the last ones can explain where it came to rest.
  const relevant = isAtRest ? samples.filter(({ atMs }) => atMs > untilMs - QUIET_MS) : samples;
  const steadyCount = relevant.filter(({ isSteady }) => isSteady).length;
  const elections = relevant.filter(({ hasElection }) => hasElection).length;
  const isSteady = steadyCount > 0 && steadyCount >= STEADY_RATIO_MIN * relevant.length && elections === 0;
  const problems = isAtRest
    ? [...helpfulMoves(after, nodes).slice(0, 1), ...unevenReplicas(found)]
    : [`leaders or replicas were still moving after ${seconds} s of steady load`];
  const delays: Delay[] = [
    ...(isSteady
      ? []
      : [
          `the load was steady in ${steadyCount} of ${relevant.length} samples, and ${elections} had an election`,
        ]),
    ...(changedMs - fromMs > SETTLE_MS
      ? [`the last change came after ${seconds} s; the limit is ${SETTLE_MS / 1000} s`]
      : []),
    ...(helpfulMoves(before, nodes).length === 0 ? ['the load gave the balancer nothing to do'] : []),
  ].map((text) => ({ text, fromMs, untilMs }));
  const highest = (shards: readonly PlacedLoad[]): number =>
    Math.round(100 * Math.max(0, ...levelsOf(shards, nodes).values()));
  const holds = isSteady
    ? `the busiest of ${nodes.length} nodes went from ${highest(before)}% to ${highest(after)}% of its share, and then nothing moved for ${QUIET_MS / 1000} s`
    : "not judged, because the load wasn't steady";
  return [
    { name: 'balancing', holds, problems: isSteady ? problems : [] },
    speedCheck(
      'balancing-time',
      `the load was steady, and the last change came after ${seconds} s`,
      delays,
      cpu,
    ),
  ];
}

function shareOf(shards: readonly PlacedLoad[], nodes: readonly number[]): number {
  return loadOf(shards.filter(({ leader }) => nodes.includes(leader))) / nodes.length;
}

function loadOf(shards: readonly PlacedLoad[]): number {
  return shards.reduce((sum, { load }) => sum + load, 0);
}

/** Each node's load, divided by its share. */
function levelsOf(shards: readonly PlacedLoad[], nodes: readonly number[]): Map<number, number> {
  const share = shareOf(shards, nodes);
  return new Map(nodes.map((node) => [node, loadOf(shards.filter(({ leader }) => leader === node)) / share]));
}

/** Describes the leader transfers that would clearly relieve an overloaded node. */
export function helpfulMoves(shards: readonly PlacedLoad[], nodes: readonly number[]): string[] {
  const levels = levelsOf(shards, nodes);
  const share = shareOf(shards, nodes);
  return shards.flatMap(({ id, leader, nodes: replicas, load }) => {
    const level = levels.get(leader) ?? 0;
    if (level <= OVERLOADED_LEVEL) return [];
    return replicas
      .filter((node) => level - load / share - (levels.get(node) ?? Infinity) >= HELPFUL_LEVEL)
      .map(
        (node) =>
          `node ${leader} serves ${Math.round(100 * level)}% of its share, although node ${node} serves only ` +
          `${Math.round(100 * (levels.get(node) ?? 0))}% and could lead shard ${id}`,
      );
  });
}

function unevenReplicas({ after, nodes, isRebalancePaused }: BalanceFindings): string[] {
  const counts = nodes.map((node) => after.filter((shard) => shard.nodes.includes(node)).length);
  if (isRebalancePaused || Math.max(...counts) - Math.min(...counts) <= 1) return [];
  return [`nodes ${nodes.join(', ')} hold ${counts.join(', ')} replicas`];
}
