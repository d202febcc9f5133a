/**
 * Estimates hit rate and memory use by key prefix (docs/design/cluster.md#key-sampling). Read counts come from the
 * key sampler. Memory use, and what compression saves, are estimated on demand, by sampling the keys in memory of one
 * replica of each shard. Commands do no extra work for either.
 *
 * Listing a prefix in `metrics.prefixes` shows every scraper whether such keys exist, so it needs the same permission as
 * changing a rule.
 */
import {
  copyBytes,
  decodeLatin1,
  EMPTY_BYTES,
  hasSlots,
  type Counter,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import { PREFIXES_MAX, prefixOfKey } from '../../shard/kv/index.js';
import { savedBytesOf } from '../../shard/store/index.js';
import type { MetaState } from '../../cluster/meta/index.js';
import type { Clock, PrefixesResponse, PrefixStats } from '../../foundation/ports/index.js';
import { clusterSettingsOf, isMetricsPrefix, rulesOf } from '../../foundation/settings/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import type { Replies } from './cluster-stats.js';
import { bytesOf, sampleKeySizes } from './key-sizes.js';
import type { KeySampling } from './node-stats.js';

/** The sample size, divided among all shards that the node counts, so that sampling takes a few milliseconds. */
const SAMPLE_KEYS_MAX = 4096;
/** The same for the search for large keys, which takes about a tenth of a microsecond per key. */
const SEARCHED_KEYS_MAX = 32 * SAMPLE_KEYS_MAX;
/** Requests and scrapes reuse a sample for this long. */
const SAMPLE_KEPT_MS = 5_000;

const FIELDS = ['reads', 'misses', 'evictedKeys', 'keys', 'memoryBytes', 'savedBytes'] as const;
type Row = Pick<PrefixStats, 'prefix'> & Partial<PrefixStats>;
/** The keys of these maps are prefixes, as `decodeLatin1` returns them. */
type Sums = Map<string, PrefixStats>;

export interface PrefixMeterDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
}

export class PrefixMeter {
  /**
   * Metrics only report prefixes that an administrator has configured. This bounds the labels, and keeps key names
   * private.
   */
  private readonly exported = new Map<string, { readonly reads: Counter; readonly hits: Counter }>();
  private readonly samples = new WeakMap<ShardReplica, { readonly untilMs: MonoMs; readonly sizes: Sums }>();

  constructor(
    private readonly deps: PrefixMeterDeps,
    private readonly sampling: KeySampling,
  ) {
    this.onMap(deps.view.state);
    sampling.sampler.onReads = (key, hits, misses) => {
      const counters = this.exported.get(decodeLatin1(prefixOfKey(key)));
      counters?.reads.inc(hits + misses);
      counters?.hits.inc(hits);
    };
    const sizeGauge = (name: string, help: string, field: 'keys' | 'memoryBytes' | 'savedBytes'): void =>
      deps.metrics.gauge(name, help, () => {
        if (this.exported.size === 0) return [];
        const led = [...deps.host.shards()].filter(({ serves }) => serves);
        const sizes = this.sizesIn(led);
        return [...this.exported.keys()].map((prefix) => ({
          labels: { prefix },
          value: Math.round(sizes.reduce((sum, sums) => sum + (sums.get(prefix)?.[field] ?? 0), 0)),
        }));
      });
    sizeGauge(
      'prefix_keys',
      'Estimated number of keys with a prefix, in the shards that this node leads',
      'keys',
    );
    sizeGauge(
      'prefix_memory_bytes',
      'Estimated memory used by the keys with a prefix, in the shards that this node leads',
      'memoryBytes',
    );
    sizeGauge(
      'prefix_compression_saved_bytes',
      'Estimated memory that compression saves for the keys with a prefix, in the shards that this node leads',
      'savedBytes',
    );
  }

  onMap(state: MetaState): void {
    const { metrics } = this.deps;
    const ofRules = rulesOf(state.settings).map(({ pattern }) => pattern.slice(0, -1));
    const wanted = new Set([...clusterSettingsOf(state).metricsPrefixes, ...ofRules.filter(isMetricsPrefix)]);
    for (const [prefix, { reads, hits }] of this.exported) {
      if (wanted.delete(prefix)) continue;
      metrics.removeCounter(reads);
      metrics.removeCounter(hits);
      this.exported.delete(prefix);
    }
    for (const prefix of wanted) {
      this.exported.set(prefix, {
        reads: metrics.counter('prefix_reads_total', 'Estimated reads of keys with a prefix', { prefix }),
        hits: metrics.counter(
          'prefix_hits_total',
          'Estimated cache hits (reads that got a usable value) for keys with a prefix',
          {
            prefix,
          },
        ),
      });
    }
  }

  /** Returns this node's part of the cluster's statistics: its own reads, and the keys of these shards. */
  report(shards: readonly GroupId[]): PrefixesResponse {
    const { sampler, isOn } = this.sampling;
    const wanted = new Set(shards);
    const replicas = [...this.deps.host.shards()].filter(
      ({ group, isInstalling }) => wanted.has(group) && !isInstalling,
    );
    return {
      isSampling: isOn,
      windowMs: sampler.prefixes.windowMs,
      prefixes: largestPrefixes([
        ...this.sizesIn(replicas).flatMap((sums) => [...sums.values()]),
        ...sampler.prefixes.all(),
      ]),
      silentNodes: [],
      missingShards: wanted.size - replicas.length,
    };
  }

  private sizesIn(replicas: readonly ShardReplica[]): Sums[] {
    const nowMs = this.deps.clock.monoMs();
    return replicas.map((replica) => {
      const kept = this.samples.get(replica);
      if (kept !== undefined && nowMs < kept.untilMs) return kept.sizes;
      const { huge, sampled, unexplainedBytes } = sampleKeySizes(
        replica.kv,
        SAMPLE_KEYS_MAX / replicas.length,
        (item) => ({
          prefix: copyBytes(prefixOfKey(item.keyBytes.subarray(item.keyStart, item.keyEnd))),
          savedRatio: savedBytesOf(item) / bytesOf(item),
        }),
        SEARCHED_KEYS_MAX / replicas.length,
      );
      const sizes = sumRows([
        ...[...huge, ...sampled].map(({ label, keys, memoryBytes }) => ({
          prefix: label.prefix,
          keys,
          memoryBytes,
          savedBytes: label.savedRatio * memoryBytes,
        })),
        ...(unexplainedBytes > 0 ? [{ prefix: EMPTY_BYTES, memoryBytes: unexplainedBytes }] : []),
      ]);
      this.samples.set(replica, { untilMs: nowMs + SAMPLE_KEPT_MS, sizes });
      return sizes;
    });
  }
}

/**
 * Chooses the one node that counts each shard's keys: its leader, or else another voter that is up. If each node counted
 * the shards that it leads, an election would count a shard twice, or not at all. Shards without such a node are listed
 * under node 0.
 */
export function assignShards(
  { shards }: MetaState,
  leaderOf: (shard: GroupId) => NodeId,
  isAlive: (node: NodeId) => boolean,
): Map<NodeId, GroupId[]> {
  const assigned = new Map<NodeId, GroupId[]>();
  for (const { id, replicas } of shards.filter(hasSlots)) {
    const voters = replicas.filter(({ isLearner }) => !isLearner).map(({ node }) => node);
    const node = [leaderOf(id), ...voters].find((each) => each !== 0 && isAlive(each)) ?? 0;
    if (assigned.get(node)?.push(id) === undefined) assigned.set(node, [id]);
  }
  return assigned;
}

export function joinPrefixes(
  { replies, silentNodes }: Replies<PrefixesResponse>,
  assigned: ReadonlyMap<NodeId, readonly GroupId[]>,
): PrefixesResponse {
  const ofSilentNodes = [0, ...silentNodes].flatMap((node) => assigned.get(node) ?? []).length;
  return {
    isSampling: replies[0].isSampling,
    windowMs: Math.max(...replies.map(({ windowMs }) => windowMs)),
    prefixes: largestPrefixes(replies.flatMap(({ prefixes }) => prefixes)),
    silentNodes,
    missingShards: replies.reduce((sum, { missingShards }) => sum + missingShards, ofSilentNodes),
  };
}

/**
 * Adds up the rows of each prefix, and rounds the sums. Keeps the `PREFIXES_MAX` prefixes that use the most memory, and
 * merges the rest into the empty prefix.
 */
function largestPrefixes(rows: readonly Row[]): PrefixStats[] {
  const sorted = (sums: Sums): PrefixStats[] =>
    [...sums.values()].sort((a, b) => b.memoryBytes - a.memoryBytes || b.reads - a.reads);
  const bounded = sorted(sumRows(rows)).map((row, rank) => ({
    ...row,
    prefix: rank < PREFIXES_MAX ? row.prefix : EMPTY_BYTES,
  }));
  return sorted(sumRows(bounded)).map((row) => ({
    ...row,
    ...Object.fromEntries(FIELDS.map((field) => [field, Math.round(row[field])])),
  }));
}

function sumRows(rows: readonly Row[]): Sums {
  const sums = new Map<
    string,
    Pick<PrefixStats, 'prefix' | 'isHidden'> & Record<(typeof FIELDS)[number], number>
  >();
  for (const row of rows) {
    const name = decodeLatin1(row.prefix);
    const sum = sums.get(name) ?? {
      prefix: row.prefix,
      isHidden: false,
      reads: 0,
      misses: 0,
      evictedKeys: 0,
      keys: 0,
      memoryBytes: 0,
      savedBytes: 0,
    };
    for (const field of FIELDS) sum[field] += row[field] ?? 0;
    sums.set(name, sum);
  }
  return sums;
}
