/**
 * Assigns CPU profile samples to the stages that a command passes through. Pure.
 *
 * A sample belongs to the innermost function on its stack whose file has a stage. So a copy or a checksum counts toward
 * the stage that called it. Everything that checkpoint code calls counts toward the checkpoint stage.
 */
import { forEachSample, type CpuProfile } from './cpu-profile.js';

export const STAGES = [
  'socket',
  'parse',
  'route',
  'batch',
  'log',
  'replicate',
  'apply',
  'reply',
  'checkpoint',
  'observe',
  'timers',
  'collector',
  'other',
] as const;
export type Stage = (typeof STAGES)[number];

/** The first pattern that matches a function's file determines its stage. */
const STAGE_OF_FILE: readonly (readonly [RegExp, Stage])[] = [
  [
    /\/src\/(replication\/storage\/checkpoints|replication\/group\/snapshots\/snapshot-|shard\/kv\/state\/snapshot)/,
    'checkpoint',
  ],
  [
    /\/src\/(shard\/kv\/usage|server\/node\/monitor|cluster\/meta\/events|server\/api\/http|adapters\/(http|telemetry))\//,
    'observe',
  ],
  [
    /\/(slow-log|server-statistics|shown-arguments|command-observer|\w+-spans|command-stages)\.[jt]s$/,
    'observe',
  ],
  [/^node:(net|internal\/stream)|\/src\/adapters\/tcp\/(direct-io|streams|buffers)/, 'socket'],
  [
    /^node:internal\/timers|\/src\/(adapters\/timers|replication\/host\/quiescence|replication\/raft\/tick)/,
    'timers',
  ],
  [
    /(abstract|classic)-level|\/src\/(replication\/storage|replication\/codec\/disk|adapters\/disk\/(level|node)-|replication\/host\/persist)/,
    'log',
  ],
  [
    /\/src\/server\/api\/(resp\/(reply-|pending-|metrics|statistics|protocol\/re)|command-answers|stream-|grpc\/outcome)/,
    'reply',
  ],
  [/@grpc|\/src\/(server\/api\/(resp|grpc)|adapters\/grpc|foundation\/cache-codec)\//, 'parse'],
  [/\/src\/(server\/api|foundation\/topology|replication\/codec\/peer\/forward)/, 'route'],
  [/\/src\/replication\/(shard-replica|group\/(writes|reads\/read-(queue|index)))/, 'batch'],
  [
    /\/src\/(replication\/group\/(entry-applier|reads)|(shard\/kv|shard\/store|shard\/lua|shard\/compute|shard\/protocol\/resp)\/)/,
    'apply',
  ],
  [
    /\/src\/(replication\/raft|replication\/codec\/peer|adapters\/tcp|replication\/host|replication\/group)\//,
    'replicate',
  ],
];

/** V8's names for time spent outside JavaScript. `(program)` is the event loop, which reads the sockets. */
const STAGE_OF_NAME: Readonly<Record<string, Stage | 'idle'>> = {
  '(idle)': 'idle',
  '(program)': 'socket',
  '(garbage collector)': 'collector',
};

/** Each stage's share of the time in which the main threads were busy, from 0 to 1. */
export function sharesOfStages(
  profiles: readonly CpuProfile[],
  fromUs: number,
  toUs: number,
): Record<Stage, number> {
  const shares = Object.fromEntries(STAGES.map((stage) => [stage, 0])) as Record<Stage, number>;
  let busyUs = 0;
  for (const profile of profiles) {
    const stages = stagesOfNodes(profile);
    forEachSample(profile, fromUs, toUs, (id, lastsUs) => {
      const stage = stages.get(id) ?? 'other';
      if (stage === 'idle') return;
      shares[stage] += lastsUs;
      busyUs += lastsUs;
    });
  }
  if (busyUs > 0) for (const stage of STAGES) shares[stage] /= busyUs;
  return shares;
}

function stagesOfNodes({ nodes }: CpuProfile): Map<number, Stage | 'idle'> {
  const stages = new Map<number, Stage | 'idle'>();
  // V8 lists a caller before the functions that it calls, so each node inherits its caller's stage before it is
  // visited.
  for (const { id, callFrame, children = [] } of nodes) {
    const inherited = stages.get(id) ?? 'other';
    const own =
      STAGE_OF_NAME[callFrame.functionName] ?? STAGE_OF_FILE.find(([file]) => file.test(callFrame.url))?.[1];
    const stage = inherited === 'checkpoint' ? inherited : (own ?? inherited);
    for (const node of [id, ...children]) stages.set(node, stage);
  }
  return stages;
}

/** What one row cost on all nodes together. */
export interface RowCost {
  readonly name: string;
  readonly commands: number;
  readonly mainThreadSeconds: number;
  /**
   * CPU time of the other threads: LevelDB's fsyncs and compactions, file I/O, and V8's compiler and garbage collector.
   */
  readonly otherThreadSeconds: number;
  readonly shares: Readonly<Record<Stage, number>>;
}

/** Formats a Markdown table of CPU microseconds per command, with one column per benchmark row. */
export function describeCosts(costs: readonly RowCost[]): string {
  const line = (name: string, cellOf: (cost: RowCost) => string): string =>
    `| ${name.padEnd(13)} | ${costs.map((cost) => cellOf(cost).padStart(cost.name.length)).join(' | ')} |`;
  const timeLine = (name: string, secondsOf: (cost: RowCost) => number): string =>
    line(name, (cost) => ((1e6 * secondsOf(cost)) / cost.commands).toFixed(1));
  return [
    line('µs/command', (cost) => cost.name),
    `|---|${'--:|'.repeat(costs.length)}`,
    ...STAGES.map((stage) => timeLine(stage, (cost) => cost.shares[stage] * cost.mainThreadSeconds)),
    timeLine('other threads', (cost) => cost.otherThreadSeconds),
    timeLine('all', (cost) => cost.mainThreadSeconds + cost.otherThreadSeconds),
  ].join('\n');
}
