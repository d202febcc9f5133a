/**
 * The performance targets, and the results that are checked against them. Most are ratios to the floor, which is a
 * minimal replicated server (systems/floor-node.mjs). Pure.
 */
import { perOperationUs } from './report.js';
import { ROWS, type Row } from './rows.js';
import type { Results, Sample } from './samples.js';
import { median, ratioOf } from './statistics.js';

/**
 * Results by name. A benchmark row has `ROW` (its rate), `ROW.p50`, `ROW.p99` and `ROW.cpu`. Appending `/SYSTEM` to
 * such a name gives the median per-round ratio to that system's result. The `fill` suite defines its own names.
 */
export type Figures = Readonly<Record<string, number>>;

export interface Target {
  readonly what: string;
  readonly figure: string;
  readonly better: 'higher' | 'lower';
  readonly limit: number;
  /** The long-term goal, if there is one. */
  readonly goal?: number;
}

export interface Verdict extends Target {
  readonly measured: number | undefined;
  readonly state: 'goal reached' | 'reached' | 'missed' | 'not measured';
}

/** The loads that are compared with the floor, keyed by row id suffix. */
export const FLOOR_LOADS = {
  'writes.64x1': 'writes, 64 clients',
  'writes.64x16': 'writes, 64 clients, pipeline 16',
  'writes.1x1': 'writes, 1 client',
  'reads.64x1': 'reads, 64 clients',
  'reads.64x16': 'reads, 64 clients, pipeline 16',
  'reads.1x1': 'reads, 1 client',
} as const;

const PAIRED_LOADS = [...Object.keys(FLOOR_LOADS), 'mix.1000-per-second', 'mix.5000-per-second'];

/** The rows of the `targets` suite. Rows in the same set are compared with each other. */
export const TARGET_ROW_SETS: readonly (readonly Row[])[] = [
  ...PAIRED_LOADS.map((load) => ['floor', 'node', 'leader', 'single'].map((system) => `${system}.${load}`)),
  ['sdk.mix.64x16', 'spread.mix.64x16'],
].map((ids) => ids.flatMap((id) => ROWS.filter((row) => row.id === id)));

function atLeast(what: string, figure: string, limit: number, goal?: number): Target {
  return { what, figure, better: 'higher', limit, ...(goal === undefined ? null : { goal }) };
}

function atMost(...target: Parameters<typeof atLeast>): Target {
  return { ...atLeast(...target), better: 'lower' };
}

function ofFloor(load: keyof typeof FLOOR_LOADS, sixteen: number, one: number, goal: number): Target[] {
  return [
    atLeast(`${FLOOR_LOADS[load]}, 16 shards: rate / floor`, `node.${load}/floor`, sixteen, goal),
    atLeast(`${FLOOR_LOADS[load]}, 1 shard: rate / floor`, `leader.${load}/floor`, one, goal),
  ];
}

export const TARGETS: readonly Target[] = [
  atMost('BullMQ, 1 node: CPU time / Redis', 'single.bullmq.cpu/redis', 2.75, 1),
  atLeast('BullMQ, 1 node: rate / Redis', 'single.bullmq/redis', 0.44, 1),
  atLeast('BullMQ, 3 nodes: rate / Redis', 'cluster.bullmq/redis', 0.2, 0.5),
  ...ofFloor('writes.64x1', 0.5, 0.75, 0.9),
  ...ofFloor('writes.64x16', 0.45, 0.55, 0.9),
  ...ofFloor('writes.1x1', 0.6, 0.8, 0.95),
  ...ofFloor('reads.64x1', 0.63, 0.85, 0.95),
  ...ofFloor('reads.64x16', 0.43, 0.6, 0.9),
  ...ofFloor('reads.1x1', 0.74, 0.7, 0.95),
  atMost('5,000 requests per second, half writes: p99 / floor', 'node.mix.5000-per-second.p99/floor', 1.3, 1),
  atLeast('SDK, pipelined, half writes: rate / RESP', 'sdk.mix.64x16/spread', 0.85, 1),
  atLeast('SDK, YCSB: rate with 5% writes / with only reads', 'sdk.ycsb-b/ycsb-c', 0.55, 0.9),
  atMost(
    'SDK, YCSB with 5% writes: median read on a slow disk / on a fast one',
    'sdk.ycsb-b.slow.read-p50/fast',
    1.5,
    1,
  ),
  atMost('leases: latency of a lone read at a follower / Redis', 'lease.lone-read/redis', 2.5, 1.2),
  atMost('leases: latency of a write / without leases', 'lease.lone-write/quorum', 1.2, 1),
  atMost('fill: bytes written per byte of log', 'fill.written', 3.5, 2),
  atMost('fill: bytes rewritten by compactions per byte of log', 'fill.compacted', 0.1),
  atLeast('fill: rate / rate on a small cluster', 'fill.rate/small', 0.7, 0.9),
  atMost('restart: CPU time / Redis', 'restart.cpu/redis', 1, 0.5),
  atMost('node memory: overhead in bytes per key', 'memory.per-key', 67, 30),
];

const MEASURES: Readonly<Record<string, (sample: Sample) => number>> = {
  '': (sample) => sample.perSecond,
  '.p50': (sample) => sample.p50Ms,
  '.p99': (sample) => sample.p99Ms,
  '.cpu': (sample) => perOperationUs(sample.serverCpuSeconds, sample),
};

/** For each system, the systems that its ratios are computed against. */
const DIVISORS: Readonly<Record<string, readonly string[]>> = {
  node: ['floor', 'single'],
  leader: ['floor'],
  sdk: ['spread'],
};

export function figuresOf(results: Results): Figures {
  const figures: Record<string, number> = {};
  for (const set of TARGET_ROW_SETS) {
    for (const { id, system } of set.filter((row) => results.of(row.id).length > 0)) {
      for (const [suffix, pick] of Object.entries(MEASURES)) {
        figures[id + suffix] = median(results.of(id).map(pick));
        for (const other of set.filter((row) => DIVISORS[system]?.includes(row.system))) {
          const ratio = ratioOf(results.byRound(id, pick), results.byRound(other.id, pick));
          if (ratio !== null) figures[`${id}${suffix}/${other.system}`] = ratio.median;
        }
      }
    }
  }
  return figures;
}

export function checkTargets(figures: Figures): Verdict[] {
  return TARGETS.map((target) => {
    const measured = figures[target.figure];
    if (measured === undefined) return { ...target, measured, state: 'not measured' };
    const holds = (limit: number | undefined): boolean =>
      limit !== undefined && (target.better === 'higher' ? measured >= limit : measured <= limit);
    const state = holds(target.goal) ? 'goal reached' : holds(target.limit) ? 'reached' : 'missed';
    return { ...target, measured, state };
  });
}

export function checkMeasuredTargets(figures: Figures): Verdict[] {
  return checkTargets(figures).filter(({ state }) => state !== 'not measured');
}
