/**
 * The load of the whole cluster, put together from the samples that each node keeps of itself. Nodes are asked only while a client
 * wants to know, and clients that ask at about the same time share one answer.
 */
import {
  LATENCY_BUCKETS_SECONDS,
  latencyQuantileMs,
  QuorateError,
  type MonoMs,
  type NodeId,
} from '../../base/index.js';
import { askInTurns, orFailure } from '../../operations/cluster.js';
import type { LoadSample, NodeLoadResponse } from '../../ports/index.js';
import type { HttpApiDeps } from './deps.js';
import { callControl } from './node-calls.js';
import { figure, integer, list, object, text } from './route.js';

export const LOAD_SAMPLE_MS = 2_000;
export const LOAD_SAMPLES_MAX = 150;
/** The samples of all nodes in one answer: a large cluster has a shorter history. */
const CLUSTER_SAMPLES_MAX = 15_000;
/** A large cluster is asked less often. */
const INTERVAL_MS_FOR_EACH_NODE = 10;

const latency = (share: string) =>
  figure(`${share} of the requests took no longer; null without requests.`).nullable();
const rateFields = () => ({
  requestsPerSecond: figure('Commands and operations of clients.'),
  errorsPerSecond: figure('Those that failed.'),
  readsPerSecond: figure('Keys read.'),
  writesPerSecond: figure('Keys written.'),
  evictedPerSecond: figure('Keys dropped to free memory.'),
  hitRatio: figure('The share of the keys read that were there; null without reads.').nullable(),
  p50Ms: latency('Half'),
  p90Ms: latency('90 %'),
  p99Ms: latency('99 %'),
  p999Ms: latency('99.9 %'),
  memoryBytes: integer('The memory of all replicas.'),
});

export const loadSchema = () =>
  object({
    samples: list(
      'The nodes that answer, together. The oldest sample is first.',
      object({ atMs: integer('Since 1970.'), ...rateFields() }),
    ),
    nodes: list(
      'The newest sample of each node that answers.',
      object({
        id: integer('The node.'),
        ...rateFields(),
        memoryLimitBytes: integer('0: there is no limit.'),
        diskFreeBytes: integer('On the disk of its data directory.'),
        logBytes: integer('The logs of its replicas.'),
        connections: integer('Open connections of clients.'),
        lagEntries: integer('How far the slowest replica is behind a leader on this node.'),
      }),
    ),
    silent: list('Nodes that did not answer.', object({ id: integer('The node.'), message: text('Why.') })),
    shards: list(
      'The shards whose leaders answer.',
      object({
        shard: integer('The shard.'),
        items: integer('Its keys.'),
        bytes: integer('Its keys and values.'),
      }),
    ),
  });

type Answer = NodeLoadResponse | QuorateError;
export type Load = ReturnType<typeof loadOf>;

export class ClusterLoad {
  /** The last round with history, and the last one without. `untilMs` is infinite while a round is under way. */
  private readonly rounds = new Map<boolean, { untilMs: MonoMs; readonly load: Promise<Load> }>();

  constructor(private readonly deps: HttpApiDeps) {}

  /** How often it is worth asking. */
  get intervalMs(): number {
    return Math.max(LOAD_SAMPLE_MS, this.deps.members().length * INTERVAL_MS_FOR_EACH_NODE);
  }

  read(withHistory: boolean): Promise<Load> {
    const { clock } = this.deps;
    const last = this.rounds.get(withHistory);
    if (last !== undefined && clock.monoMs() < last.untilMs) return last.load;
    const load = this.ask(withHistory).finally(() => (round.untilMs = clock.monoMs() + this.intervalMs / 2));
    const round = { untilMs: Infinity, load };
    this.rounds.set(withHistory, round);
    return load;
  }

  private async ask(withHistory: boolean): Promise<Load> {
    const { deps } = this;
    const members = deps.members().map(({ id }) => id);
    const samples = withHistory ? Math.ceil(CLUSTER_SAMPLES_MAX / Math.max(1, members.length)) : 1;
    const request = { samples: Math.min(samples, LOAD_SAMPLES_MAX), withMetricsPage: false };
    const answers = await askInTurns(members, (node) =>
      orFailure(callControl(deps.timers, deps.controlAt(node), 'nodeLoad', request)),
    );
    return loadOf(members, answers, Math.round(deps.clock.wallMs()));
  }
}

/** Samples of different nodes are matched by their age, so that the nodes' clocks don't matter. */
function loadOf(members: readonly NodeId[], answers: readonly Answer[], nowMs: number) {
  const all = answers.map((answer, i) => ({ id: members[i] as NodeId, answer }));
  const answered = all.flatMap(({ id, answer }) => (QuorateError.is(answer) ? [] : [{ id, ...answer }]));
  const count = answered.reduce((max, { samples }) => Math.max(max, samples.length), 0);
  return {
    samples: Array.from({ length: count }, (_, i) => ({
      atMs: nowMs - (count - 1 - i) * LOAD_SAMPLE_MS,
      ...ratesOf(answered.flatMap(({ samples }) => samples.at(i - count) ?? [])),
    })),
    nodes: answered.map(({ samples, shards: _shards, metricsPage: _page, ...node }) => ({
      ...node,
      ...ratesOf(samples.slice(-1)),
    })),
    silent: all.flatMap(({ id, answer }) =>
      QuorateError.is(answer) ? [{ id, message: answer.message }] : [],
    ),
    shards: answered.flatMap(({ shards }) => shards),
  };
}

function ratesOf(samples: readonly LoadSample[]): Record<keyof ReturnType<typeof rateFields>, number | null> {
  const sum = (read: (sample: LoadSample) => number): number =>
    samples.reduce((total, sample) => total + read(sample), 0);
  const rate = (name: 'requests' | 'errors' | 'reads' | 'writes' | 'evicted'): number =>
    rounded(sum((sample) => (sample[name] * 1000) / Math.max(1, sample.durationMs)));
  const reads = sum((sample) => sample.reads);
  const counts = Array.from({ length: LATENCY_BUCKETS_SECONDS.length + 1 }, (_, i) =>
    sum(({ latencies }) => latencies[i] ?? 0),
  );
  return {
    requestsPerSecond: rate('requests'),
    errorsPerSecond: rate('errors'),
    readsPerSecond: rate('reads'),
    writesPerSecond: rate('writes'),
    evictedPerSecond: rate('evicted'),
    hitRatio: reads === 0 ? null : rounded(sum(({ hits }) => hits) / reads),
    p50Ms: latencyQuantileMs(counts, 0.5),
    p90Ms: latencyQuantileMs(counts, 0.9),
    p99Ms: latencyQuantileMs(counts, 0.99),
    p999Ms: latencyQuantileMs(counts, 0.999),
    memoryBytes: Math.round(sum(({ memoryBytes }) => memoryBytes)),
  };
}

function rounded(value: number): number {
  return Math.round(value * 1000) / 1000;
}
