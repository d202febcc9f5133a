/**
 * The whole cluster's load, aggregated from the samples that each node keeps. Nodes are queried only on demand, and
 * clients that ask at about the same time share one result.
 */
import {
  LATENCY_BUCKETS_SECONDS,
  latencyQuantileMs,
  QuorateError,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import { mapConcurrently, orFailure } from '../../../operations/cluster.js';
import type { LoadSample, NodeLoadResponse } from '../../../foundation/ports/index.js';
import type { HttpApiDeps } from './deps.js';
import { callControl } from './node-calls.js';
import { figure, integer, list, object, text } from './route.js';

export const LOAD_SAMPLE_MS = 2_000;
/** How much history each node keeps. */
export const LOAD_HISTORY_MS = 3_600_000;
/**
 * The periods that a client can read. `samples` is the number of samples returned, and `merge` is how many of a node's
 * own samples are merged into each of them.
 */
const SPANS = {
  latest: { samples: 1, merge: 1 },
  fiveMinutes: { samples: 150, merge: 1 },
  hour: { samples: 180, merge: 10 },
};
export type LoadSpan = keyof typeof SPANS;
/** In clusters with more nodes than this, samples have no per-node values. */
const PER_NODE_MAX = 16;
/**
 * The maximum total number of samples that one round of queries fetches from all nodes. A large cluster therefore shows
 * a shorter history.
 */
const CLUSTER_SAMPLES_MAX = 15_000;
/** The query interval grows by this much per node, so a large cluster is queried less often. */
const INTERVAL_MS_FOR_EACH_NODE = 10;

const latency = (share: string) =>
  figure(`${share} of requests took at most this long. Null if there were no requests.`).nullable();
const rateFields = () => ({
  requestsPerSecond: figure('Client commands and operations per second.'),
  errorsPerSecond: figure('Failed commands and operations per second.'),
  readsPerSecond: figure('Keys read per second.'),
  writesPerSecond: figure('Keys written per second.'),
  evictedPerSecond: figure('Keys evicted per second to free memory.'),
  hitRatio: figure('The fraction of key reads that found the key. Null if there were no reads.').nullable(),
  p50Ms: latency('Half'),
  p90Ms: latency('90 %'),
  p99Ms: latency('99 %'),
  p999Ms: latency('99.9 %'),
  cpuCores: figure(
    'CPU seconds per second. A node is saturated at about 1. Null before its first sample.',
  ).nullable(),
  residentBytes: integer('Resident memory. Null before the first sample.').nullable(),
  dataBytes: integer('The size of the key tables of all replicas, which `memory.max` limits.'),
});

export const loadSchema = () => {
  const { requestsPerSecond, hitRatio, p99Ms, cpuCores, residentBytes, dataBytes } = rateFields();
  return object({
    samples: list(
      'Totals for all nodes that responded, oldest sample first.',
      object({
        atMs: integer('Milliseconds since the Unix epoch.'),
        ...rateFields(),
        nodes: list(
          `The same sample for each node. Empty in clusters with more than ${PER_NODE_MAX} nodes.`,
          object({
            id: integer('The node ID.'),
            requestsPerSecond,
            hitRatio,
            p99Ms,
            cpuCores,
            residentBytes,
            dataBytes,
          }),
        ),
      }),
    ),
    nodes: list(
      'The latest sample of each node that responded.',
      object({
        id: integer('The node ID.'),
        ...rateFields(),
        dataLimitBytes: integer("The node's part of `memory.max`, or 0 if there is none."),
        residentLimitBytes: integer(
          'The resident memory that the node should stay below, or 0 for an embedded node.',
        ),
        diskFreeBytes: integer("The free space on the disk that holds the node's data directory."),
        logBytes: integer("The size of the Raft logs of the node's replicas."),
        connections: integer('Open client connections.'),
        lagEntries: integer('The largest replica lag, in log entries, in the groups this node leads.'),
      }),
    ),
    silent: list(
      'The nodes that did not respond.',
      object({ id: integer('The node ID.'), message: text('The error message.') }),
    ),
    shards: list(
      'The shards whose leaders responded.',
      object({
        shard: integer('The shard ID.'),
        items: integer('The number of keys.'),
        bytes: integer('The total size of the keys and values.'),
      }),
    ),
  });
};

type Reply = NodeLoadResponse | QuorateError;
export type Load = ReturnType<typeof loadOf>;

export class ClusterLoad {
  /** The latest round of queries for each span. `untilMs` is infinite while the round is in progress. */
  private readonly rounds = new Map<LoadSpan, { untilMs: MonoMs; readonly load: Promise<Load> }>();

  constructor(private readonly deps: HttpApiDeps) {}

  /** The shortest useful polling interval. */
  get intervalMs(): number {
    return Math.max(LOAD_SAMPLE_MS, this.deps.members().length * INTERVAL_MS_FOR_EACH_NODE);
  }

  read(span: LoadSpan): Promise<Load> {
    const { clock } = this.deps;
    const last = this.rounds.get(span);
    if (last !== undefined && clock.monoMs() < last.untilMs) return last.load;
    const load = this.ask(span).finally(() => (round.untilMs = clock.monoMs() + this.intervalMs / 2));
    const round = { untilMs: Infinity, load };
    this.rounds.set(span, round);
    return load;
  }

  private async ask(span: LoadSpan): Promise<Load> {
    const { deps } = this;
    const members = deps.members().map(({ id }) => id);
    const { samples, merge } = SPANS[span];
    const samplesMax = Math.ceil(CLUSTER_SAMPLES_MAX / Math.max(1, members.length));
    const request = { samples: Math.min(samples, samplesMax), merge, withMetricsPage: false };
    const replies = await mapConcurrently(members, (node) =>
      orFailure(callControl(deps.timers, deps.controlAt(node), 'nodeLoad', request)),
    );
    return loadOf(members, replies, Math.round(deps.clock.wallMs()), merge * LOAD_SAMPLE_MS);
  }
}

/**
 * Combines the nodes' samples into the cluster's load. Samples are matched by their age, so that the nodes' clocks
 * don't matter.
 */
function loadOf(members: readonly NodeId[], replies: readonly Reply[], nowMs: number, stepMs: number) {
  const all = replies.map((reply, i) => ({ id: members[i] as NodeId, reply }));
  const replied = all.flatMap(({ id, reply }) => (QuorateError.is(reply) ? [] : [{ id, ...reply }]));
  const count = replied.reduce((max, { samples }) => Math.max(max, samples.length), 0);
  return {
    samples: Array.from({ length: count }, (_, i) => ({
      atMs: nowMs - (count - 1 - i) * stepMs,
      ...ratesOf(replied.flatMap(({ samples }) => samples.at(i - count) ?? [])),
      nodes: (members.length > PER_NODE_MAX ? [] : replied).flatMap(({ id, samples }) => {
        const sample = samples.at(i - count);
        if (sample === undefined) return [];
        const { requestsPerSecond, hitRatio, p99Ms, cpuCores, residentBytes, dataBytes } = ratesOf([sample]);
        return { id, requestsPerSecond, hitRatio, p99Ms, cpuCores, residentBytes, dataBytes };
      }),
    })),
    nodes: replied.map(({ samples, shards: _shards, metricsPage: _page, ...node }) => ({
      ...node,
      ...ratesOf(samples.slice(-1)),
    })),
    silent: all.flatMap(({ id, reply }) => (QuorateError.is(reply) ? [{ id, message: reply.message }] : [])),
    shards: replied.flatMap(({ shards }) => shards),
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
    cpuCores:
      samples.length === 0
        ? null
        : rounded(sum(({ cpuMicros, durationMs }) => cpuMicros / 1000 / Math.max(1, durationMs))),
    residentBytes: samples.length === 0 ? null : sum(({ residentBytes }) => residentBytes),
    dataBytes: Math.round(sum(({ dataBytes }) => dataBytes)),
  };
}

function rounded(value: number): number {
  return Math.round(value * 1000) / 1000;
}
